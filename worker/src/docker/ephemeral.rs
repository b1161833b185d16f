//! Volumes that belong to one task. Its containers share them, and they are removed with the last
//! one: the engine itself removes only volumes without a name.

use std::collections::HashMap;
use std::time::Duration;

use bollard::query_parameters::{ListVolumesOptionsBuilder, RemoveVolumeOptionsBuilder};
use skep_proto::names::EPHEMERAL_LABEL;

use crate::engine::Client;
use crate::runtime::Result;

/// Timeout for the list of volumes.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for removing a volume, whose files the engine deletes.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// Removes the tasks' own volumes that no container uses. A volume is in use from the creation of
/// the first container that mounts it.
pub async fn remove(client: &Client) -> Result<()> {
    let filters = HashMap::from([("dangling", vec!["true"]), ("label", vec![EPHEMERAL_LABEL])]);
    let options = ListVolumesOptionsBuilder::default()
        .filters(&filters)
        .build();
    let list = |docker: bollard::Docker| async move { docker.list_volumes(Some(options)).await };
    let found = client.call(LIST_TIMEOUT, list).await?;
    for volume in found.volumes.unwrap_or_default() {
        let name = volume.name.clone();
        let remove = |docker: bollard::Docker| async move {
            let options = RemoveVolumeOptionsBuilder::default().build();
            docker.remove_volume(&name, Some(options)).await
        };
        // Refused if a container has begun to use it meanwhile.
        if let Err(error) = client.call(REMOVE_TIMEOUT, remove).await {
            tracing::debug!(%error, volume = volume.name, "cannot remove an ephemeral volume yet");
        }
    }
    Ok(())
}
