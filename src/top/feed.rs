//! Reads the swarm and its load for the screen.

use std::sync::Arc;
use std::time::Duration;

use skep_client::{ChangeWatcher, Client, fetch_managers};
use skep_proto::v1::LoadRequest;
use skep_proto::{Code, Result};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::gauges::include_usage_history;
use super::screen::ScreenUpdate;

/// Polling interval for the managers' reachability, which has no events.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Polling interval for load; workers measure about as often.
const LOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before the next try after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Sends changes of the swarm to the screen until `updates` is closed.
pub(super) async fn watch_swarm(client: Arc<Client>, updates: Sender<ScreenUpdate>) {
    let now = jiff::Timestamp::now().as_nanosecond();
    let mut seen_ns = i64::try_from(now).unwrap_or(0);
    while !updates.is_closed() {
        if let Err(error) = stream_changes(&client, &updates, &mut seen_ns).await {
            let _ = updates.send(ScreenUpdate::Stale(error.to_string())).await;
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn stream_changes(
    client: &Client,
    updates: &Sender<ScreenUpdate>,
    seen_ns: &mut i64,
) -> Result<()> {
    let mut watcher = ChangeWatcher::start(client, seen_ns).await?;
    let cluster = client.cluster().await?;
    let name = cluster.spec.map(|s| s.name).unwrap_or_default();
    let _ = updates.send(ScreenUpdate::Name(name)).await;
    let changes = watcher.fetch_changes(client).await?;
    let _ = updates.send(ScreenUpdate::Changes(changes)).await;
    let mut poll = interval(POLL_INTERVAL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !updates.is_closed() {
        let changes = tokio::select! {
            changed = watcher.wait_for_changes() => {
                changed?;
                watcher.fetch_changes(client).await?
            }
            _ = poll.tick() => fetch_managers(client).await?,
        };
        let _ = updates.send(ScreenUpdate::Changes(changes)).await;
    }
    Ok(())
}

/// Sends the load of all services and hosts, and that of the visible tasks, to the screen.
pub(super) async fn poll_resource_usage(
    client: Arc<Client>,
    mut task_request: watch::Receiver<Option<LoadRequest>>,
    updates: Sender<ScreenUpdate>,
) {
    let (mut has_history, mut has_task_history) = (false, false);
    let mut poll = interval(LOAD_INTERVAL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = poll.tick() => {
                let request = LoadRequest { without_tasks: true, ..LoadRequest::default() };
                let request = if has_history { request } else { include_usage_history(request) };
                has_history |= fetch_and_send_usage(&client, request, &updates, ScreenUpdate::Load).await;
            }
            changed = task_request.changed() => {
                if changed.is_err() {
                    return;
                }
                has_task_history = false;
            }
        }
        let tasks = task_request.borrow_and_update().clone();
        if let Some(mut request) = tasks {
            if has_task_history {
                (request.past_ns, request.step_ns) = (0, 0);
            }
            has_task_history |=
                fetch_and_send_usage(&client, request, &updates, ScreenUpdate::TaskLoad).await;
        }
    }
}

/// Requests load and sends it to the screen; returns whether both succeeded.
async fn fetch_and_send_usage(
    client: &Client,
    request: LoadRequest,
    updates: &Sender<ScreenUpdate>,
    kind: fn(skep_proto::v1::LoadResponse) -> ScreenUpdate,
) -> bool {
    match client.resource_usage(request).await {
        Ok(load) => updates.send(kind(load)).await.is_ok(),
        // An object that was just removed has no load, and managers of old versions report none.
        Err(error) if matches!(error.code(), Code::NotFound | Code::Unsupported) => false,
        // The error is only logged, because the stream of events reports the failure to the user.
        Err(error) => {
            tracing::debug!(%error, "cannot read resource usage");
            false
        }
    }
}
