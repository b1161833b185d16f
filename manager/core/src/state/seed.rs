//! Deterministic randomness from a seed. Each purpose has a generator of its own, so that one
//! more service changes no ids of the others.

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::SeedableRng;

/// Trait through which numbers are drawn from a generator.
pub use rand_chacha::rand_core::Rng;

/// Length of an id, which is the same as Swarm's.
pub(super) const ID_LEN: usize = 25;
/// Lengths of the suffix of a task id, which encodes its creation: the state's version, and the
/// task's number within that decision.
const SUFFIX_LEN: (usize, usize) = (7, 3);

/// Seed of all random choices of one decision: ids and tie-breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seed(pub u64);

impl Seed {
    /// Returns a generator for one purpose (`"task"`) and one subject (say, a service's id
    /// and slot). Deterministic: the same seed, purpose and subject always give the same
    /// numbers.
    pub fn generator(self, purpose: &str, subject: &str) -> ChaCha12Rng {
        let mut key = [0u8; 32];
        key[..8].copy_from_slice(&self.0.to_le_bytes());
        key[8..16].copy_from_slice(&fnv1a(purpose).to_le_bytes());
        key[16..24].copy_from_slice(&fnv1a(subject).to_le_bytes());
        ChaCha12Rng::from_seed(key)
    }

    /// Returns an id of 25 base-36 digits, the same format as Swarm's.
    pub fn id(self, purpose: &str, subject: &str) -> String {
        let mut rng = self.generator(purpose, subject);
        let mut id = String::with_capacity(ID_LEN);
        while id.len() < ID_LEN {
            let n = rng.next_u32();
            // 36^5 < 2^26, so each draw gives five digits, unbiased enough for ids.
            let mut n = n % 36u32.pow(5);
            for _ in 0..5 {
                id.push(char::from_digit(n % 36, 36).unwrap_or('0'));
                n /= 36;
            }
        }
        id
    }

    /// Returns the id of the `number`th task that the replicated state's `version` creates. Its
    /// prefix is random, as in any id; its suffix keeps tasks that were created together next to
    /// each other in tables.
    pub fn generate_task_id(self, version: u64, number: u64) -> String {
        let mut id = self.id("task", &number.to_string());
        id.truncate(ID_LEN - SUFFIX_LEN.0 - SUFFIX_LEN.1);
        push_base36(&mut id, version, SUFFIX_LEN.0);
        push_base36(&mut id, number, SUFFIX_LEN.1);
        id
    }
}

/// Appends the last `len` base-36 digits of `n`.
fn push_base36(text: &mut String, n: u64, len: usize) {
    for place in (0..len).rev() {
        let place = u32::try_from(place).unwrap_or(0);
        let digit = u32::try_from(n / 36u64.pow(place) % 36).unwrap_or(0);
        text.push(char::from_digit(digit, 36).unwrap_or('0'));
    }
}

/// FNV-1a hash, 64 bits. Stable across versions, unlike `std`'s hashers.
pub(in crate::state) fn fnv1a(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_stable_and_distinct() {
        let seed = Seed(7);
        assert_eq!(seed.id("task", "a.1"), seed.id("task", "a.1"));
        assert_ne!(seed.id("task", "a.1"), seed.id("task", "a.2"));
        assert_ne!(seed.id("task", "a.1"), Seed(8).id("task", "a.1"));
        assert_eq!(seed.id("task", "a.1").len(), ID_LEN);
        assert_eq!(seed.generate_task_id(1, 2).len(), ID_LEN);
        assert_ne!(seed.generate_task_id(1, 2), Seed(8).generate_task_id(1, 2));
    }
}
