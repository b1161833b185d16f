//! Results of a drill, as text and as JSON.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::LeaderFailureMode;
use super::load::{CallKind, CallSample, Client};
use super::timeline::{TimeWindow, call_label};

/// Result of one round of a drill.
#[derive(Debug, Clone)]
pub struct Report {
    /// Number of the round, from 1.
    pub round: u32,
    /// Way in which the leader failed.
    pub mode: LeaderFailureMode,
    /// Hostname of the old leader.
    pub old_leader: String,
    /// Hostname of the new leader.
    pub new_leader: String,
    /// Time until a read through a survivor returned the new leader.
    pub new_leader_after: Option<Duration>,
    /// Time until a write sent after the old leader had gone was acknowledged.
    pub first_write_after: Option<Duration>,
    /// Time until a read sent after the old leader had gone was answered.
    pub first_read_after: Option<Duration>,
    /// Results per client.
    pub clients: Vec<ClientReport>,
    /// Number of writes acknowledged in the round.
    pub writes_acknowledged: usize,
    /// Number of acknowledged writes that were missing afterwards.
    pub writes_lost: usize,
    /// Number of tasks running before the failure.
    pub tasks_watched: usize,
    /// Number of tasks that stopped or changed their container, or of new tasks if that is greater.
    pub tasks_changed: usize,
    /// Time from the end of the load until the old leader's node was back.
    pub back_after: Option<Duration>,
    /// When the leader was told to end, or when its packets were first dropped.
    pub ended_at: Instant,
    /// All calls of all clients.
    pub samples: Vec<CallSample>,
}

/// Result of one client in one round.
#[derive(Debug, Clone)]
pub struct ClientReport {
    /// Hostname of the client's manager.
    pub at: String,
    /// Kind of the client's calls.
    pub call: CallKind,
    /// Number of successful calls.
    pub served: usize,
    /// Number of failed calls.
    pub failed: usize,
    /// Longest time between two consecutive answers, the second after the leader's failure.
    pub longest_gap: Duration,
}

impl ClientReport {
    pub(super) fn from_samples(
        number: usize,
        client: &Client,
        samples: &[CallSample],
        ended_at: Instant,
    ) -> Self {
        let mine: Vec<&CallSample> = samples.iter().filter(|s| s.client == number).collect();
        let mut answers: Vec<Instant> = mine
            .iter()
            .filter(|s| s.result.is_ok())
            .map(|s| s.ended)
            .collect();
        answers.sort();
        let longest_gap = answers
            .array_windows::<2>()
            .filter(|[_, next]| *next >= ended_at)
            .map(|[last, next]| *next - *last)
            .max()
            .unwrap_or_default();
        Self {
            at: client.at.clone(),
            call: client.call,
            served: answers.len(),
            failed: mine.len() - answers.len(),
            longest_gap,
        }
    }
}

/// Builds the JSON report of all rounds. Times are in milliseconds.
pub fn format_json(reports: &[Report]) -> Value {
    let ms = |d: Option<Duration>| d.map(|d| d.as_secs_f64() * 1000.0);
    let rounds: Vec<Value> = reports
        .iter()
        .map(|r| {
            json!({
                "round": r.round,
                "mode": r.mode.past_participle(),
                "old_leader": r.old_leader,
                "new_leader": r.new_leader,
                "new_leader_after_ms": ms(r.new_leader_after),
                "first_write_after_ms": ms(r.first_write_after),
                "first_read_after_ms": ms(r.first_read_after),
                "writes_acknowledged": r.writes_acknowledged,
                "writes_lost": r.writes_lost,
                "tasks_watched": r.tasks_watched,
                "tasks_changed": r.tasks_changed,
                "manager_back_after_ms": ms(r.back_after),
                "clients": r.clients.iter().map(|c| json!({
                    "manager": c.at,
                    "call": call_label(c.call),
                    "served": c.served,
                    "failed": c.failed,
                    "longest_gap_ms": ms(Some(c.longest_gap)),
                })).collect::<Vec<_>>(),
            })
        })
        .collect();
    json!({
        "rounds": rounds,
        "first_write_after_ms": min_median_max_json(reports, |r| r.first_write_after),
        "first_read_after_ms": min_median_max_json(reports, |r| r.first_read_after),
        "new_leader_after_ms": min_median_max_json(reports, |r| r.new_leader_after),
        "writes_lost": reports.iter().map(|r| r.writes_lost).sum::<usize>(),
        "tasks_changed": reports.iter().map(|r| r.tasks_changed).sum::<usize>(),
    })
}

fn min_median_max_json(reports: &[Report], of: impl Fn(&Report) -> Option<Duration>) -> Value {
    let mut ms: Vec<f64> = reports
        .iter()
        .filter_map(of)
        .map(|d| d.as_secs_f64() * 1000.0)
        .collect();
    ms.sort_by(f64::total_cmp);
    json!({
        "min": ms.first(),
        "median": median(&ms),
        "max": ms.last(),
        "n": ms.len(),
    })
}

