//! State that the simulator's parts share, outside the simulated network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use skep_core::state::World;
use skep_proto::transport::Credentials;
use skep_proto::v1::Explanation;
use skep_proto::v1::write_request::Verb;

use crate::engine::Engine;
use crate::history::History;
use crate::system::Millis;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// The hosts create and join the swarm.
    #[default]
    Forming,
    /// The operators create the first services.
    Deploying,
    /// Faults strike while the operators do anything.
    Chaos,
    /// The faults are over, and an operator asks only for what is possible.
    Healing,
    /// The largest minority of the managers loses power, and a write must still succeed.
    Proof,
}

#[derive(Default)]
pub struct SharedState {
    pub phase: Phase,
    /// Newest state that any manager has applied.
    pub world: Arc<World>,
    /// The clients' certificate.
    pub credentials: Option<Credentials>,
    /// Digest of the root that has issued it.
    pub root_digest: String,
    /// Name and certificate of a context that is there to be revoked.
    pub guest: Option<(String, Credentials)>,
    /// Engines by node id, which is empty while a host joins. Any other node is of a host that was
    /// reinstalled.
    pub engines: BTreeMap<String, Engine>,
    /// Requests that give up the data of a volume and were not refused, by their ids.
    pub waivers: BTreeMap<String, DataLossWaiver>,
    /// Names of the services that operators have asked to rebalance, which starts new tasks first.
    pub rebalanced: BTreeSet<String>,
    /// Names and sizes of the backups that are complete.
    pub backups: BTreeSet<(String, u64)>,
    /// Requests that faults ask an operator to make.
    pub errands: VecDeque<Verb>,
    pub history: History,
    /// When the newest write that was acknowledged began.
    pub written_at: Millis,
    /// Answers of `explain` that are still to be checked.
    pub explanations: Vec<Explanation>,
    /// Revision of the image that the followed tag refers to.
    pub pushed: u64,
}

/// An operator's consent to the loss of a volume's data.
pub struct DataLossWaiver {
    pub volume: String,
    /// Version of the state that has the change, once that is known.
    pub version: Option<u64>,
}

pub type SharedHandle = Arc<Mutex<SharedState>>;
