//! Columns of the lists in `skep top`: their cells, their order, and which of them fit.

use std::cmp::Ordering;
use std::sync::Arc;

use skep_proto::human;
use skep_proto::names::Words;
use skep_proto::v1::{Availability, NodeState, TaskState};

use super::gauges::{STEPS, cpus};
use super::line::{GAP, Line, Side, Tone};
use super::swarm::{Host, Service, Swarm, Task};

const UNKNOWN: &str = "--";

/// Host, service or task that is a row in a list.
#[derive(Debug, Clone)]
pub(super) enum Row {
    Host(Arc<Host>),
    Service(Arc<Service>),
    Task(Arc<Task>),
}

impl Row {
    pub fn id(&self) -> &str {
        match self {
            Self::Host(host) => &host.id,
            Self::Service(service) => &service.id,
            Self::Task(task) => &task.id,
        }
    }

    pub fn name(&self, swarm: &Swarm) -> String {
        match self {
            Self::Host(host) => host.name.clone(),
            Self::Service(service) => service.name.clone(),
            Self::Task(task) => swarm.task_name(task),
        }
    }
}

/// Property of an object that a column shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Name,
    State,
    Role,
    Node,
    Tasks,
    Cpu,
    Curve,
    Memory,
    Connections,
    Traffic,
    Age,
    Note,
}

/// A column of a list.
#[derive(Debug)]
pub(super) struct Column {
    pub field: Field,
    pub title: &'static str,
    /// Minimum and maximum width of the column.
    width: (usize, usize),
    /// On a narrow screen, columns of a higher rank are left out first.
    rank: u8,
}

const fn column(field: Field, title: &'static str, width: (usize, usize), rank: u8) -> Column {
    Column {
        field,
        title,
        width,
        rank,
    }
}

const MAX: usize = usize::MAX;

pub(super) const SERVICES: &[Column] = &[
    column(Field::Name, "SERVICE", (14, MAX), 0),
    column(Field::Tasks, "TASKS", (9, 9), 1),
    column(Field::Cpu, "CPU %", (7, 7), 2),
    column(Field::Curve, "CPU CURVE", (10, STEPS), 4),
    column(Field::Memory, "MEMORY", (9, 9), 3),
    column(Field::Connections, "CONN", (6, 6), 6),
    column(Field::Traffic, "NETWORK/S", (9, 9), 7),
    column(Field::Note, "", (14, MAX), 5),
];

pub(super) const HOSTS: &[Column] = &[
    column(Field::Name, "HOST", (14, MAX), 0),
    column(Field::State, "STATE", (12, 12), 1),
    column(Field::Role, "ROLE", (7, 7), 6),
    column(Field::Tasks, "TASKS", (5, 5), 4),
    column(Field::Cpu, "CPU %", (7, 7), 2),
    column(Field::Curve, "CPU CURVE", (10, STEPS), 5),
    column(Field::Memory, "MEM %", (6, 6), 3),
    column(Field::Traffic, "NETWORK/S", (9, 9), 8),
    column(Field::Note, "", (14, MAX), 7),
];

pub(super) const TASKS: &[Column] = &[
    column(Field::Name, "TASK", (14, MAX), 0),
    column(Field::State, "STATE", (9, 9), 1),
    column(Field::Age, "FOR", (4, 4), 7),
    column(Field::Node, "HOST", (10, 16), 3),
    column(Field::Cpu, "CPU %", (7, 7), 2),
    column(Field::Curve, "CPU CURVE", (10, STEPS), 6),
    column(Field::Memory, "MEMORY", (9, 9), 4),
    column(Field::Traffic, "NETWORK/S", (9, 9), 8),
    column(Field::Note, "", (14, MAX), 5),
];

impl Field {
    fn side(self) -> Side {
        match self {
            Self::Tasks
            | Self::Cpu
            | Self::Memory
            | Self::Connections
            | Self::Traffic
            | Self::Age => Side::Right,
            _ => Side::Left,
        }
    }

    /// Whether a list sorted by this field begins with the highest value.
    pub fn is_highest_first(self) -> bool {
        self.side() == Side::Right
    }

    /// Whether a list can be sorted by this field.
    pub fn has_order(self) -> bool {
        !matches!(self, Self::Curve)
    }
}

