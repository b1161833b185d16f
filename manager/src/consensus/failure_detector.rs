//! This manager's own observations of the others: which processes answer, which are gone, and which
//! leader has handed over.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::types::{RaftId, Vote};

/// How long after a leadership transfer an early election is allowed.
const HANDOVER: Duration = Duration::from_secs(2);

/// How long a manager counts as gone after its process has restarted.
const RESTART: Duration = Duration::from_secs(1);

/// Reason why a process counts as gone.
#[derive(Debug, Clone, Copy)]
enum PeerDownReason {
    /// The process's connection ended, and its address refuses connections.
    Refused,
    /// Another process has answered at the manager's address since this time.
    Restarted(Instant),
}

/// Observations of the other managers.
#[derive(Debug, Clone, Default)]
pub(super) struct PeerObservations {
    /// Boot number of each manager's process that a connection is open to.
    up: BTreeMap<RaftId, u64>,
    gone: BTreeMap<RaftId, PeerDownReason>,
    /// Boot number of each manager's last known process.
    last: BTreeMap<RaftId, u64>,
    /// Newest level of the state that each manager's last known process knows.
    levels: BTreeMap<RaftId, u32>,
    /// Vote for the leader that announced a leadership transfer, and when it did.
    handover: Option<(Vote, Instant)>,
}

impl PeerObservations {
    pub(super) fn is_up(&self, id: RaftId) -> bool {
        self.up.contains_key(&id)
    }

    /// Whether the manager's process is gone. A silent host does not count as gone.
    pub(super) fn is_confirmed_dead(&self, id: RaftId) -> bool {
        match self.gone.get(&id) {
            Some(PeerDownReason::Refused) => true,
            Some(PeerDownReason::Restarted(at)) => at.elapsed() < RESTART,
            None => false,
        }
    }

    fn may_ignore_leader_lease(&self, current: &Vote) -> bool {
        self.is_confirmed_dead(current.leader_id.node_id)
            || self
                .handover
                .is_some_and(|(vote, at)| vote == *current && at.elapsed() < HANDOVER)
    }
}

/// Shared observations, with notification of changes.
#[derive(Debug, Default)]
pub(super) struct PeerFailureDetector(watch::Sender<PeerObservations>);

impl PeerFailureDetector {
    /// Returns a receiver for the current observations and their changes.
    pub(super) fn watch(&self) -> watch::Receiver<PeerObservations> {
        self.0.subscribe()
    }

    pub(super) fn is_up(&self, id: RaftId) -> bool {
        self.0.borrow().is_up(id)
    }

    pub(super) fn is_confirmed_dead(&self, id: RaftId) -> bool {
        self.0.borrow().is_confirmed_dead(id)
    }

    /// Returns the newest level of the state that a manager knows; `None` if it has not been reached.
    pub(super) fn schema_level(&self, id: RaftId) -> Option<u32> {
        self.0.borrow().levels.get(&id).copied()
    }

    /// Records the newest level that a manager's process says to know; 0: one that says none.
    pub(super) fn record_schema_level(&self, id: RaftId, level: u32) {
        self.0.send_if_modified(|seen| {
            seen.levels.insert(id, level.max(1));
            false
        });
    }

    /// Records a connection to a manager's process with this boot number. If the number is new, the
    /// earlier process counts as gone for a while, because a restart that is faster than its
    /// detection must not delay an election.
    pub(super) fn record_connected(&self, id: RaftId, boot: u64) {
        self.0.send_modify(|seen| {
            seen.up.insert(id, boot);
            if seen.last.insert(id, boot).is_some_and(|last| last != boot) {
                seen.gone
                    .insert(id, PeerDownReason::Restarted(Instant::now()));
            } else {
                seen.gone.remove(&id);
            }
        });
    }

    pub(super) fn record_disconnected(&self, id: RaftId) {
        self.0
            .send_if_modified(|seen| seen.up.remove(&id).is_some());
    }

    /// Records that the manager's address refuses connections.
    pub(super) fn record_connection_refused(&self, id: RaftId) {
        self.0
            .send_if_modified(|seen| seen.gone.insert(id, PeerDownReason::Refused).is_none());
    }

    /// Records that a manager was elected, which proves that it is not gone.
    pub(super) fn record_alive(&self, id: RaftId) {
        self.0
            .send_if_modified(|seen| seen.up.contains_key(&id) && seen.gone.remove(&id).is_some());
    }

    pub(super) fn forget_peer(&self, id: RaftId) {
        self.0.send_modify(|seen| {
            seen.up.remove(&id);
            seen.gone.remove(&id);
            seen.last.remove(&id);
            seen.levels.remove(&id);
        });
    }

    pub(super) fn record_leadership_transfer(&self, vote: Vote) {
        self.0
            .send_modify(|seen| seen.handover = Some((vote, Instant::now())));
    }

    /// Waits up to `timeout` for evidence that `id` is gone, because this manager's own connection
    /// may break later than those of others.
    pub(super) async fn wait_until_confirmed_dead(&self, id: RaftId, timeout: Duration) -> bool {
        self.wait_until(timeout, |seen| seen.is_confirmed_dead(id))
            .await
    }

    /// Whether an election may ignore the lease of the leader that this manager follows
    /// (`current`): its own evidence shows that the leader is gone, or the leader announced a
    /// transfer.
    pub(super) async fn may_ignore_leader_lease(&self, current: Vote, timeout: Duration) -> bool {
        self.wait_until(timeout, |seen| seen.may_ignore_leader_lease(&current))
            .await
    }

    async fn wait_until(
        &self,
        timeout: Duration,
        is: impl FnMut(&PeerObservations) -> bool,
    ) -> bool {
        let mut seen = self.watch();
        let waited = tokio::time::timeout(timeout, seen.wait_for(is)).await;
        waited.is_ok_and(|seen| seen.is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn lost_link_alone_does_not_justify_an_election() {
        let (evidence, vote) = (PeerFailureDetector::default(), Vote::new_committed(3, 1));
        evidence.record_connected(1, 7);
        evidence.record_disconnected(1);
        assert!(!evidence.may_ignore_leader_lease(vote, SOON).await);
        evidence.record_connection_refused(1);
        assert!(evidence.may_ignore_leader_lease(vote, SOON).await);
    }

    #[tokio::test]
    async fn restarted_leader_process_counts_as_lost() {
        let (evidence, vote) = (PeerFailureDetector::default(), Vote::new_committed(3, 1));
        evidence.record_connected(1, 7);
        evidence.record_disconnected(1);
        evidence.record_connected(1, 7);
        assert!(!evidence.may_ignore_leader_lease(vote, SOON).await);
        evidence.record_connected(1, 8);
        assert!(evidence.may_ignore_leader_lease(vote, SOON).await);
        evidence.record_alive(1);
        assert!(!evidence.may_ignore_leader_lease(vote, SOON).await);
    }

    #[tokio::test]
    async fn handover_justifies_an_election_for_its_term_only() {
        let evidence = PeerFailureDetector::default();
        evidence.record_leadership_transfer(Vote::new_committed(3, 1));
        assert!(
            evidence
                .may_ignore_leader_lease(Vote::new_committed(3, 1), SOON)
                .await
        );
        assert!(
            !evidence
                .may_ignore_leader_lease(Vote::new_committed(4, 2), SOON)
                .await
        );
    }
}
