//! Randomized simulation of a swarm from a seed: real verbs, the real planner, and simulated
//! workers that crash, lose contact, drain and come back. The invariants are checked after
//! every step. Then the faults end, and the swarm must converge: every replica runs, nothing
//! runs twice, and the planner has nothing left to decide. Histories with volumes also follow the data
//! on each host (`disks`).
//!
//! A failure prints its seed and the command that replays it.
//! `SKEP_SIMULATIONS`: number of histories; `SKEP_SEED`: seed of the first one.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::disallowed_methods
)]

mod dice;
mod disks;
mod history;
mod operator;
mod swarm;
mod volumes;
mod worker;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

/// Number of simulated histories, in which each pair of faults occurs many times.
const HISTORIES: u64 = 300;
/// Number of those with volumes, which are three times as long.
const VOLUME_HISTORIES: u64 = 100;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn any_history_is_safe_and_heals() {
    run_all(HISTORIES, history::run);
}

#[test]
fn no_task_starts_without_its_data() {
    let checked = AtomicU64::new(0);
    run_all(VOLUME_HISTORIES, |seed| {
        checked.fetch_add(history::run_with_volumes(seed), Ordering::Relaxed);
    });
    let (checked, histories) = (checked.into_inner(), setting("SKEP_SIMULATIONS"));
    assert!(
        histories.is_some() || checked > VOLUME_HISTORIES,
        "only {checked} tasks found earlier data"
    );
}

fn run_all(histories: u64, run: impl Fn(u64) + Sync) {
    let first = setting("SKEP_SEED").unwrap_or(1);
    let histories = setting("SKEP_SIMULATIONS").unwrap_or(histories);
    let next = AtomicU64::new(first);
    let end = first.saturating_add(histories);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let all: Vec<_> = (0..threads)
            .map(|_| scope.spawn(|| run_until(&next, end, &run)))
            .collect();
        for thread in all {
            thread.join().unwrap_or_else(|cause| resume_unwind(cause));
        }
    });
}

/// Runs histories with the seeds from `next` on, until `end` or until one fails in any thread.
fn run_until(next: &AtomicU64, end: u64, run: impl Fn(u64)) {
    loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= end {
            return;
        }
        if let Err(cause) = catch_unwind(AssertUnwindSafe(|| run(seed))) {
            next.store(end, Ordering::Relaxed);
            eprintln!(
                "\nhistory {seed} went wrong; to replay it:\n  SKEP_SEED={seed} SKEP_SIMULATIONS=1 \
                 SKEP_TRACE=1 cargo test -p skep-core --test simulation -- --nocapture\n"
            );
            resume_unwind(cause);
        }
    }
}
