//! Simulates load on the rule that scales services: a day of a real server's requests, and synthetic
//! curves with a noisy plateau and a spike. All are seeded, with the slow starts of real services.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]
#![allow(clippy::cast_precision_loss)]
#![allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]

use std::f64::consts::TAU;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use skep_core::planner::scaling::{Scaler, ServiceLoadMetrics, TaskLoadMetrics};
use skep_proto::v1::service_spec::Mode;
use skep_proto::v1::{Replicated, Scaling, Service, ServiceSpec};

const SECOND: i64 = 1_000_000_000;
/// Interval of new figures, and so of decisions, seconds.
const STEP: i64 = 5;
/// Time from a task's start until it takes its share of the load, seconds.
const START: i64 = 20;
const MIN: u64 = 2;
const MAX: u64 = 40;
/// Target CPU use of a task, of one CPU.
const TARGET: f64 = 0.6;

/// Seeded noise of the load.
struct Noise {
    random: ChaCha8Rng,
    /// Height of occasional bursts, and the rest of the last one, which decays.
    bursts: f64,
    burst: f64,
    is_silent: bool,
}

impl Noise {
    fn new(seed: u64, bursts: f64) -> Self {
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            bursts,
            burst: 0.0,
            is_silent: false,
        }
    }

    fn part(&mut self) -> f64 {
        f64::from(self.random.next_u32()) / f64::from(u32::MAX)
    }

    /// Returns the next factor of the noise, around 1.
    fn next(&mut self) -> f64 {
        if self.is_silent {
            return 1.0;
        }
        // A sum of uniform random numbers is close to a normal distribution.
        let spread: f64 = (0..4).map(|_| self.part() - 0.5).sum();
        if self.part() < 0.01 {
            self.burst = self.bursts;
        }
        self.burst *= 0.6;
        (1.0 + 0.08 * spread + self.burst).max(0.0)
    }
}

/// State of a service at one time.
#[derive(Debug, Clone, Copy)]
struct Moment {
    at: i64,
    replicas: u64,
    /// Load per running task in CPUs.
    each: f64,
}

/// Returns the noise of curves that were recorded with their own.
fn no_noise(seed: u64) -> Noise {
    Noise {
        is_silent: true,
        ..Noise::new(seed, 0.0)
    }
}

/// Simulates a load curve (seconds to CPUs) and returns the service's state at every step.
fn played(seconds: i64, mut noise: Noise, curve: impl Fn(i64) -> f64) -> Vec<Moment> {
    let mut scaler = Scaler::default();
    // Start times of the tasks; the newest are removed first.
    let mut tasks = vec![-START; MIN as usize];
    let mut moments = Vec::new();
    for at in (0..seconds).step_by(STEP as usize) {
        let ready = tasks.iter().filter(|start| at - **start >= START).count();
        let each = curve(at) * noise.next() / ready.max(1) as f64;
        let figures = tasks.iter().map(|start| {
            let is_ready = at - *start >= START;
            // No two tasks have the same share, and none uses more than its CPU.
            let used = (each * (0.9 + 0.2 * noise.part())).min(1.0);
            TaskLoadMetrics {
                is_ready,
                nano_cpus: is_ready.then_some((used * 1e9) as i64),
                ..TaskLoadMetrics::default()
            }
        });
        let figures = ServiceLoadMetrics {
            tasks: figures.collect(),
            ..ServiceLoadMetrics::default()
        };
        let service = service(tasks.len() as u64);
        if let Some(change) = scaler.decide(&service, &figures, at * SECOND, at * SECOND) {
            tasks.resize(change.replicas as usize, at);
        }
        moments.push(Moment {
            at,
            replicas: tasks.len() as u64,
            each,
        });
    }
    moments
}

