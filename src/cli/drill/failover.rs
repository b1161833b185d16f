//! `skep drill failover`

use std::time::Duration;

use skep_proto::Error;

use super::super::{CommandResult, Session};
use super::{COLUMNS, catch_interrupts, connect_to_managers, run_failover_round};
use crate::cli::values::parse_duration;
use crate::drill::{self, LeaderFailureMode, Options, Report};
use crate::ui::Ui;

/// Fail the leader under load, and measure the impact on clients
///
/// Clients write and read through every other manager while the leader fails.
/// No write may be lost and no task may change. Refused if the remaining managers
/// would be too few for a quorum. Objects that the load creates are removed afterwards.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Kill the leader's process (the default)
    #[arg(long, group = "mode")]
    kill: bool,
    /// Stop the leader gracefully, as SIGTERM does
    #[arg(long, group = "mode")]
    stop: bool,
    /// Drop the leader's packets for a while, without closing connections; not from its own host
    #[arg(long, group = "mode")]
    cut: bool,
    /// Duration of a cut
    #[arg(long, value_name = "DURATION", default_value = "2500ms", value_parser = parse_duration)]
    cut_for: Duration,
    /// Number of rounds, each against the current leader
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Number of writing clients per manager, and of reading ones
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=64))]
    clients: u32,
    /// Timeout for the swarm to serve again, and for the failed manager to return
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    wait: Duration,
    /// text or json
    #[arg(long, value_name = "FORMAT", default_value = "text", value_parser = ["text", "json"])]
    format: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let options = drill_options(&args);
    let client = session.client().await?;
    let managers = connect_to_managers(&client).await?;
    let mut reports: Vec<Report> = Vec::new();
    // One listener for all rounds, so that a Ctrl-C between two of them is not lost.
    let mut interrupts = catch_interrupts()?;
    for round in 1..=args.rounds {
        ui.status(&format!(
            "round {round} of {}: generating load on every manager; the leader will then be {}",
            args.rounds,
            options.mode.past_participle()
        ));
        let report =
            run_failover_round(ui, &managers, &options, round, None, &mut interrupts).await?;
        if args.format == "text" {
            ui.write_text(&drill::format_round(
                &report,
                ui.stdout_width().unwrap_or(COLUMNS),
            ))?;
        }
        reports.push(report);
    }
    if args.format == "json" {
        ui.write_line(&format!("{:#}", drill::format_json(&reports)))?;
    } else if reports.len() > 1 {
        ui.write_text(&drill::format_summary(&reports))?;
    }
    ensure_drill_passed(&reports)
}

/// Fails if a write was lost or a task changed.
pub(super) fn ensure_drill_passed(reports: &[Report]) -> CommandResult {
    let lost: usize = reports.iter().map(|r| r.writes_lost).sum();
    let changed: usize = reports.iter().map(|r| r.tasks_changed).sum();
    if lost == 0 && changed == 0 {
        return Ok(());
    }
    let message = format!("{lost} acknowledged writes were lost and {changed} tasks changed");
    let error = Error::internal(message).hint(
        "tasks are replaced if the daemon stays down longer than the node's grace period; a \
         supervisor should restart it immediately",
    );
    Err(error.into())
}

fn drill_options(args: &Args) -> Options {
    Options {
        mode: match (args.stop, args.cut) {
            (true, _) => LeaderFailureMode::Stop,
            (_, true) => LeaderFailureMode::Cut,
            _ => LeaderFailureMode::Kill,
        },
        rounds: args.rounds,
        cut_for: args.cut_for,
        clients: usize::try_from(args.clients).unwrap_or(1),
        patience: args.wait,
        ..Options::default()
    }
}
