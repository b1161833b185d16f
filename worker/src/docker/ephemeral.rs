//! Volumes that belong to one task. Its containers share them, and they are removed with the last
//! one: the engine itself removes only volumes without a name.

use std::collections::HashMap;

use bollard::query_parameters::ListVolumesOptionsBuilder;
use skep_proto::names::EPHEMERAL_LABEL;

use crate::engine::Client;
use crate::runtime::Result;
use crate::volumes::engine;

/// Removes the tasks' own volumes that no container uses. A volume is in use from the creation of
/// the first container that mounts it.
pub async fn remove_unused_ephemeral_volumes(client: &Client) -> Result<()> {
    let filters = HashMap::from([("dangling", vec!["true"]), ("label", vec![EPHEMERAL_LABEL])]);
    let options = ListVolumesOptionsBuilder::default()
        .filters(&filters)
        .build();
    let list = |docker: bollard::Docker| async move { docker.list_volumes(Some(options)).await };
    let found = client.call_with_timeout(engine::ASK_TIMEOUT, list).await?;
    for volume in found.volumes.unwrap_or_default() {
        // Refused if a container has begun to use it meanwhile.
        if let Err(error) = engine::remove(client, &volume.name, false).await {
            tracing::debug!(%error, volume = volume.name, "failed to remove an ephemeral volume; will retry");
        }
    }
    Ok(())
}
