//! The swarm's volumes, as far as claims need them.

use std::collections::BTreeMap;

use skep_proto::id::NodeId;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::{Node, SwarmVolume, VolumeKind};

use super::super::names::DEFAULT;
use crate::import::claim;

#[derive(Debug, Default)]
struct Volume {
    /// `None` if no task has mounted it since the swarm began to record volumes.
    record: Option<Box<SwarmVolume>>,
    /// Ids of the nodes that report it.
    nodes: Vec<NodeId>,
}

/// Volumes by name.
#[derive(Debug, Default)]
pub(in crate::api) struct VolumeIndex(BTreeMap<String, Volume>);

impl VolumeIndex {
    /// Combines records with what `nodes` report.
    pub fn new(records: impl Iterator<Item = SwarmVolume>, nodes: &BTreeMap<NodeId, Node>) -> Self {
        let mut all: BTreeMap<String, Volume> = BTreeMap::new();
        for record in records {
            let volume = all.entry(record.name.clone()).or_default();
            volume.record = Some(record.into());
        }
        for (id, node) in nodes {
            for reported in node.volumes() {
                let volume = all.entry(reported.name.clone()).or_default();
                volume.nodes.push(id.clone());
            }
        }
        Self(all)
    }

    /// Returns how many volumes there are.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the swarm's record of a volume.
    pub fn get_record(&self, name: &str) -> Option<&SwarmVolume> {
        self.0.get(name)?.record.as_deref()
    }

    /// Returns the ids of the nodes that have data of a volume without a single copy.
    pub fn nodes_with_data(&self, name: &str) -> Vec<&str> {
        let record = self.get_record(name);
        let nodes = self.0.get(name).into_iter().flat_map(|own| &own.nodes);
        // Of such a volume, only discarded copies are recorded.
        let holds = |id: &&str| {
            record.is_none_or(|own| {
                own.kind() != VolumeKind::Single && own.copy_on_node(id).is_none()
            })
        };
        nodes.map(NodeId::as_str).filter(holds).collect()
    }

    /// Whether the swarm knows of a volume, which need not have data.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns the names of the volumes that a mount's source names.
    pub fn volumes_for_mount_source(&self, source: &str) -> Vec<&str> {
        let prefix = claim::volume_prefix(source);
        let from = self.0.range(prefix.to_owned()..);
        let near = from.map(|(name, _)| name.as_str());
        near.take_while(|name| name.starts_with(prefix))
            .filter(|name| *name == source || claim::volume_ordinal(source, name).is_some())
            .collect()
    }

    /// Whether a volume exists and has not been deleted.
    pub fn is_active(&self, name: &str) -> bool {
        let Some(volume) = self.get_record(name) else {
            return self.contains(name);
        };
        let mut copies = volume.copies.iter();
        let has_data = copies.any(|copy| copy.state() != State::Discarded)
            || !self.nodes_with_data(name).is_empty();
        !volume.removing && (has_data || volume.emptied_at_ns == 0)
    }

    /// Whether a volume has been deleted, and keeps its data only until its tasks have ended.
    pub fn is_being_deleted(&self, name: &str) -> bool {
        self.get_record(name).is_some_and(|volume| volume.removing)
    }

    /// Whether a volume is one of a namespace. Its name alone does not tell, because `shop_eu_data` may
    /// belong to `shop` or to `shop_eu`.
    pub fn is_in_namespace(&self, name: &str, space: &str) -> bool {
        let is_named_after = |stack: &str| name.starts_with(&format!("{stack}_"));
        match self.get_record(name).map_or("", |v| v.stack.as_str()) {
            "" => space == DEFAULT || is_named_after(space),
            stack => stack == space || (is_named_after(space) && !is_named_after(stack)),
        }
    }
}
