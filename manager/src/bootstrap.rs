//! Calls of a manager that is not yet in the Raft group, to managers that are.

use std::time::{Duration, Instant};

use skep_proto::transport::Credentials;
use skep_proto::v1::{GetRequest, Kind, Node, WriteRequest, object};
use skep_proto::{Error, Result};

use crate::seam::dial_manager;

/// Pause between two rounds of attempts over all managers.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Commits `request` through any of `managers` (`host:port`), trying each in turn until `deadline`.
/// The error lists how each one failed.
pub(crate) async fn write_via_any_manager(
    managers: &[String],
    credentials: &Credentials,
    request: &WriteRequest,
    deadline: Instant,
) -> Result<()> {
    if managers.is_empty() {
        return Err(Error::unavailable(
            "this node does not know of any other manager in the swarm",
        )
        .hint("join again with the address of a running manager"));
    }
    loop {
        let mut failures = Vec::new();
        for addr in managers {
            match write_via_manager(addr, credentials, request, deadline).await {
                Ok(()) => return Ok(()),
                Err(error) if error.is_retryable() => failures.push(format!("{addr}: {error}")),
                Err(error) => return Err(error),
            }
        }
        if Instant::now() + ROUND_PAUSE >= deadline {
            return Err(Error::unavailable(format!(
                "no manager of the swarm responded: {}",
                failures.join("; ")
            )));
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// Reads the node from any of `managers`, with all acknowledged writes (linearizable read).
pub(crate) async fn fetch_node(
    managers: &[String],
    credentials: &Credentials,
    node_id: &str,
    timeout: Duration,
) -> Result<Node> {
    let mut last = Error::unavailable("this node does not know of any other manager in the swarm");
    for addr in managers {
        let asked = async {
            let mut client = dial_manager(addr, credentials).await?;
            let mut request = tonic::Request::new(GetRequest {
                kind: Kind::Node.into(),
                reference: node_id.to_owned(),
                version: 0,
            });
            request.set_timeout(timeout);
            let response = client.get(request).await?;
            Ok::<_, Error>(response.into_inner().object)
        };
        last = match tokio::time::timeout(timeout, asked).await {
            Ok(Ok(Some(object::Object::Node(node)))) => return Ok(node),
            Ok(Ok(_)) => {
                Error::internal(format!("the response from manager {addr} contains no node"))
            }
            Ok(Err(error)) => error,
            Err(_) => Error::unavailable(format!("request to manager {addr} timed out")),
        };
    }
    Err(last)
}

async fn write_via_manager(
    addr: &str,
    credentials: &Credentials,
    request: &WriteRequest,
    deadline: Instant,
) -> Result<()> {
    let mut client = dial_manager(addr, credentials).await?;
    let mut request = tonic::Request::new(request.clone());
    request.set_timeout(deadline.saturating_duration_since(Instant::now()));
    client.write(request).await?;
    Ok(())
}
