use std::time::Duration;

use skep_proto::v1::write_request::Verb;
use skep_proto::v1::*;
use tonic::Code;

use crate::dispatch::LEADER_METADATA;
use crate::dispatch::testkit::*;
use crate::seam::StateReader;

fn swarm_of_two() -> Vec<Change> {
    vec![
        put_object(cluster()),
        put_node("n1"),
        put_node("n2"),
        put_service("s1", "web", 1),
        put_task("t1", "s1", "n1", 1),
        put_task("t2", "s1", "n2", 1),
    ]
}

fn ids(put: &[Assignment]) -> Vec<&str> {
    put.iter().map(|a| a.task_id.as_str()).collect()
}

#[tokio::test]
async fn session_sends_full_set_then_deltas() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let swarm = &manager.swarm;
    let (mut worker, full) = Worker::open_session(&manager, "n1").await;
    assert_eq!(ids(&full.put), ["t1"]);
    assert_eq!(full.revision, swarm.world().version());
    assert_eq!(swarm.node_state("n1"), NodeState::Ready);
    let status = swarm.world().node("n1").unwrap().status.clone().unwrap();
    assert_eq!(status.addr, "127.0.0.1");

    // Only two of these changes are sent to the node, because its own reports are not echoed.
    swarm.commit_changes([report_task_state("t1", TaskState::Running)]);
    swarm.commit_changes([put_task("t3", "s1", "n2", 1)]);
    let version = swarm.commit_changes([
        put_task("t4", "s1", "n1", 1),
        set_desired_state("t1", TaskState::Shutdown),
    ]);
    let delta = worker.next_assignments().await;
    assert!(!delta.full && delta.remove.is_empty());
    assert_eq!(ids(&delta.put), ["t1", "t4"]);
    assert_eq!(delta.put[0].desired(), TaskState::Shutdown);
    assert!(delta.put[0].generation > full.put[0].generation);
    assert_eq!(delta.revision, version);

    swarm.commit_changes([remove(Kind::Task, "t1")]);
    assert_eq!(worker.next_assignments().await.remove, ["t1"]);
}

#[tokio::test]
async fn missed_feed_triggers_a_full_set() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    // More changes than the feed holds, within one turn of the scheduler.
    for n in 0..64 {
        manager
            .swarm
            .commit_changes([put_task(&format!("t9{n:02}"), "s1", "n1", 1)]);
    }
    let mut known = std::collections::BTreeSet::new();
    let mut full = false;
    while known.len() < 65 {
        let told = worker.next_assignments().await;
        full |= told.full;
        known.extend(told.put.into_iter().map(|a| a.task_id));
    }
    assert!(full);
}

#[tokio::test]
async fn a_status_is_acknowledged_once_it_is_committed() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let swarm = &manager.swarm;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    swarm.held.send_replace(true);
    for (sequence, state) in [(1, TaskState::Preparing), (2, TaskState::Running)] {
        worker
            .send(worker_message::Message::Statuses(StatusBatch {
                sequence,
                reports: vec![task_report("t1", state), task_report("t2", state)],
            }))
            .await;
    }
    let silence = tokio::time::timeout(Duration::from_millis(100), worker.next());
    assert!(silence.await.is_err(), "acknowledged before the commit");
    swarm.held.send_replace(false);
    for sequence in [1, 2] {
        assert_eq!(
            worker.next().await,
            Message::StatusAck(StatusAck { sequence })
        );
    }
    assert_eq!(
        swarm.world().task("t1").unwrap().state(),
        TaskState::Running
    );
    assert_eq!(
        swarm.world().task("t2").unwrap().state(),
        TaskState::New,
        "it is another node's"
    );
}

