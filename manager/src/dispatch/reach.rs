//! Connects a client to a task's container: from the manager that was asked to the leader, and from
//! there to the task's node, which is told over its session to call back on a separate connection.
//! Then bytes are relayed both ways with backpressure.
//!
//! Invariant: data is read only when the other side has room for it, because the buffers are
//! bounded; and when one side closes, the other is notified. An open connection survives a change
//! of leader, as long as the manager that relays it lives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use skep_proto::companions;
use skep_proto::v1::{
    Reach, ReachOrder, ReachRequest, ReachResponse, reach_request, reach_response,
};
use skep_proto::{Code, Error, Result};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use super::Dispatcher;
use super::leader_forwarding::LeaderLocation;
use super::leadership_term::LeadershipTerm;
use crate::control::{ContainerConnector, ContainerRequests, ContainerResponses};
use crate::seam::new_forwarded_request;

/// Maximum pending callbacks from nodes.
const ORDERS_MAX: usize = 256;
/// Maximum queued messages to the container.
const WAITING_MAX: usize = 4;
/// Timeout for a node's callback.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the first message of a callback, which names the request to connect.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);

/// Pending callbacks, by the id of the request to connect and the id of the node that was asked.
#[derive(Default)]
pub(super) struct PendingReverseConnections(Mutex<BTreeMap<(String, String), ConnectionSender>>);

type ConnectionSender = oneshot::Sender<ContainerConnection>;

/// Both directions of a connection to a container.
struct ContainerConnection {
    to: mpsc::Sender<ReachRequest>,
    from: BoxStream<'static, Result<ReachResponse>>,
}

impl PendingReverseConnections {
    fn register(&self, id: &str, node_id: &str) -> Result<oneshot::Receiver<ContainerConnection>> {
        let mut orders = self.0.lock();
        // A client that has given up leaves its entry behind, unless the node still calls back.
        orders.retain(|_, client| !client.is_closed());
        if orders.len() >= ORDERS_MAX {
            let message = format!("{ORDERS_MAX} container connections are already being opened");
            return Err(Error::new(Code::Exhausted, message).hint("try again in a moment"));
        }
        let (sender, receiver) = oneshot::channel();
        orders.insert((id.to_owned(), node_id.to_owned()), sender);
        Ok(receiver)
    }

    /// Removes and returns the pending callback, if this node was asked for it.
    fn take(&self, id: &str, node_id: &str) -> Option<ConnectionSender> {
        self.0.lock().remove(&(id.to_owned(), node_id.to_owned()))
    }
}

/// Hands a node's callback to the client that waits for it. Returns the requests for the node.
pub(super) async fn accept_reverse_connection(
    term: &LeadershipTerm,
    node_id: &str,
    mut responses: Streaming<ReachResponse>,
) -> Result<mpsc::Receiver<ReachRequest>> {
    let message = "the client is no longer waiting for this connection";
    let nobody = || Error::new(Code::NotFound, message);
    let Ok(Ok(Some(first))) = tokio::time::timeout(FIRST_TIMEOUT, responses.message()).await else {
        return Err(nobody());
    };
    let client = term.reaches.take(&first.id, node_id).ok_or_else(nobody)?;
    let (to, requests) = mpsc::channel(WAITING_MAX);
    let first = first.item.map(|item| {
        Ok(ReachResponse {
            id: String::new(),
            item: Some(item),
        })
    });
    let rest = responses.map_err(Error::from);
    let from = stream::iter(first).chain(rest).boxed();
    let connection = ContainerConnection { to, from };
    client.send(connection).map_err(|_| nobody())?;
    Ok(requests)
}

async fn try_connect(leader: LeaderLocation, reach: &Reach) -> Result<ContainerConnection> {
    let mut client = match leader {
        LeaderLocation::Us(term) => return request_reverse_connection(&term, reach).await,
        LeaderLocation::Other(client) => client,
    };
    let (to, requests) = mpsc::channel(WAITING_MAX);
    let open = ReachRequest {
        item: Some(reach_request::Item::Open(reach.clone())),
    };
    let gone =
        |_| Error::internal("the connection to the leader was closed before the request was sent");
    to.send(open).await.map_err(gone)?;
    let call = new_forwarded_request(ReceiverStream::new(requests));
    let responses = client.reach(call).await;
    let responses = responses.map_err(|status| {
        if status.details().is_empty() {
            // The call is not retried, because the command may already have run.
            unknown_outcome_error("the connection to the leader was lost")
        } else {
            status.into()
        }
    });
    let from = responses?.into_inner().map_err(Error::from).boxed();
    Ok(ContainerConnection { to, from })
}

