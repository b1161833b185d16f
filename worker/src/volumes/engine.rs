//! The engine's volumes, and the containers that mount them.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum, VolumeCreateRequest};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListVolumesOptions, RemoveVolumeOptionsBuilder,
};
use skep_proto::v1::{Volume, VolumeUse};
use skep_proto::volumes::COPY_LABEL;

use crate::engine::{Client, LABEL_TASK, mount_target_in_container};
use crate::runtime::{Result, RuntimeError};

/// Timeout of a query.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for removing a volume, whose files the engine deletes.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the engine's list of all volumes.
pub async fn list_all_volumes(client: &Client) -> Result<bollard::models::VolumeListResponse> {
    let all = None::<ListVolumesOptions>;
    let ask = |docker: bollard::Docker| async move { docker.list_volumes(all).await };
    client.call_with_timeout(ASK_TIMEOUT, ask).await
}

/// Lists the volumes, or those with this name: one or none.
pub async fn list(client: &Client, name: &str) -> Result<Vec<Volume>> {
    let found = if name.is_empty() {
        list_all_volumes(client).await?.volumes.unwrap_or_default()
    } else {
        match inspect(client, name).await? {
            Some(volume) => vec![volume],
            None => return Ok(Vec::new()),
        }
    };
    let mut uses = list_uses_by_volume(client).await?;
    let volume = |found: bollard::models::Volume| Volume {
        uses: uses.remove(&found.name).unwrap_or_default(),
        name: found.name,
        driver: found.driver,
        mountpoint: found.mountpoint,
        scope: found.scope.map(|s| s.to_string()).unwrap_or_default(),
        created_at: found.created_at.unwrap_or_default(),
        labels: found.labels.into_iter().collect(),
        options: found.options.into_iter().collect(),
        ..Volume::default()
    };
    Ok(found.into_iter().map(volume).collect())
}

/// Returns the engine's description of a volume; `None` if it does not exist.
pub async fn inspect(client: &Client, name: &str) -> Result<Option<bollard::models::Volume>> {
    let ask = |docker: bollard::Docker| async move { docker.inspect_volume(name).await };
    match client.call_with_timeout(ASK_TIMEOUT, ask).await {
        Err(error) if is_no_such_volume(&error, name) => Ok(None),
        found => found.map(Some),
    }
}

/// Returns the volume with its uses; `None` if it does not exist.
pub async fn find(client: &Client, name: &str) -> Result<Option<Volume>> {
    Ok(list(client, name).await?.pop())
}

/// Returns the containers that mount each volume, in any state.
async fn list_uses_by_volume(client: &Client) -> Result<HashMap<String, Vec<VolumeUse>>> {
    let options = ListContainersOptionsBuilder::default().all(true).build();
    let mut uses: HashMap<String, Vec<VolumeUse>> = HashMap::new();
    for container in client.list_containers(ASK_TIMEOUT, options).await? {
        for (volume, used) in volumes_used_by_container(container) {
            uses.entry(volume).or_default().push(used);
        }
    }
    Ok(uses)
}

fn volumes_used_by_container(container: ContainerSummary) -> Vec<(String, VolumeUse)> {
    use ContainerSummaryStateEnum as S;
    let state = container.state.unwrap_or(S::EMPTY);
    let names = container.names.unwrap_or_default();
    let name = names.first().map_or("", |n| n.trim_start_matches('/'));
    let labels = container.labels.unwrap_or_default();
    let used = VolumeUse {
        container_id: container.id.unwrap_or_default(),
        container_name: name.to_owned(),
        running: matches!(state, S::RUNNING | S::PAUSED | S::RESTARTING | S::STOPPING),
        task_id: labels.get(LABEL_TASK).cloned().unwrap_or_default(),
        ..VolumeUse::default()
    };
    let mounts = container.mounts.unwrap_or_default().into_iter();
    mounts
        .filter(|mount| mount.typ.as_deref() == Some("volume"))
        .filter_map(|mount| {
            let target =
                mount_target_in_container(&mount.destination.unwrap_or_default()).to_owned();
            let used = VolumeUse {
                target,
                ..used.clone()
            };
            Some((mount.name?, used))
        })
        .collect()
}

/// Returns the value of [`COPY_LABEL`] for a new volume.
pub fn new_volume_copy_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Creates a volume of the driver `local`, as a new copy; succeeds if it exists.
pub async fn create(client: &Client, name: &str, labels: &BTreeMap<String, String>) -> Result<()> {
    let mut labels: HashMap<String, String> = labels.clone().into_iter().collect();
    labels.insert(COPY_LABEL.to_owned(), new_volume_copy_id());
    let wanted = VolumeCreateRequest {
        name: Some(name.to_owned()),
        driver: Some("local".to_owned()),
        labels: Some(labels),
        ..VolumeCreateRequest::default()
    };
    let ask = |docker: bollard::Docker| async move { docker.create_volume(wanted).await };
    client.call_with_timeout(ASK_TIMEOUT, ask).await.map(|_| ())
}

/// Removes a volume that no container uses. `force`: succeeds if it does not exist.
pub async fn remove(client: &Client, name: &str, force: bool) -> Result<()> {
    let options = Some(RemoveVolumeOptionsBuilder::default().build());
    let ask = |docker: bollard::Docker| async move { docker.remove_volume(name, options).await };
    match client.call_with_timeout(REMOVE_TIMEOUT, ask).await {
        Err(error) if force && is_no_such_volume(&error, name) => Ok(()),
        Err(error) if is_no_such_volume(&error, name) => {
            Err(RuntimeError::NotFound(format!("no such volume: {name}")))
        }
        removed => removed,
    }
}

/// From version 23, an engine that manages a Docker Swarm also looks among that swarm's cluster
/// volumes, and returns the error of that lookup, which has other words.
fn is_no_such_volume(error: &RuntimeError, name: &str) -> bool {
    let (RuntimeError::Refused(message) | RuntimeError::NotFound(message)) = error else {
        return false;
    };
    message.to_ascii_lowercase().contains("no such volume")
        || *message == format!("volume {name} not found")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_volume_differs_from_a_missing_driver() {
        let is_missing =
            |text: &str| is_no_such_volume(&RuntimeError::Refused(text.into()), "rows");
        assert!(is_missing("get rows: no such volume"));
        assert!(is_missing("volume rows not found"));
        assert!(!is_missing(r#"get rows: plugin "ceph" not found"#));
    }
}
