use std::time::Duration;

use futures_util::StreamExt;
use skep_proto::v1::logs_response::Item;
use skep_proto::v1::*;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::dispatch::logs::LogStream;
use crate::dispatch::testkit::*;

fn swarm() -> Vec<Change> {
    vec![
        put_object(cluster()),
        put_node("n1"),
        put_node("n2"),
        put_service("s1", "web", 1),
        put_task("t1", "s1", "n1", 1),
        put_task("t2", "s1", "n2", 1),
    ]
}

fn request(reference: &str, follow: bool) -> LogsRequest {
    LogsRequest {
        reference: reference.to_owned(),
        follow,
        tail: None,
        since_ns: 0,
        stdout: true,
        stderr: true,
        details: true,
        ..LogsRequest::default()
    }
}

fn line(task_id: &str, at_ns: i64, data: &str) -> LogLine {
    LogLine {
        task_id: task_id.to_owned(),
        at_ns,
        data: data.as_bytes().to_vec().into(),
        ..LogLine::default()
    }
}

fn published(id: &str, lines: Vec<LogLine>) -> LogsPublished {
    LogsPublished {
        subscription_id: id.to_owned(),
        lines,
        ..LogsPublished::default()
    }
}

async fn next(stream: &mut LogStream) -> Option<Item> {
    let wait = tokio::time::timeout(Duration::from_secs(10), stream.next());
    wait.await
        .expect("in time")
        .map(|r| r.unwrap().item.unwrap())
}

async fn subscription(worker: &mut Worker) -> LogSubscription {
    match worker.next().await {
        Message::Logs(subscription) => subscription,
        other => panic!("no subscription: {other:?}"),
    }
}

#[tokio::test]
async fn lines_come_with_their_source_and_missing_nodes_are_named() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm())).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let mut logs = manager
        .dispatcher
        .stream_logs(request("s1", false), false)
        .await
        .unwrap();
    let asked = subscription(&mut worker).await;
    assert_eq!((asked.task_ids.len(), asked.details), (1, true));
    let Some(Item::Gap(gap)) = next(&mut logs).await else {
        panic!("no gap");
    };
    assert_eq!(
        (gap.node_id.as_str(), gap.hostname.as_str()),
        ("n2", "host-n2")
    );
    let lines = vec![line("t1", 1, "hello"), line("t2", 1, "of another node")];
    let end = LogsPublished {
        end: true,
        ..LogsPublished::default()
    };
    let messages = tokio_stream::iter([published(&asked.id, lines), end]);
    worker.client.publish_logs(messages).await.unwrap();
    let Some(Item::Source(source)) = next(&mut logs).await else {
        panic!("no source");
    };
    assert_eq!(
        (source.service_name.as_str(), source.hostname.as_str()),
        ("web", "host-n1")
    );
    let Some(Item::Batch(batch)) = next(&mut logs).await else {
        panic!("no lines");
    };
    assert_eq!(batch.lines, [line("t1", 1, "hello")]);
    assert_eq!(next(&mut logs).await, None);
}

