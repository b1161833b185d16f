//! Types with which openraft is instantiated.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::{Membership, StoredMembership};
use prost::Message;
use serde::{Deserialize, Serialize};
use skep_core::state::AppliedTransaction;
use skep_proto::v1::Transaction;
use skep_proto::{Code, Error, Result};

/// Maximum size of an encoded transaction, bytes.
pub const PROPOSAL_BYTES_MAX: usize = skep_core::state::TRANSACTION_BYTES_MAX;

/// Id of a member in the Raft group. Drawn at random when a manager joins and never reused.
pub type RaftId = u64;

openraft::declare_raft_types!(
    /// Skep's type configuration for openraft.
    pub TypeConfig:
        D = Proposal,
        R = ApplyResponse,
        NodeId = RaftId,
        Node = Member,
);

/// Running Raft instance of one manager.
pub(super) type Raft = openraft::Raft<TypeConfig, super::store::StateMachine>;
pub(super) type LeaderId = openraft::type_config::alias::LeaderIdOf<TypeConfig>;
pub(super) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(super) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(super) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(super) type RaftGroupMembership = Membership<RaftId, Member>;
pub(super) type StoredGroupMembership = StoredMembership<LeaderId, RaftId, Member>;
pub(super) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(super) type Snapshot =
    openraft::type_config::alias::SnapshotOf<TypeConfig, super::store::SnapshotFile>;

/// Identity and address of a group member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Id of the member's node, as in its certificate.
    pub node_id: String,
    /// `host:port` of the member's cluster listener.
    pub addr: String,
}

/// A [`Transaction`], encoded once by the proposer and decoded only where it is applied.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<u8>", into = "Vec<u8>")]
pub struct Proposal(pub Bytes);

impl Proposal {
    /// Encodes a transaction; returns an error if it is too large.
    pub fn new(transaction: &Transaction) -> Result<Self> {
        let length = transaction.encoded_len();
        if length > PROPOSAL_BYTES_MAX {
            let message = format!(
                "the change is too large: {length} bytes; at most {PROPOSAL_BYTES_MAX} are allowed"
            );
            return Err(Error::new(Code::Exhausted, message)
                .hint("split the request, or make the specs in it smaller"));
        }
        Ok(Self(transaction.encode_to_vec().into()))
    }

    /// Decodes the transaction.
    pub fn transaction(&self) -> Result<Transaction, prost::DecodeError> {
        Transaction::decode(self.0.clone())
    }
}

impl From<Vec<u8>> for Proposal {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl From<Proposal> for Vec<u8> {
    fn from(proposal: Proposal) -> Self {
        proposal.0.into()
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// Result of applying an entry; empty for entries without a transaction.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ApplyResponse {
    /// Not serialized, because it never leaves the process.
    #[serde(skip)]
    pub applied: Option<Arc<AppliedTransaction>>,
}