fn service(replicas: u64) -> Service {
    Service {
        spec: Some(ServiceSpec {
            mode: Some(Mode::Replicated(Replicated { replicas })),
            scaling: Some(Scaling {
                min: MIN,
                max: MAX,
                cpu_percent: (TARGET * 100.0) as u32,
                ..Scaling::default()
            }),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// Returns the times at which scaling changed between up and down.
fn turns(moments: &[Moment]) -> Vec<i64> {
    let mut turns = Vec::new();
    let mut last = None;
    for pair in moments.windows(2) {
        if pair[0].replicas != pair[1].replicas {
            let is_up = pair[1].replicas > pair[0].replicas;
            if last.is_some_and(|last| last != is_up) {
                turns.push(pair[1].at);
            }
            last = Some(is_up);
        }
    }
    turns
}

#[track_caller]
fn assert_calm(moments: &[Moment], seed: u64) {
    let turns = turns(moments);
    let quick = turns.windows(2).find(|pair| pair[1] - pair[0] < 600);
    assert_eq!(
        quick, None,
        "seed {seed}: two turns in ten minutes, of {turns:?}"
    );
}

/// Returns the replicas that a load needs at the target.
fn needed(cpus: f64) -> u64 {
    (cpus / TARGET).ceil() as u64
}

const HOUR: i64 = 3_600;

#[test]
fn daily_load_is_tracked_without_flapping() {
    // Load is low at night, highest in the early evening, and has a smaller peak at noon.
    let day = |at: i64| {
        let part = at as f64 / (24 * HOUR) as f64;
        let evening = 0.5 - 0.5 * (TAU * (part - 0.3)).cos();
        let noon = (-((part - 0.5) * 24.0).powi(2)).exp();
        1.0 + 9.0 * evening + 2.0 * noon
    };
    for seed in 0..4 {
        let moments = played(24 * HOUR, Noise::new(seed, 0.0), day);
        assert_calm(&moments, seed);
        let most = moments.iter().map(|m| m.replicas).max().unwrap();
        let least = moments.iter().map(|m| m.replicas).min().unwrap();
        assert!(most >= needed(10.0) && least <= 5, "{least} to {most}");
        let late = moments.iter().filter(|m| m.each > 1.0).count();
        let share = late as f64 / moments.len() as f64;
        assert!(
            share < 0.01,
            "seed {seed}: too few tasks in {share} of the day"
        );
    }
}

#[test]
fn a_noisy_plateau_settles() {
    for seed in 0..20 {
        let moments = played(6 * HOUR, Noise::new(seed, 0.0), |_| 6.0);
        assert_calm(&moments, seed);
        let settled = &moments[moments.len() / 4..];
        let enough = settled.iter().all(|m| m.replicas + 1 >= needed(6.0));
        let most = settled.iter().map(|m| m.replicas).max().unwrap();
        assert!(
            enough && most <= needed(6.0) * 2,
            "seed {seed}: up to {most}"
        );
    }
}

#[test]
fn spike_scales_up_in_a_minute_and_down_after_window() {
    let (from, to) = (HOUR, HOUR + 300);
    let spike = |at: i64| if (from..to).contains(&at) { 12.0 } else { 1.5 };
    for seed in 0..20 {
        let moments = played(3 * HOUR, Noise::new(seed, 0.0), spike);
        assert_calm(&moments, seed);
        let at = |time: i64| moments.iter().find(|m| m.at >= time).unwrap().replicas;
        assert!(
            at(from - STEP) <= 6,
            "seed {seed}: {} before",
            at(from - STEP)
        );
        assert!(
            at(from + 60) >= needed(12.0 * 0.9),
            "seed {seed}: {}",
            at(from + 60)
        );
        // Once the last peak of the noise has left the scaling window of five minutes.
        let after = moments.iter().filter(|m| m.at > to + 900);
        let most = after.map(|m| m.replicas).max().unwrap();
        assert!(most <= 6, "seed {seed}: still {most}");
    }
}

/// Real requests are noisy: from one reading to the next, a third more or less is usual.
#[test]
fn recorded_load_reverses_at_most_once_in_ten_minutes() {
    let recorded = include_str!("load_curves/requests.txt");
    let recorded = recorded.lines().filter(|line| !line.starts_with('#'));
    let requests: Vec<f64> = recorded
        .flat_map(str::split_ascii_whitespace)
        .map(|count| count.parse().unwrap())
        .collect();
    assert_eq!(requests.len() as i64, 24 * HOUR / STEP);
    // CPUs that the busiest five seconds need.
    for (seed, most) in [3.0, 6.0, 12.0, 24.0].into_iter().enumerate() {
        let scale = most / requests.iter().copied().fold(0.0, f64::max);
        let curve = |at: i64| requests[(at / STEP) as usize] * scale;
        let moments = played(24 * HOUR, no_noise(seed as u64), curve);
        assert_calm(&moments, seed as u64);
        let late = moments.iter().filter(|m| m.each > 1.0).count();
        let share = late as f64 / moments.len() as f64;
        assert!(
            share < 0.01,
            "{most} CPUs: too few tasks in {share} of the day"
        );
    }
}

#[test]
fn bursts_reverse_at_most_once_in_ten_minutes() {
    for seed in 0..20 {
        let moments = played(6 * HOUR, Noise::new(seed, 0.4), |_| 6.0);
        assert_calm(&moments, seed);
    }
}