#[tokio::test]
async fn stack_logs_are_ordered_by_time_across_hosts() {
    let mut world = swarm();
    world.push(put_service("s2", "other", 1));
    world.push(put_task("t4", "s2", "n1", 1));
    // The node of `t5` was removed from the swarm, so it cannot be asked.
    world.push(put_task("t5", "s1", "gone", 1));
    let manager = Manager::start(FakeSwarm::new_as_leader(world)).await;
    let (mut one, _) = Worker::open_session(&manager, "n1").await;
    let (mut two, _) = Worker::open_session(&manager, "n2").await;
    let stack = |tier: &str| LogsRequest {
        labels: [("tier".to_owned(), tier.to_owned())].into(),
        ..request("", false)
    };
    let mut none = manager
        .dispatcher
        .stream_logs(stack("back"), false)
        .await
        .unwrap();
    assert_eq!(next(&mut none).await, None);
    let mut logs = manager
        .dispatcher
        .stream_logs(stack("front"), false)
        .await
        .unwrap();
    let (first, second) = (subscription(&mut one).await, subscription(&mut two).await);
    assert_eq!(first.task_ids, ["t1", "t4"]);
    let publish = |worker: &Worker, id: &str, lines: Vec<LogLine>| {
        let end = LogsPublished {
            end: true,
            ..LogsPublished::default()
        };
        let (mut client, lines) = (worker.client.clone(), published(id, lines));
        tokio::spawn(async move { client.publish_logs(tokio_stream::iter([lines, end])).await })
    };
    let early = vec![line("t1", 1, "a"), line("t4", 3, "c"), line("t1", 6, "f")];
    publish(&one, &first.id, early);
    let late = vec![line("t2", 2, "b"), line("t2", 4, "d"), line("t2", 5, "e")];
    publish(&two, &second.id, late);
    let mut text = String::new();
    while let Some(item) = next(&mut logs).await {
        match item {
            Item::Batch(batch) => batch.lines.iter().for_each(|line| {
                text.push_str(std::str::from_utf8(&line.data).unwrap());
            }),
            Item::Source(_) => {}
            Item::Gap(gap) => panic!("{gap:?}"),
        }
    }
    assert_eq!(text, "abcdef");
}

#[tokio::test]
async fn followed_logs_add_new_tasks_and_stop_without_reader() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm())).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let logs = manager
        .dispatcher
        .stream_logs(request("s1", true), false)
        .await
        .unwrap();
    let first = subscription(&mut worker).await;
    manager
        .swarm
        .commit_changes([put_task("t3", "s1", "n1", 1)]);
    let (mut joined, mut told) = (None, false);
    while joined.is_none() || !told {
        match worker.next().await {
            Message::Logs(subscription) => joined = Some(subscription),
            Message::Assignments(delta) => told = delta.put.iter().any(|a| a.task_id == "t3"),
            other => panic!("{other:?}"),
        }
    }
    let joined = joined.unwrap();
    assert_eq!(joined.task_ids, ["t3"]);
    assert!(joined.follow);
    drop(logs);
    let mut ended = Vec::new();
    while ended.len() < 2 {
        match worker.next().await {
            Message::StopLogs(stop) => ended.push(stop.id),
            other => panic!("{other:?}"),
        }
    }
    ended.sort();
    assert_eq!(ended, [first.id, joined.id]);
}

#[tokio::test]
async fn slow_reader_applies_backpressure_to_the_node() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm())).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let mut logs = manager
        .dispatcher
        .stream_logs(request("t1", true), false)
        .await
        .unwrap();
    let asked = subscription(&mut worker).await;
    let (lines, messages) = mpsc::channel(1);
    let mut client = worker.client.clone();
    let publishing =
        tokio::spawn(async move { client.publish_logs(ReceiverStream::new(messages)).await });
    // The reader does not read, so at some point backpressure blocks the node.
    let (block, total) = ("x".repeat(64 << 10), 1_000);
    let mut sent = 0;
    while sent < total {
        let message = published(&asked.id, vec![line("t1", sent, &block)]);
        let send = tokio::time::timeout(Duration::from_millis(500), lines.send(message));
        if send.await.is_err() {
            break;
        }
        sent += 1;
    }
    assert!(
        (8..200).contains(&sent),
        "{sent} blocks of 64 KiB went somewhere"
    );
    // The session is not blocked.
    manager
        .swarm
        .commit_changes([set_desired_state("t1", TaskState::Shutdown)]);
    assert_eq!(worker.next_assignments().await.put.len(), 1);
    // Everything that was sent arrives, in order, once it is read.
    let mut seen = 0;
    while seen < sent {
        if let Some(Item::Batch(batch)) = next(&mut logs).await {
            for line in batch.lines {
                assert_eq!(line.at_ns, seen);
                seen += 1;
            }
        }
    }
    drop(logs);
    publishing.await.unwrap().unwrap();
}

