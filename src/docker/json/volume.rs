//! JSON of a volume, as Docker's API has it, with its node and what uses it.

use std::collections::BTreeMap;

use serde::Serialize;
use skep_proto::names::Words;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{self, VolumeOwner};

use super::BackupStatus;

/// Volume of a node.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Volume {
    created_at: String,
    driver: String,
    labels: Option<BTreeMap<String, String>>,
    mountpoint: String,
    name: String,
    options: Option<BTreeMap<String, String>>,
    scope: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_data: Option<Usage>,
    node: Node,
    used_by: Vec<VolumeUser>,
    /// Scheduled backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<BackupStatus>,
    /// Whether the node did not answer, so that only the swarm's record is shown.
    unreachable: bool,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    record: Option<VolumeRecord>,
}

/// The swarm's record of a volume.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeRecord {
    kind: &'static str,
    /// State of this node's copy.
    state: &'static str,
    stack: String,
    owner: Owner,
    copies: Vec<VolumeCopy>,
    #[serde(rename = "Move", skip_serializing_if = "Option::is_none")]
    last_move: Option<VolumeMove>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Owner {
    #[serde(rename = "ServiceID")]
    service_id: String,
    service: String,
    slot: u64,
    state: &'static str,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeCopy {
    node: Node,
    state: &'static str,
}

/// A move that is under way, or the outcome of the last one.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeMove {
    #[serde(rename = "FromNodeID")]
    from_node_id: String,
    #[serde(rename = "ToNodeID")]
    to_node_id: String,
    stage: &'static str,
    since: Option<String>,
    bytes: u64,
    error: String,
    hint: String,
}

/// Returns the word for the state of a copy.
pub fn copy_state_name(copy: &v1::VolumeCopy) -> &'static str {
    if copy.missing {
        "missing"
    } else {
        copy.state().word()
    }
}

/// Returns the word for the state of a volume's service; empty if it has none.
pub fn owner_state_name(owner: VolumeOwner) -> &'static str {
    match owner {
        VolumeOwner::None => "",
        VolumeOwner::Active => "active",
        VolumeOwner::Stopped => "stopped",
        VolumeOwner::Idle => "idle",
        VolumeOwner::Removed => "removed",
    }
}

/// Returns the word for the stage of a move.
pub fn stage_name(stage: Stage) -> &'static str {
    match stage {
        Stage::Copying => "copying",
        Stage::Stopping => "stopping",
        Stage::Finishing => "finishing",
        Stage::Starting => "starting",
        Stage::Returning => "returning",
        Stage::Done => "done",
        Stage::Failed => "failed",
        Stage::Blocked => "blocked",
        Stage::Stranded => "stranded",
    }
}

impl VolumeRecord {
    fn new(record: &v1::SwarmVolume, owner: VolumeOwner, node_id: &str) -> Self {
        let copy = |copy: &v1::VolumeCopy| VolumeCopy {
            node: Node {
                id: copy.node_id.clone(),
                hostname: copy.hostname.clone(),
            },
            state: copy_state_name(copy),
        };
        Self {
            kind: record.kind().word(),
            state: record.copy_on(node_id).map_or("", copy_state_name),
            stack: record.stack.clone(),
            owner: Owner {
                service_id: record.service_id.clone(),
                service: record.service_name.clone(),
                slot: record.slot,
                state: owner_state_name(owner),
            },
            copies: record.copies.iter().map(copy).collect(),
            last_move: record.r#move.as_ref().map(|moving| VolumeMove {
                from_node_id: moving.from_node_id.clone(),
                to_node_id: moving.to_node_id.clone(),
                stage: stage_name(moving.stage()),
                since: super::format_time(moving.stage_at_ns),
                bytes: moving.bytes,
                error: moving.error.clone(),
                hint: moving.hint.clone(),
            }),
        }
    }
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage {
    ref_count: usize,
    size: i64,
}

#[derive(Debug, Clone, Serialize)]
struct Node {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Hostname")]
    hostname: String,
}

/// A container that mounts the volume, or the slot that it belongs to.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeUser {
    #[serde(rename = "ServiceID")]
    service_id: String,
    service: String,
    slot: u64,
    #[serde(rename = "TaskID")]
    task_id: String,
    #[serde(rename = "ContainerID")]
    container_id: String,
    container: String,
    target: String,
    running: bool,
}

impl Volume {
    /// Converts a volume of the node with this id and name.
    pub fn for_node(volume: &v1::Volume, node_id: &str, node: &str, unreachable: bool) -> Self {
        let record = volume.record.as_ref();
        let some = |map: &BTreeMap<String, String>| (!map.is_empty()).then(|| map.clone());
        let used = |used: &v1::VolumeUse| VolumeUser {
            service_id: used.service_id.clone(),
            service: used.service_name.clone(),
            slot: used.slot,
            task_id: used.task_id.clone(),
            container_id: used.container_id.clone(),
            container: used.container_name.clone(),
            target: used.target.clone(),
            running: used.running,
        };
        Self {
            created_at: volume.created_at.clone(),
            driver: volume.driver.clone(),
            labels: some(&volume.labels),
            mountpoint: volume.mountpoint.clone(),
            name: volume.name.clone(),
            options: some(&volume.options),
            scope: volume.scope.clone(),
            usage_data: volume.size_bytes.map(|size| Usage {
                ref_count: volume.uses.len(),
                size,
            }),
            node: Node {
                id: node_id.to_owned(),
                hostname: node.to_owned(),
            },
            used_by: volume.uses.iter().map(used).collect(),
            backup: volume.backup.as_ref().map(Into::into),
            unreachable,
            record: record.map(|record| VolumeRecord::new(record, volume.owner(), node_id)),
        }
    }
}
