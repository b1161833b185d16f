//! Tests watches and followed logs.

use skep_proto::transport::Caller;
use tokio::sync::Semaphore;

use super::*;
use crate::control::stream::{StreamTerminator, stream_until_terminated};

/// Streams the items to this caller, as the service does.
fn streamed<T: Send + 'static>(
    lab: &Lab,
    caller: Caller,
    items: impl futures_util::Stream<Item = Result<T>> + Send + 'static,
) -> BoxStream<'static, Result<T, tonic::Status>> {
    let ending = StreamTerminator {
        follow: lab.memory.clone(),
        caller,
        shutdown: lab.shutdown.clone(),
    };
    let slot = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
    stream_until_terminated(items, ending, slot)
}

async fn next(events: &mut tonic::Streaming<Event>) -> Event {
    tokio::time::timeout(WAIT, events.message())
        .await
        .unwrap()
        .unwrap()
        .unwrap()
}

#[tokio::test]
async fn watcher_sees_later_commits_in_order() {
    let lab = lab().await;
    let mut client = lab.local().await;
    client.write(create("before")).await.unwrap();
    let mut events = client
        .watch(WatchRequest::default())
        .await
        .unwrap()
        .into_inner();
    client.write(create("one")).await.unwrap();
    client.write(create("two")).await.unwrap();
    for name in ["one", "two"] {
        let event = next(&mut events).await;
        assert_eq!(event.attributes["name"], name);
    }
    lab.memory
        .leadership
        .send_replace(leads("nobody-known", false));
    let event = next(&mut events).await;
    assert_eq!(
        (event.id.as_str(), event.attributes["leader.new"].as_str()),
        (lab.founding.node_id.as_str(), "false")
    );
    lab.shutdown.cancel();
    let end = tokio::time::timeout(WAIT, events.message()).await.unwrap();
    assert_eq!(code(end), Code::Unavailable);
}

#[tokio::test]
async fn slow_watcher_is_told_it_lagged() {
    let lab = lab().await;
    let watcher =
        watch::EventWatcher::new(lab.memory.clone(), "", &WatchRequest::default()).unwrap();
    for i in 0..10 {
        lab.memory.commit(&create(&format!("s{i}"))).unwrap();
    }
    let events: Vec<Event> = watcher
        .into_stream()
        .map(|e| e.unwrap())
        .take(5)
        .collect()
        .await;
    let [gap, rest @ ..] = events.as_slice() else {
        panic!()
    };
    assert_eq!((gap.missed, gap.version), (6, lab.memory.world().version()));
    let names: Vec<&str> = rest.iter().map(|e| e.attributes["name"].as_str()).collect();
    assert_eq!(names, ["s6", "s7", "s8", "s9"]);
}

