//! Feed of everything that happens in the swarm: committed transactions and leader changes.

use std::sync::Arc;

use skep_core::read::{FilterableEvent, leader_events};
use skep_core::state::AppliedTransaction;
use skep_proto::Result;
use skep_proto::clock::now_ns;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;

use super::stream::shutdown_error;
use crate::seam::{Leadership, StateReader};

/// One subscription to the feed.
pub(super) struct ChangeFeed {
    follow: Arc<dyn StateReader>,
    applied: broadcast::Receiver<Arc<AppliedTransaction>>,
    leadership: watch::Receiver<Leadership>,
    leader: String,
}

/// An item of the feed.
pub(super) enum ChangeFeedItem {
    Applied(Arc<AppliedTransaction>),
    /// Another manager became the leader.
    Led(Vec<FilterableEvent>),
    /// The subscriber lagged behind and missed this many transactions.
    Missed(u64),
}

impl ChangeFeed {
    /// Subscribes at once, so that no transaction committed after the call is missed.
    pub fn new(follow: Arc<dyn StateReader>) -> Self {
        let applied = follow.applied();
        let mut leadership = follow.leadership();
        let leader = leader_node_id(&leadership.borrow_and_update());
        Self {
            follow,
            applied,
            leadership,
            leader,
        }
    }

    /// Waits for the next item. Fails when this manager stops.
    pub async fn next(&mut self) -> Result<ChangeFeedItem> {
        loop {
            tokio::select! {
                biased;
                applied = self.applied.recv() => return match applied {
                    Ok(applied) => Ok(ChangeFeedItem::Applied(applied)),
                    Err(RecvError::Lagged(missed)) => Ok(ChangeFeedItem::Missed(missed)),
                    Err(RecvError::Closed) => Err(shutdown_error()),
                },
                changed = self.leadership.changed() => {
                    changed.map_err(|_| shutdown_error())?;
                    if let Some(happened) = self.leader_change_events() {
                        return Ok(ChangeFeedItem::Led(happened));
                    }
                }
            }
        }
    }

    fn leader_change_events(&mut self) -> Option<Vec<FilterableEvent>> {
        let new = leader_node_id(&self.leadership.borrow_and_update());
        // Ignores the gap between two leaders, because the event is about who succeeds whom.
        if new.is_empty() || new == self.leader {
            return None;
        }
        let happened = leader_events(&self.follow.world(), &self.leader, &new, now_ns());
        self.leader = new;
        Some(happened)
    }
}

fn leader_node_id(leadership: &Leadership) -> String {
    let leader = leadership.leader.as_ref();
    leader.map(|l| l.node_id.clone()).unwrap_or_default()
}
