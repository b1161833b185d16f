//! Updates of watch channels that wake their receivers only if something has changed.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// Sends `value`; returns whether it differs from the previous one.
pub(crate) fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current)
}

/// Sets the fault of `key`, or clears it; returns whether that is a change.
pub(crate) fn set_or_clear_error<K: Ord>(
    faults: &watch::Sender<BTreeMap<K, String>>,
    key: K,
    fault: Option<&String>,
) -> bool {
    faults.send_if_modified(|faults| match fault {
        Some(fault) => faults.insert(key, fault.clone()).as_ref() != Some(fault),
        None => faults.remove(&key).is_some(),
    })
}
