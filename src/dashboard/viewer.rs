//! Streams to the dashboard's viewers: a snapshot, then deltas. A viewer that falls behind gets a
//! new snapshot instead of a backlog.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use hyper::body::Bytes;
use parking_lot::Mutex;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Notify, broadcast};
use tokio::time::{Instant, timeout_at};

use super::outage::Outage;
use super::snapshot::{Delta, Snapshot, to_json};

/// Maximum messages queued for a viewer before it gets a new snapshot.
const BEHIND_MAX: usize = 32;
/// Interval of status messages. The page takes 2.5 s of silence for a lost connection.
const STATUS_INTERVAL: Duration = Duration::from_millis(750);

/// State shared by all viewers.
#[derive(Debug)]
pub(super) struct ViewerHub {
    /// Whether viewers may change the swarm.
    writable: bool,
    state: Mutex<HubState>,
    /// Signals that a viewer has joined.
    joined: Notify,
    messages: broadcast::Sender<Bytes>,
}

#[derive(Debug, Default)]
struct HubState {
    snapshot: Snapshot,
    /// Name of the swarm; `None` until all objects are read, and while they are outdated.
    name: Option<String>,
    /// Newest message with the load of the past hour.
    load_history: Option<Bytes>,
    /// Message with the present snapshot, which new viewers share. Made for the first of them.
    cached_snapshot: Option<Bytes>,
    /// Result of the last probe of the swarm.
    outage: Option<Outage>,
    /// Error that ended the feed, until it has read all objects again.
    feed_error: Option<Outage>,
}

impl HubState {
    /// Returns why the state may be outdated. The probe knows the cause better than the feed does.
    fn current_outage(&self) -> Option<&Outage> {
        self.outage.as_ref().or(self.feed_error.as_ref())
    }

    fn status_message(&self) -> Bytes {
        let status = serde_json::json!({ "outage": self.current_outage() });
        format_event("status", &to_json(&status))
    }
}

/// Formats a server-sent event. `data` is JSON on one line.
fn format_event(event: &str, data: &str) -> Bytes {
    format!("event: {event}\ndata: {data}\n\n").into()
}

impl ViewerHub {
    pub fn new(writable: bool) -> Self {
        Self {
            writable,
            state: Mutex::default(),
            joined: Notify::new(),
            messages: broadcast::channel(BEHIND_MAX).0,
        }
    }

    /// Whether there are viewers.
    pub fn has_viewers(&self) -> bool {
        self.messages.receiver_count() > 0
    }

    /// Waits until there is a viewer.
    pub async fn wait_for_viewer(&self) {
        loop {
            // Subscribes before the check, so that a viewer who joins in between is noticed.
            let joined = self.joined.notified();
            if self.has_viewers() {
                return;
            }
            joined.await;
        }
    }

    /// Edits the known state, and sends the changes to the viewers.
    pub fn update(&self, edit: impl FnOnce(&mut Snapshot, &mut Delta)) {
        let mut state = self.state.lock();
        let mut delta = Delta::default();
        edit(&mut state.snapshot, &mut delta);
        if delta.is_empty() {
            return;
        }
        state.cached_snapshot = None;
        // Before the first snapshot, a viewer has no state that a delta could change.
        if state.name.is_some() {
            let message = format_event("delta", &delta.to_json(&[]));
            let _ = self.messages.send(message);
        }
    }

    /// Sends the first snapshot to the viewers, once all objects are read.
    pub fn publish_snapshot(&self, name: &str) {
        let mut state = self.state.lock();
        if state.name.as_deref() != Some(name) {
            state.name = Some(name.to_owned());
            state.cached_snapshot = None;
            let first = self.snapshot_message(&mut state);
            for message in first.into_iter().chain(state.load_history.clone()) {
                let _ = self.messages.send(message);
            }
        }
    }

    /// Stores the load of the past hour, as JSON, and sends it to the viewers.
    pub fn publish_usage_history(&self, load: &str) {
        let message = format_event("load", load);
        let mut state = self.state.lock();
        state.load_history = Some(message.clone());
        // Viewers get load only after a snapshot, because the page ignores load of unknown objects.
        if state.name.is_some() {
            let _ = self.messages.send(message);
        }
    }

    /// Sends the newest load, as JSON, to the viewers.
    pub fn publish_usage(&self, load: &str) {
        if self.state.lock().name.is_some() {
            let _ = self.messages.send(format_event("load", load));
        }
    }