#[tokio::test]
async fn hello_reports_running_and_ended_tasks() {
    let mut changes = swarm_of_two();
    changes.push(put_task("t3", "s1", "n1", 1));
    let manager = Manager::start(FakeSwarm::new_as_leader(changes)).await;
    let reports = vec![
        task_report("t1", TaskState::Running),
        task_report("t3", TaskState::Failed),
        task_report("gone", TaskState::Running),
    ];
    let mut worker = Worker::connect_with_tasks(&manager, "n1", reports).await;
    assert!(matches!(worker.next().await, Message::Welcome(_)));
    let verbs = manager.swarm.recorded_writes();
    let Verb::ReportStatuses(ended) = &verbs[0] else {
        panic!("{verbs:?}");
    };
    assert_eq!(ended.reports, [task_report("t3", TaskState::Failed)]);
    let Verb::NodeSeen(seen) = &verbs[1] else {
        panic!("{verbs:?}");
    };
    assert_eq!(seen.running, [task_report("t1", TaskState::Running)]);
}

#[tokio::test]
async fn a_second_session_replaces_the_first() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let (mut first, _) = Worker::open_session(&manager, "n1").await;
    let (mut second, _) = Worker::open_session(&manager, "n1").await;
    assert_eq!(first.wait_for_session_end().await.code(), Code::Aborted);
    manager
        .swarm
        .commit_changes([set_desired_state("t1", TaskState::Shutdown)]);
    assert_eq!(ids(&second.next_assignments().await.put), ["t1"]);
    assert_eq!(
        manager.swarm.node_state("n1"),
        NodeState::Ready,
        "no loss was told"
    );
    let lost = |verb: &Verb| matches!(verb, Verb::NodeLost(_));
    assert!(!manager.swarm.recorded_writes().iter().any(lost));
}

/// A node may be declared down while messages to it wait in a broken connection. After it
/// reconnects, an order to stop would hit tasks that it is to keep.
#[tokio::test]
async fn down_node_session_ends_before_tasks_are_stopped() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let mut given_up = node("n1");
    given_up.status = Some(NodeStatus {
        state: NodeState::Down.into(),
        ..NodeStatus::default()
    });
    // Holds writes back, because heartbeats would mark the node as ready again.
    manager.swarm.held.send_replace(true);
    manager.swarm.commit_changes([
        put_object(given_up),
        set_desired_state("t1", TaskState::Shutdown),
    ]);
    let ended = worker.next_message_or_status().await;
    assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
    manager.swarm.held.send_replace(false);
    let (_, full) = Worker::open_session(&manager, "n1").await;
    assert_eq!(ids(&full.put), ["t1"], "a new session tells all there is");
}

#[tokio::test]
async fn follower_redirects_to_the_leader() {
    let swarm = FakeSwarm::new_as_leader(swarm_of_two());
    let manager = Manager::start(swarm.clone()).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    swarm.set_leadership(2, Some("10.0.0.2:2377"));
    let status = worker.wait_for_session_end().await;
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(
        status.metadata().get(LEADER_METADATA).unwrap(),
        "10.0.0.2:2377"
    );

    let refused = worker
        .client
        .session(tokio_stream::empty())
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert_eq!(
        refused.metadata().get(LEADER_METADATA).unwrap(),
        "10.0.0.2:2377"
    );
    let refused = worker
        .client
        .heartbeats(tokio_stream::empty())
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);

    swarm.set_leadership(3, None);
    let (worker, _) = Worker::open_session(&manager, "n1").await;
    drop(worker);
}

#[tokio::test]
async fn leader_without_quorum_disconnects_its_workers() {
    let mut changes = swarm_of_two();
    changes.push(put_object(cluster_with_heartbeat(Duration::from_millis(
        50,
    ))));
    let swarm = FakeSwarm::new_as_leader(changes);
    let manager = Manager::start(swarm.clone()).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    *swarm.read_result.lock() = Some(Err(skep_proto::Error::unavailable("no quorum")));
    assert_eq!(
        worker.wait_for_session_end().await.code(),
        Code::Unavailable
    );
    *swarm.read_result.lock() = None;
    wait_until("it dispatches again", || {
        manager.dispatcher.terms.borrow().is_some()
    })
    .await;
    Worker::open_session(&manager, "n1").await;
}

