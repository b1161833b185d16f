//! JSON of a volume, as Docker's API has it, with its node and what uses it.

use std::collections::BTreeMap;

use skep_proto::names::NamedEnum;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{self, VolumeOwner};

use super::{BackupStatus, none_if_default};

json_objects! {
    /// Volume of a node.
    pub struct Volume from(volume: &v1::Volume, node_id: &str, hostname: &str, is_down: bool) {
        created_at: String,
        driver: String,
        labels: Option<BTreeMap<String, String>> = none_if_default(volume.labels.clone()),
        mountpoint: String,
        name: String,
        options: Option<BTreeMap<String, String>> = none_if_default(volume.options.clone()),
        scope: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        usage_data: Option<VolumeUsageData> =
            volume.size_bytes.map(|size| VolumeUsageData::new(volume, size)),
        node: Node = Node::new(node_id, hostname),
        used_by: Vec<VolumeUser> = volume.uses.iter().map(Into::into).collect(),
        /// Scheduled backups.
        #[serde(skip_serializing_if = "Option::is_none")]
        backup: Option<BackupStatus> = volume.backup.as_ref().map(Into::into),
        /// Whether the node did not answer, so that only the swarm's record is shown.
        unreachable: bool = is_down,
        #[serde(flatten, skip_serializing_if = "Option::is_none")]
        record: Option<VolumeRecord> =
            volume.record.as_ref().map(|record| VolumeRecord::new(record, volume.owner(), node_id)),
    }

    /// The swarm's record of a volume.
    struct VolumeRecord from(record: &v1::SwarmVolume, owner: VolumeOwner, node_id: &str) {
        kind: &'static str = record.kind().word(),
        /// State of this node's copy.
        state: &'static str = record.copy_on_node(node_id).map_or("", copy_state_name),
        stack: String,
        owner: Owner = Owner::new(record, owner),
        copies: Vec<VolumeCopy> = record.copies.iter().map(Into::into).collect(),
        #[serde(rename = "Move", skip_serializing_if = "Option::is_none")]
        last_move: Option<VolumeMove> = record.r#move.as_ref().map(Into::into),
    }

    struct Owner from(record: &v1::SwarmVolume, owner: VolumeOwner) {
        #[serde(rename = "ServiceID")]
        service_id: String,
        service: String = record.service_name.clone(),
        slot: u64,
        state: &'static str = owner_state_name(owner),
    }

    struct VolumeCopy from(copy: &v1::VolumeCopy) {
        node: Node = Node::new(&copy.node_id, &copy.hostname),
        state: &'static str = copy_state_name(copy),
    }

    /// A move that is under way, or the outcome of the last one.
    struct VolumeMove from(moving: &v1::VolumeMove) {
        #[serde(rename = "FromNodeID")]
        from_node_id: String,
        #[serde(rename = "ToNodeID")]
        to_node_id: String,
        stage: &'static str = move_stage_name(moving.stage()),
        since: Option<String> = super::format_time(moving.stage_at_ns),
        bytes: u64,
        error: String,
        hint: String,
    }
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
pub fn move_stage_name(stage: Stage) -> &'static str {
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

json_objects! {
    struct VolumeUsageData from(volume: &v1::Volume, bytes: i64) {
        ref_count: usize = volume.uses.len(),
        size: i64 = bytes,
    }

    struct Node from(id: &str, hostname: &str) {
        #[serde(rename = "ID")]
        id: String = id.to_owned(),
        hostname: String = hostname.to_owned(),
    }

    /// A container that mounts the volume, or the slot that it belongs to.
    struct VolumeUser from(used: &v1::VolumeUse) {
        #[serde(rename = "ServiceID")]
        service_id: String,
        service: String = used.service_name.clone(),
        slot: u64,
        #[serde(rename = "TaskID")]
        task_id: String,
        #[serde(rename = "ContainerID")]
        container_id: String,
        container: String = used.container_name.clone(),
        target: String,
        running: bool,
    }
}

impl Volume {
    /// Converts a volume of the node with this id and name.
    pub fn for_node(volume: &v1::Volume, node_id: &str, node: &str, unreachable: bool) -> Self {
        Self::new(volume, node_id, node, unreachable)
    }
}
