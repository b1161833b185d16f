//! `--cap-add` and `--cap-drop`, for new and for existing services.

use std::collections::BTreeSet;

/// Keyword that clears a list before anything is added to it.
const RESET: &str = "RESET";
const ALL: &str = "ALL";

/// Normalizes and deduplicates the lists for a new service. A capability in both of them is added.
pub fn normalize_lists(add: &[String], drop: &[String]) -> (Vec<String>, Vec<String>) {
    let (add, mut drop) = (
        collapse_all(to_canonical_set(add)),
        collapse_all(to_canonical_set(drop)),
    );
    drop.retain(|name| !add.contains(name));
    (to_list(add), to_list(drop))
}

/// Updates the lists of a service. Dropping an added capability only undoes the addition, and
/// adding a dropped one only undoes the drop; a second update does the rest.
pub fn update_lists(lists: (&mut Vec<String>, &mut Vec<String>), add: &[String], drop: &[String]) {
    if add.is_empty() && drop.is_empty() {
        return;
    }
    let reset = |given: &[String]| given.iter().any(|name| canonical_name(name) == RESET);
    let mut added = if reset(add) {
        BTreeSet::new()
    } else {
        to_canonical_set(lists.0)
    };
    let mut dropped = if reset(drop) {
        BTreeSet::new()
    } else {
        to_canonical_set(lists.1)
    };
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
    *lists.0 = to_list(added);
    *lists.1 = to_list(dropped);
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
fn collapse_all(names: BTreeSet<String>) -> BTreeSet<String> {
    if names.contains(ALL) {
        BTreeSet::from([ALL.to_owned()])
    } else {
        names
    }
}

fn to_list(names: BTreeSet<String>) -> Vec<String> {
    names.into_iter().collect()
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
        update_lists((&mut added, &mut dropped), &names(add), &names(drop));
        (added, dropped)
    }

    #[test]
    fn cap_add_wins_and_all_covers_everything() {
        let (add, drop) = normalize_lists(
            &names(&["net_admin", "NET_ADMIN"]),
            &names(&["cap_net_admin", "kill"]),
        );
        assert_eq!(
            (add, drop),
            (names(&["CAP_NET_ADMIN"]), names(&["CAP_KILL"]))
        );
        let (add, drop) = normalize_lists(&names(&["kill"]), &names(&["all", "mknod"]));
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