/// Chooses the columns that fit into `room`, with their widths. `longest` is the width of the
/// longest name.
pub(super) fn fit(columns: &[Column], room: usize, longest: usize) -> Vec<(&Column, usize)> {
    let mut by_rank: Vec<&Column> = columns.iter().collect();
    by_rank.sort_by_key(|column| column.rank);
    let mut left = room + GAP;
    let mut chosen = Vec::new();
    for column in by_rank {
        if column.width.0 + GAP > left && column.rank > 0 {
            break;
        }
        left = left.saturating_sub(column.width.0 + GAP);
        chosen.push(column.field);
    }
    let shown = columns.iter().filter(|c| chosen.contains(&c.field));
    let mut shown: Vec<(&Column, usize)> = shown.map(|c| (c, c.width.0)).collect();
    // The remaining width goes to names first, then to curves, nodes and notes.
    for (field, most) in [
        (Field::Name, longest),
        (Field::Curve, STEPS),
        (Field::Node, MAX),
        (Field::Note, MAX),
    ] {
        for (column, width) in shown.iter_mut().filter(|(c, _)| c.field == field) {
            let more = most.min(column.width.1).saturating_sub(*width).min(left);
            *width += more;
            left -= more;
        }
    }
    shown
}

/// Builds the line of column titles. The column that a list is sorted by has an arrow.
pub(super) fn titles(columns: &[(&Column, usize)], sort: Field, is_reverse: bool) -> Line {
    let mut line = Line::default();
    for (column, width) in columns {
        let is_down = sort.is_highest_first() != is_reverse;
        let title = match column.field == sort {
            true if is_down => format!("{}↓", column.title),
            true => format!("{}↑", column.title),
            false => column.title.to_owned(),
        };
        line.column(Tone::Strong, &title, *width, column.field.side());
    }
    line
}

/// Builds the line of a host, service or task.
pub(super) fn cells(columns: &[(&Column, usize)], swarm: &Swarm, row: &Row, now_ns: i64) -> Line {
    let mut line = Line::default();
    for (column, width) in columns {
        let (tone, text) = match column.field {
            Field::Curve => {
                let curve = curve(swarm, row);
                let skipped = STEPS.saturating_sub(*width);
                (Tone::Curve, curve.chars().skip(skipped).collect())
            }
            field => cell(swarm, row, field, now_ns),
        };
        line.column(tone, &text, *width, column.field.side());
    }
    line
}

/// Draws CPU use over the last minutes.
pub(super) fn curve(swarm: &Swarm, row: &Row) -> String {
    let Some(gauge) = swarm.gauges.get(row.id()) else {
        return String::new();
    };
    let full = matches!(row, Row::Host(_)).then(|| cpus(gauge.nano_cpus));
    gauge.curve(swarm.gauges.end, full)
}

fn cell(swarm: &Swarm, row: &Row, field: Field, now_ns: i64) -> (Tone, String) {
    let load = swarm.gauges.now(row.id());
    let known = |text: Option<String>| match text {
        Some(text) => (Tone::Plain, text),
        None => (Tone::Quiet, UNKNOWN.to_owned()),
    };
    match field {
        Field::Name => (Tone::Plain, row.name(swarm)),
        Field::State => state(swarm, row),
        Field::Role => match row {
            Row::Host(host) => (Tone::Plain, host.role.to_owned()),
            Row::Service(_) | Row::Task(_) => Default::default(),
        },
        Field::Node => match row {
            Row::Task(task) => (Tone::Plain, swarm.host_name(&task.node).to_owned()),
            Row::Host(_) | Row::Service(_) => Default::default(),
        },
        Field::Tasks => tasks(swarm, row),
        Field::Cpu => known(cpu_share(swarm, row).map(|share| format!("{:.1}", share * 100.0))),
        Field::Curve => (Tone::Curve, curve(swarm, row)),
        Field::Memory => match row {
            Row::Host(_) => known(memory_share(swarm, row).map(|s| format!("{:.1}", s * 100.0))),
            _ => known(load.map(|l| human::bytes(l.memory_bytes))),
        },
        Field::Connections => known(load.map(|l| format!("{:.0}", l.connections))),
        Field::Traffic => known(load.map(|l| bytes(l.received_bytes + l.sent_bytes))),
        Field::Age => match row {
            Row::Task(task) if task.since_ns > 0 => (Tone::Plain, age(now_ns - task.since_ns)),
            _ => Default::default(),
        },
        Field::Note => note(swarm, row),
    }
}

