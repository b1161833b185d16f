//! Measures the time that a daemon takes for some input, and the memory.

use std::fmt::Debug;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::view::CONVERGE;

const TIME_MAX: Duration = Duration::from_secs(1);
const GROWTH_KIB_MAX: u64 = 20 << 10;
/// Interval between two readings of the daemon's memory.
const SAMPLE: Duration = Duration::from_millis(5);
/// Pause before a slow attempt is repeated; it keeps attempts below the daemon's rate limits.
const PAUSE: Duration = Duration::from_secs(1);

/// Process id of a daemon.
#[derive(Clone, Copy)]
pub struct Daemon(pub u32);

impl Daemon {
    /// Returns the resident memory without the program's code, which the daemon releases
    /// periodically, and which comes back whenever it is used.
    fn resident_kib(self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0));
        let status = status.expect("the daemon has ended");
        let line = status.lines().find_map(|l| l.strip_prefix("RssAnon:"));
        let kib = line.and_then(|line| line.split_whitespace().next());
        kib.unwrap().parse().unwrap()
    }

    /// Runs `work`, and asserts that the daemon's memory stays within the limit meanwhile.
    pub async fn stays_small<T>(self, what: &str, work: impl Future<Output = T>) -> T {
        let before = self.resident_kib();
        let (running, ended) = channel::<()>();
        let sampler = std::thread::spawn(move || {
            let mut peak = before;
            while ended.recv_timeout(SAMPLE) == Err(RecvTimeoutError::Timeout) {
                peak = peak.max(self.resident_kib());
            }
            peak.max(self.resident_kib())
        });
        let began = Instant::now();
        let result = tokio::time::timeout(CONVERGE, work).await;
        let took = began.elapsed();
        drop(running);
        let growth = sampler.join().unwrap() - before;
        println!("{:>6} ms {growth:>6} KiB  {what}", took.as_millis());
        assert!(growth <= GROWTH_KIB_MAX, "{what}: {growth} KiB more");
        result.unwrap_or_else(|_| panic!("{what}: no end after {CONVERGE:?}"))
    }

    /// Asserts that `attempt` ends within the time limit. A slow one is repeated, because other
    /// tests keep the machine busy; the memory limit holds for each.
    pub async fn is_quick<T>(self, what: &str, mut attempt: impl AsyncFnMut() -> T) -> T {
        let deadline = Instant::now() + CONVERGE;
        loop {
            let timed = async {
                let began = Instant::now();
                (attempt().await, began.elapsed())
            };
            let (result, took) = self.stays_small(what, timed).await;
            if took <= TIME_MAX {
                return result;
            }
            assert!(Instant::now() < deadline, "{what}: still takes {took:?}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Asserts that `attempt` is quick, and fails every time with an error that contains `words`.
    pub async fn refuses<T: Debug, E: ToString>(
        self,
        what: &str,
        words: &str,
        mut attempt: impl AsyncFnMut() -> Result<T, E>,
    ) {
        let checked = async || {
            let said = attempt().await.expect_err(what).to_string();
            assert!(said.contains(words), "{what}: {said}");
        };
        self.is_quick(what, checked).await;
    }
}