#[tokio::test]
async fn removed_node_is_notified_and_then_rejected() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let (_beats, heartbeats) = tokio::sync::mpsc::channel(1);
    let heartbeats = tokio_stream::wrappers::ReceiverStream::new(heartbeats);
    let mut replies = worker
        .client
        .heartbeats(heartbeats)
        .await
        .unwrap()
        .into_inner();
    manager.swarm.commit_changes(remove_node("n1"));
    let Message::Notice(notice) = worker.next().await else {
        panic!("no notice");
    };
    assert_eq!(notice.kind(), notice::Kind::Removed);
    assert_eq!(
        worker.wait_for_session_end().await.code(),
        Code::PermissionDenied
    );
    assert_eq!(
        replies.message().await.unwrap_err().code(),
        Code::PermissionDenied
    );
    let refused = worker
        .client
        .session(tokio_stream::empty())
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn workers_receive_manager_list_and_renewal_requests() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let mut other = node("n2");
    other.manager = Some(ManagerStatus {
        addr: "10.0.0.2:2377".to_owned(),
        ..ManagerStatus::default()
    });
    manager.swarm.commit_changes([put_object(other)]);
    let Message::Managers(managers) = worker.next().await else {
        panic!("no managers");
    };
    assert_eq!(managers.managers[0].addr, "10.0.0.2:2377");
    manager.swarm.commit_changes(remove_node("n2"));
    let Message::Managers(managers) = worker.next().await else {
        panic!("no removed nodes");
    };
    assert_eq!(managers.managers, []);
    assert_eq!(managers.removed, ["n2"]);
    let mut promoted = node("n1");
    promoted.spec.as_mut().unwrap().role = Role::Manager.into();
    manager.swarm.commit_changes([put_object(promoted)]);
    let Message::Notice(notice) = worker.next().await else {
        panic!("no notice");
    };
    assert_eq!(notice.kind(), notice::Kind::RenewCertificate);
    assert_eq!(notice.role(), Role::Manager);
}

#[tokio::test]
async fn node_that_lost_its_promotion_certificate_must_renew() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let mut promoted = node("n1");
    promoted.spec.as_mut().unwrap().role = Role::Manager.into();
    promoted.set_role(Role::Manager);
    manager.swarm.commit_changes([put_object(promoted)]);

    let (mut worker, _) = Worker::open_session(&manager, "n1").await;

    let Message::Notice(notice) = worker.next().await else {
        panic!("no notice");
    };
    assert_eq!(notice.kind(), notice::Kind::RenewCertificate);
    assert_eq!(notice.role(), Role::Manager);
}

#[tokio::test]
async fn a_session_that_does_not_begin_with_a_hello_is_refused() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_of_two())).await;
    let mut client = manager.dial("n1").await;
    let message = wrap_worker_message(worker_message::Message::Statuses(StatusBatch::default()));
    let messages = tokio_stream::once(message);
    let mut down = client.session(messages).await.unwrap().into_inner();
    assert_eq!(
        down.message().await.unwrap_err().code(),
        Code::InvalidArgument
    );
}

/// Swarm with a secret and a config that tasks of a service refer to.
fn swarm_with_files(data_bytes: usize) -> Vec<Change> {
    let meta = |id: &str| {
        Some(Meta {
            id: id.to_owned(),
            ..Meta::default()
        })
    };
    let spec = |name: &str| {
        Some(FileSpec {
            name: name.to_owned(),
            data: vec![b'x'; data_bytes],
            ..FileSpec::default()
        })
    };
    let reference = |id: &str| FileReference {
        id: id.to_owned(),
        name: id.to_owned(),
        ..FileReference::default()
    };
    let task = TaskSpec {
        container: Some(ContainerSpec {
            secrets: vec![reference("key")],
            configs: vec![reference("site"), reference("gone")],
            ..ContainerSpec::default()
        }),
        ..TaskSpec::default()
    };
    let mut changes = swarm_of_two();
    changes.extend([
        put_object(Secret {
            meta: meta("key"),
            spec: spec("key"),
            revision: 1,
            ..Secret::default()
        }),
        put_object(Config {
            meta: meta("site"),
            spec: spec("site"),
            revision: 1,
            ..Config::default()
        }),
        put_object(Service {
            meta: meta("s2"),
            spec: Some(ServiceSpec {
                name: "filed".to_owned(),
                ..ServiceSpec::default()
            }),
            template_version: 1,
            templates: vec![Template {
                version: 1,
                task: Some(task),
                endpoint: None,
            }],
            ..Service::default()
        }),
        put_task("f1", "s2", "n1", 1),
    ]);
    changes
}

