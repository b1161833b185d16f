//! Detects containers that ended with their engine. An engine that shuts down stops its containers
//! first; one that was killed ends the remaining ones at its next start.
//!
//! No engine reports its start time. But each one recreates its default bridge at start, unless
//! containers survived the previous run (live restore), and reports when that was created. For
//! an engine without this bridge the answer is always no.

use std::time::Duration;

use bollard::query_parameters::InspectNetworkOptions;

use super::lines::parse_time;
use crate::engine::Client;

const BRIDGE: &str = "bridge";

/// Returns whether the engine was started after `finished_at`, when a container ended.
pub async fn has_restarted_since(
    client: &Client,
    finished_at: Option<&str>,
    timeout: Duration,
) -> bool {
    let Some(finished_ns) = finished_at.and_then(parse_time) else {
        return false;
    };
    let bridge = client
        .call(timeout, |docker| async move {
            let options = None::<InspectNetworkOptions>;
            docker.inspect_network(BRIDGE, options).await
        })
        .await;
    let made_at = bridge.ok().and_then(|network| network.created);
    made_at
        .as_deref()
        .and_then(parse_time)
        .is_some_and(|made_ns| finished_ns < made_ns)
}