#[tokio::test]
async fn stalled_client_retains_nothing_in_the_feed() {
    let lab = lab().await;
    let watcher =
        watch::EventWatcher::new(lab.memory.clone(), "", &WatchRequest::default()).unwrap();
    let events = streamed(&lab, Caller::Local, watcher.into_stream());
    let _logs = streamed::<()>(&lab, Caller::Local, stream::pending());
    // More than the feed has room for.
    let names: Vec<String> = (0..10).map(|i| format!("s{i}")).collect();
    for name in &names {
        lab.memory.commit(&create(name)).unwrap();
        let read = async {
            while !lab.memory.feed.is_empty() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(WAIT, read).await.unwrap();
    }
    let events: Vec<Event> = events.map(|e| e.unwrap()).take(10).collect().await;
    let told: Vec<&str> = events
        .iter()
        .map(|e| e.attributes["name"].as_str())
        .collect();
    assert_eq!(told, names);
}

#[tokio::test]
async fn unauthorised_caller_gets_no_item_even_if_ready() {
    let lab = lab().await;
    let stranger = Caller::Unknown(lab.addr.parse().unwrap());
    let mut items = streamed(&lab, stranger, stream::iter([Ok(())]));
    let answer = items.next().await.unwrap();
    assert_eq!(code(answer), Code::Permission);
    assert!(items.next().await.is_none());
}

#[tokio::test]
async fn past_events_are_replayed_first_and_once() {
    let lab = lab().await;
    let mut client = lab.local().await;
    for name in ["old", "older"] {
        client.write(create(name)).await.unwrap();
    }
    let since = |since_ns, past| WatchRequest {
        since_ns,
        past,
        ..WatchRequest::default()
    };
    let mut all = client.watch(since(1, false)).await.unwrap().into_inner();
    client.write(create("new")).await.unwrap();
    let mut told = Vec::new();
    while told.last().is_none_or(|name| name != "new") {
        told.extend(next(&mut all).await.attributes.remove("name"));
    }
    assert!(
        told.ends_with(&["old", "older", "new"].map(str::to_owned)),
        "{told:?}"
    );

    // A watch of past events only ends after the last one.
    let past = client.watch(since(1, true)).await.unwrap().into_inner();
    let past: Vec<Event> = past.map(|event| event.unwrap()).collect().await;
    assert_eq!(past.last().unwrap().attributes["name"], "new");
    let later = past.last().unwrap().at_ns + 1;
    let none = client.watch(since(later, true)).await.unwrap().into_inner();
    assert_eq!(none.count().await, 0);
}

#[tokio::test]
async fn followed_logs_end_when_the_manager_stops() {
    let lab = lab().await;
    let mut client = lab.local().await;
    client.write(create("web")).await.unwrap();
    let asked = LogsRequest {
        reference: "web".to_owned(),
        follow: true,
        ..LogsRequest::default()
    };
    let mut lines = client.logs(asked).await.unwrap().into_inner();
    assert!(
        tokio::time::timeout(WAIT, lines.message())
            .await
            .unwrap()
            .unwrap()
            .is_some()
    );
    lab.shutdown.cancel();
    let end = tokio::time::timeout(WAIT, lines.message()).await.unwrap();
    assert_eq!(
        code(end),
        Code::Unavailable,
        "there may be more lines elsewhere"
    );
}

#[tokio::test]
async fn streams_end_when_the_caller_is_removed() {
    let lab = lab().await;
    lab.node("manager2", Role::Manager);
    lab.memory.commit(&create("web")).unwrap();
    let mut manager = lab.as_node("manager2", PeerRole::Manager).await;
    let only_tasks = WatchRequest {
        filters: vec![FilterTerm {
            key: "type".to_owned(),
            value: "task".to_owned(),
        }],
        tasks: true,
        ..WatchRequest::default()
    };
    let mut events = manager.watch(only_tasks).await.unwrap().into_inner();
    let mut own = lab
        .local()
        .await
        .watch(WatchRequest::default())
        .await
        .unwrap()
        .into_inner();
    let node = lab.memory.world().node("manager2").unwrap().clone();
    let demote = UpdateNode {
        node: "manager2".to_owned(),
        version: node.meta().version,
        spec: Some(NodeSpec::default()),
    };
    lab.memory.commit(&write(Verb::UpdateNode(demote))).unwrap();
    let end = tokio::time::timeout(WAIT, events.message()).await.unwrap();
    assert_eq!(code(end), Code::Permission);
    assert_eq!(next(&mut own).await.id, "manager2", "others go on");
}

#[tokio::test]
async fn a_backup_is_the_whole_state_at_one_version() {
    use skep_proto::backup::{Decoder, Item};

    let lab = lab().await;
    let mut client = lab.local().await;
    client.write(create("web")).await.unwrap();
    // Together more than fits into one message.
    for name in ["one", "two"] {
        let spec = FileSpec {
            name: name.to_owned(),
            data: vec![7; 200 << 10],
            ..FileSpec::default()
        };
        let verb = Verb::CreateFile(CreateFile {
            kind: Kind::Config.into(),
            spec: Some(spec),
        });
        let request = WriteRequest {
            verb: Some(verb),
            ..WriteRequest::default()
        };
        client.write(request).await.unwrap();
    }
    let world = lab.memory.world();
    let mut parts = client.backup(BackupRequest {}).await.unwrap().into_inner();
    client.write(create("after")).await.unwrap();
    let (mut decoder, mut objects, mut version) = (Decoder::default(), Vec::new(), 0);
    while let Some(part) = parts.message().await.unwrap() {
        decoder.push(&part.data);
        while let Some(item) = decoder.next_item().unwrap() {
            match item {
                Item::Head(head) => version = head.version,
                Item::Object(object) => objects.push(*object),
            }
        }
    }
    decoder.finish().unwrap();
    assert_eq!(version, world.version());
    assert_eq!(objects, world.objects().collect::<Vec<_>>());
}
