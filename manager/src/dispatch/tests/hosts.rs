//! Cloned hosts, and hosts that have seen a newer state.

use skep_core::state::node::reported_newer_term;
use skep_proto::v1::*;
use skep_proto::{Code, Error};

use crate::dispatch::testkit::*;
use crate::seam::StateReader;

async fn manager() -> Manager {
    Manager::start(FakeSwarm::new_as_leader([
        put_object(cluster()),
        put_node("n1"),
    ]))
    .await
}

fn process(instance: u64, age_s: i64) -> Hello {
    Hello {
        instance,
        age_ns: age_s * 1_000_000_000,
        ..Hello::default()
    }
}

async fn admitted(manager: &Manager, hello: Hello) -> (Worker, Assignments) {
    let mut worker = Worker::connect_with_hello(manager, "n1", hello).await;
    assert!(matches!(worker.next().await, Message::Welcome(_)));
    let full = worker.next_assignments().await;
    (worker, full)
}

fn node(manager: &Manager) -> Node {
    Node::clone(manager.swarm.world().node("n1").unwrap())
}

#[tokio::test]
async fn duplicate_host_is_rejected_while_the_first_is_alive() {
    let manager = manager().await;
    let (mut original, _) = admitted(&manager, process(1, 60)).await;
    let mut clone = Worker::connect_with_hello(&manager, "n1", process(2, 0)).await;
    let Message::Probe(probe) = original.next().await else {
        panic!("no probe");
    };
    original.send(worker_message::Message::Probe(probe)).await;
    assert_eq!(
        Error::from(clone.wait_for_session_end().await).code(),
        Code::Exists
    );

    let again = Hello {
        duplicate: true,
        ..process(2, 1)
    };
    let mut clone = Worker::connect_with_hello(&manager, "n1", again.clone()).await;
    assert_eq!(
        Error::from(clone.wait_for_session_end().await).code(),
        Code::Exists
    );
    let is_reported = || node(&manager).status.unwrap().message.contains("clone");
    wait_until("the clone is reported", is_reported).await;
    assert_eq!(manager.swarm.node_state("n1"), NodeState::Ready);

    // The clone does not take over while the original restarts.
    drop(original);
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Suspect)
        .await;
    let mut clone = Worker::connect_with_hello(&manager, "n1", again).await;
    assert_eq!(
        Error::from(clone.wait_for_session_end().await).code(),
        Code::Exists
    );
    admitted(&manager, process(3, 0)).await;
}

#[tokio::test]
async fn a_rebooted_host_replaces_its_silent_session() {
    let manager = manager().await;
    let (mut before, _) = admitted(&manager, process(1, 60)).await;
    let _after = admitted(&manager, process(2, 0)).await;
    assert_eq!(
        before.wait_for_session_end().await.code(),
        tonic::Code::Aborted
    );
}

#[tokio::test]
async fn the_older_process_wins_the_race_to_a_new_leader() {
    let manager = manager().await;
    let (mut clone, _) = admitted(&manager, process(2, 0)).await;
    let _original = admitted(&manager, process(1, 60)).await;
    let unprobed = clone.next_message_or_status().await.unwrap_err();
    assert_eq!(unprobed.code(), tonic::Code::Aborted);
}

#[tokio::test]
async fn node_with_newer_term_waits_until_term_is_raised() {
    let manager = manager().await;
    let hello = Hello {
        term: 5,
        ..Hello::default()
    };
    for _ in 0..2 {
        let mut worker = Worker::connect_with_hello(&manager, "n1", hello.clone()).await;
        assert!(
            worker
                .wait_for_session_end()
                .await
                .message()
                .contains("outdated term 1")
        );
    }
    assert_eq!(manager.swarm.recorded_writes().len(), 1);
    assert_eq!(reported_newer_term(&node(&manager)), Some(5));
    assert!(node(&manager).is_awaiting_reconnect());

    let swarm = FakeSwarm::new_as_leader([put_object(cluster()), put_object(node(&manager))]);
    swarm.set_leadership(6, None);
    let recovered = Manager::start(swarm).await;
    assert!(admitted(&recovered, hello.clone()).await.1.rolled_back);
    assert!(!admitted(&recovered, hello).await.1.rolled_back);
}

#[tokio::test]
async fn a_node_with_a_newer_revision_keeps_its_containers() {
    let manager = manager().await;
    let version = manager.swarm.world().version();
    for (revision, is_newer) in [(version, false), (version + 1, true)] {
        let hello = Hello {
            revision,
            ..Hello::default()
        };
        assert_eq!(admitted(&manager, hello).await.1.rolled_back, is_newer);
    }
}
