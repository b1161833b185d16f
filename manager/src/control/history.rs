//! Recent events, for watchers that also ask for past ones. Each manager keeps its own in
//! memory, as Docker Engine does.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use skep_core::read::{FilterableEvent, non_task_events};
use skep_core::state::Nanos;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::feed::{ChangeFeed, ChangeFeedItem};
use crate::seam::StateReader;

/// Maximum events kept, the same number as in Docker.
const EVENTS_MAX: usize = 256;
/// How long a read waits until events of committed transactions are recorded.
const REACH_TIMEOUT: Duration = Duration::from_secs(1);

/// Ring buffer of the latest events. Leaves out task events, which are too many.
#[derive(Debug, Clone)]
pub(super) struct EventHistory(watch::Sender<EventBuffer>);

#[derive(Debug)]
struct EventBuffer {
    events: VecDeque<FilterableEvent>,
    /// The world version up to which events are recorded.
    version: u64,
}

impl EventHistory {
    /// Starts recording events, until `shutdown`.
    pub fn start(follow: Arc<dyn StateReader>, shutdown: CancellationToken) -> Self {
        let feed = ChangeFeed::new(follow.clone());
        let history = Self(watch::Sender::new(EventBuffer {
            events: VecDeque::new(),
            version: follow.world().version(),
        }));
        let recording = history.clone().record_events_from_feed(feed);
        tokio::spawn(shutdown.run_until_cancelled_owned(recording));
        history
    }

    async fn record_events_from_feed(self, mut feed: ChangeFeed) {
        while let Ok(item) = feed.next().await {
            match item {
                ChangeFeedItem::Applied(applied) => {
                    self.add_events(non_task_events(&applied), applied.version);
                }
                ChangeFeedItem::Led(happened) => self.add_events(happened, 0),
                // Ignored, because few events of such a burst would have been kept anyway.
                ChangeFeedItem::Missed(_) => {}
            }
        }
    }

    fn add_events(&self, happened: impl IntoIterator<Item = FilterableEvent>, version: u64) {
        self.0.send_modify(|buffer| {
            for happened in happened {
                if buffer.events.len() == EVENTS_MAX {
                    buffer.events.pop_front();
                }
                buffer.events.push_back(happened);
            }
            buffer.version = buffer.version.max(version);
        });
    }

    /// Returns the events since `since_ns`, and the world version that they reach: at least
    /// `version`, unless recording is further behind than the timeout.
    pub async fn events_since(&self, since_ns: Nanos, version: u64) -> (Vec<FilterableEvent>, u64) {
        let mut recorded = self.0.subscribe();
        let enough = recorded.wait_for(|buffer| buffer.version >= version);
        let _ = tokio::time::timeout(REACH_TIMEOUT, enough).await;
        let buffer = self.0.borrow();
        let events = buffer.events.iter();
        let events = events.filter(|happened| happened.event.at_ns >= since_ns);
        (events.cloned().collect(), buffer.version)
    }
}
