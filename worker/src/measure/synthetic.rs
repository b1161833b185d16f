//! Load of simulated containers: smooth curves that differ from task to task, and are the same for
//! the same seed. Pure.

use std::f64::consts::TAU;
use std::time::Duration;

use skep_proto::v1::{HostLoad, TaskLoad};

/// Duration of one wave of a task's CPU use.
const WAVE: Duration = Duration::from_secs(600);

/// Returns a simulated task's counters, `passed` after its daemon's start.
pub fn task_load(seed: u64, task_id: &str, passed: Duration) -> TaskLoad {
    let drawn = seeded_hash(seed, task_id);
    // Random fractions from 0 to 1, each from different bits.
    let share =
        |shift: u32| f64::from(u16::try_from(drawn >> shift & 0xffff).unwrap_or(0)) / 65_535.0;
    let (seconds, wave) = (passed.as_secs_f64(), WAVE.as_secs_f64());
    let (cpus, phase) = (0.05 + 0.9 * share(0), TAU * share(16));
    let angle = TAU * seconds / wave + phase;
    // Integral of a use that goes up and down by half around its average.
    let busy = cpus * (seconds + 0.5 * wave / TAU * (phase.cos() - angle.cos()));
    let memory = (64.0 + 448.0 * share(32)) * (1.0 + 0.1 * angle.sin()) * f64::from(1 << 20);
    let bytes = |per_second: f64| (per_second * busy) as u64;
    TaskLoad {
        task_id: task_id.to_owned(),
        life: 1,
        cpu_ns: (busy * 1e9) as u64,
        memory_bytes: memory as u64,
        memory_usage_bytes: memory as u64,
        memory_rss_bytes: memory as u64,
        pids: 1 + (share(48) * 20.0) as u32,
        read_bytes: bytes(1e4),
        written_bytes: bytes(1e5),
        received_bytes: bytes(1e6),
        sent_bytes: bytes(2e6),
        ..TaskLoad::default()
    }
}

/// Returns the load of a simulated host that runs these tasks and nothing else.
pub fn host_load(cpus: u32, memory_bytes: u64, tasks: &[TaskLoad]) -> HostLoad {
    let used = tasks.iter().map(|task| task.memory_bytes).sum::<u64>();
    HostLoad {
        cpus,
        cpu_ns: tasks.iter().map(|task| task.cpu_ns).sum(),
        memory_total_bytes: memory_bytes,
        memory_available_bytes: memory_bytes.saturating_sub(used),
        disk_total_bytes: 64 << 30,
        disk_available_bytes: 32 << 30,
        ..HostLoad::default()
    }
}

/// Returns a number that depends on every character (FNV-1a, then mixed).
fn seeded_hash(seed: u64, text: &str) -> u64 {
    let start = seed ^ 0xcbf2_9ce4_8422_2325;
    let hash = text.bytes().fold(start, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let mixed = (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ mixed >> 29
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_rise_at_a_plausible_cpu_rate() {
        for id in ["a", "b", "c", "d"] {
            let mut last = task_load(7, id, Duration::ZERO);
            assert_eq!(last.cpu_ns, 0, "{last:?}");
            for step in 1..=200 {
                let now = task_load(7, id, Duration::from_secs(step * 5));
                let used = now.cpu_ns - last.cpu_ns;
                assert!((1..8_000_000_000).contains(&used), "{used}");
                assert!(now.sent_bytes >= last.sent_bytes);
                assert!(now.memory_bytes > 32 << 20, "{now:?}");
                last = now;
            }
        }
    }

    #[test]
    fn tasks_differ_and_seed_is_reproducible() {
        let at = |seed, id| task_load(seed, id, Duration::from_secs(60)).cpu_ns;
        assert_eq!(at(1, "a"), at(1, "a"));
        assert_ne!(at(1, "a"), at(1, "b"));
        assert_ne!(at(1, "a"), at(2, "a"));
    }
}