/// Error for a command that may have started; it must not be retried automatically.
fn unknown_outcome_error(why: &str) -> Error {
    Error::timeout(format!("{why} while connecting to the container"))
        .hint("the command may have started: check before trying again")
}

/// Tells the task's node to call back, and waits for the callback.
async fn request_reverse_connection(
    term: &Arc<LeadershipTerm>,
    reach: &Reach,
) -> Result<ContainerConnection> {
    let world = term.world();
    let (node_id, what) = if reach.node.is_empty() {
        let (task_id, _) = companions::split_container_reference(&reach.reference);
        let task = world
            .task(task_id)
            .ok_or_else(|| Error::not_found("task", task_id))?;
        let what = format!("task {} runs there", task.short_name());
        (&task.node_id, what)
    } else {
        let what = "the volumes are stored on that node";
        (&reach.node, what.to_owned())
    };
    let name = world.node(node_id).map_or("", |n| n.hostname());
    let session = term.nodes.session(node_id).ok_or_else(|| {
        let message = format!("node {name} is not connected to the leader, and {what}");
        Error::unavailable(message).hint("skep node ls shows its state")
    })?;
    let id = format!("{}.{}", term.number, term.shared.next_unique_id());
    let callback = term.reaches.register(&id, node_id)?;
    let is_queued = session.mailbox.request_container_connection(ReachOrder {
        id: id.clone(),
        task_id: reach.reference.clone(),
        reach: Some(reach.clone()),
    });
    if !is_queued {
        let message = format!("node {name} has stopped reading messages from the leader");
        return Err(Error::unavailable(message));
    }
    tokio::select! {
        () = term.token.cancelled() => Err(unknown_outcome_error("the leader changed")),
        connected = tokio::time::timeout(CALL_TIMEOUT, callback) => match connected {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(_)) | Err(_) => Err(Error::timeout(
                format!("node {name} did not respond within {CALL_TIMEOUT:?}"),
            )
            .hint("the node may be running an older version: see skep node ls")),
        },
    }
}

impl ContainerConnector for Dispatcher {
    fn reach(
        &self,
        reach: Reach,
        requests: ContainerRequests,
        forwarded: bool,
    ) -> BoxFuture<'_, Result<ContainerResponses>> {
        Box::pin(async move {
            // Retries until some manager leads and the task's node is connected.
            let connect = |leader| try_connect(leader, &reach);
            let connection = self.call_leader(forwarded, connect).await?;
            Ok(relay_container_requests(connection, requests))
        })
    }
}

/// Relays requests to the container until the response stream is dropped.
fn relay_container_requests(
    connection: ContainerConnection,
    mut requests: ContainerRequests,
) -> ContainerResponses {
    let ContainerConnection { to, from } = connection;
    let read = CancellationToken::new();
    tokio::spawn(read.clone().run_until_cancelled_owned(async move {
        while let Some(Ok(request)) = requests.next().await {
            if to.send(request).await.is_err() {
                return;
            }
        }
    }));
    let state = Some((from, read.drop_guard()));
    stream::unfold(state, |state| async move {
        let (mut from, read) = state?;
        let response = from.next().await?;
        let last = match &response {
            Ok(response) => matches!(response.item, Some(reach_response::Item::End(_))),
            Err(_) => true,
        };
        Some((response, (!last).then_some((from, read))))
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_that_still_wait_count_towards_the_limit() {
        let pending = PendingReverseConnections::default();
        let register = |id: usize| pending.register(&id.to_string(), "node");
        let mut waiting: Vec<_> = (0..ORDERS_MAX).map(|id| register(id).unwrap()).collect();
        assert!(register(ORDERS_MAX).is_err());
        waiting.pop();
        assert!(register(ORDERS_MAX).is_ok());
        assert!(pending.take("0", "node").is_some());
    }
}
