//! `skep drill partition`

use std::time::Duration;

use serde_json::{Map, Value, json};
use skep_proto::Error;

use super::super::{CommandResult, Session};
use super::failover::ensure_drill_passed;
use super::{COLUMNS, catch_interrupts, connect_to_managers, run_failover_round};
use crate::cli::values::parse_duration;
use crate::drill::{self, CallOutcome, IsolatedLeaderReport, LeaderFailureMode, Options};
use crate::ui::Ui;

/// Cut the leader off from the other managers, and check both sides of the partition
///
/// The majority has to go on and lose no write. The old leader has to refuse reads
/// and writes, and to catch up when the cut ends by itself after 2.5 seconds. No task
/// may change. Refused if the others would be too few for a quorum, and on the leader's host.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Timeout for the majority to serve, and for the old leader to return
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    wait: Duration,
    /// text or json
    #[arg(long, value_name = "FORMAT", default_value = "text", value_parser = ["text", "json"])]
    format: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let options = Options {
        mode: LeaderFailureMode::Cut,
        patience: args.wait,
        ..Options::default()
    };
    let managers = connect_to_managers(&session.client().await?).await?;
    ui.status("generating load on the followers, then partitioning the leader from them");
    let mut minority = IsolatedLeaderReport::default();
    let interrupts = &mut catch_interrupts()?;
    let report =
        run_failover_round(ui, &managers, &options, 1, Some(&mut minority), interrupts).await?;
    let IsolatedLeaderReport {
        reactions,
        caught_up,
    } = minority;
    let (name, reports) = (&report.old_leader, std::slice::from_ref(&report));
    if args.format == "json" {
        let words = reactions
            .iter()
            .map(|(call, r)| ((*call).to_owned(), Value::from(r.label())));
        let all = json!({
            "majority": drill::format_json(reports),
            "minority": words.collect::<Map<_, _>>(),
            "caught_up": caught_up,
        });
        ui.write_line(&format!("{all:#}"))?;
    } else {
        ui.write_text(&drill::format_round(
            &report,
            ui.stdout_width().unwrap_or(COLUMNS),
        ))?;
        let words: Vec<_> = reactions
            .iter()
            .map(|(call, r)| format!("{call} {}", r.label()))
            .collect();
        ui.write_line(&format!(
            "{name} during the partition: {}",
            words.join(", ")
        ))?;
        let has = if caught_up { "has" } else { "does not have" };
        ui.write_line(&format!("{name} after the partition: {has} every write"))?;
    }
    ensure_drill_passed(reports)?;
    let any = |wanted: CallOutcome| reactions.iter().any(|(_, reaction)| *reaction == wanted);
    let (why, hint) = if any(CallOutcome::Answered) {
        (
            "served requests while it was cut off",
            "upgrade that manager if it runs an older version of Skep",
        )
    } else if !caught_up {
        (
            "did not catch up in time",
            "check whether that manager is reachable: skep node ls",
        )
    } else if any(CallOutcome::Silent) {
        (
            "did not respond during the partition, so the drill is inconclusive",
            "run the drill again",
        )
    } else {
        return Ok(());
    };
    let error = Error::internal(format!("{name} {why}")).hint(hint);
    Err(error.into())
}
