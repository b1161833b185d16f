use std::time::Duration;

use skep_proto::v1::*;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::dispatch::testkit::*;
use crate::seam::StateReader;

/// Heartbeat period: long enough for a busy machine, short enough for a test.
const PERIOD: Duration = Duration::from_millis(150);

async fn manager() -> Manager {
    let changes = [put_object(cluster_with_heartbeat(PERIOD)), put_node("n1")];
    Manager::start(FakeSwarm::new_as_leader(changes)).await
}

#[tokio::test]
async fn broken_session_goes_suspect_then_down_then_ready() {
    let manager = manager().await;
    let (worker, _) = Worker::open_session(&manager, "n1").await;
    drop(worker);
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Suspect)
        .await;
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Down)
        .await;
    let status = manager
        .swarm
        .world()
        .node("n1")
        .unwrap()
        .status
        .clone()
        .unwrap();
    assert_eq!(status.state(), NodeState::Down);
    let (_worker, _) = Worker::open_session(&manager, "n1").await;
    assert_eq!(manager.swarm.node_state("n1"), NodeState::Ready);
}

#[tokio::test]
async fn node_stays_ready_until_heartbeats_stop() {
    let manager = manager().await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let (beats, heartbeats) = mpsc::channel(1);
    let mut beating = manager.dial("n1").await;
    let heartbeats = ReceiverStream::new(heartbeats);
    let mut replies = beating.heartbeats(heartbeats).await.unwrap().into_inner();
    let started = std::time::Instant::now();
    for sequence in 1.. {
        beats.send(Heartbeat { sequence }).await.unwrap();
        let reply = replies.message().await.unwrap().unwrap();
        assert_eq!((reply.sequence, reply.term), (sequence, 1));
        assert_eq!(reply.period_ns, PERIOD.as_nanos() as i64);
        assert_eq!(manager.swarm.node_state("n1"), NodeState::Ready);
        if started.elapsed() > PERIOD * 8 {
            break;
        }
        tokio::time::sleep(PERIOD / 3).await;
    }
    // The session stays open, but no heartbeat arrives any more.
    assert_eq!(
        worker.wait_for_session_end().await.code(),
        tonic::Code::Unavailable
    );
    assert_eq!(manager.swarm.node_state("n1"), NodeState::Down);
}

#[tokio::test]
async fn new_leader_waits_before_marking_nodes_down() {
    let swarm =
        FakeSwarm::new_as_leader([put_object(cluster_with_heartbeat(PERIOD)), put_node("n1")]);
    let mut ready = node("n1");
    ready.status = Some(NodeStatus {
        state: NodeState::Ready.into(),
        ..NodeStatus::default()
    });
    swarm.commit_changes([put_object(ready)]);
    let began = std::time::Instant::now();
    let manager = Manager::start(swarm.clone()).await;
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Suspect)
        .await;
    assert!(began.elapsed() >= PERIOD * 4);
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Down)
        .await;
    assert!(began.elapsed() >= PERIOD * 8);
}

#[tokio::test]
async fn a_node_that_leaves_is_down_at_once() {
    let manager = manager().await;
    let (worker, _) = Worker::open_session(&manager, "n1").await;
    worker
        .send(worker_message::Message::Goodbye(Goodbye {}))
        .await;
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Down)
        .await;
    let suspected = |verb: &write_request::Verb| matches!(verb, write_request::Verb::NodeLost(lost) if lost.state() == NodeState::Suspect);
    assert!(!manager.swarm.recorded_writes().iter().any(suspected));
}

#[tokio::test]
async fn wrong_node_state_is_corrected() {
    let manager = manager().await;
    let (_worker, _) = Worker::open_session(&manager, "n1").await;
    let mut down = node("n1");
    down.status = Some(NodeStatus::default());
    manager.swarm.commit_changes([put_object(down)]);
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Ready)
        .await;
}

#[tokio::test]
async fn nodes_that_are_all_silent_are_spared_for_a_while() {
    let period = Duration::from_millis(50);
    let changes = [
        put_object(cluster_with_heartbeat(period)),
        put_node("n1"),
        put_node("n2"),
    ];
    let began = std::time::Instant::now();
    let manager = Manager::start(FakeSwarm::new_as_leader(changes)).await;
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Suspect)
        .await;
    let world = manager.swarm.world();
    let status = world.node("n1").unwrap().status.as_ref().unwrap();
    assert_eq!(status.message, skep_core::state::node::LEADER_IN_DOUBT);
    manager
        .swarm
        .wait_for_node_state("n1", NodeState::Down)
        .await;
    assert!(began.elapsed() >= period * 60);
}
