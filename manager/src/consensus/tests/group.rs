//! Membership tests: managers join and leave.

use futures_util::FutureExt;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use skep_proto::transport::{ClientTlsMode, DialOptions, dial};
use skep_proto::v1::raft_client::RaftClient;
use skep_proto::v1::{RaftHelloRequest, RaftVote, RaftVoteRequest, RemovedNode};
use skep_proto::{Code, v1};

use super::{Swarm, by, until};
use crate::consensus::types::{PROPOSAL_BYTES_MAX, Raft};
use crate::seam::StateReader;

fn raft(swarm: &Swarm, id: u64) -> Raft {
    swarm.at(id).core.raft.clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_that_joins_after_the_log_was_purged_gets_a_snapshot() {
    let mut swarm = Swarm::founded().await;
    let names: Vec<String> = (0..50).map(|n| format!("n{n}")).collect();
    for name in &names {
        swarm.write(name).await;
    }
    let raft = raft(&swarm, 1);
    let last = swarm
        .at(1)
        .core
        .vote_and_last_log_id()
        .await
        .unwrap()
        .1
        .unwrap();
    raft.trigger().snapshot().await.unwrap();
    let wait = raft.wait(Some(super::PATIENCE));
    let built = wait.metrics(|m| m.snapshot == Some(last), "snapshot");
    built.await.unwrap();
    raft.trigger().purge_log(last.index).await.unwrap();
    let purged = wait.metrics(|m| m.purged == Some(last), "purged");
    purged.await.unwrap();

    swarm.start(2).await;
    let mut feed = swarm.at(2).applied();
    let member = swarm.alive[&2].member.clone();
    swarm.at(1).add_member(2, member, by()).await.unwrap();
    swarm.assert_all_know(&names).await;
    // The new manager's change feed reports everything from the snapshot at once.
    let all = feed.recv().await.unwrap();
    assert_eq!(all.changed.len(), names.len() + 1);
    assert_eq!(all.version, names.len() as u64 + 1);
    // The new manager also survives a restart, without the log that the snapshot replaced.
    swarm.write("later").await;
    swarm.kill(2);
    swarm.start(2).await;
    swarm.leader().await;
    swarm.write("last").await;
    let mut names = names;
    names.extend(["later".into(), "last".into()]);
    swarm.assert_all_know(&names).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_manager_cannot_join() {
    let swarm = Swarm::founded().await;
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let member = crate::consensus::Member {
        node_id: "node9".into(),
        addr: nobody.local_addr().unwrap().to_string(),
    };
    drop(nobody);
    let error = swarm.at(1).add_member(9, member, by()).await.unwrap_err();
    assert_eq!(error.code(), Code::Precondition);
    assert!(error.message.contains("cannot reach"), "{error}");
    assert_eq!(swarm.at(1).members().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_is_removed_by_the_current_leader() {
    let swarm = Swarm::with_members(3).await;
    let (leader, _) = swarm.leader().await;
    let asked = swarm
        .alive
        .keys()
        .copied()
        .find(|id| *id != leader)
        .unwrap();
    swarm.at(asked).remove_member(leader, by()).await.unwrap();
    let members = swarm.at(asked).members();
    assert!(members.iter().all(|m| m.raft_id != leader), "{members:?}");
    assert_eq!(members.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voter_removal_that_breaks_quorum_is_rejected() {
    let mut swarm = Swarm::with_members(3).await;
    let (leader, _) = swarm.leader().await;
    let others: Vec<u64> = swarm
        .alive
        .keys()
        .copied()
        .filter(|id| *id != leader)
        .collect();
    swarm.kill(others[0]);
    let mut seen = swarm.at(leader).core.evidence.watch();
    seen.wait_for(|seen| !seen.is_up(others[0])).await.unwrap();
    let refused = swarm.at(leader).remove_member(others[1], by()).await;
    let error = refused.unwrap_err();
    assert_eq!(error.code(), Code::Precondition);
    assert!(error.message.contains("quorum") && !error.hint.is_empty());
    // A dead member may be removed.
    swarm
        .at(leader)
        .remove_member(others[0], by())
        .await
        .unwrap();
    assert_eq!(swarm.at(leader).members().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_current_managers_may_call_raft() {
    let swarm = Swarm::founded().await;
    let addr = swarm.alive[&1].member.addr.clone();
    let options = DialOptions::default();
    let hello = async |node_id: &str, role: &str| {
        let trust = ClientTlsMode::Credentials(swarm.authority.credentials(node_id, role));
        let channel = dial(&addr, &trust, &options).await.unwrap();
        RaftClient::new(channel).hello(RaftHelloRequest {}).await
    };
    assert!(hello("node2", "swarm-manager").await.is_ok());
    let worker = hello("node2", "swarm-worker").await.unwrap_err();
    assert_eq!(worker.code(), tonic::Code::PermissionDenied);

    let (_, term) = swarm.leader().await;
    let mut cluster = (**swarm.at(1).world().cluster().unwrap()).clone();
    cluster.removed_nodes.push(RemovedNode {
        node_id: "node2".into(),
        until_ns: i64::MAX,
        ..Default::default()
    });
    let removal = super::transaction(v1::Object::from(cluster));
    swarm.at(1).propose(&removal, term).await.unwrap();
    let removed = hello("node2", "swarm-manager").await.unwrap_err();
    assert_eq!(removed.code(), tonic::Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn false_handover_claim_does_not_depose_the_leader() {
    let swarm = Swarm::with_members(3).await;
    let (leader, term) = swarm.leader().await;
    let voter = swarm
        .alive
        .keys()
        .copied()
        .find(|id| *id != leader)
        .unwrap();
    let (_, last) = swarm.at(leader).core.vote_and_last_log_id().await.unwrap();
    let trust = ClientTlsMode::Credentials(swarm.authority.credentials("node3", "swarm-manager"));
    let addr = &swarm.alive[&voter].member.addr;
    let channel = dial(addr, &trust, &DialOptions::default()).await.unwrap();
    let claim = RaftVoteRequest {
        to: voter,
        vote: Some(RaftVote {
            term: term + 1,
            node: 77,
            committed: false,
        }),
        last: last
            .as_ref()
            .map(crate::consensus::convert::log_id_to_proto),
        leadership_transfer: true,
        acknowledged: None,
    };
    let answer = RaftClient::new(channel).vote(claim).await.unwrap();
    assert!(!answer.into_inner().granted);
    assert_eq!(swarm.leader().await, (leader, term));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_is_too_large_is_refused_before_it_is_proposed() {
    let swarm = Swarm::founded().await;
    let (_, term) = swarm.leader().await;
    let before = swarm.at(1).core.vote_and_last_log_id().await.unwrap().1;
    let large = super::put_node(&"x".repeat(PROPOSAL_BYTES_MAX));
    let error = swarm.at(1).propose(&large, term).await.unwrap_err();
    assert_eq!(error.code(), Code::Exhausted);
    assert_eq!(
        swarm.at(1).core.vote_and_last_log_id().await.unwrap().1,
        before
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_finishes_a_change_that_was_interrupted() {
    for removes_leader in [false, true] {
        let swarm = Swarm::with_members(3).await;
        let (leader, _) = swarm.leader().await;
        let follower = leader % 3 + 1;
        let leaving = if removes_leader { leader } else { follower };
        let core = &swarm.at(leader).core;
        let sizes = || -> Vec<usize> {
            let group = core.metrics().borrow_watched().membership_config.clone();
            let sets = group.membership().get_joint_config();
            sets.iter().map(|voters| voters.len()).collect()
        };

        // A change that is dropped after its first poll takes the first of its two steps.
        let turn = core.changing.lock().await;
        let change = ChangeMembers::RemoveVoters([leaving].into());
        let change = core.raft.change_membership(change, false);
        assert!(change.now_or_never().is_none());
        until("joint consensus", || sizes() == [3, 2]).await;
        drop(turn);

        let voters = if removes_leader { 3 } else { 2 };
        until("one set of voters", || sizes() == [voters]).await;
        assert_eq!(swarm.at(leader).members().len(), voters);
        swarm.write("later").await;
    }
}
