//! Failure drills. `failover` ends the leader under a steady load of writes and reads through every
//! surviving manager, and measures the interruption for each client. `partition` also checks the
//! leader's side of a cut, and `host` measures how soon the tasks of a lost host run elsewhere.
//!
//! It is an ordinary client of the gRPC control service, without access to a manager's internals.

mod check;
mod host;
mod load;
mod partition;
mod progress;
mod report;
mod round;
mod timeline;

use std::time::Duration;

use skep_proto::Result;
use skep_proto::access::ANSWER_BYTES_MAX;
use skep_proto::objects::Identified;
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial_lazy};
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::object::Object;
use skep_proto::v1::{FilterTerm, Kind, ListRequest, Node, Task};
use tonic::transport::Channel;

pub use check::{FailoverPlan, plan_failover};
pub use load::{CallKind, CallSample, Client};
pub use progress::Progress;
pub use report::{Report, format_json, format_round, format_summary};
pub use round::{run, run_with_progress};
pub use timeline::call_label;

pub use crate::compat::drill::*;

pub(crate) use host::{NodeIsolationDrill, NodeIsolationReport};
pub(crate) use partition::{CallOutcome, IsolatedLeaderReport};
pub(crate) use report::format_duration;
pub(crate) use round::Round;

/// Timeout of a request that is not part of the load.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Way in which the leader fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LeaderFailureMode {
    /// The leader's process aborts.
    Kill,
    /// A graceful stop, with a leadership transfer if possible.
    Stop,
    /// All packets of the leader are silently dropped.
    Cut,
}

impl LeaderFailureMode {
    /// Returns the past participle for reports: `killed`, `stopped`, `cut off`.
    pub fn past_participle(self) -> &'static str {
        match self {
            Self::Kill => "killed",
            Self::Stop => "stopped",
            Self::Cut => "cut off",
        }
    }
}

/// Parameters of a drill.
#[derive(Debug, Clone)]
pub struct Options {
    /// Way in which the leader fails.
    pub mode: LeaderFailureMode,
    /// Number of rounds, each against the current leader.
    pub rounds: u32,
    /// Duration of a simulated network partition: longer than an election, shorter than the time
    /// after which the tasks of an unreachable node are replaced.
    pub cut_for: Duration,
    /// Number of clients per kind (writing, reading) and surviving manager.
    pub clients: usize,
    /// Pause of a client between two calls.
    pub pause: Duration,
    /// Duration of load before the leader's failure, and again after all clients are served.
    pub settle: Duration,
    /// Timeout for the swarm to serve again, and for the old leader to return.
    pub patience: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            mode: LeaderFailureMode::Kill,
            rounds: 1,
            cut_for: Duration::from_millis(2500),
            clients: 2,
            pause: Duration::from_millis(4),
            settle: Duration::from_millis(500),
            patience: Duration::from_secs(60),
        }
    }
}

/// A manager with a direct connection.
#[derive(Debug, Clone)]
pub struct Manager {
    /// Id of the manager's node.
    pub node_id: String,
    /// Hostname of the manager.
    pub hostname: String,
    /// Address of the manager, `host:port`.
    pub addr: String,
    /// Connection with operator credentials.
    pub channel: Channel,
}

impl Manager {
    /// Connects to every manager among `nodes`, separately.
    pub fn connect_all(nodes: &[Node], credentials: Credentials) -> Vec<Self> {
        let trust = ClientTlsMode::Credentials(credentials);
        let managers = nodes.iter().filter_map(|node| {
            let addr = node.manager.as_ref()?.addr.clone();
            Some(Self {
                node_id: node.id().to_owned(),
                hostname: node.hostname().to_owned(),
                channel: dial_lazy(&addr, &trust, &DialOptions::default()),
                addr,
            })
        });
        managers.collect()
    }

    /// Lists the objects of a kind that match `filters`, and keeps what `select` returns for them.
    async fn list_objects<T>(
        &self,
        kind: Kind,
        filters: Vec<FilterTerm>,
        timeout: Duration,
        select: impl Fn(Object) -> Option<T>,
    ) -> Result<Vec<T>> {
        let list = ListRequest {
            kind: kind.into(),
            filters,
            ..ListRequest::default()
        };
        let request = with_timeout(list, timeout);
        let response = self.control_client().list(request).await?;
        let objects = response.into_inner().objects.into_iter();
        Ok(objects.filter_map(|o| select(o.object?)).collect())
    }

    async fn list_nodes(&self, timeout: Duration) -> Result<Vec<Node>> {
        let select = |object| match object {
            Object::Node(node) => Some(node),
            _ => None,
        };
        self.list_objects(Kind::Node, Vec::new(), timeout, select)
            .await
    }

    async fn list_tasks(&self, filters: Vec<FilterTerm>) -> Result<Vec<Task>> {
        let select = |object| match object {
            Object::Task(task) => Some(task),
            _ => None,
        };
        self.list_objects(Kind::Task, filters, CHECK_TIMEOUT, select)
            .await
    }

    fn control_client(&self) -> ControlClient<Channel> {
        ControlClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }
}

/// Returns a request that tells the manager its deadline.
fn with_timeout<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}
