//! `--cap-add` and `--cap-drop`, for new and for existing services.

use std::collections::BTreeSet;

/// Keyword that clears a list before anything is added to it.
const RESET: &str = "RESET";
const ALL: &str = "ALL";

/// Normalizes and deduplicates the lists for a new service. A capability in both of them is added.
pub fn normalize_capabilities(add: &[String], drop: &[String]) -> (Vec<String>, Vec<String>) {
    let add = collapse_if_contains_all(to_canonical_set(add));
    let mut drop = collapse_if_contains_all(to_canonical_set(drop));
    drop.retain(|name| !add.contains(name));
    (Vec::from_iter(add), Vec::from_iter(drop))
}

/// Updates the lists of a service. Dropping an added capability only undoes the addition, and
/// adding a dropped one only undoes the drop; a second update does the rest.
pub fn update_capabilities(
    lists: (&mut Vec<String>, &mut Vec<String>),
    add: &[String],
    drop: &[String],
) {
    if add.is_empty() && drop.is_empty() {
        return;
    }
    let kept = |old: &[String], given: &[String]| {
        let is_reset = given.iter().any(|name| canonical_name(name) == RESET);
        to_canonical_set(if is_reset { &[] } else { old })
    };
    let mut added = kept(lists.0.as_slice(), add);
    let mut dropped = kept(lists.1.as_slice(), drop);
    let (add, drop) = (to_canonical_set(add), to_canonical_set(drop));
    for name in drop.difference(&add) {
        if !added.remove(name) {
            dropped.insert(name.clone());
        }
    }
    for name in add {
        if !dropped.remove(&name) {
            added.insert(name);
        }
    }
    *lists.0 = Vec::from_iter(added);
    *lists.1 = Vec::from_iter(dropped);
}

/// Normalizes a capability's name: `net_admin` becomes `CAP_NET_ADMIN`.
fn canonical_name(name: &str) -> String {
    let name = name.to_ascii_uppercase();
    if name == ALL || name == RESET || name.starts_with("CAP_") {
        name
    } else {
        format!("CAP_{name}")
    }
}

fn to_canonical_set(names: &[String]) -> BTreeSet<String> {
    let names = names.iter().map(|name| canonical_name(name));
    names.filter(|name| name != RESET).collect()
}

/// Reduces a set with `ALL` to `ALL` alone, which includes the others.
fn collapse_if_contains_all(names: BTreeSet<String>) -> BTreeSet<String> {
    if names.contains(ALL) {
        BTreeSet::from([ALL.to_owned()])
    } else {
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn updated(
        before: (&[&str], &[&str]),
        add: &[&str],
        drop: &[&str],
    ) -> (Vec<String>, Vec<String>) {
        let (mut added, mut dropped) = (names(before.0), names(before.1));
        update_capabilities((&mut added, &mut dropped), &names(add), &names(drop));
        (added, dropped)
    }

    #[test]
    fn cap_add_wins_and_all_covers_everything() {
        let (add, drop) = normalize_capabilities(
            &names(&["net_admin", "NET_ADMIN"]),
            &names(&["cap_net_admin", "kill"]),
        );
        assert_eq!(
            (add, drop),
            (names(&["CAP_NET_ADMIN"]), names(&["CAP_KILL"]))
        );
        let (add, drop) = normalize_capabilities(&names(&["kill"]), &names(&["all", "mknod"]));
        assert_eq!((add, drop), (names(&["CAP_KILL"]), names(&["ALL"])));
    }

    #[test]
    fn update_first_cancels_the_opposite_capability() {
        let none: (&[&str], &[&str]) = (&[], &[]);
        assert_eq!(
            updated(none, &["KILL"], &[]),
            (names(&["CAP_KILL"]), vec![])
        );
        let dropped: (&[&str], &[&str]) = (&[], &["CAP_KILL"]);
        assert_eq!(updated(dropped, &["KILL"], &[]), (vec![], vec![]));
        let added: (&[&str], &[&str]) = (&["CAP_KILL"], &[]);
        assert_eq!(updated(added, &[], &["kill"]), (vec![], vec![]));
        assert_eq!(updated(added, &[], &[]), (names(&["CAP_KILL"]), vec![]));
        assert_eq!(
            updated(added, &["RESET", "MKNOD"], &[]),
            (names(&["CAP_MKNOD"]), vec![])
        );
        assert_eq!(updated(dropped, &[], &["reset"]), (vec![], vec![]));
    }
}
