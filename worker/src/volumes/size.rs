//! Disk space that volumes take.
//!
//! A large volume takes minutes, and one whose file server is gone takes forever. So a measurement is
//! given up when it stops advancing, and not after a fixed time.

use std::collections::{BTreeSet, HashSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use parking_lot::Mutex;
use skep_proto::v1::Volume;

use super::{disk, layout};

/// Size of the blocks in `st_blocks`, bytes.
const BLOCK_BYTES: u64 = 512;
/// Maximum volumes that are measured at a time for one list.
const CONCURRENCY: usize = 8;
/// Time without an answer from a volume's disk after which its size is left out.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Folders of the volumes whose measurement was given up and still waits in the kernel. They are not
/// measured again meanwhile, because each attempt would cost another thread.
static STALLED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Returns the volumes with their sizes, as far as they are mounted and their disks answer.
pub async fn measure_volume_sizes(volumes: Vec<Volume>) -> Vec<Volume> {
    let measured = stream::iter(volumes).map(|mut volume| async move {
        let same = volume.clone();
        let walk =
            move |progress: &WalkProgress| disk_usage(&layout::content_path(&same).ok()?, progress);
        volume.size_bytes = run_with_watchdog(&volume.mountpoint, STALL_TIMEOUT, walk).await;
        volume
    });
    measured.buffered(CONCURRENCY).collect().await
}

/// Tells the task that waits for a measurement that it advances.
struct WalkProgress(Weak<AtomicBool>);

impl WalkProgress {
    /// Reports an answer of the disk; `None` if nobody waits for the size any more.
    fn report_progress(&self) -> Option<()> {
        self.0.upgrade()?.store(true, Ordering::Relaxed);
        Some(())
    }
}

/// Runs `walk` on a thread; `None` if it makes no step for a whole period of `limit`.
async fn run_with_watchdog(
    folder: &str,
    limit: Duration,
    walk: impl FnOnce(&WalkProgress) -> Option<i64> + Send + 'static,
) -> Option<i64> {
    if STALLED.lock().contains(folder) {
        return None;
    }
    let has_advanced = Arc::new(AtomicBool::new(false));
    let (progress, own) = (
        WalkProgress(Arc::downgrade(&has_advanced)),
        folder.to_owned(),
    );
    let mut walked = pin!(disk::run_blocking(move || {
        let size = walk(&progress);
        // A step first, or a folder that is given up just now would stay in the set.
        progress.report_progress();
        STALLED.lock().remove(&own);
        size
    }));
    loop {
        match tokio::time::timeout(limit, &mut walked).await {
            Ok(Ok(size)) => return size,
            Ok(Err(error)) => {
                tracing::warn!(folder, %error, "cannot measure a volume's size");
                return None;
            }
            Err(_) => {}
        }
        let mut stalled = STALLED.lock();
        if !has_advanced.swap(false, Ordering::Relaxed) {
            tracing::warn!(folder, "a volume's disk has not responded for {limit:?}");
            stalled.insert(folder.to_owned());
            return None;
        }
    }
}

/// Returns the disk space of all files below `root`, bytes. Files that vanish meanwhile, and other
/// file systems below it, do not count.
fn disk_usage(root: &Path, progress: &WalkProgress) -> Option<i64> {
    let Ok(device) = std::fs::symlink_metadata(root).map(|meta| meta.dev()) else {
        return Some(0);
    };
    let (mut total, mut seen) = (0_u64, HashSet::new());
    let mut folders: Vec<PathBuf> = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        progress.report_progress()?;
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        for entry in entries {
            progress.report_progress()?;
            // Does not follow links.
            let Ok(meta) = entry.metadata() else { continue };
            if meta.is_dir() && meta.dev() == device {
                folders.push(entry.path());
            }
            let is_first = meta.nlink() < 2 || meta.is_dir() || seen.insert(meta.ino());
            if is_first && meta.dev() == device {
                total = total.saturating_add(meta.blocks().saturating_mul(BLOCK_BYTES));
            }
        }
    }
    Some(i64::try_from(total).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Instant;

    use super::*;

    const KEEPALIVE: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn dead_disk_times_out_once_and_is_measured_on_recovery() {
        let (revive, dead) = mpsc::channel::<()>();
        let stuck = move |_: &WalkProgress| dead.recv().err().map(|_| 1);
        assert_eq!(
            run_with_watchdog("/dead", Duration::from_millis(50), stuck).await,
            None
        );
        assert_eq!(
            run_with_watchdog("/dead", KEEPALIVE, |_| Some(2)).await,
            None
        );
        assert_eq!(
            run_with_watchdog("/other", KEEPALIVE, |_| Some(3)).await,
            Some(3)
        );

        drop(revive);
        let start = Instant::now();
        while run_with_watchdog("/dead", KEEPALIVE, |_| Some(4)).await != Some(4) {
            assert!(start.elapsed() < KEEPALIVE, "it is still left out");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn a_slow_disk_is_waited_for() {
        let limit = Duration::from_secs(1);
        let slow = move |progress: &WalkProgress| {
            let start = Instant::now();
            while start.elapsed() < limit * 5 / 2 {
                progress.report_progress()?;
                std::thread::sleep(Duration::from_millis(10));
            }
            Some(7)
        };
        assert_eq!(run_with_watchdog("/slow", limit, slow).await, Some(7));
    }

    #[tokio::test]
    async fn volumes_that_are_not_mounted_have_no_size() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("file"), [1; 100_000]).unwrap();
        let volume = |driver: &str| Volume {
            driver: driver.to_owned(),
            mountpoint: folder.path().display().to_string(),
            ..Volume::default()
        };
        let measured = measure_volume_sizes(vec![volume("remote"), volume("local")]).await;
        assert_eq!(measured[0].size_bytes, None);
        assert!(measured[1].size_bytes.is_some_and(|size| size > 0));
        // Nor is a volume read on for a client that has left.
        assert_eq!(disk_usage(folder.path(), &WalkProgress(Weak::new())), None);
    }
}
