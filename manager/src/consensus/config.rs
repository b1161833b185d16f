//! Configuration of a manager's consensus.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::{SnapshotPolicy, StepDownPolicy};
use skep_proto::transport::Credentials;
use skep_proto::{Error, Result, host};

use super::types::{Member, RaftId};
use crate::keys::ManagerKeys;

/// Log entries after which a snapshot is written.
const SNAPSHOT_ENTRIES: u64 = 10_000;
/// Log entries kept behind a snapshot, for followers that lag a little.
const KEPT_ENTRIES: u64 = 500;
/// Maximum entries per message to another manager; its bytes are bounded too.
const MESSAGE_ENTRIES_MAX: u64 = 1024;
/// Timeout for sending a snapshot to another manager.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum queued calls to Raft; further callers wait until there is room.
const CALLS_MAX: u64 = 4096;

/// Heartbeat interval and election timeouts.
///
/// A dead process is noticed by its closed connections; the timeouts are for hosts and networks
/// that fail silently. Voters grant no vote while they have heard from a leader within
/// `election_max`, and a campaign starts a random `election_min..election_max` after that, so a
/// silent leader is replaced within twice `election_max` and two or three disk flushes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimeouts {
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Minimum election timeout.
    pub election_min: Duration,
    /// Maximum election timeout.
    pub election_max: Duration,
}

impl Default for RaftTimeouts {
    fn default() -> Self {
        Self {
            // Heartbeats are nearly all the work of an idle manager. Two in a row have to be missed
            // before another leader may be elected.
            heartbeat: Duration::from_millis(300),
            election_min: Duration::from_millis(350),
            election_max: Duration::from_millis(650),
        }
    }
}

/// Configuration of one manager's consensus.
#[derive(Debug, Clone)]
pub struct Config {
    /// Data directory; created if it is missing. Used by one process at a time.
    pub dir: PathBuf,
    /// Keys that encrypt everything in `dir`.
    pub keys: Arc<ManagerKeys>,
    /// Raft id to take if the disk has none yet. Random; never reused after the manager left its
    /// group.
    pub raft_id: RaftId,
    /// Id of this manager's node.
    pub node_id: String,
    /// `host:port` at which the other managers reach this one.
    pub addr: String,
    /// This manager's certificate and its trusted root.
    pub credentials: Credentials,
    /// Heartbeat interval and election timeouts.
    pub timers: RaftTimeouts,
    /// Whether to drop all other managers and lead alone from the data on this disk. Data that only
    /// the others had is lost. For a swarm that lost its quorum permanently.
    pub force_new_cluster: bool,
}

impl Config {
    /// Creates a configuration with default timers, which keeps the Raft group stored on disk.
    pub fn new(
        dir: PathBuf,
        keys: Arc<ManagerKeys>,
        raft_id: RaftId,
        node_id: String,
        addr: String,
        credentials: Credentials,
    ) -> Self {
        Self {
            dir,
            keys,
            raft_id,
            node_id,
            addr,
            credentials,
            timers: RaftTimeouts::default(),
            force_new_cluster: false,
        }
    }

    /// Returns this manager as a member of the Raft group.
    pub(super) fn to_member(&self) -> Member {
        Member {
            node_id: self.node_id.clone(),
            addr: self.addr.clone(),
        }
    }

    pub(super) fn to_openraft(&self) -> Result<openraft::Config> {
        let heartbeat = to_millis(self.timers.heartbeat);
        let max = to_millis(self.timers.election_max);
        let config = openraft::Config {
            cluster_name: "skep".into(),
            heartbeat_interval: heartbeat,
            election_timeout_min: to_millis(self.timers.election_min),
            election_timeout_max: max,
            enable_pre_vote: Some(true),
            // A restarted leader has to be elected again, because others may have led since.
            enable_leader_restore: Some(false),
            // A leader without a quorum pauses its heartbeats now and then, so that followers that
            // still hear it can elect one that has a quorum.
            quorum_loss_probe_interval: Some(2 * max),
            // A follower that lost entries gets them again; it abstains until then.
            allow_log_reversion: Some(true),
            removed_leader_step_down: StepDownPolicy::After(2 * heartbeat),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(host::threshold_for_simulation(
                SNAPSHOT_ENTRIES,
            )),
            max_in_snapshot_log_to_keep: host::threshold_for_simulation(KEPT_ENTRIES),
            purge_batch_size: host::threshold_for_simulation(64),
            replication_lag_threshold: 2 * SNAPSHOT_ENTRIES,
            install_snapshot_timeout: to_millis(SNAPSHOT_TIMEOUT),
            max_payload_entries: MESSAGE_ENTRIES_MAX,
            // Sends entries before they are flushed here, so that all disks flush in parallel.
            broadcast_submitted_on_append: Some(true),
            api_channel_size: Some(CALLS_MAX),
            notification_channel_size: Some(CALLS_MAX),
            state_machine_channel_size: Some(CALLS_MAX),
            backoff: "20ms 50ms 100ms ...500ms".into(),
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| {
            let why = "the Raft heartbeat interval and election timeouts are inconsistent";
            Error::invalid("timers", format!("{why}: {error}"))
                .hint("heartbeat < election_min < election_max")
        })
    }
}

fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
