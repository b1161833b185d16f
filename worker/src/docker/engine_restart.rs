//! Detects containers that ended with their engine. An engine that shuts down stops its containers
//! first; one that was killed ends the remaining ones at its next start.
//!
//! No engine reports its start time. But each one recreates its default bridge at start, unless
//! containers survived the previous run (live restore), and reports when that was created. For
//! an engine without this bridge the answer is always no.

use super::logs::parse_time;
use crate::engine::{ASK_TIMEOUT, Client};

const BRIDGE: &str = "bridge";

/// Returns whether the engine was started after `finished_at`, when a container ended.
pub async fn has_engine_restarted_since(client: &Client, finished_at: Option<&str>) -> bool {
    let Some(finished_ns) = finished_at.and_then(parse_time) else {
        return false;
    };
    let inspect =
        |docker: bollard::Docker| async move { docker.inspect_network(BRIDGE, None).await };
    let bridge = client.call_with_timeout(ASK_TIMEOUT, inspect).await.ok();
    let created_ns = bridge.and_then(|network| parse_time(&network.created?));
    created_ns.is_some_and(|created_ns| finished_ns < created_ns)
}
