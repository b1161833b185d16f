//! Health of managers, and the handover of an unhealthy leader.

use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::{Swarm, by, until};
use crate::consensus::Member;
use crate::consensus::types::RaftId;
use crate::seam::StateReader;

impl Swarm {
    /// Adds a manager behind a firewall. While the returned switch is off, connections to the
    /// manager break and new ones get no answer; its own connections work.
    async fn join_behind_firewall(&mut self, id: RaftId) -> watch::Sender<bool> {
        let outer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let inner = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = inner.local_addr().unwrap();
        let member = Member {
            node_id: format!("node{id}"),
            addr: outer.local_addr().unwrap().to_string(),
        };
        self.disks
            .insert(id, (tempfile::tempdir().unwrap(), member));
        self.listen.insert(id, target.to_string());
        let (switch, is_open) = watch::channel(true);
        tokio::spawn(async move {
            while let Ok((mut from, _)) = outer.accept().await {
                let mut is_open = is_open.clone();
                tokio::spawn(async move {
                    is_open.wait_for(|is_open| *is_open).await.ok()?;
                    let mut to = TcpStream::connect(target).await.ok()?;
                    from.set_nodelay(true).and(to.set_nodelay(true)).ok()?;
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut from, &mut to) => {}
                        _ = is_open.wait_for(|is_open| !is_open) => {}
                    }
                    Some(())
                });
            }
        });
        drop(inner);
        self.join(id).await;
        switch
    }

    /// Returns the leader among the managers other than `old`, and its term.
    async fn leader_after(&self, old: RaftId) -> (RaftId, u64) {
        let find = || {
            let mut others = self.alive.iter().filter(|(id, _)| **id != old);
            others.find_map(|(id, manager)| {
                let leadership = manager.consensus.leadership().borrow().clone();
                leadership.is_self.then_some((*id, leadership.term))
            })
        };
        until("another manager leads", || find().is_some()).await;
        find().unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_closed_port_hands_over_and_stays_a_follower() {
    let mut swarm = Swarm::with_members(2).await;
    let port = swarm.join_behind_firewall(3).await;
    let deadline = by();
    loop {
        swarm.until_unhealthy(&[], "").await;
        match swarm.leader().await.0 {
            3 => break,
            leader => swarm.at(leader).transfer_leadership(by()).await.unwrap(),
        }
        assert!(Instant::now() < deadline, "manager 3 is never chosen");
    }
    port.send_replace(false);
    swarm.leader_after(3).await;
    swarm.until_unhealthy(&[3], "").await;
    until("it has resigned", || !swarm.at(3).core.is_leader()).await;
    let end = Instant::now() + Duration::from_secs(3);
    while Instant::now() < end {
        swarm.write("meanwhile").await;
        assert!(!swarm.at(3).core.is_leader());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    port.send_replace(true);
    swarm.until_unhealthy(&[], "").await;
    swarm.assert_all_know(&["meanwhile".into()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_store_is_reported_everywhere_and_does_not_count() {
    let mut swarm = Swarm::with_members(3).await;
    let (leader, _) = swarm.leader().await;
    let failed = leader % 3 + 1;
    let other = 6 - leader - failed;
    swarm.at(failed).core.place.simulate_write_failure();
    swarm.write("missed").await;
    let error = tokio::time::timeout_at(by().into(), swarm.at(failed).wait_for_failure()).await;
    assert!(error.unwrap().message.contains("cannot write"));
    swarm.until_unhealthy(&[failed], "store has failed").await;
    let refused = swarm.at(leader).remove_member(other, by()).await;
    assert!(refused.unwrap_err().message.contains("quorum"));

    swarm.at(failed).shutdown().await.unwrap();
    swarm.kill(failed);
    swarm.until_unhealthy(&[failed], "last reported").await;
    swarm.start(failed).await;
    swarm.until_unhealthy(&[], "").await;
    swarm.assert_all_know(&["missed".into()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probe_detects_idle_disk_failure_and_leader_hands_over() {
    let swarm = Swarm::with_members(3).await;
    swarm.until_unhealthy(&[], "").await;
    let (old, _) = swarm.leader().await;
    // No file can be created where a folder has its name.
    let obstacle = swarm.disk(old).join("probe");
    std::fs::create_dir(&obstacle).unwrap();
    let problems = swarm.at(old % 3 + 1).probe_disks().await;
    let problems: Vec<(RaftId, String)> = problems.into_iter().collect();
    assert_eq!(problems, [(old, "writes to its disk fail".to_owned())]);
    swarm.leader_after(old).await;
    swarm.until_unhealthy(&[old], "disk fail").await;
    std::fs::remove_dir(obstacle).unwrap();
    swarm.until_unhealthy(&[], "").await;
}