/// Returns CPU use: as a share of all CPUs for a host, in CPUs for a service or task.
pub(super) fn cpu_share(swarm: &Swarm, row: &Row) -> Option<f64> {
    let gauge = swarm.gauges.get(row.id())?;
    let used = cpus(gauge.now.as_ref()?.nano_cpus);
    Some(match row {
        Row::Host(_) => used / cpus(gauge.nano_cpus).max(1.0),
        Row::Service(_) | Row::Task(_) => used,
    })
}

fn memory_share(swarm: &Swarm, row: &Row) -> Option<f64> {
    let gauge = swarm.gauges.get(row.id())?;
    let used = gauge.now.as_ref()?.memory_bytes;
    Some(used as f64 / gauge.memory_bytes.max(1) as f64)
}

/// Formats bytes without a fraction from 10 on, so that columns are narrow.
pub(super) fn bytes(bytes: f64) -> String {
    human::bytes(bytes.round() as i64)
}

/// Formats a duration in two to three characters: `5s`, `3m`, `12h`, `40d`.
pub(super) fn age(ns: i64) -> String {
    let seconds = ns.max(0) / 1_000_000_000;
    match seconds {
        ..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn state(swarm: &Swarm, row: &Row) -> (Tone, String) {
    match row {
        Row::Host(host) => {
            let tone = match host.state {
                NodeState::Ready if host.is_unreachable => Tone::Bad,
                NodeState::Ready => Tone::Good,
                NodeState::Down => Tone::Bad,
                NodeState::Unknown | NodeState::Suspect => Tone::Warning,
            };
            match host.availability {
                Availability::Active => (tone, host.state.word().to_owned()),
                other if host.state == NodeState::Ready => (Tone::Warning, other.word().to_owned()),
                _ => (tone, host.state.word().to_owned()),
            }
        }
        Row::Task(task) => task_state(swarm, task),
        Row::Service(_) => Default::default(),
    }
}

pub(super) fn task_state(swarm: &Swarm, task: &Task) -> (Tone, String) {
    if swarm.is_lost(task) {
        return (Tone::Bad, "lost".to_owned());
    }
    let tone = match task.state {
        _ if !task.is_wanted => Tone::Quiet,
        TaskState::Running if task.health == "unhealthy" => Tone::Bad,
        TaskState::Running | TaskState::Complete => Tone::Good,
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => Tone::Bad,
        _ => Tone::Warning,
    };
    let word = match task.state {
        state if !task.is_wanted && state <= TaskState::Running => "stopping",
        TaskState::Running if task.health == "unhealthy" => "unhealthy",
        state => state.word(),
    };
    (tone, word.to_owned())
}

fn tasks(swarm: &Swarm, row: &Row) -> (Tone, String) {
    match row {
        Row::Host(host) => (Tone::Plain, swarm.running_on(&host.id).to_string()),
        Row::Service(service) => {
            let tally = swarm.tally(service);
            let tone = match tally.running.cmp(&tally.wanted) {
                Ordering::Less if tally.running == 0 => Tone::Bad,
                Ordering::Less => Tone::Warning,
                _ => Tone::Plain,
            };
            (tone, format!("{}/{}", tally.running, tally.wanted))
        }
        Row::Task(_) => Default::default(),
    }
}

/// Returns the text of the column for notes, which says what is wrong.
fn note(swarm: &Swarm, row: &Row) -> (Tone, String) {
    match row {
        Row::Host(host) if host.is_unreachable => {
            (Tone::Bad, "unreachable from other managers".to_owned())
        }
        Row::Host(host) => (Tone::Warning, host.message.clone()),
        Row::Service(service) if !service.update.is_empty() => {
            let tone = if service.is_update_stuck {
                Tone::Bad
            } else {
                Tone::Warning
            };
            (tone, service.update.clone())
        }
        Row::Service(service) if service.is_stopped => (Tone::Quiet, "stopped".to_owned()),
        Row::Service(service) => {
            let tasks = swarm.tasks.get(&service.id);
            let tasks = tasks.into_iter().flatten();
            let mut notes = tasks.map(|task| task_note(task));
            notes.find(|note| !note.1.is_empty()).unwrap_or_default()
        }
        Row::Task(task) => task_note(task),
    }
}

fn task_note(task: &Task) -> (Tone, String) {
    match &task.verdict {
        Some(verdict) => (Tone::Warning, verdict.summary.clone()),
        None if task.failures > 0 => {
            let times = match task.failures {
                1 => "failed once".to_owned(),
                times => format!("failed {times} times"),
            };
            (Tone::Bad, format!("{times}: {}", task.error))
        }
        None => (Tone::Bad, task.error.clone()),
    }
}

/// Value by which a list is sorted.
#[derive(Debug, Clone, PartialEq, PartialOrd)]
pub(super) enum Key {
    Number(f64),
    Text(String),
}

pub(super) fn key(swarm: &Swarm, row: &Row, field: Field) -> Key {
    let load = |figure: fn(&skep_proto::v1::LoadPoint) -> f64| {
        Key::Number(swarm.gauges.now(row.id()).map_or(-1.0, figure))
    };
    match field {
        Field::Name => Key::Text(ordered(&row.name(swarm))),
        Field::Cpu | Field::Curve => Key::Number(cpu_share(swarm, row).unwrap_or(-1.0)),
        Field::Memory => match row {
            Row::Host(_) => Key::Number(memory_share(swarm, row).unwrap_or(-1.0)),
            _ => load(|l| l.memory_bytes as f64),
        },
        Field::Connections => load(|l| l.connections),
        Field::Traffic => load(|l| l.received_bytes + l.sent_bytes),
        Field::Tasks => Key::Number(match row {
            Row::Host(host) => swarm.running_on(&host.id) as f64,
            Row::Service(service) => swarm.tally(service).running as f64,
            Row::Task(_) => 0.0,
        }),
        // The creation time is negated, so that the oldest task has the highest value.
        Field::Age => Key::Number(match row {
            Row::Task(task) => -(task.since_ns as f64),
            Row::Host(_) | Row::Service(_) => 0.0,
        }),
        Field::State | Field::Role | Field::Node | Field::Note => {
            Key::Text(ordered(&cell(swarm, row, field, 0).1))
        }
    }
}

/// Returns a sort key for natural order, in which `web2` comes before `web10`.
pub(super) fn ordered(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 4);
    let mut rest = text;
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (before, number) = rest.split_at(start);
        let end = number.find(|c: char| !c.is_ascii_digit());
        let (number, after) = number.split_at(end.unwrap_or(number.len()));
        let number = number.trim_start_matches('0');
        out.push_str(before);
        // Sorts a number before any other continuation of the text before it.
        out.push(if out.is_empty() { '0' } else { '\0' });
        // The count of digits comes first, because a number with more digits is larger.
        let length = u32::try_from(number.len()).unwrap_or(u32::MAX);
        out.push(char::from_u32(length.min(0xd000) + 1).unwrap_or('\u{1}'));
        out.push_str(number);
        rest = after;
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ui::table::natural;

    #[test]
    fn narrow_screens_have_the_most_important_columns() {
        let titles = |room| -> Vec<&str> {
            let fitting = fit(SERVICES, room, 20);
            let used: usize = fitting.iter().map(|(_, width)| width + GAP).sum();
            assert!(used <= room + GAP || room < 14, "{room}: {used}");
            fitting.iter().map(|(column, _)| column.title).collect()
        };
        assert_eq!(titles(5), ["SERVICE"]);
        assert_eq!(titles(30), ["SERVICE", "TASKS"]);
        assert_eq!(titles(40), ["SERVICE", "TASKS", "CPU %"]);
        assert_eq!(titles(200).len(), SERVICES.len());
    }

    #[test]
    fn ages_are_short() {
        let seconds = [5, 61, 7_200, 172_800, 40 * 86_400];
        let ages = seconds.map(|s| age(s * 1_000_000_000));
        assert_eq!(ages, ["5s", "1m", "2h", "2d", "40d"]);
    }

    proptest! {
        #[test]
        fn keys_sort_as_names_do(a in "[ab0-2-]{0,6}", b in "[ab0-2-]{0,6}") {
            let by_key = ordered(&a).cmp(&ordered(&b));
            if by_key.is_ne() {
                prop_assert_eq!(by_key, natural(&a, &b), "{} {}", a, b);
            }
        }
    }
}
