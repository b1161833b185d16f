//! `skep stats`

use std::time::Duration;

use clap::ValueEnum;
use clap_complete::ArgValueCandidates;
use skep_proto::Result;
use skep_proto::human;
use skep_proto::v1::{Load, LoadPoint, LoadRequest};

use super::{CommandResult, Session, completion};
use crate::format::{Column, Listing};
use crate::ui::Ui;
use crate::ui::table::natural_cmp;

/// Interval between two queries. Workers measure about as often.
const REFRESH: Duration = Duration::from_secs(5);
/// Table cell for an unknown value.
const UNKNOWN: &str = "--";

/// Display what all services, tasks or nodes use
///
/// Figures are averages over the last seconds, from all hosts at once. CPU is in percent of one
/// CPU, and for nodes of all of theirs; I/O is per second.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Subject of each row
    #[arg(long, value_name = "KIND", value_enum, default_value_t)]
    by: GroupBy,
    /// Disable streaming and show the first result only; the default streams until Ctrl-C
    #[arg(long)]
    no_stream: bool,
    /// table, json, or a Go template such as '{{.Name}}: {{.CPUPerc}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Services to show, with their tasks: id, name or unique prefix [default: all]
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::complete_service_names))]
    services: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum GroupBy {
    #[default]
    Service,
    Task,
    Node,
}

const COLUMNS: &[Column] = &[
    Column::visible("Name", "NAME"),
    Column::visible("Running", "TASKS"),
    Column::visible("CPUPerc", "CPU %"),
    Column::visible("MemUsage", "MEM USAGE / LIMIT"),
    Column::visible("MemPerc", "MEM %"),
    Column::visible("NetIO", "NET I/O"),
    Column::visible("BlockIO", "BLOCK I/O"),
    Column::visible("PIDs", "PIDS"),
    Column::visible("Connections", "CONNECTIONS"),
    Column::hidden("ID", "ID"),
];

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    if args.by == GroupBy::Node && !args.services.is_empty() {
        let why = "grouping by node cannot be combined with service names";
        let error =
            skep_proto::Error::invalid("--by", why).hint("omit the services, or use --by task");
        return Err(super::CommandError::usage(error));
    }
    let request = LoadRequest {
        services: args.services.clone(),
        without_tasks: args.by != GroupBy::Task,
        ..LoadRequest::default()
    };
    loop {
        let load = client.resource_usage(request.clone()).await?;
        let rows = match args.by {
            GroupBy::Service => load.services,
            GroupBy::Task => load.tasks,
            GroupBy::Node => load.nodes,
        };
        let text = render_stats_table(rows, args.by, args.format.as_deref())?;
        ui.write_frame(&text, !args.no_stream)?;
        if args.no_stream {
            return Ok(());
        }
        tokio::select! {
            () = tokio::time::sleep(REFRESH) => {}
            _ = tokio::signal::ctrl_c() => return Ok(()),
        }
    }
}

fn render_stats_table(mut rows: Vec<Load>, by: GroupBy, format: Option<&str>) -> Result<String> {
    rows.sort_by(|a, b| natural_cmp(&a.name, &b.name));
    let mut listing = Listing::new(COLUMNS);
    for load in &rows {
        listing.push(format_load_row(load, by));
    }
    listing.render(format)
}

fn format_load_row(load: &Load, by: GroupBy) -> Vec<String> {
    let Some(point) = load.points.last() else {
        let mut row = vec![load.name.clone(), format_task_count(load, by, 0)];
        row.resize(COLUMNS.len() - 1, UNKNOWN.to_owned());
        row.push(load.id.clone());
        return row;
    };
    let cpus = match by {
        GroupBy::Node => load.nano_cpus.max(1_000_000_000),
        GroupBy::Service | GroupBy::Task => 1_000_000_000,
    };
    let (limit, memory_share) = match load.memory_bytes {
        0 => (UNKNOWN.to_owned(), UNKNOWN.to_owned()),
        limit => (
            human::bytes(limit),
            format_percent(point.memory_bytes, limit),
        ),
    };
    vec![
        load.name.clone(),
        format_task_count(load, by, point.tasks),
        format_percent(point.nano_cpus, cpus),
        format!("{} / {limit}", human::bytes(point.memory_bytes)),
        memory_share,
        format_byte_rates(point.received_bytes, point.sent_bytes),
        format_byte_rates(point.read_bytes, point.written_bytes),
        point.pids.to_string(),
        format_connections(point, by),
        load.id.clone(),
    ]
}

/// Returns the number of running tasks, and of those that were measured if some were not.
fn format_task_count(load: &Load, by: GroupBy, measured: u32) -> String {
    match by {
        GroupBy::Task => "1".to_owned(),
        GroupBy::Service if measured < load.running => format!("{measured}/{}", load.running),
        GroupBy::Service | GroupBy::Node => load.running.to_string(),
    }
}

fn format_connections(point: &LoadPoint, by: GroupBy) -> String {
    match by {
        GroupBy::Service => format!("{:.0}", point.connections),
        GroupBy::Task | GroupBy::Node => UNKNOWN.to_owned(),
    }
}

#[allow(clippy::cast_precision_loss)]
fn format_percent(part: i64, whole: i64) -> String {
    format!("{:.2}%", part as f64 / whole as f64 * 100.0)
}

fn format_byte_rates(a: f64, b: f64) -> String {
    let per_second = |bytes: f64| format!("{}/s", human::bytes(bytes.round() as i64));
    format!("{} / {}", per_second(a), per_second(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(name: &str, points: Vec<LoadPoint>) -> Load {
        Load {
            id: format!("{name}-id"),
            name: name.into(),
            running: 3,
            points,
            ..Load::default()
        }
    }

    fn point() -> LoadPoint {
        LoadPoint {
            tasks: 2,
            nano_cpus: 1_500_000_000,
            memory_bytes: 1 << 20,
            pids: 9,
            received_bytes: 1024.0,
            connections: 12.0,
            ..LoadPoint::default()
        }
    }

    #[test]
    fn service_shows_totals_and_missing_metrics() {
        let mut limited = load("web10", vec![point()]);
        limited.memory_bytes = 4 << 20;
        let rows = vec![limited, load("web2", vec![])];
        let text = render_stats_table(rows, GroupBy::Service, None).unwrap();
        let lines: Vec<Vec<&str>> = text.lines().map(|l| l.split("   ").collect()).collect();
        let cells = |line: usize| -> Vec<&str> {
            let cells = lines[line].iter().map(|cell| cell.trim());
            cells.filter(|cell| !cell.is_empty()).collect()
        };
        let unknown = ["web2", "0/3", "--", "--", "--", "--", "--", "--", "--"];
        assert_eq!(cells(1), unknown);
        let wanted = [
            "web10",
            "2/3",
            "150.00%",
            "1MiB / 4MiB",
            "25.00%",
            "1KiB/s / 0B/s",
            "0B/s / 0B/s",
            "9",
            "12",
        ];
        assert_eq!(cells(2), wanted);
    }

    #[test]
    fn node_cpu_percentage_is_relative_to_all_cpus() {
        let mut node = load("alpha", vec![point()]);
        node.nano_cpus = 4_000_000_000;
        let format = Some("{{.Name}} {{.Running}} {{.CPUPerc}} {{.ID}}");
        let text = render_stats_table(vec![node], GroupBy::Node, format).unwrap();
        assert_eq!(text, "alpha 3 37.50% alpha-id\n");
    }
}