fn median(sorted: &[f64]) -> Option<f64> {
    let lower = sorted.get(sorted.len().checked_sub(1)? / 2)?;
    Some(lower.midpoint(*sorted.get(sorted.len() / 2)?))
}

/// Formats one round as text: the measured times, then the timeline.
pub fn format_round(report: &Report, columns: usize) -> String {
    let (round, failure) = (report.round, report.mode.past_participle());
    let mut out = format!("Round {round}: leader {} {failure}\n", report.old_leader);
    let time = |d: Option<Duration>| d.map_or_else(|| "never".to_owned(), format_duration);
    let mut row = |name: &str, figure: String| write_row(&mut out, name, &figure);
    let (leader, after) = (&report.new_leader, time(report.new_leader_after));
    row("new leader", format!("{leader} after {after}"));
    row("first write after", time(report.first_write_after));
    row("first read after", time(report.first_read_after));
    let (lost, writes) = (report.writes_lost, report.writes_acknowledged);
    row("writes lost", format!("{lost} of {writes} acknowledged"));
    let (changed, tasks) = (report.tasks_changed, report.tasks_watched);
    row("tasks changed", format!("{changed} of {tasks} running"));
    let back = match report.back_after {
        Some(after) => format!("{} after the clients", format_duration(after)),
        None => "not yet".to_owned(),
    };
    row("manager back", back);
    let longest = longest_gap(report).unwrap_or_default();
    let name_width = report.clients.iter().map(|c| c.at.len()).max().unwrap_or(0);
    let window = TimeWindow::for_failure(
        report.ended_at,
        longest,
        columns.saturating_sub(name_width + 30),
    );
    let _ = writeln!(out);
    for (number, client) in report.clients.iter().enumerate() {
        let _ = writeln!(
            out,
            "  {:<name_width$} {:<6} {} gap {}{}",
            client.at,
            call_label(client.call),
            window.draw_row(&report.samples, number),
            format_duration(client.longest_gap),
            if client.failed > 0 {
                format!(", {} failed", client.failed)
            } else {
                String::new()
            },
        );
    }
    let indent = " ".repeat(name_width + 10 + window.column_at(report.ended_at));
    let _ = writeln!(out, "{indent}▲ {failure}");
    out
}

fn write_row(out: &mut String, name: &str, figure: &str) {
    let _ = writeln!(out, "  {name:<18} {figure}");
}

/// Returns the longest interruption that any client saw.
fn longest_gap(report: &Report) -> Option<Duration> {
    report.clients.iter().map(|c| c.longest_gap).max()
}

/// Summarizes several rounds: minimum, median and maximum of each measured time.
pub fn format_summary(reports: &[Report]) -> String {
    let mut out = format!("{} rounds (median, least to most)\n", reports.len());
    type ReportMetric = fn(&Report) -> Option<Duration>;
    let figures: [(&str, ReportMetric); 4] = [
        ("new leader after", |r| r.new_leader_after),
        ("first write after", |r| r.first_write_after),
        ("first read after", |r| r.first_read_after),
        ("longest gap", longest_gap),
    ];
    for (name, figure) in figures {
        let mut times: Vec<Duration> = reports.iter().filter_map(figure).collect();
        times.sort();
        if let (Some(least), Some(most), Some(median)) =
            (times.first(), times.last(), times.get(times.len() / 2))
        {
            let [median, least, most] = [*median, *least, *most].map(format_duration);
            write_row(&mut out, name, &format!("{median} ({least} to {most})"));
        }
    }
    let lost: usize = reports.iter().map(|r| r.writes_lost).sum();
    let acknowledged: usize = reports.iter().map(|r| r.writes_acknowledged).sum();
    let changed: usize = reports.iter().map(|r| r.tasks_changed).sum();
    let lost = format!("{lost} of {acknowledged} acknowledged");
    write_row(&mut out, "writes lost", &lost);
    write_row(&mut out, "tasks changed", &changed.to_string());
    out
}

/// Formats a duration for reports.
pub(crate) fn format_duration(d: Duration) -> String {
    let ms = d.as_secs_f64() * 1000.0;
    if ms < 1000.0 {
        format!("{ms:.0} ms")
    } else {
        format!("{:.2} s", ms / 1000.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_an_even_count_is_the_midpoint() {
        assert_eq!(median(&[1.0, 2.0, 4.0, 9.0]), Some(3.0));
        assert_eq!(median(&[1.0, 2.0, 9.0]), Some(2.0));
        assert_eq!(median(&[]), None);
    }

    #[test]
    fn only_gaps_around_the_failure_count() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let samples: Vec<CallSample> = [(0, 1), (500, 501), (520, 570)]
            .into_iter()
            .map(|(from, to)| CallSample {
                client: 0,
                call: CallKind::Read,
                started: at(from),
                ended: at(to),
                result: Ok(String::new()),
            })
            .collect();
        let client = Client {
            at: "n".into(),
            call: CallKind::Read,
        };
        let report = ClientReport::from_samples(0, &client, &samples, at(510));
        assert_eq!(report.longest_gap, Duration::from_millis(69));
        assert_eq!(report.served, 3);
    }
}
