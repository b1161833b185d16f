//! `skep drill host`

use std::time::Duration;

use serde_json::{Value, json};
use skep_proto::Error;

use super::super::{CommandResult, Session};
use super::connect_to_managers;
use crate::cli::prompt::confirm;
use crate::cli::values::parse_duration;
use crate::drill::{NodeIsolationDrill, NodeIsolationReport, format_duration};
use crate::ui::Ui;

/// Cut a host off from the leader, and measure how long until its tasks run elsewhere
///
/// The tasks are really replaced. Their old containers run until the host is back,
/// but get no new connections once it is down. Refused for the leader, for a manager
/// that the quorum needs, and for a host whose tasks have volumes or belong to jobs.
/// If the drill is interrupted, the cut ends by itself within 10 seconds.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Node to cut off
    node: String,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Timeout for the tasks to run elsewhere, and for the host to return
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    wait: Duration,
    /// text or json
    #[arg(long, value_name = "FORMAT", default_value = "text", value_parser = ["text", "json"])]
    format: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let node = client.node(&args.node).await?;
    let nodes = client.nodes(Vec::new()).await?;
    let drill =
        NodeIsolationDrill::prepare(&connect_to_managers(&client).await?, &nodes, node).await?;
    let name = drill.node.hostname();
    let tasks: Vec<String> = drill.tasks.iter().map(|task| task.short_name()).collect();
    ui.status(&format!(
        "This disconnects node {name} from the leader and replaces its tasks: {}",
        tasks.join(", ")
    ));
    if !args.force {
        confirm(
            ui,
            format!("drill cancelled; node {name} was not disconnected"),
        )
        .await?;
    }
    let report = drill.run(args.wait).await?;
    if args.format == "json" {
        ui.write_line(&format!("{:#}", to_json(name, &report)))?;
    } else {
        ui.write_lines(format_report_lines(name, &report))?;
    }
    let waiting = report.tasks.iter().filter(|t| t.running.is_none()).count();
    let why = match (waiting, report.back_after) {
        (0, Some(_)) => return Ok(()),
        (0, None) => format!("node {name} did not reconnect in time"),
        _ => format!(
            "{waiting} of {} tasks did not start on another node in time",
            tasks.len()
        ),
    };
    let error = Error::timeout(why).hint(
        "constraints, insufficient capacity or a disconnect policy can delay tasks: see skep \
         explain, or allow more time with --wait",
    );
    Err(error.into())
}

fn format_report_lines(name: &str, report: &NodeIsolationReport) -> Vec<String> {
    let after = |time: Option<Duration>, what: &str| match time {
        Some(time) => format!("{name} was {what} after {}", format_duration(time)),
        None => format!("{name} was not {what} in time"),
    };
    let mut lines = vec![after(report.down_after, "down")];
    lines.extend(report.tasks.iter().map(|task| match &task.running {
        Some((node, time)) => format!(
            "{} was running on {node} after {}",
            task.name,
            format_duration(*time)
        ),
        None => format!("{} did not start on another node", task.name),
    }));
    lines.push(after(report.back_after, "reconnected"));
    lines
}

fn to_json(name: &str, report: &NodeIsolationReport) -> Value {
    let ms = |time: Option<Duration>| time.map(|time| time.as_secs_f64() * 1000.0);
    let tasks = report.tasks.iter().map(|task| {
        let (node, time) = task.running.clone().unzip();
        json!({ "name": task.name, "node": node, "running_after_ms": ms(time) })
    });
    json!({
        "node": name,
        "down_after_ms": ms(report.down_after),
        "tasks": tasks.collect::<Vec<_>>(),
        "back_after_ms": ms(report.back_after),
    })
}
