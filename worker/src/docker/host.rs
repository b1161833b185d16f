//! Asks the kernel about the engine's processes and disk, which works while the engine does not.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::{self, Signal};
use nix::sys::statvfs::statvfs;
use nix::unistd::Pid;
use parking_lot::Mutex;

use crate::runtime::{ContainerDetails, ContainerPhase};

/// Timeout for measuring the disk.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);
/// A disk with fewer free inodes than this counts as full.
const INODES_MIN: u64 = 100;

/// The engine's host, as far as this process sees it.
#[derive(Debug, Default)]
pub struct EngineHost {
    /// The engine's root directory.
    root: Mutex<Option<String>>,
    /// Whether the process of a running container was ever found, and ever missed. Only misses mean
    /// that the engine is in another pid namespace.
    found: AtomicBool,
    missed: AtomicBool,
}

/// Returns whether the process `pid` exists and belongs to the container `id`; `None` if unknown.
fn is_process_in_container(id: &str, pid: i64) -> Option<bool> {
    if id.is_empty() || pid <= 0 {
        return None;
    }
    match std::fs::read_to_string(format!("/proc/{pid}/cgroup")) {
        Ok(cgroups) => Some(cgroups.contains(id)),
        Err(error) => (error.kind() == ErrorKind::NotFound).then_some(false),
    }
}

/// Kills the process `pid` if it belongs to the container `id`.
pub fn kill_container_process(id: &str, pid: i64) {
    if is_process_in_container(id, pid) == Some(true)
        && let Ok(pid) = i32::try_from(pid)
        && let Err(error) = signal::kill(Pid::from_raw(pid), Signal::SIGKILL)
    {
        tracing::warn!(%error, container = id, "failed to send SIGKILL to a container's process");
    }
}

impl EngineHost {
    pub fn set_data_root(&self, root: Option<String>) {
        *self.root.lock() = root;
    }

    /// Learns from an inspected container whether the engine's processes are visible.
    pub fn detect_pid_visibility(&self, view: &ContainerDetails) {
        if view.phase == ContainerPhase::Running && !self.found.load(Ordering::Relaxed) {
            match is_process_in_container(&view.id, view.pid) {
                Some(true) => self.found.store(true, Ordering::Relaxed),
                _ => self.missed.store(true, Ordering::Relaxed),
            }
        }
    }

    pub fn is_process_alive(&self, id: &str, pid: i64) -> Option<bool> {
        let is_blind = self.missed.load(Ordering::Relaxed) && !self.found.load(Ordering::Relaxed);
        is_process_in_container(id, pid).filter(|_| !is_blind)
    }

    /// Returns the bytes that the engine can still write, including those reserved for root.
    pub async fn free_bytes(&self) -> Option<u64> {
        let root = self.root.lock().clone()?;
        let measure = tokio::task::spawn_blocking(move || statvfs(root.as_str()));
        let measured = tokio::time::timeout(MEASURE_TIMEOUT, measure).await;
        let disk = measured.ok()?.ok()?.ok().filter(|disk| disk.blocks() > 0)?;
        if disk.files() > 0 && disk.files_free() < INODES_MIN {
            return Some(0);
        }
        Some(disk.blocks_free().saturating_mul(disk.fragment_size()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_process_has_ended_unless_pids_are_hidden() {
        let (host, own) = (EngineHost::default(), i64::from(std::process::id()));
        assert_eq!(host.is_process_alive("no-container", own), Some(false));
        assert_eq!(host.is_process_alive("no-container", i64::MAX), Some(false));
        assert_eq!(host.is_process_alive("no-container", 0), None);
        host.detect_pid_visibility(&ContainerDetails {
            id: "no-container".into(),
            phase: ContainerPhase::Running,
            pid: own,
            ..ContainerDetails::default()
        });
        assert_eq!(host.is_process_alive("no-container", i64::MAX), None);
    }
}