    /// Marks the known state as outdated, because it is not updated without viewers.
    pub fn invalidate_snapshot(&self) {
        let mut state = self.state.lock();
        state.name = None;
        state.cached_snapshot = None;
    }

    /// Records the result of a probe of the swarm.
    pub fn set_outage(&self, outage: Option<Outage>) {
        self.update_status(|state| state.outage = outage);
    }

    /// Records the error that keeps the viewers' state from being updated, or its end.
    pub fn set_feed_error(&self, error: Option<Outage>) {
        self.update_status(|state| state.feed_error = error);
    }

    fn update_status(&self, edit: impl FnOnce(&mut HubState)) {
        let mut state = self.state.lock();
        let before = state.current_outage().cloned();
        edit(&mut state);
        if state.current_outage() != before.as_ref() {
            let _ = self.messages.send(state.status_message());
        }
    }

    fn snapshot_message(&self, state: &mut HubState) -> Option<Bytes> {
        let name = state.name.as_ref()?;
        if state.cached_snapshot.is_none() {
            let more = [
                ("name", to_json(name)),
                ("writable", to_json(&self.writable)),
            ];
            let text = state.snapshot.to_full_delta().to_json(&more);
            state.cached_snapshot = Some(format_event("snapshot", &text));
        }
        state.cached_snapshot.clone()
    }

    /// Subscribes a viewer: returns the current state, if it is known, and all later messages.
    fn subscribe(&self) -> (Vec<Bytes>, broadcast::Receiver<Bytes>) {
        let mut state = self.state.lock();
        let messages = self.messages.subscribe();
        let snapshot = self.snapshot_message(&mut state);
        let load_history = state.load_history.clone().filter(|_| snapshot.is_some());
        let outage = state.current_outage().map(|_| state.status_message());
        drop(state);
        self.joined.notify_waiters();
        let ready = [load_history, snapshot, outage].into_iter().flatten();
        (ready.collect(), messages)
    }

    /// Returns the message stream of a new viewer. It ends only when the viewer disconnects.
    pub fn viewer_stream(self: Arc<Self>) -> impl Stream<Item = Bytes> + Send + 'static {
        let (ready, messages) = self.subscribe();
        let viewer = Viewer {
            hub: self,
            ready,
            messages,
            status_at: Instant::now() + STATUS_INTERVAL,
        };
        stream::unfold(viewer, |mut viewer| async move {
            let message = viewer.next_message().await?;
            Some((message, viewer))
        })
    }
}

struct Viewer {
    hub: Arc<ViewerHub>,
    /// Initial messages, in reverse order.
    ready: Vec<Bytes>,
    messages: broadcast::Receiver<Bytes>,
    /// Time of the next status message.
    status_at: Instant,
}

impl Drop for Viewer {
    fn drop(&mut self) {
        let mut state = self.hub.state.lock();
        // This is the last one: the next may come much later.
        if self.hub.messages.receiver_count() <= 1 {
            state.cached_snapshot = None;
        }
    }
}

