//! `skep swarm leave`

use skep_proto::v1::LeaveRequest;

use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Leave the swarm
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Leave even if this node is a manager, or the swarm cannot be notified
    #[arg(long, short)]
    force: bool,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut local = client.local_daemon_client("swarm leave")?;
    client
        .call_without_timeout(local.leave(LeaveRequest { force: args.force }))
        .await?;
    ui.write_line("Node left the swarm.")?;
    Ok(())
}
