//! `skep swarm join`

use std::path::PathBuf;

use skep_compose::text;
use skep_proto::Error;
use skep_proto::names::NamedEnum;
use skep_proto::transport::with_default_port;
use skep_proto::v1::{Availability, JoinRequest, Role};

use crate::cli::{CommandError, CommandResult, Session, parse};
use crate::ui::Ui;

/// Join this host to a swarm as a node
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Join token, as `skep swarm join-token` shows it
    #[arg(long, value_name = "TOKEN", conflicts_with = "token_file")]
    token: Option<String>,
    /// File with the join token
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Advertised address, interface or name of this node, port optional
    #[arg(long, value_name = "ADDR[:PORT]")]
    advertise_addr: Option<String>,
    /// Listen address if the node is, or becomes, a manager [default: 0.0.0.0:2377]
    #[arg(long, value_name = "ADDR[:PORT]")]
    listen_addr: Option<String>,
    /// Availability of the node: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active",
          value_parser = parse::parse_enum_variant::<Availability>)]
    availability: Availability,
    /// Address of a manager; several are tried in turn
    #[arg(value_name = "HOST[:PORT]", required = true)]
    managers: Vec<String>,
    /// Address or interface for overlay traffic [default: the advertised one]
    #[arg(long, value_name = "ADDR")]
    data_path_addr: Option<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let token = match (args.token, args.token_file) {
        (Some(token), _) => token,
        (None, Some(path)) => std::fs::read(&path)
            .map_err(|e| e.to_string())
            .and_then(text::decode)
            .map_err(|e| Error::invalid("--token-file", format!("{}: {e}", path.display())))?
            .trim()
            .to_owned(),
        (None, None) => {
            return Err(CommandError::usage(
                Error::invalid("--token", "a join token is required")
                    .hint("to get a token, run skep swarm join-token worker on a manager"),
            ));
        }
    };
    let client = session.client().await?;
    let mut local = client.local_daemon_client("swarm join")?;
    let joined = client
        .call_with_timeout(local.join(JoinRequest {
            listen_addr: args.listen_addr.unwrap_or_default(),
            advertise_addr: args.advertise_addr.unwrap_or_default(),
            remote_addrs: args.managers.iter().map(|m| with_default_port(m)).collect(),
            token,
            availability: args.availability.into(),
            data_path_addr: args.data_path_addr.unwrap_or_default(),
        }))
        .await?;
    let role = joined.role().word();
    ui.write_line(&format!("This node joined a swarm as a {role}."))?;
    if joined.role() == Role::Manager
        && let Ok(info) = client.info().await
    {
        ui.print_warnings(&info.warnings);
    }
    Ok(())
}
