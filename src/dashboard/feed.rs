//! Sends changes of the swarm to the dashboard's viewers. Pauses while there are no viewers.

use std::sync::Arc;
use std::time::Duration;

use skep_client::{ChangeWatcher, ChangedObjects, Client, FetchedTasks, fetch_managers};
use skep_proto::Result;
use skep_proto::objects::Identified;
use skep_proto::v1::Kind;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::outage::Outage;
use super::snapshot::{self, Delta, Snapshot};
use super::view;
use super::viewer::ViewerHub;

/// Polling interval for the managers' reachability, which has no events.
const MANAGERS_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval for problems, which have no events either.
const PROBLEMS_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before the next try after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the viewers' state up to date while there are any; never returns.
pub(super) async fn run(client: Arc<Client>, hub: Arc<ViewerHub>) {
    // Begins with all events that the manager keeps; 0 would ask for none.
    let mut seen_ns = 1;
    loop {
        hub.wait_for_viewer().await;
        match watch_swarm(&client, &hub, &mut seen_ns).await {
            Ok(()) => hub.invalidate_snapshot(),
            Err(error) => {
                tracing::debug!(%error, "cannot watch the swarm; retrying");
                hub.set_feed_error(Some(Outage::from(&error)));
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Follows the swarm until an error, or until there are no viewers.
async fn watch_swarm(client: &Client, hub: &ViewerHub, seen_ns: &mut i64) -> Result<()> {
    let mut watcher = ChangeWatcher::start(client, seen_ns).await?;
    let cluster = client.cluster().await?;
    publish_changes(hub, &watcher.fetch_changes(client).await?);
    publish_problems(client, hub).await?;
    hub.publish_snapshot(cluster.spec.as_ref().map_or("", |s| s.name.as_str()));
    hub.set_feed_error(None);

    let mut managers_poll = interval(MANAGERS_INTERVAL);
    managers_poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut problems_poll = interval(PROBLEMS_INTERVAL);
    problems_poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_watched = true;
    loop {
        tokio::select! {
            changed = watcher.wait_for_changes() => {
                changed?;
                publish_changes(hub, &watcher.fetch_changes(client).await?);
            }
            _ = managers_poll.tick() => publish_changes(hub, &fetch_managers(client).await?),
            _ = problems_poll.tick() => {
                // Stops only at the second check without viewers, because a page may be reloading.
                if !is_watched && !hub.has_viewers() {
                    return Ok(());
                }
                is_watched = hub.has_viewers();
                publish_problems(client, hub).await?;
            }
        }
    }
}

fn publish_changes(hub: &ViewerHub, changes: &ChangedObjects) {
    hub.update(|snapshot, delta| {
        if let Some(nodes) = &changes.nodes {
            let each = nodes.found.iter().map(|n| (n.id(), view::node_json(n)));
            snapshot.update_objects(delta, snapshot::Kind::Node, &nodes.scope, each);
        }
        if let Some(services) = &changes.services {
            let each = services.found.iter();
            let each = each.map(|s| (s.id(), view::service_json(s)));
            snapshot.update_objects(delta, snapshot::Kind::Service, &services.scope, each);
        }
        if let Some(networks) = &changes.networks {
            let each = networks.found.iter();
            let each = each.map(|n| (n.id(), view::network_json(n)));
            snapshot.update_objects(delta, snapshot::Kind::Network, &networks.scope, each);
        }
        if let Some(tasks) = &changes.tasks {
            update_snapshot_tasks(snapshot, delta, tasks);
        }
        for event in &changes.events {
            snapshot.add_event(delta, &view::event_json(event), event.kind() == Kind::Task);
        }
    });
}

fn update_snapshot_tasks(snapshot: &mut Snapshot, delta: &mut Delta, tasks: &FetchedTasks) {
    if tasks.all {
        let gone = snapshot.service_ids_with_tasks();
        for service in gone.iter().filter(|s| !tasks.by_service.contains_key(*s)) {
            snapshot.update_tasks::<view::Task<'_>>(delta, service, []);
        }
    }
    for (service, tasks) in &tasks.by_service {
        let shown = view::current_tasks(tasks);
        snapshot.update_tasks(delta, service, shown.iter().map(|t| (t.id, t)));
    }
}

/// Reads the swarm's problems, and sends them to the viewers if they have changed.
async fn publish_problems(client: &Client, hub: &ViewerHub) -> Result<()> {
    let problems = client.explain("").await?.problems;
    let problems: Vec<_> = problems.iter().map(view::problem_json).collect();
    hub.update(|snapshot, delta| snapshot.update_problems(delta, &problems));
    Ok(())
}
