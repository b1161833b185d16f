//! Removes ended containers that this host left at its engine under an earlier identity, as another
//! node or in another swarm, because no task will ever claim them again, and tasks' own volumes
//! that no container uses any more.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bollard::query_parameters::PruneContainersOptionsBuilder;

use crate::docker::ephemeral;
use crate::engine::{Client, LABEL_CLUSTER, LABEL_NODE};
use crate::runtime::{ContainerOwner, Result};

/// Interval between two removals of left-over containers.
const INTERVAL: Duration = Duration::from_secs(3600);
/// Retry interval while the engine does not answer.
const RETRY: Duration = Duration::from_secs(60);
/// Minimum age of a container to remove, because its logs may still be wanted.
const KEPT_FOR: &str = "1h";
/// Timeout for one removal of left-over containers.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Removes this host's left-over containers periodically, until the Tokio task is aborted.
pub async fn run_cleanup(client: Arc<Client>, owner: ContainerOwner) {
    loop {
        let wait = match prune_leftover_containers(&client, &owner).await {
            Ok(0) => INTERVAL,
            Ok(count) => {
                tracing::info!(
                    count,
                    "removed stopped containers left over from this host's previous swarm \
                     membership"
                );
                INTERVAL
            }
            Err(error) => {
                tracing::debug!(
                    %error,
                    "failed to remove containers left over from this host's previous swarm \
                     membership; will retry"
                );
                RETRY
            }
        };
        tokio::time::sleep(wait).await;
    }
}

/// Engine filters that select the containers to remove.
fn leftover_container_filters(owner: &ContainerOwner) -> HashMap<&'static str, Vec<String>> {
    HashMap::from([
        ("label", vec![LABEL_CLUSTER.to_owned()]),
        ("label!", vec![format!("{LABEL_NODE}={}", owner.node_id)]),
        ("until", vec![KEPT_FOR.to_owned()]),
    ])
}

async fn prune_leftover_containers(client: &Client, owner: &ContainerOwner) -> Result<usize> {
    let options = PruneContainersOptionsBuilder::default()
        .filters(&leftover_container_filters(owner))
        .build();
    let prune =
        |docker: bollard::Docker| async move { docker.prune_containers(Some(options)).await };
    let pruned = client.call_with_timeout(TIMEOUT, prune).await?;
    ephemeral::remove_unused_ephemeral_volumes(client).await?;
    Ok(pruned.containers_deleted.map_or(0, |ids| ids.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_matches_only_containers_of_other_nodes() {
        let owner = ContainerOwner {
            node_id: "n1".into(),
            ..ContainerOwner::default()
        };
        let filters = leftover_container_filters(&owner);
        assert_eq!(filters["label"], ["io.skep.cluster"]);
        assert_eq!(filters["label!"], ["com.docker.swarm.node.id=n1"]);
    }
}
