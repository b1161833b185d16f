//! One log subscription: requests lines from nodes, reports gaps, and ends finished requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use skep_core::state::World;
use skep_proto::companions;
use skep_proto::objects::Identified;
use skep_proto::turns::TimestampMerger;
use skep_proto::v1::logs_response::Item;
use skep_proto::v1::{LogBatch, LogGap, LogLine, LogSource, LogsRequest, LogsResponse};
use skep_proto::{Error, Result};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use super::LogTarget;
use super::tracker::{LogRequestTracker, RequestedTask, StreamOutcome};
use crate::dispatch::leadership_term::{CLOSE_TIMEOUT, LeadershipTerm};

/// Longest interval between two checks of a log subscription when nothing happens.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long followed log lines wait for older ones of other nodes, which send in batches.
const ORDER_WAIT: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub struct Subscription {
    pub target: LogTarget,
    /// Name of the companion whose lines are wanted; empty: the main container.
    container: String,
    pub follow: bool,
    /// Signals that the subscription's state is to be checked.
    pub changed: Notify,
    /// Cancelled when the reader of the logs is gone.
    pub done: CancellationToken,
    out: mpsc::Sender<Result<LogsResponse>>,
    tracker: Mutex<LogRequestTracker>,
    /// Orders the lines of all nodes by time.
    turns: TimestampMerger,
}

impl Subscription {
    pub fn new(
        term: u64,
        serial: u64,
        request: LogsRequest,
        target: LogTarget,
        out: mpsc::Sender<Result<LogsResponse>>,
    ) -> Self {
        Self {
            target,
            container: companions::split_container_reference(&request.reference)
                .1
                .to_owned(),
            follow: request.follow,
            turns: TimestampMerger::new(request.follow.then_some(ORDER_WAIT)),
            changed: Notify::new(),
            done: CancellationToken::new(),
            out,
            tracker: Mutex::new(LogRequestTracker::new(format!("{term}.{serial}"), request)),
        }
    }

    pub fn tracker(&self) -> MutexGuard<'_, LogRequestTracker> {
        self.tracker.lock()
    }

    /// Relays a node's lines, once no other node has older ones and the reader has room. Returns
    /// false when the reader is gone.
    pub async fn relay_lines_in_order(
        &self,
        world: &World,
        part: &str,
        lines: Vec<LogLine>,
    ) -> bool {
        let lines = self.tracker().filter_new_lines(part, lines);
        let mut lines = lines.into_iter().peekable();
        while let Some(at_ns) = lines.peek().map(|line| line.at_ns) {
            let until_ns = self.turns.wait_for_turn(part, at_ns).await;
            let next = || lines.next_if(|line| line.at_ns <= until_ns);
            let due: Vec<LogLine> = std::iter::from_fn(next).collect();
            if !self.send_lines_with_metadata(world, due).await {
                return false;
            }
        }
        self.turns.end_turn(part);
        true
    }

    async fn send_lines_with_metadata(&self, world: &World, lines: Vec<LogLine>) -> bool {
        let mut newest = BTreeMap::new();
        for line in &lines {
            let at_ns: &mut i64 = newest.entry(line.task_id.clone()).or_insert(line.at_ns);
            *at_ns = line.at_ns.max(*at_ns);
        }
        for task_id in newest.keys() {
            let is_new = self.tracker().mark_task_metadata_sent(task_id);
            if is_new && !self.send(Item::Source(log_source(world, task_id))).await {
                return false;
            }
        }
        if !self.send(Item::Batch(LogBatch { lines })).await {
            return false;
        }
        // Lines count as relayed only now, because they are requested again if the stream breaks
        // earlier.
        self.tracker().record_relayed_positions(newest);
        true
    }

    async fn send(&self, item: Item) -> bool {
        let response = LogsResponse { item: Some(item) };
        self.out.send(Ok(response)).await.is_ok()
    }
}

/// Returns a task's names and node, as far as the replicated state still has them.
fn log_source(world: &World, task_id: &str) -> LogSource {
    let mut source = LogSource {
        task_id: task_id.to_owned(),
        ..LogSource::default()
    };
    if let Some(task) = world.task(companions::split_container_reference(task_id).0) {
        source.service_id = task.service_id.clone();
        source.service_name = task.service_name.clone();
        source.slot = task.slot;
        source.node_id = task.node_id.clone();
        source.hostname = hostname(world, &task.node_id);
    }
    source
}

fn hostname(world: &World, node_id: &str) -> String {
    world.node(node_id).map_or("", |n| n.hostname()).to_owned()
}

