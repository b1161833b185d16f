//! `skep drill`

mod failover;
mod host;
mod partition;

use std::time::Duration;

use skep_client::Client;
use skep_proto::{Error, Result};

use super::{CommandResult, Session};
use crate::drill::Manager;
use crate::ui::Ui;

/// Validity period of the drill's certificate.
const CERTIFICATE_LIFE: Duration = Duration::from_secs(24 * 3600);
/// Width of the chart without a terminal, columns.
const COLUMNS: usize = 100;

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

fn print_json(ui: &mut Ui, report: &serde_json::Value) -> CommandResult {
    let text = serde_json::to_string_pretty(report)
        .map_err(|error| Error::internal(format!("failed to print the drill report: {error}")))?;
    Ok(ui.write_line(&text)?)
}
