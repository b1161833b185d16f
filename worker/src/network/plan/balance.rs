//! Load balancing of connections over tasks, as an nftables expression. Pure.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};

use crate::network::plan::family::Family;
use crate::network::plan::hash64;

/// Number of hash buckets into which clients of sticky services are divided.
const PARTS: u32 = 1024;
/// Hash seed; the same on every host, so that a client finds its task through any of them.
const SEED: u32 = 0x736b_6570;

/// Task that takes new connections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendTarget {
    /// Id of the task.
    pub task_id: String,
    /// Address of the task on the network.
    pub addr: IpAddr,
    /// Port that the task listens on; `None`: the one that the client asked for.
    pub port: Option<u16>,
}

/// Returns the DNAT statement that spreads connections over `targets`, which are of one family;
/// `None` when there is none. `protocol` is an IP protocol number.
pub fn dnat_statement(
    protocol: Option<u32>,
    targets: &[BackendTarget],
    sticky: bool,
) -> Option<String> {
    let only = |protocol| format!("meta l4proto {protocol} ");
    let mut rule = protocol.map(only).unwrap_or_default();
    let mut sorted: Vec<&BackendTarget> = targets.iter().collect();
    sorted.sort();
    match sorted.as_slice() {
        [] => return None,
        [one] => {
            let _ = match one.port {
                Some(port) => write!(rule, "dnat to {}", SocketAddr::new(one.addr, port)),
                // A port may follow, as `shift` returns it.
                None if one.addr.is_ipv6() => write!(rule, "dnat to [{}]", one.addr),
                None => write!(rule, "dnat to {}", one.addr),
            };
            return Some(rule);
        }
        [first, ..] if sticky => {
            let client = Family::from_addr(&first.addr).nft_keyword();
            let _ = write!(rule, "dnat to jhash {client} saddr mod {PARTS} seed {SEED}");
            write_map_entries(&mut rule, assign_buckets(&sorted));
        }
        _ => {
            let _ = write!(rule, "dnat to numgen inc mod {}", sorted.len());
            let each = sorted.iter().enumerate();
            write_map_entries(&mut rule, each.map(|(n, target)| (n.to_string(), *target)));
        }
    }
    Some(rule)
}

/// Returns the end of a DNAT statement for targets without a port, which leads each of `ports` to its
/// number plus `offset`. A map, because nftables cannot add.
pub fn port_offset_map(ports: impl Iterator<Item = u32>, offset: i64) -> String {
    if offset == 0 {
        return String::new();
    }
    // A port may be published at several addresses.
    let ports: BTreeSet<i64> = ports.map(i64::from).collect();
    let entry = |port: &i64| format!("{port} : {}", port + offset);
    let entries: Vec<String> = ports.iter().map(entry).collect();
    format!(" : th dport map {{ {} }}", entries.join(", "))
}

/// Returns the index of the task id that a client sticks to; the same on every host. `client` is
/// the client's address as a number.
pub fn sticky_task_index(client: u32, tasks: &[&str]) -> Option<usize> {
    let part = u64::from(client % PARTS);
    let scored = tasks.iter().enumerate();
    let best = scored.max_by_key(|(_, task)| splitmix64(hash64(task.as_bytes()) ^ part));
    best.map(|(at, _)| at)
}

fn write_map_entries<'a>(
    rule: &mut String,
    entries: impl IntoIterator<Item = (String, &'a BackendTarget)>,
) {
    let mut before = " map { ";
    for (key, target) in entries {
        let _ = write!(rule, "{before}{key} : {}", target.addr);
        if let Some(port) = target.port {
            let _ = write!(rule, " . {port}");
        }
        before = ", ";
    }
    rule.push_str(" }");
}

/// Assigns each bucket to the task that scores highest for it (rendezvous hashing), so that adding
/// or removing a task moves only its own clients.
fn assign_buckets<'a>(targets: &[&'a BackendTarget]) -> Vec<(String, &'a BackendTarget)> {
    let seed = |target: &&BackendTarget| hash64(target.task_id.as_bytes());
    let seeds: Vec<u64> = targets.iter().map(seed).collect();
    let mut ranges: Vec<(u32, u32, &BackendTarget)> = Vec::new();
    for part in 0..PARTS {
        let scored = seeds.iter().zip(targets);
        let best = scored.max_by_key(|(seed, _)| splitmix64(*seed ^ u64::from(part)));
        let Some((_, target)) = best else { continue };
        match ranges.last_mut() {
            Some((_, last, of)) if *of == *target => *last = part,
            _ => ranges.push((part, part, target)),
        }
    }
    let entries = ranges.into_iter().map(|(first, last, target)| {
        if first == last {
            (first.to_string(), target)
        } else {
            (format!("{first}-{last}"), target)
        }
    });
    entries.collect()
}

/// Returns the hash of a number (the finalizer of SplitMix64).
fn splitmix64(mut x: u64) -> u64 {
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn targets(count: u8) -> Vec<BackendTarget> {
        let target = |n| BackendTarget {
            task_id: format!("task{n}"),
            addr: [10, 0, 1, n].into(),
            port: Some(80),
        };
        (1..=count).map(target).collect()
    }

    #[test]
    fn connections_are_balanced_round_robin() {
        let mut some = targets(2);
        some[1].port = Some(8080);
        assert_eq!(
            dnat_statement(Some(6), &some, false).unwrap(),
            "meta l4proto 6 dnat to numgen inc mod 2 map { 0 : 10.0.1.1 . 80, 1 : 10.0.1.2 . 8080 }"
        );
        assert_eq!(
            dnat_statement(Some(17), &targets(1), true).unwrap(),
            "meta l4proto 17 dnat to 10.0.1.1:80"
        );
        some[0].port = None;
        assert_eq!(
            dnat_statement(None, &some[..1], false).unwrap(),
            "dnat to 10.0.1.1"
        );
        assert_eq!(dnat_statement(None, &[], false), None);
        some[0].addr = "fd00::5".parse().unwrap();
        some[0].port = Some(80);
        assert_eq!(
            dnat_statement(Some(6), &some[..1], false).unwrap(),
            "meta l4proto 6 dnat to [fd00::5]:80"
        );
        some[1].addr = "fd00::6".parse().unwrap();
        let sticky = dnat_statement(Some(6), &some, true).unwrap();
        assert!(sticky.contains("jhash ip6 saddr") && sticky.contains(" : fd00::5 . 80"));
    }

    /// Returns the address of the task for each hash bucket.
    fn homes(targets: &[BackendTarget]) -> BTreeMap<u32, IpAddr> {
        let all: Vec<&BackendTarget> = targets.iter().collect();
        let mut homes = BTreeMap::new();
        for (key, target) in assign_buckets(&all) {
            let (first, last) = key.split_once('-').unwrap_or((&key, &key));
            for part in first.parse().unwrap()..=last.parse().unwrap() {
                assert!(homes.insert(part, target.addr).is_none());
            }
        }
        assert_eq!(homes.len(), 1024);
        homes
    }

    #[test]
    fn client_sticks_to_its_task_while_it_exists() {
        let (three, four) = (homes(&targets(3)), homes(&targets(4)));
        let moved: Vec<_> = four
            .iter()
            .filter(|(part, at)| three[part] != **at)
            .collect();
        let new = IpAddr::from([10, 0, 1, 4]);
        assert!(
            moved.iter().all(|(_, at)| **at == new),
            "only to the new one"
        );
        assert!(
            (150..370).contains(&moved.len()),
            "a fair share: {}",
            moved.len()
        );
    }
}
