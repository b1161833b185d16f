//! Threads that read the files of volumes.
//!
//! A volume may be kept by another host. While that is gone, whoever touches its files waits in the
//! kernel and cannot be interrupted. So no Tokio task reads them itself, and the threads that can be
//! lost are limited. Only volumes on this host's own disks are written, which needs none of this.

use std::time::Duration;

use tokio::sync::Semaphore;

use crate::runtime::{Result, RuntimeError};

/// Maximum threads that read volumes, of the 512 that Tokio has for all blocking work.
const THREADS_MAX: usize = 128;
/// Timeout for a look at a volume's folder.
const STAT_TIMEOUT: Duration = Duration::from_secs(20);

static THREADS: Semaphore = Semaphore::const_new(THREADS_MAX);

/// Runs `work` on a thread that may wait for a disk, for as long as it takes.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    run_in_pool(&THREADS, work).await
}

/// Runs `work` that takes only a moment; fails if the disk does not answer.
pub async fn run_with_timeout<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    run_in_pool_with_timeout(&THREADS, STAT_TIMEOUT, work).await
}

async fn run_in_pool_with_timeout<T: Send + 'static>(
    threads: &'static Semaphore,
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let looked = tokio::time::timeout(limit, run_in_pool(threads, work)).await;
    looked.unwrap_or_else(|_| {
        Err(RuntimeError::Unavailable(format!(
            "the volume's disk has not responded for {limit:?}: check whether it is an unreachable network mount"
        )))
    })
}

async fn run_in_pool<T: Send + 'static>(
    threads: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let place = threads.try_acquire().map_err(|_| {
        RuntimeError::Unavailable(
            "this node is reading too many volumes at once: try again later, or check that their \
             disks are responding"
                .to_owned(),
        )
    })?;
    let done = tokio::task::spawn_blocking(move || {
        // Kept by a thread that waits forever.
        let _place = place;
        work()
    });
    let ended = |_| RuntimeError::Unavailable("the volume read was interrupted".to_owned());
    done.await.map_err(ended)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn dead_disk_blocks_only_its_own_thread() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let moment = Duration::from_millis(50);
        let (revive, dead) = mpsc::channel::<()>();
        let stuck = run_in_pool_with_timeout(&ONE, moment, move || dead.recv().is_err()).await;
        let why = stuck.unwrap_err().to_string();
        assert!(why.contains("has not responded"), "{why}");
        let why = run_in_pool(&ONE, || ()).await.unwrap_err().to_string();
        assert!(why.contains("too many volumes"), "{why}");

        drop(revive);
        let free = tokio::time::timeout(Duration::from_secs(20), ONE.acquire());
        drop(free.await.expect("the thread has ended"));
        assert_eq!(run_in_pool(&ONE, || 1).await, Ok(1));
    }
}
