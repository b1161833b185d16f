//! Formats amounts, durations, names and hints for the messages of the planner, verbs and `explain`.

use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Task};

use crate::resolve::node_name;
use crate::state::Nanos;

pub(crate) fn count_u64<T>(of: impl Iterator<Item = T>) -> u64 {
    u64::try_from(of.count()).unwrap_or(u64::MAX)
}

/// Formats a duration: `4.2 s`, `3 min`.
pub(crate) fn format_duration(ns: Nanos) -> String {
    let tenths = ns.max(0) / 100_000_000;
    match tenths / 10 {
        0..=9 => format!("{}.{} s", tenths / 10, tenths % 10),
        seconds @ 10..=119 => format!("{seconds} s"),
        seconds @ 120..=7_199 => format!("{} min", seconds / 60),
        seconds @ 7_200..=172_799 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Returns a task's state, with its error if it has one.
pub(crate) fn format_task_state_and_error(task: &Task) -> String {
    match task.status_error() {
        "" => task.state().word().to_owned(),
        error => format!("{} ({error})", task.state().word()),
    }
}

/// Formats a count: `1 node`, `2 nodes`.
pub(crate) fn pluralise(number: u64, what: &str) -> String {
    let end = if number == 1 { "" } else { "s" };
    format!("{number} {what}{end}")
}

/// Returns the display name of a node: its given name, else its hostname, else its id.
pub(crate) fn node_display_name(node: &Node) -> String {
    match node_name(node) {
        "" => node.id().to_owned(),
        name => name.to_owned(),
    }
}

pub(crate) fn restart_engine_hint(node: &str) -> String {
    format!("start or restart the Docker Engine on {node}")
}

pub(crate) fn free_disk_hint(node: &str) -> String {
    format!("free disk space on {node}: docker system df shows what uses it")
}

/// Formats names of volumes: `volume a`, `volumes a, b and 3 more`.
pub(crate) fn format_volume_names(names: &[&str]) -> String {
    let noun = if names.len() == 1 {
        "volume"
    } else {
        "volumes"
    };
    format!("{noun} {}", join_names(names, 10))
}

/// Joins the first `limit` names and counts the others: `a, b and 3 more`.
pub(crate) fn join_names(names: &[impl AsRef<str>], limit: usize) -> String {
    let named: Vec<&str> = names.iter().take(limit).map(AsRef::as_ref).collect();
    match names.len().saturating_sub(limit) {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Formats an amount of memory: `512 MiB`, `1.5 GiB`.
pub(crate) fn format_bytes(bytes: i64) -> String {
    const UNITS: [&str; 4] = ["B", "KiB", "MiB", "GiB"];
    let mut unit = 0;
    let mut tenths = bytes.saturating_mul(10);
    while tenths >= 10_240 && unit + 1 < UNITS.len() {
        tenths = (tenths + 512) / 1024;
        unit += 1;
    }
    let name = UNITS.get(unit).copied().unwrap_or("B");
    match tenths % 10 {
        0 => format!("{} {name}", tenths / 10),
        tenth => format!("{}.{tenth} {name}", tenths / 10),
    }
}

/// Formats a number of CPUs: `0.5`, `2`.
pub(crate) fn format_cpus(nano_cpus: i64) -> String {
    let thousandths = nano_cpus / 1_000_000;
    let text = format!("{}.{:03}", thousandths / 1000, thousandths % 1000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_human_readable() {
        assert_eq!(format_bytes(512 << 20), "512 MiB");
        assert_eq!(format_bytes(3 << 29), "1.5 GiB");
        assert_eq!(format_bytes(100), "100 B");
        assert_eq!(format_cpus(500_000_000), "0.5");
        assert_eq!(format_cpus(2_000_000_000), "2");
    }
}