#[tokio::test]
async fn follower_sees_node_loss_and_recovery() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm())).await;
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let mut logs = manager
        .dispatcher
        .stream_logs(request("t1", true), false)
        .await
        .unwrap();
    let asked = subscription(&mut worker).await;
    let (lines, messages) = mpsc::channel(4);
    let mut client = worker.client.clone();
    tokio::spawn(async move { client.publish_logs(ReceiverStream::new(messages)).await });
    lines
        .send(published(&asked.id, vec![line("t1", 5, "a")]))
        .await
        .unwrap();
    assert!(matches!(next(&mut logs).await, Some(Item::Source(_))));
    assert!(matches!(next(&mut logs).await, Some(Item::Batch(_))));
    drop(worker);
    let Some(Item::Gap(gap)) = next(&mut logs).await else {
        panic!("no gap");
    };
    assert_eq!(gap.node_id, "n1");
    let (mut worker, _) = Worker::open_session(&manager, "n1").await;
    let again = subscription(&mut worker).await;
    assert_eq!(again.since_ns, 5);
    let twice = vec![line("t1", 5, "a"), line("t1", 6, "b")];
    let messages = tokio_stream::once(published(&again.id, twice));
    worker.client.publish_logs(messages).await.unwrap();
    let Some(Item::Batch(batch)) = next(&mut logs).await else {
        panic!("no lines");
    };
    assert_eq!(batch.lines, [line("t1", 6, "b")]);
}

#[tokio::test]
async fn unreadable_logs_are_reported_at_once() {
    let manager = Manager::start(FakeSwarm::new_as_leader(swarm())).await;
    let refused = async |request| {
        manager
            .dispatcher
            .stream_logs(request, false)
            .await
            .unwrap_err()
    };
    use skep_proto::Code;
    assert_eq!(
        refused(request("nothing", false)).await.code(),
        Code::NotFound
    );
    let mut neither = request("s1", false);
    (neither.stdout, neither.stderr) = (false, false);
    assert_eq!(refused(neither).await.code(), Code::Invalid);
    manager.swarm.set_leadership(2, Some("127.0.0.1:1"));
    let forwarded = manager
        .dispatcher
        .stream_logs(request("s1", false), true)
        .await;
    assert_eq!(forwarded.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn any_manager_relays_logs_across_leader_changes() {
    let authority = std::sync::Arc::new(TestCa::new());
    let mut world = swarm();
    world.extend(["m1", "m2"].map(|id| {
        let mut manager = node(id);
        manager.spec.as_mut().unwrap().role = Role::Manager.into();
        put_object(manager)
    }));
    let (first, second) = (
        FakeSwarm::new_as_leader(world.clone()),
        FakeSwarm::new_as_leader(world),
    );
    let old = Manager::start_as("m1", first.clone(), authority.clone()).await;
    let new = Manager::start_as("m2", second.clone(), authority).await;
    second.set_leadership(1, Some(&old.addr));
    wait_until("m2 does not lead", || {
        new.dispatcher.terms.borrow().is_none()
    })
    .await;
    let (mut worker, _) = Worker::open_session(&old, "n1").await;
    let mut logs = new
        .dispatcher
        .stream_logs(request("t1", true), false)
        .await
        .unwrap();
    let asked = subscription(&mut worker).await;
    let messages = tokio_stream::once(published(&asked.id, vec![line("t1", 5, "a")]));
    worker.client.publish_logs(messages).await.unwrap();
    assert!(matches!(next(&mut logs).await, Some(Item::Source(_))));
    assert!(matches!(next(&mut logs).await, Some(Item::Batch(_))));

    first.set_leadership(2, Some(&new.addr));
    second.set_leadership(2, None);
    let (mut worker, _) = Worker::open_session(&new, "n1").await;
    let asked = subscription(&mut worker).await;
    let twice = vec![line("t1", 5, "a"), line("t1", 6, "b")];
    let messages = tokio_stream::once(published(&asked.id, twice));
    worker.client.publish_logs(messages).await.unwrap();
    let batch = loop {
        match next(&mut logs).await {
            Some(Item::Batch(batch)) => break batch,
            Some(Item::Gap(_)) => {}
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(batch.lines, [line("t1", 6, "b")]);
}