/// Runs a log subscription until it is complete or its reader is gone.
pub(super) async fn run_subscription(term: &LeadershipTerm, subscription: &Subscription) {
    let lost = tokio::select! {
        biased;
        () = term.token.cancelled() => true,
        () = subscription.out.closed() => false,
        () = reconcile_requests(term, subscription) => false,
    };
    subscription.done.cancel();
    for (part, node_id) in subscription.tracker().active_requests() {
        if let Some(session) = term.nodes.session(&node_id) {
            session.mailbox.unsubscribe_logs(&part);
        }
    }
    if lost {
        let error = Error::unavailable("the leader changed while streaming logs");
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, subscription.out.send(Err(error))).await;
    }
}

async fn reconcile_requests(term: &LeadershipTerm, subscription: &Subscription) {
    loop {
        let now_ns = term.now_ns();
        let world = term.world();
        let tasks = subscription.target.tasks(&world);
        let wanted: Vec<RequestedTask> = tasks
            .iter()
            .map(|task| RequestedTask {
                task_id: companions::format_container_reference(task.id(), &subscription.container),
                node_id: task.node_id.clone(),
            })
            .collect();
        let session_of = |node_id: &str| term.nodes.session(node_id).map(|s| s.serial);
        let next = subscription
            .tracker()
            .reconcile(&wanted, session_of, now_ns);
        {
            // All requests join the order before nodes are asked: the first to answer waits for the
            // others.
            let active = subscription.tracker().active_requests().into_iter();
            let active: BTreeSet<String> = active.map(|(part, _)| part).collect();
            for part in &active {
                subscription.turns.add_source(part);
            }
            subscription.turns.retain(|id| active.contains(id));
        }
        for (part, node_id) in &next.stop {
            if let Some(session) = term.nodes.session(node_id) {
                session.mailbox.unsubscribe_logs(part);
            }
        }
        for (node_id, serial, ask) in next.ask {
            let part = ask.id.clone();
            let session = term.nodes.session(&node_id);
            if !session.is_some_and(|s| s.serial == serial && s.mailbox.subscribe_logs(ask)) {
                let outcome = StreamOutcome::Missing(
                    "the log request could not be sent to the node".to_owned(),
                );
                subscription.tracker().mark_ended(&part, outcome, now_ns);
                subscription.changed.notify_one();
            }
        }
        for (node_id, reason) in next.gaps {
            let hostname = hostname(&world, &node_id);
            let gap = LogGap {
                node_id,
                hostname,
                reason,
            };
            if !subscription.send(Item::Gap(gap)).await {
                return;
            }
        }
        if next.idle && !(subscription.follow && subscription.target.may_produce_more_logs(&world))
        {
            return;
        }
        let pause = next.at_ns.map_or(PAUSE_MAX, |at| {
            Duration::from_nanos(at.saturating_sub(now_ns)).min(PAUSE_MAX)
        });
        let _ = tokio::time::timeout(pause, subscription.changed.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(task_id: &str, times: &[i64]) -> Vec<LogLine> {
        let line = |at_ns: &i64| LogLine {
            task_id: task_id.to_owned(),
            at_ns: *at_ns,
            ..LogLine::default()
        };
        times.iter().map(line).collect()
    }

    #[tokio::test]
    async fn lines_from_two_nodes_are_merged_by_time() {
        let (out, mut responses) = mpsc::channel(16);
        let target = LogTarget::Service("s1".to_owned());
        let subscription = Subscription::new(1, 1, LogsRequest::default(), target, out);
        let wanted = [("t1", "n1"), ("t2", "n2")].map(|(task_id, node_id)| RequestedTask {
            task_id: task_id.to_owned(),
            node_id: node_id.to_owned(),
        });
        subscription.tracker().reconcile(&wanted, |_| Some(1), 0);
        let parts = subscription.tracker().active_requests();
        for (part, _) in &parts {
            subscription.turns.add_source(part);
        }
        let world = World::default();
        let relay = async |n: usize, task_id: &str, times: &[i64]| {
            let part = &parts[n].0;
            assert!(
                subscription
                    .relay_lines_in_order(&world, part, lines(task_id, times))
                    .await
            );
            subscription.turns.remove_source(part);
        };
        let all =
            async { tokio::join!(relay(0, "t1", &[1, 3, 5, 6]), relay(1, "t2", &[2, 4, 7, 7])) };
        tokio::time::timeout(Duration::from_secs(10), all)
            .await
            .unwrap();
        drop(subscription);
        let mut batches: Vec<Vec<i64>> = Vec::new();
        while let Some(response) = responses.recv().await {
            if let Some(Item::Batch(batch)) = response.unwrap().item {
                batches.push(batch.lines.iter().map(|line| line.at_ns).collect());
            }
        }
        let expected = [vec![1], vec![2], vec![3], vec![4], vec![5, 6], vec![7, 7]];
        assert_eq!(batches, expected);
    }
}