impl Viewer {
    async fn next_message(&mut self) -> Option<Bytes> {
        loop {
            if let Some(message) = self.ready.pop() {
                return Some(message);
            }
            match timeout_at(self.status_at, self.messages.recv()).await {
                Err(_) => {
                    self.status_at = Instant::now() + STATUS_INTERVAL;
                    return Some(self.hub.state.lock().status_message());
                }
                Ok(Ok(message)) => return Some(message),
                Ok(Err(RecvError::Lagged(_))) => (self.ready, self.messages) = self.hub.subscribe(),
                Ok(Err(RecvError::Closed)) => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use skep_client::FetchScope;

    use super::super::snapshot::Kind;
    use super::*;

    fn size(hub: &ViewerHub, size: usize) {
        hub.update(|snapshot, delta| {
            let node = serde_json::json!({"id": "a", "size": size});
            snapshot.update_objects(delta, Kind::Node, &FetchScope::All, [("a", node)]);
        });
    }

    async fn next(stream: &mut (impl Stream<Item = Bytes> + Unpin)) -> String {
        let message = stream.next().await.unwrap();
        String::from_utf8(message.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn a_viewer_gets_a_snapshot_and_then_deltas() {
        let hub = Arc::new(ViewerHub::new(true));
        let mut early = Box::pin(hub.clone().viewer_stream());
        size(&hub, 1);
        hub.publish_snapshot("default");
        let first = next(&mut early).await;
        assert!(first.starts_with("event: snapshot\ndata: {"), "{first}");
        assert!(
            first.contains(r#""nodes":[{"id":"a","size":1}]"#),
            "{first}"
        );
        assert!(first.contains(r#""writable":true"#), "{first}");
        size(&hub, 2);
        let second = next(&mut early).await;
        assert_eq!(
            second,
            "event: delta\ndata: {\"nodes\":[{\"id\":\"a\",\"size\":2}]}\n\n"
        );
        let mut late = Box::pin(hub.clone().viewer_stream());
        assert!(next(&mut late).await.contains(r#""size":2"#));
    }

    #[tokio::test]
    async fn a_slow_viewer_gets_a_new_snapshot_instead_of_a_backlog() {
        let hub = Arc::new(ViewerHub::new(false));
        hub.publish_snapshot("default");
        let mut slow = Box::pin(hub.clone().viewer_stream());
        assert!(next(&mut slow).await.starts_with("event: snapshot"));
        for at in 0..BEHIND_MAX * 3 {
            size(&hub, at);
        }
        let last = format!("\"size\":{}", BEHIND_MAX * 3 - 1);
        let message = next(&mut slow).await;
        assert!(
            message.starts_with("event: snapshot") && message.contains(&last),
            "{message}"
        );
        size(&hub, 1000);
        assert!(next(&mut slow).await.starts_with("event: delta"));
    }

    #[tokio::test]
    async fn viewers_share_a_snapshot_until_it_changes_or_is_unused() {
        let hub = Arc::new(ViewerHub::new(false));
        let cached_snapshot = |hub: &ViewerHub| {
            hub.state
                .lock()
                .cached_snapshot
                .as_ref()
                .map(|cached_snapshot| cached_snapshot.as_ptr())
        };
        size(&hub, 1);
        hub.publish_snapshot("default");
        let mut viewers = [0; 2].map(|_| Box::pin(hub.clone().viewer_stream()));
        for viewer in &mut viewers {
            let message = viewer.next().await.unwrap();
            assert_eq!(cached_snapshot(&hub), Some(message.as_ptr()));
        }
        size(&hub, 1);
        assert!(cached_snapshot(&hub).is_some(), "nothing has changed");
        size(&hub, 2);
        assert_eq!(cached_snapshot(&hub), None);
        let mut late = Box::pin(hub.clone().viewer_stream());
        assert!(next(&mut late).await.contains(r#""size":2"#));
        drop(viewers);
        assert!(cached_snapshot(&hub).is_some());
        drop(late);
        assert_eq!(cached_snapshot(&hub), None);
    }

    #[tokio::test]
    async fn an_outage_precedes_the_snapshot_and_its_end_is_repeated() {
        let hub = Arc::new(ViewerHub::new(true));
        hub.publish_snapshot("default");
        let error = skep_proto::Error::permission("the context was revoked");
        hub.set_feed_error(Some(Outage::from(&error)));
        hub.set_outage(None);
        let mut viewer = Box::pin(hub.clone().viewer_stream());
        let first = next(&mut viewer).await;
        assert!(
            first.starts_with("event: status") && first.contains("revoked"),
            "{first}"
        );
        assert!(next(&mut viewer).await.starts_with("event: snapshot"));
        hub.set_feed_error(None);
        for _ in 0..2 {
            assert_eq!(
                next(&mut viewer).await,
                "event: status\ndata: {\"outage\":null}\n\n"
            );
        }
    }

    #[tokio::test]
    async fn hub_wakes_waiters_when_a_viewer_connects() {
        let hub = Arc::new(ViewerHub::new(false));
        assert!(!hub.has_viewers());
        let wait = || {
            let hub = hub.clone();
            tokio::spawn(async move { hub.wait_for_viewer().await })
        };
        let waiting = [wait(), wait()];
        tokio::task::yield_now().await;
        let stream = hub.clone().viewer_stream();
        for waiting in waiting {
            let noticed = tokio::time::timeout(Duration::from_secs(30), waiting).await;
            noticed.unwrap().unwrap();
        }
        drop(stream);
        assert!(!hub.has_viewers());
    }
}
