//! `skep drill`

mod failover;
mod host;
mod partition;

use std::time::Duration;

use skep_client::Client;
use skep_proto::{Error, Result};

use super::{CommandError, CommandResult, Exit, Session};
use crate::drill::{IsolatedLeaderReport, Manager, Options, Progress, Report, Round};
use crate::ui::Ui;
use crate::ui::signals::Interrupts;

/// Validity period of the drill's certificate.
const CERTIFICATE_LIFE: Duration = Duration::from_secs(24 * 3600);
/// Width of the chart without a terminal, columns.
const COLUMNS: usize = 100;
/// Exit status after an interrupt: the one that shells report for a process that SIGINT ended.
const INTERRUPTED: Exit = Exit::As(130);

/// A drill.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    Failover(failover::Args),
    Host(host::Args),
    Partition(partition::Args),
}

pub async fn run(command: Command, ui: &mut Ui, session: &Session) -> CommandResult {
    match command {
        Command::Failover(args) => failover::run(args, ui, session).await,
        Command::Host(args) => host::run(args, ui, session).await,
        Command::Partition(args) => partition::run(args, ui, session).await,
    }
}

/// Connects to every manager of the swarm separately.
async fn connect_to_managers(client: &Client) -> Result<Vec<Manager>> {
    let credentials = client
        .operator_credentials("drill", CERTIFICATE_LIFE)
        .await?;
    let nodes = client.nodes(Vec::new()).await?;
    Ok(Manager::connect_all(&nodes, credentials))
}

fn catch_interrupts() -> Result<Interrupts> {
    Interrupts::install().map_err(|error| Error::internal(format!("cannot catch signals: {error}")))
}

/// Runs one round against the leader. If it is interrupted, removes the round's services and fails; a
/// second interrupt skips that.
async fn run_failover_round(
    ui: &mut Ui,
    managers: &[Manager],
    options: &Options,
    number: u32,
    minority: Option<&mut IsolatedLeaderReport>,
    interrupts: &mut Interrupts,
) -> Result<Report, CommandError> {
    let round = tokio::select! {
        biased;
        () = interrupts.recv() => return Err(CommandError::already_reported(INTERRUPTED)),
        round = Round::start(managers, options, number) => round?,
    };
    let progress = Progress::default();
    tokio::select! {
        biased;
        () = interrupts.recv() => {}
        report = round.run(&progress, minority) => return Ok(report?),
    }
    let clean_up = async {
        ui.status("interrupted: removing the drill's services; press Ctrl-C again to exit now");
        round.clean_up().await
    };
    let error = tokio::select! {
        () = interrupts.recv() => Some(round.cleanup_error("interrupted again")),
        removed = clean_up => removed.err(),
    };
    Err(CommandError {
        exit: INTERRUPTED,
        error,
    })
}
