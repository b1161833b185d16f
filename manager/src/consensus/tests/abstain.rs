//! Managers that return with an old copy of their disk.

use std::path::Path;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::{Swarm, until};
use crate::consensus::types::RaftId;
use crate::seam::StateReader;

/// Time for several elections.
const ELECTIONS: Duration = Duration::from_secs(3);

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

impl Swarm {
    async fn kill_and_close(&mut self, id: RaftId) {
        let place = self.at(id).core.place.clone();
        self.kill(id);
        until("the store is closed", || place.is_closed()).await;
    }

    /// Returns three managers of which a follower is stopped and has lost the write `lost`, and the
    /// ids of the leader, that follower and the other one.
    async fn with_reverted_follower() -> (Self, [RaftId; 3]) {
        let mut swarm = Self::with_members(3).await;
        let (leader, _) = swarm.leader().await;
        let reverted = leader % 3 + 1;
        swarm.kill_and_close(reverted).await;
        let old = TempDir::new().unwrap();
        copy(swarm.disk(reverted), old.path());
        swarm.start(reverted).await;
        swarm.write("lost").await;
        let (leader, _) = swarm.leader().await;
        // Raft's metrics may not have the write yet.
        let applied = *swarm.at(leader).core.published.reached.borrow();
        let written = applied.unwrap().index;
        for manager in swarm.alive.values() {
            let eligibility = &manager.consensus.core.eligibility;
            let knows =
                || eligibility.acknowledged_log_id(reverted).map(|at| at.index) >= Some(written);
            if manager.consensus.raft_id() != reverted {
                until("the others know how far its log has reached", knows).await;
            }
        }
        swarm.kill_and_close(reverted).await;
        swarm.disks.get_mut(&reverted).unwrap().0 = old;
        let (leader, _) = swarm.leader().await;
        (swarm, [leader, reverted, 6 - leader - reverted])
    }

    async fn assert_nobody_is_elected(&self) {
        let end = Instant::now() + ELECTIONS;
        while Instant::now() < end {
            for (id, manager) in &self.alive {
                assert!(!manager.consensus.core.is_leader(), "{id} was elected");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_copy_catches_up_and_votes_again() {
    let (mut swarm, [leader, reverted, _]) = Swarm::with_reverted_follower().await;
    swarm.start(reverted).await;
    swarm.assert_all_know(&["lost".into()]).await;
    swarm.until_unhealthy(&[], "").await;
    swarm.kill(leader);
    swarm.write("after").await;
    swarm
        .assert_all_know(&["lost".into(), "after".into()])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_copy_abstains_across_restarts_until_caught_up() {
    let (mut swarm, [leader, reverted, other]) = Swarm::with_reverted_follower().await;
    swarm.kill(leader);
    swarm.start(reverted).await;
    swarm.assert_nobody_is_elected().await;
    let problems = swarm.at(other).unhealthy_members();
    assert!(problems[&reverted].contains("lost writes"), "{problems:?}");

    // Now no process remembers how far its log had reached.
    swarm.kill(other);
    swarm.kill(reverted);
    swarm.start(reverted).await;
    swarm.start(other).await;
    swarm.assert_nobody_is_elected().await;

    swarm.start(leader).await;
    swarm.assert_all_know(&["lost".into()]).await;
    swarm.until_unhealthy(&[], "").await;
    swarm.kill(reverted);
    swarm.start(reverted).await;
    assert!(!swarm.at(reverted).core.eligibility.is_abstaining());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_new_cluster_overrides_the_abstention() {
    let (mut swarm, [leader, reverted, other]) = Swarm::with_reverted_follower().await;
    swarm.kill(leader);
    swarm.start(reverted).await;
    let marker = swarm.disk(reverted).join("lost-writes");
    until("the abstention is stored", || marker.exists()).await;
    swarm.kill(other);
    swarm.kill(reverted);
    swarm
        .start_with(reverted, |config| config.force_new_cluster = true)
        .await;
    swarm.write("after").await;
    swarm.until_unhealthy(&[], "").await;
    assert!(swarm.at(reverted).world().node("lost").is_none());
}
