//! Interfaces between the modules of a manager: reading the replicated state, and requesting
//! changes. They are traits, so that each module can be tested without the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use skep_core::state::{AppliedTransaction, ObjectChange, World};
use skep_proto::Result;
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, FORWARDED_METADATA, dial};
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{WriteRequest, WriteResponse};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub use crate::compat::seam::*;

/// Result of a gRPC method.
pub(crate) type RpcResult<T> = Result<Response<T>, Status>;

/// Current leader, as this manager knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The Raft term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<Leader>,
    /// Whether this manager leads and has applied all entries of earlier terms, so that its state
    /// is current and it may propose.
    pub is_self: bool,
}

impl Leadership {
    /// Whether this manager leads in `term`.
    pub(crate) fn is_leader_in_term(&self, term: u64) -> bool {
        self.is_self && self.term == term
    }
}

/// Ids and address of the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leader {
    /// Id of the leader in the Raft group.
    pub raft_id: u64,
    /// Id of the leader's node.
    pub node_id: String,
    /// `host:port` of the leader's cluster listener.
    pub addr: String,
}

/// Read access to the replicated state, on any manager.
pub trait StateReader: Send + Sync + 'static {
    /// Returns the newest applied state. Cheap; may lag behind the leader's.
    fn world(&self) -> Arc<World>;

    /// Subscribes to all transactions from now on. A receiver that lags misses some and must start
    /// again from [`StateReader::world`].
    fn applied(&self) -> broadcast::Receiver<Arc<AppliedTransaction>>;

    /// Subscribes to the leadership: its current value and changes.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Returns a state that includes all writes acknowledged before the call (ReadIndex). Waits for
    /// the end of an election until `deadline`.
    fn fresh_world(&self, deadline: Instant) -> BoxFuture<'_, Result<Arc<World>>>;

    /// Returns the newest level of the state that each manager knows, by its Raft id; 0: it has not
    /// been reached.
    fn levels(&self) -> BTreeMap<u64, u32> {
        BTreeMap::new()
    }
}

/// Requests a change, on any manager: commits it here or through the leader, waits for the end of
/// an election until `deadline`, and answers once it is applied. Idempotent through the request's
/// id, so a retry is harmless.
pub trait StateWriter: Send + Sync + 'static {
    /// Commits one write operation.
    fn write(
        &self,
        request: WriteRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<WriteResponse>>;
}

/// Returns a request for `verb` without an id, for any term.
pub(crate) fn new_write_request(verb: Verb) -> WriteRequest {
    write_request_in_term(0, verb)
}

/// Returns a request for `verb` without an id, which is committed in `term` or not at all; 0: in any.
pub(crate) fn write_request_in_term(term: u64, verb: Verb) -> WriteRequest {
    WriteRequest {
        term,
        verb: Some(verb),
        ..WriteRequest::default()
    }
}

/// Connects to the control service of the manager at `addr`.
pub(crate) async fn dial_manager(
    addr: &str,
    credentials: &Credentials,
) -> Result<ControlClient<Channel>> {
    let trust = ClientTlsMode::Credentials(credentials.clone());
    let channel = dial(addr, &trust, &DialOptions::default()).await?;
    Ok(ControlClient::new(channel))
}

/// Marks a call as forwarded, so that the receiver does not forward it again.
pub(crate) fn new_forwarded_request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let one = MetadataValue::from_static("1");
    request.metadata_mut().insert(FORWARDED_METADATA, one);
    request
}

/// Waits until a change that `matters` may have been applied. Returns false if the state is closed.
pub(crate) async fn wait_for_change(
    applied: &mut broadcast::Receiver<Arc<AppliedTransaction>>,
    matters: fn(&ObjectChange) -> bool,
) -> bool {
    loop {
        match applied.recv().await {
            Ok(applied) if !applied.changed.iter().any(matters) => {}
            Ok(_) | Err(RecvError::Lagged(_)) => return true,
            Err(RecvError::Closed) => return false,
        }
    }
}

/// Waits until a leader other than that of `now` is known.
pub(crate) async fn wait_for_new_leader(
    leadership: &mut watch::Receiver<Leadership>,
    now: &Leadership,
) {
    let another =
        |next: &Leadership| next.is_self || (next.leader.is_some() && next.leader != now.leader);
    if leadership.wait_for(another).await.is_err() {
        std::future::pending::<()>().await;
    }
}
