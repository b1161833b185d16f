//! Benchmark results as tables or JSON.

use std::time::Duration;

use serde_json::{Value, json};

use crate::swarm::Cost;

/// Measurements of one event, in swarms of one size.
#[derive(Debug, Clone)]
pub struct Row {
    pub what: &'static str,
    costs: Vec<Cost>,
    note: Vec<usize>,
}

impl Row {
    pub fn new(what: &'static str) -> Self {
        Self {
            what,
            costs: Vec::new(),
            note: Vec::new(),
        }
    }

    pub fn add(&mut self, cost: Cost) {
        self.costs.push(cost);
    }

    /// Records the number of tasks that the event concerned.
    pub fn note(&mut self, tasks: usize) {
        self.note.push(tasks);
    }

    pub fn join(&mut self, other: Self) {
        self.costs.extend(other.costs);
        self.note.extend(other.note);
    }

    fn deciding(&self) -> Spread {
        Spread::from_times(self.costs.iter().map(|c| c.deciding).collect())
    }

    fn applying(&self) -> Spread {
        Spread::from_times(self.costs.iter().map(|c| c.applying).collect())
    }

    /// Formats a row's cell: `310 µs (290 µs–1.2 ms), 100 tasks`.
    pub fn cell(&self) -> String {
        let mut cell = self.deciding().words(time);
        if !self.note.is_empty() {
            let tasks = self.note.iter().sum::<usize>() / self.note.len();
            cell.push_str(&format!(", {tasks} tasks"));
        }
        cell
    }

    pub fn json(&self) -> Value {
        let seconds = |s: Spread| {
            json!([
                s.median.as_secs_f64(),
                s.least.as_secs_f64(),
                s.most.as_secs_f64()
            ])
        };
        let changes = self.costs.iter().map(|c| c.changes).max();
        json!({
            "what": self.what,
            "times": self.costs.len(),
            "deciding_s": seconds(self.deciding()),
            "applying_s": seconds(self.applying()),
            "changes_max": changes,
        })
    }
}

/// Throughput: the number of items per run, and the time of each run.
#[derive(Debug, Clone, Default)]
pub struct Rate {
    pub count: u64,
    pub deciding: Vec<Duration>,
    pub applying: Vec<Duration>,
}

impl Rate {
    pub fn add(&mut self, count: u64, cost: Cost) {
        self.count = count;
        self.deciding.push(cost.deciding);
        self.applying.push(cost.applying);
    }

    fn per_second(&self, times: &[Duration]) -> Spread {
        Spread::from_times(times.to_vec())
    }

    /// Formats a rate's cell: `120,000/s (115,000–124,000); applied 900,000/s`.
    pub fn cell(&self) -> String {
        let deciding = self.per_second(&self.deciding);
        let rate = |d: Duration| thousands(rate(self.count, d));
        let applying = self.per_second(&self.applying);
        format!(
            "{}/s ({}–{}); applied {}/s",
            rate(deciding.median),
            rate(deciding.most),
            rate(deciding.least),
            rate(applying.median),
        )
    }

    pub fn json(&self) -> Value {
        let seconds =
            |times: &[Duration]| -> Vec<f64> { times.iter().map(Duration::as_secs_f64).collect() };
        json!({
            "count": self.count,
            "deciding_s": seconds(&self.deciding),
            "applying_s": seconds(&self.applying),
        })
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Spread {
    least: Duration,
    median: Duration,
    most: Duration,
}

impl Spread {
    fn from_times(mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        Self {
            least: times.first().copied().unwrap_or_default(),
            median: times.get(times.len() / 2).copied().unwrap_or_default(),
            most: times.last().copied().unwrap_or_default(),
        }
    }

    fn words(self, word: impl Fn(Duration) -> String) -> String {
        let (least, median, most) = (word(self.least), word(self.median), word(self.most));
        format!("{median} ({least}–{most})")
    }
}

pub fn time(time: Duration) -> String {
    match time.as_nanos() {
        ns @ 0..10_000 => format!("{:.1} µs", ns as f64 / 1e3),
        ns @ 10_000..1_000_000 => format!("{:.0} µs", ns as f64 / 1e3),
        ns @ 1_000_000..1_000_000_000 => format!("{:.2} ms", ns as f64 / 1e6),
        ns => format!("{:.2} s", ns as f64 / 1e9),
    }
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss
)]
fn rate(count: u64, time: Duration) -> u64 {
    (count as f64 / time.as_secs_f64().max(1e-9)) as u64
}

/// Formats a number with three significant digits: `1,234,000` becomes `1,230,000`.
fn thousands(n: u64) -> String {
    let digits = n.to_string().len();
    let step = 10u64.pow(u32::try_from(digits.saturating_sub(3)).unwrap_or(0));
    let text = ((n + step / 2) / step * step).to_string();
    let mut out = String::new();
    for (i, digit) in text.chars().enumerate() {
        if i > 0 && (text.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}
