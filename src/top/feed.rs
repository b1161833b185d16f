//! Reads the swarm and its load for the screen.

use std::sync::Arc;
use std::time::Duration;

use skep_client::{Client, Follower, managers};
use skep_proto::v1::LoadRequest;
use skep_proto::{Code, Result};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::gauges::{STEP_NS, STEPS};
use super::screen::News;

/// Polling interval for the managers' reachability, which has no events.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Polling interval for load; workers measure about as often.
const LOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before the next try after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Sends changes of the swarm to the screen until `news` is closed.
pub(super) async fn swarm(client: Arc<Client>, news: Sender<News>) {
    let now = jiff::Timestamp::now().as_nanosecond();
    let mut seen_ns = i64::try_from(now).unwrap_or(0);
    while !news.is_closed() {
        if let Err(error) = follow(&client, &news, &mut seen_ns).await {
            let _ = news.send(News::Trouble(error.to_string())).await;
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn follow(client: &Client, news: &Sender<News>, seen_ns: &mut i64) -> Result<()> {
    let mut follower = Follower::start(client, seen_ns).await?;
    let cluster = client.cluster().await?;
    let name = cluster.spec.map(|s| s.name).unwrap_or_default();
    let _ = news.send(News::Name(name)).await;
    let _ = news.send(News::Changes(follower.read(client).await?)).await;
    let mut look = interval(LOOK_INTERVAL);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !news.is_closed() {
        let changes = tokio::select! {
            changed = follower.changed() => {
                changed?;
                follower.read(client).await?
            }
            _ = look.tick() => managers(client).await?,
        };
        let _ = news.send(News::Changes(changes)).await;
    }
    Ok(())
}

/// Sends the load of all services and hosts, and that of the visible tasks, to the screen.
pub(super) async fn load(
    client: Arc<Client>,
    mut wanted: watch::Receiver<Option<LoadRequest>>,
    news: Sender<News>,
) {
    let (mut has_past, mut has_tasks_past) = (false, false);
    let mut look = interval(LOAD_INTERVAL);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = look.tick() => {
                let request = LoadRequest { without_tasks: true, ..LoadRequest::default() };
                let request = match has_past {
                    true => request,
                    false => with_past(request),
                };
                has_past |= send(&client, request, &news, News::Load).await;
            }
            changed = wanted.changed() => {
                if changed.is_err() {
                    return;
                }
                has_tasks_past = false;
            }
        }
        let tasks = wanted.borrow_and_update().clone();
        if let Some(mut request) = tasks {
            if has_tasks_past {
                (request.past_ns, request.step_ns) = (0, 0);
            }
            has_tasks_past |= send(&client, request, &news, News::TaskLoad).await;
        }
    }
}

/// Extends a request to the load of the last minutes.
pub(super) fn with_past(request: LoadRequest) -> LoadRequest {
    LoadRequest {
        past_ns: STEP_NS * STEPS as i64,
        step_ns: STEP_NS,
        ..request
    }
}

/// Requests load and sends it to the screen; returns whether both succeeded.
async fn send(
    client: &Client,
    request: LoadRequest,
    news: &Sender<News>,
    kind: fn(skep_proto::v1::LoadResponse) -> News,
) -> bool {
    match client.load(request).await {
        Ok(load) => news.send(kind(load)).await.is_ok(),
        // An object that was just removed has no load, and managers of old versions report none.
        Err(error) if matches!(error.code(), Code::NotFound | Code::Unsupported) => false,
        // The error is only logged, because the stream of events reports the failure to the user.
        Err(error) => {
            tracing::debug!(%error, "cannot read resource usage");
            false
        }
    }
}
