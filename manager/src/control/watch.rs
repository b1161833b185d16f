//! Event stream of a watcher: events of transactions and leader changes, and an explicit gap
//! event if some were missed.
//!
//! An event is made when it is sent. Until then all watchers share the transaction.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::stream::{self, Stream};
use skep_core::read::{EventFilter, FilterableEvent};
use skep_core::state::AppliedTransaction;
use skep_proto::Result;
use skep_proto::clock::now_ns;
use skep_proto::v1::{Event, WatchRequest};

use super::backlog::WatcherBacklog;
use super::feed::{ChangeFeed, ChangeFeedItem};
use super::history::EventHistory;
use crate::seam::StateReader;

/// One watcher's subscription, filter and position.
pub(super) struct EventWatcher {
    follow: Arc<dyn StateReader>,
    filter: EventFilter,
    /// Changes since the call; `None` if only past events were asked for.
    backlog: Option<WatcherBacklog>,
    /// Past events and those of a leader change, which are few.
    ready: VecDeque<Event>,
    /// The transaction whose events are being sent, and the position of its next change.
    current: Option<(Arc<AppliedTransaction>, usize)>,
    /// The world version up to which past events were sent; later duplicates are skipped.
    sent_version: u64,
}

impl EventWatcher {
    /// Subscribes at once, so that no transaction committed after the call is missed.
    pub fn new(
        follow: Arc<dyn StateReader>,
        self_node_id: &str,
        request: &WatchRequest,
    ) -> Result<Self> {
        let feed = ChangeFeed::new(follow.clone());
        let world = follow.world();
        let filter = EventFilter::new(&world, self_node_id, &request.filters, request.tasks)?;
        let backlog = (!request.past).then(|| WatcherBacklog::start(feed, filter.clone()));
        Ok(Self {
            follow,
            filter,
            backlog,
            ready: VecDeque::new(),
            current: None,
            sent_version: 0,
        })
    }

    /// Starts with the events since `since_ns`, unless that is 0.
    pub async fn with_history_since(mut self, past: &EventHistory, since_ns: i64) -> Self {
        if since_ns != 0 {
            let version = self.follow.world().version();
            let (happened, reached) = past.events_since(since_ns, version).await;
            self.enqueue(happened);
            self.sent_version = reached;
        }
        self
    }

    /// Streams the events until this manager stops.
    pub fn into_stream(self) -> impl Stream<Item = Result<Event>> + Send + 'static {
        stream::try_unfold(self, |mut watcher| async move {
            let next = watcher.next().await;
            next.map(|event| event.map(|event| (event, watcher)))
        })
    }

    /// Returns the next event; `None` at the end if only past events were asked for.
    async fn next(&mut self) -> Result<Option<Event>> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(Some(event));
            }
            if let Some((applied, position)) = &mut self.current {
                if let Some(event) = self.filter.next_event(applied, position) {
                    return Ok(Some(event));
                }
                self.current = None;
            }
            let Some(backlog) = &self.backlog else {
                return Ok(None);
            };
            match backlog.next().await? {
                ChangeFeedItem::Applied(applied) if applied.version <= self.sent_version => {}
                ChangeFeedItem::Applied(applied) => self.current = Some((applied, 0)),
                ChangeFeedItem::Led(happened) => self.enqueue(happened),
                ChangeFeedItem::Missed(missed) => {
                    return Ok(Some(Event {
                        at_ns: now_ns(),
                        version: self.follow.world().version(),
                        missed,
                        ..Event::default()
                    }));
                }
            }
        }
    }

    fn enqueue(&mut self, happened: impl IntoIterator<Item = FilterableEvent>) {
        let wanted = happened
            .into_iter()
            .filter(|one| self.filter.matches_event(one));
        self.ready.extend(wanted.map(|one| one.event));
    }
}
