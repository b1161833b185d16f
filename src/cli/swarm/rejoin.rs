//! `skep swarm rejoin`

use skep_proto::transport::with_default_port;
use skep_proto::v1::RejoinRequest;

use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Tell this worker where its swarm's managers are now
///
/// For a swarm whose managers all have new addresses, as after a restore on another host. The
/// node stays the same, and its containers run on.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Address of a manager; several are tried in turn
    #[arg(value_name = "HOST[:PORT]", required = true)]
    managers: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut local = client.local_daemon_client("swarm rejoin")?;
    let request = RejoinRequest {
        remote_addrs: args.managers.iter().map(|m| with_default_port(m)).collect(),
    };
    // The call has no deadline, because the daemon has a timeout for each step.
    client.call_without_timeout(local.rejoin(request)).await?;
    ui.write_line("This node rejoined its swarm.")?;
    Ok(())
}