/// Returns the secrets and configs sent before the next assignments, and those assignments.
async fn files_and_assignments(worker: &mut Worker) -> (Vec<String>, Assignments) {
    let mut sent = Vec::new();
    loop {
        match worker.next().await {
            Message::Files(files) => {
                let bytes: usize = files.files.iter().map(|f| f.data.len()).sum();
                assert!(bytes <= 4 << 20, "{bytes}");
                sent.extend(files.files.into_iter().map(|f| f.id));
            }
            Message::Assignments(told) => return (sent, told),
            Message::Welcome(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn file_contents_are_sent_once_before_their_tasks() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm_with_files(1_000_000))).await;
    let mut worker = Worker::connect_with_tasks(&manager, "n1", Vec::new()).await;
    let (sent, told) = files_and_assignments(&mut worker).await;
    assert!(told.full && told.put.iter().any(|a| a.task_id == "f1"));
    assert_eq!(sent, ["key", "site"], "what is gone is not sent");
    manager
        .swarm
        .commit_changes([put_task("f2", "s2", "n1", 1)]);
    let (sent, told) = files_and_assignments(&mut worker).await;
    assert_eq!(ids(&told.put), ["f2"]);
    assert!(sent.is_empty(), "nothing is sent twice: {sent:?}");
    manager.swarm.commit_changes([
        set_desired_state("f1", TaskState::Shutdown),
        set_desired_state("f2", TaskState::Shutdown),
    ]);
    let mut ended = 0;
    while ended < 2 {
        ended += worker.next_assignments().await.put.len();
    }
    manager
        .swarm
        .commit_changes([put_task("f3", "s2", "n1", 1)]);
    let (sent, told) = files_and_assignments(&mut worker).await;
    assert_eq!(ids(&told.put), ["f3"]);
    assert_eq!(sent.len(), 2, "the worker had dropped them: {sent:?}");
    let mut other = Worker::connect_with_tasks(&manager, "n2", Vec::new()).await;
    let (sent, _) = files_and_assignments(&mut other).await;
    assert!(sent.is_empty(), "no task of this node needs any: {sent:?}");
}

#[tokio::test]
async fn only_awaited_nodes_may_report_unknown_tasks() {
    let mut awaited = node("n1");
    awaited.status = Some(NodeStatus {
        awaited: true,
        ..NodeStatus::default()
    });
    let mut changes = swarm_of_two();
    changes.push(put_object(awaited));
    let manager = Manager::start(FakeSwarm::new_as_leader(changes)).await;
    let newer = |id: &str| TaskReport {
        place: Some(TaskPlace::default()),
        ..task_report(id, TaskState::Running)
    };
    for id in ["n1", "n2"] {
        let tasks = vec![newer(&format!("newer-{id}"))];
        let mut worker = Worker::connect_with_tasks(&manager, id, tasks).await;
        assert!(matches!(worker.next().await, Message::Welcome(_)));
    }
    let verbs = manager.swarm.recorded_writes();
    let told = verbs.iter().filter_map(|verb| match verb {
        Verb::NodeSeen(seen) => Some(&seen.running),
        _ => None,
    });
    let told: Vec<&str> = told.flatten().map(|r| r.task_id.as_str()).collect();
    assert_eq!(told, ["newer-n1"]);
}
