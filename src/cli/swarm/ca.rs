//! `skep swarm ca`

use std::path::{Path, PathBuf};
use std::time::Duration;

use skep_client::Client;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Node, NodeState, RootCa, RotateRootCa};
use skep_proto::{Error, Result};
use tokio::time::Instant;

use super::unsupported;
use super::update::update_cluster;
use crate::cli::file::data;
use crate::cli::values::{or_if_empty, parse_duration};
use crate::cli::{CommandError, CommandResult, Exit, Session, parse};
use crate::ui::{Progress, Ui};

/// Polling interval for the progress of a rotation.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Show the swarm's root certificate, or rotate it
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Rotate the root certificate and the certificate of every node; without
    /// --ca-cert a new root is generated
    #[arg(long)]
    rotate: bool,
    /// File with the new root certificate, PEM
    #[arg(long, value_name = "FILE", requires = "rotate", requires = "ca_key")]
    ca_cert: Option<PathBuf>,
    /// File with the private key of the new root certificate, PEM, not encrypted
    #[arg(long, value_name = "FILE", requires = "rotate", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
    /// Exit immediately instead of waiting until every node has its new certificate
    #[arg(long, short, requires = "rotate")]
    detach: bool,
    /// Wait without showing progress
    #[arg(long, short)]
    quiet: bool,
    /// Give up waiting after this long; 0 waits for ever
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    converge_timeout: Duration,
    /// New validity period of node certificates
    #[arg(long, value_name = "DURATION", requires = "rotate", value_parser = parse::parse_duration_ns)]
    cert_expiry: Option<i64>,
    #[command(flatten)]
    _refused: unsupported::CaFlags,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    if args.rotate {
        // Reads the files before anything is changed.
        let asked = RotateRootCa {
            ca_cert: read_pem_file("--ca-cert", args.ca_cert.as_deref())?,
            ca_key: read_pem_file("--ca-key", args.ca_key.as_deref())?,
            ..RotateRootCa::default()
        };
        if let Some(expiry_ns) = args.cert_expiry {
            // Sets the validity period first, so that the new certificates get it.
            let updated = update_cluster(&client, |update, spec| {
                update.spec.insert(spec).node_cert_expiry_ns = Some(expiry_ns);
            });
            updated.await?;
        }
        client.write(Verb::RotateRootCa(asked)).await?;
        if args.detach {
            return Ok(());
        }
        let mut progress = ui.progress(args.quiet);
        let exchanged = wait_for_rotation(&mut progress, &client, args.converge_timeout).await;
        progress.finish();
        exchanged?;
    }
    let pem = client.cluster().await?.root_ca.unwrap_or_default().cert_pem;
    if pem.is_empty() {
        return Err(Error::internal("the manager returned no root certificate").into());
    }
    ui.write_bytes(&pem)?;
    if !pem.ends_with(b"\n") {
        ui.write_bytes(b"\n")?;
    }
    Ok(())
}

fn read_pem_file(flag: &str, file: Option<&Path>) -> Result<Vec<u8>> {
    let Some(file) = file else {
        return Ok(Vec::new());
    };
    let failed = |e: std::io::Error| {
        Error::invalid(flag, format!("{}: {e}", file.display())).hint("specify a readable PEM file")
    };
    let data = data::read_bounded(std::fs::File::open(file).map_err(failed)?).map_err(failed)?;
    match data {
        Some(data) if !data.is_empty() => Ok(data),
        Some(_) => Err(failed(std::io::Error::other("the file is empty"))),
        None => Err(failed(std::io::Error::other("the file is too large"))),
    }
}

/// Waits until no node needs the old root certificate.
async fn wait_for_rotation(
    progress: &mut Progress<'_>,
    client: &Client,
    timeout: Duration,
) -> CommandResult {
    let started = Instant::now();
    loop {
        let (cluster, nodes) = tokio::try_join!(client.cluster(), client.nodes(Vec::new()))?;
        let root = cluster.root_ca.unwrap_or_default();
        let waiting = nodes_pending_rotation(&root, &nodes);
        progress.set_header(&format!(
            "rotated TLS certificates: {} out of {} nodes",
            nodes.len() - waiting.len(),
            nodes.len()
        ));
        if root.previous_pem.is_empty() {
            return Ok(());
        }
        if !timeout.is_zero() && started.elapsed() >= timeout {
            return Err(CommandError::new(
                Exit::NotConverged,
                rotation_timeout_error(&waiting),
            ));
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = tokio::signal::ctrl_c() => {
                progress.set_footer("Operation continuing in background.");
                return Err(CommandError::already_reported(Exit::NotConverged));
            }
        }
    }
}

/// Returns the nodes that have no certificate of the new root yet.
fn nodes_pending_rotation<'a>(root: &RootCa, nodes: &'a [Node]) -> Vec<&'a Node> {
    let trust = root.trust_digest();
    nodes.iter().filter(|n| n.cert_trust != trust).collect()
}

fn rotation_timeout_error(nodes: &[&Node]) -> Error {
    let names: Vec<&str> = nodes
        .iter()
        .map(|n| or_if_empty(n.hostname(), n.id()))
        .collect();
    let down = nodes.iter().any(|n| n.state() != NodeState::Ready);
    Error::timeout(format!(
        "certificates have not been rotated yet on {}",
        names.join(", ")
    ))
    .hint(if down {
        "a node that is down renews its certificate when it reconnects; if it is gone for good, \
         remove it with skep node rm"
    } else {
        "the rotation continues in the background: skep swarm inspect shows RootRotationInProgress"
    })
}
