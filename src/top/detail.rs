//! Details of a task, and log lines of a task or a whole service.

use std::collections::VecDeque;

use skep_proto::human;
use skep_proto::v1::LoadRequest;

use super::columns::{Row, age, bytes, cpu_share, curve, task_state};
use super::gauges::{STEP_NS, STEPS};
use super::line::{Line, Tone, wrap};
use super::swarm::{Swarm, Task};
use crate::ui::plain::one_line;

/// Maximum log lines kept.
const LOG_MAX: usize = 2000;

/// Service or task whose details are shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum About {
    Task(String),
    /// Service, of which only the log is shown.
    Service(String),
}

/// Log line, or a note on why lines are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LogLine {
    pub task: String,
    pub text: String,
    pub tone: Tone,
}

#[derive(Debug)]
pub(super) struct Detail {
    pub about: About,
    pub title: String,
    log: VecDeque<LogLine>,
    /// Number of log lines below the last visible one; 0 follows the log.
    back: usize,
}

impl Detail {
    pub fn new(about: About, title: String) -> Self {
        Self {
            about,
            title,
            log: VecDeque::new(),
            back: 0,
        }
    }

    /// Returns the id of the service or task.
    pub fn id(&self) -> &str {
        match &self.about {
            About::Task(id) | About::Service(id) => id,
        }
    }

    pub fn load(&self) -> Option<LoadRequest> {
        match &self.about {
            About::Service(_) => None,
            About::Task(id) => Some(LoadRequest {
                tasks: vec![id.clone()],
                past_ns: STEP_NS * STEPS as i64,
                step_ns: STEP_NS,
                ..LoadRequest::default()
            }),
        }
    }

    pub fn take(&mut self, lines: Vec<LogLine>) {
        for line in lines {
            self.log.push_back(line);
            // A log that is scrolled back stays in place when lines are added.
            self.back += usize::from(self.back > 0);
        }
        while self.log.len() > LOG_MAX {
            self.log.pop_front();
        }
        self.back = self.back.min(self.log.len().saturating_sub(1));
    }

    pub fn go(&mut self, by: isize) {
        let last = self.log.len().saturating_sub(1);
        self.back = self.back.saturating_add_signed(-by).min(last);
    }

    pub fn draw(&self, swarm: &Swarm, size: (usize, usize), now_ns: i64) -> Vec<Line> {
        let (width, height) = size;
        let mut lines = match &self.about {
            About::Service(_) => Vec::new(),
            About::Task(id) => match swarm.task(id) {
                Some(task) => facts(swarm, task, width, now_ns),
                None => vec![Line::new(
                    Tone::Warning,
                    "This task no longer exists. Press Esc to go back.",
                )],
            },
        };
        // The log gets at least half of the screen.
        lines.truncate((height / 2).max(1));
        let title = match self.back {
            0 => "─ log ".to_owned(),
            back => format!("─ log, {back} newer lines: End to follow "),
        };
        let rule = "─".repeat(width.saturating_sub(super::line::width(&title)));
        lines.push(Line::new(Tone::Quiet, &(title + &rule)));
        lines.extend(self.tail(width, height.saturating_sub(lines.len())));
        lines
    }

    /// Returns the last log lines that fit, wrapped.
    fn tail(&self, width: usize, height: usize) -> Vec<Line> {
        if self.log.is_empty() {
            return vec![Line::new(Tone::Quiet, "No log lines yet.")];
        }
        let has_names = matches!(self.about, About::Service(_));
        let mut lines: VecDeque<Line> = VecDeque::new();
        for entry in self.log.iter().rev().skip(self.back) {
            let name = if has_names && !entry.task.is_empty() {
                format!("{} ", entry.task)
            } else {
                String::new()
            };
            let text = format!("{name}{}", entry.text);
            let pieces = wrap(&one_line(&text), width.max(1));
            for piece in pieces.iter().rev() {
                lines.push_front(Line::new(entry.tone, piece));
            }
            if lines.len() >= height {
                break;
            }
        }
        let skipped = lines.len().saturating_sub(height);
        lines.into_iter().skip(skipped).collect()
    }
}

/// Formats the properties of a task.
fn facts(swarm: &Swarm, task: &std::sync::Arc<Task>, width: usize, now_ns: i64) -> Vec<Line> {
    let (tone, state) = task_state(swarm, task);
    let mut first = Line::new(tone, &state);
    if task.since_ns > 0 {
        first.push(
            Tone::Plain,
            &format!(" for {}", age(now_ns - task.since_ns)),
        );
    }
    if !task.node.is_empty() {
        first.push(Tone::Plain, &format!(" on {}", swarm.host_name(&task.node)));
    }
    if !task.health.is_empty() {
        first.push(Tone::Plain, &format!(", {}", task.health));
    }
    if let Some(service) = swarm.services.get(&task.service) {
        first.push(Tone::Quiet, &format!("  {}", service.image));
    }
    first.push(Tone::Quiet, &format!("  {}", task.id));
    let mut lines = vec![first];
    let row = Row::Task(task.clone());
    if let Some(load) = swarm.gauges.now(&task.id) {
        let limit = swarm.gauges.get(&task.id).map_or(0, |g| g.memory_bytes);
        let limit = match limit {
            0 => String::new(),
            limit => format!(" of {}", human::bytes(limit)),
        };
        let share = cpu_share(swarm, &row).unwrap_or_default() * 100.0;
        let line = Line::new(Tone::Plain, &format!("CPU {share:.1} % "))
            .and(Tone::Curve, &curve(swarm, &row))
            .and(
                Tone::Plain,
                &format!(
                    "  memory {}{limit}  processes {}",
                    human::bytes(load.memory_bytes),
                    load.pids
                ),
            );
        lines.push(line);
        lines.push(Line::new(
            Tone::Plain,
            &format!(
                "network {}/s in, {}/s out  disk {}/s read, {}/s written",
                bytes(load.received_bytes),
                bytes(load.sent_bytes),
                bytes(load.read_bytes),
                bytes(load.written_bytes)
            ),
        ));
    }
    let mut tell = |tone, text: &str| {
        let pieces = wrap(&one_line(text), width.max(1));
        lines.extend(pieces.iter().map(|piece| Line::new(tone, piece)));
    };
    if task.failures > 0 {
        tell(
            Tone::Bad,
            &format!("Failed {} times in a row.", task.failures),
        );
    }
    if !task.error.is_empty() {
        tell(Tone::Bad, &task.error);
    }
    if let Some(verdict) = &task.verdict {
        tell(Tone::Warning, &format!("Waits: {}", verdict.summary));
        for refusal in &verdict.refusals {
            let mut text = format!(
                "{} of {} hosts: {}",
                refusal.nodes, verdict.nodes, refusal.reason
            );
            if !refusal.nearest.is_empty() {
                text = format!(
                    "{text}; closest is {}, {}",
                    refusal.nearest, refusal.missing
                );
            }
            tell(Tone::Plain, &text);
            if !refusal.remedy.is_empty() {
                tell(Tone::Strong, &format!("  {}", refusal.remedy));
            }
        }
    }
    lines
}
