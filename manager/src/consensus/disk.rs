//! Watches the disk of this manager's store. An idle manager only asks for its free space; a test
//! write is made on demand, and after that for as long as it fails.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::geteuid;
use skep_proto::host;
use tokio::sync::{Notify, watch};

use super::core::ConsensusCore;
use super::health::{HealthProblem, STALL};

/// Interval between two checks of the free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a test write stays valid, which bounds their rate.
const PROBE_VALIDITY: Duration = Duration::from_secs(1);
/// Free space below which a disk counts as full, because the store could not flush its buffers.
const FREE_BYTES_MIN: u128 = 4 << 20;
/// Name of the file for test writes.
const PROBE: &str = "probe";

/// State of the store's disk.
#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    pub problem: watch::Sender<Option<HealthProblem>>,
    /// Time at which the last test write ended.
    probed: watch::Sender<Option<Instant>>,
    wanted: Notify,
}

impl DiskHealth {
    /// Requests a test write, and waits until it has ended or stalled.
    pub(super) async fn probe(&self) {
        let mut probed = self.probed.subscribe();
        let is_recent = |at: Instant| at.elapsed() < PROBE_VALIDITY;
        if probed.borrow().is_some_and(is_recent) {
            return;
        }
        self.wanted.notify_one();
        let mut problem = self.problem.subscribe();
        tokio::select! {
            _ = probed.changed() => {}
            _ = problem.wait_for(Option::is_some) => {}
            () = tokio::time::sleep(2 * STALL) => {}
        }
    }

    fn set_problem(&self, problem: Option<HealthProblem>) {
        self.problem
            .send_if_modified(|old| std::mem::replace(old, problem) != problem);
    }
}

/// Keeps [`ConsensusCore::disk`] current.
pub(super) async fn watch_disk(core: Arc<ConsensusCore>) {
    let disk = &core.disk;
    let mut with_write = false;
    loop {
        let dir = core.place.dir().to_owned();
        let mut check = host::spawn_blocking(move || match check_free_space(&dir) {
            None if with_write => write_probe_file(&dir)
                .err()
                .map(|error| classify_write_error(&error)),
            problem => problem,
        });
        let checked = match tokio::time::timeout(STALL, &mut check).await {
            Ok(checked) => checked,
            Err(_) => {
                disk.set_problem(Some(HealthProblem::DiskHangs));
                check.await
            }
        };
        let Ok(problem) = checked else { return };
        disk.set_problem(problem);
        if with_write {
            disk.probed.send_replace(Some(Instant::now()));
        }
        with_write = tokio::select! {
            () = disk.wanted.notified() => true,
            () = tokio::time::sleep(CHECK_INTERVAL) => problem.is_some(),
        };
    }
}

/// Tells whether the file system of `dir` is read-only or full. Blocks.
pub(crate) fn check_free_space(dir: &Path) -> Option<HealthProblem> {
    let stats = statvfs(dir).ok()?;
    if stats.flags().contains(FsFlags::ST_RDONLY) {
        return Some(HealthProblem::DiskReadOnly);
    }
    // Root may use the reserved blocks.
    let blocks = if geteuid().is_root() {
        stats.blocks_free()
    } else {
        stats.blocks_available()
    };
    let bytes = u128::from(blocks) * u128::from(stats.fragment_size());
    // Some file systems report no size, or no number of inodes.
    let is_full = (stats.blocks() > 0 && bytes < FREE_BYTES_MIN)
        || (stats.files() > 0 && stats.files_free() == 0);
    is_full.then_some(HealthProblem::DiskFull)
}

fn write_probe_file(dir: &Path) -> io::Result<()> {
    let path = dir.join(PROBE);
    let mut file = File::create(&path)?;
    let written = file.write_all(b"skep\n").and_then(|()| file.sync_data());
    written.and(fs::remove_file(path))
}

fn classify_write_error(error: &io::Error) -> HealthProblem {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => HealthProblem::DiskFull,
        ErrorKind::ReadOnlyFilesystem => HealthProblem::DiskReadOnly,
        _ => HealthProblem::DiskFails,
    }
}
