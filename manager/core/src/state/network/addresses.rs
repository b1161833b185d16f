//! Address allocation over all networks, with two bitmaps: allocated addresses, derived from the
//! tasks and services that have them so that no address can leak, and addresses that specs reserve.

use imbl::OrdMap;

use super::AddressRange;

/// Addresses per bitmap entry; an address's remainder selects the bit.
const BITS: u32 = 64;

/// Sparse bitmap: entry number to 64 bits.
type SparseBitmap = OrdMap<u32, u64>;

/// Allocated addresses, and reserved ones.
#[derive(Debug, Clone, Default)]
pub struct AddressBitmap(SparseBitmap, SparseBitmap);

fn set_bit(all: &mut SparseBitmap, addr: u32, is_set: bool) {
    let (entry, bit) = (addr / BITS, 1 << (addr % BITS));
    if is_set {
        *all.entry(entry).or_default() |= bit;
    } else if let Some(bits) = all.get_mut(&entry) {
        *bits &= !bit;
        if *bits == 0 {
            all.remove(&entry);
        }
    }
}

impl AddressBitmap {
    /// Toggles whether an address is allocated. It is a toggle because one transaction may move
    /// an address from one task to another, and apply the release after the new allocation.
    pub(in crate::state) fn toggle_allocated(&mut self, addr: u32) {
        let is_given = self.is_allocated(addr);
        set_bit(&mut self.0, addr, !is_given);
    }

    /// Reserves an address for the service that names it, or ends the reservation.
    pub(in crate::state) fn set_reserved(&mut self, addr: u32, chosen: bool) {
        set_bit(&mut self.1, addr, chosen);
    }

    /// Whether the address is allocated.
    pub fn is_allocated(&self, addr: u32) -> bool {
        let bits = self.0.get(&(addr / BITS));
        bits.is_some_and(|bits| bits & 1 << (addr % BITS) != 0)
    }

    /// Whether any of a network's addresses is allocated.
    pub fn any_allocated(&self, range: &AddressRange) -> bool {
        let first = range.first / BITS;
        let last = range.last / BITS;
        self.0.range(first..=last).any(|(entry, bits)| {
            let mut bits = *bits;
            if *entry == first {
                bits &= u64::MAX << (range.first % BITS);
            }
            if *entry == last {
                bits &= u64::MAX >> (BITS - 1 - range.last % BITS);
            }
            bits != 0
        })
    }

    /// Returns the next free address at or after `from`, wrapping around at the end.
    pub fn next_free(&self, range: &AddressRange, from: u32) -> Option<u32> {
        let within = (range.first..=range.last).contains(&from);
        let from = if within { from } else { range.first };
        self.first_free_between(range, from, range.last)
            .or_else(|| self.first_free_between(range, range.first, from))
    }

    /// Counts free addresses, up to `most`.
    pub fn count_free(&self, range: &AddressRange, most: usize) -> usize {
        let mut count = 0;
        let mut from = range.first;
        while count < most
            && let Some(found) = self.first_free_between(range, from, range.last)
        {
            count += 1;
            from = found + 1;
        }
        count
    }

    /// Returns where allocation continues, behind the last allocated address. This is only
    /// a hint, because a bitmap entry shared with the next subnet may hide addresses.
    pub fn after_last_allocated(&self, range: &AddressRange) -> u32 {
        let entries = self.0.range(range.first / BITS..=range.last / BITS);
        let last = entries.rev().find_map(|(entry, bits)| {
            let last = entry * BITS + (BITS - 1 - bits.leading_zeros());
            (range.first..=range.last).contains(&last).then_some(last)
        });
        last.map_or(range.first, |last| last + 1)
    }

    fn first_free_between(&self, range: &AddressRange, first: u32, last: u32) -> Option<u32> {
        let mut at = first;
        while at <= last {
            let entry = at / BITS;
            let bits = |all: &SparseBitmap| all.get(&entry).copied().unwrap_or_default();
            let given = bits(&self.0) | bits(&self.1);
            let free = !given & (u64::MAX << (at % BITS));
            if free == 0 {
                at = (at / BITS + 1) * BITS;
                continue;
            }
            at = at / BITS * BITS + free.trailing_zeros();
            if at <= last && range.contains(at) {
                return Some(at);
            }
            at += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares the bitmap with a plain set.
        #[test]
        fn behaves_like_a_set(
            first in 100_u32..400,
            len in 6_u32..300,
            kept in prop::collection::btree_set(100_u32..700, 0..5),
            steps in prop::collection::vec((90_u32..720, any::<bool>()), 0..400),
            from in 80_u32..750,
        ) {
            let range = AddressRange { first, last: first + len, kept: kept.iter().copied().collect() };
            let mut addresses = AddressBitmap::default();
            let mut given = BTreeSet::new();
            for (addr, give) in steps {
                let is_new = if give { given.insert(addr) } else { given.remove(&addr) };
                if is_new { addresses.toggle_allocated(addr); }
            }
            let within = |a: &u32| (range.first..=range.last).contains(a);
            let free: Vec<u32> = (range.first..=range.last)
                .filter(|a| !given.contains(a) && !kept.contains(a))
                .collect();
            prop_assert_eq!(addresses.any_allocated(&range), given.iter().any(within));
            let next = free.iter().find(|a| **a >= from).or(free.first());
            prop_assert_eq!(addresses.next_free(&range, from), next.copied());
            prop_assert_eq!(addresses.count_free(&range, 1_000), free.len());
            prop_assert_eq!(addresses.count_free(&range, 3), free.len().min(3));
        }
    }
}
