//! Look-ups of the swarm's volumes, and edits of their copies.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{Node, SwarmVolume, Task};

use super::{Id, World};

/// Whether the volume has an unfinished move or a discarded copy.
pub(super) fn has_work(volume: &SwarmVolume) -> bool {
    let mut moves = volume.r#move.iter();
    moves.any(|moving| moving.stage() != Stage::Done) || volume.copy_in(State::Discarded).is_some()
}

/// Iterates over the names of the volumes that a node reports differently than before.
pub(crate) fn reported_changes<'a>(
    before: Option<&'a Node>,
    after: Option<&'a Node>,
) -> impl Iterator<Item = &'a str> {
    let only = |one: Option<&'a Node>, other: Option<&'a Node>| {
        let volumes = one.into_iter().flat_map(Node::volumes);
        volumes.filter(move |v| other.and_then(|other| other.volume(&v.name)) != Some(v))
    };
    let changed = only(before, after).chain(only(after, before));
    changed.map(|volume| volume.name.as_str())
}

/// Iterates over the objects of `table` that `index` lists under `key`.
fn listed<'a, T>(
    index: &'a OrdMap<Id, OrdSet<Id>>,
    key: &str,
    table: &'a OrdMap<Id, Arc<T>>,
) -> impl Iterator<Item = &'a Arc<T>> + use<'a, T> {
    let ids = index.get(&Id::from(key)).into_iter().flatten();
    ids.filter_map(|id| table.get(id))
}

impl World {
    /// Returns the volume with this name.
    pub fn volume(&self, name: &str) -> Option<&Arc<SwarmVolume>> {
        self.volumes.get(&Id::from(name))
    }

    /// Iterates over all volumes, ordered by name.
    pub fn volumes(&self) -> impl DoubleEndedIterator<Item = &Arc<SwarmVolume>> {
        self.volumes.values()
    }

    /// Iterates over the volumes with a recorded copy on a node, which may have been removed.
    pub fn volumes_on_node<'a>(
        &'a self,
        node_id: &str,
    ) -> impl Iterator<Item = &'a Arc<SwarmVolume>> + use<'a> {
        listed(&self.index.volumes_by_node, node_id, &self.volumes)
    }

    /// Iterates over the volumes that a service owns, even if it was removed.
    pub fn volumes_of_service<'a>(
        &'a self,
        service_id: &str,
    ) -> impl Iterator<Item = &'a Arc<SwarmVolume>> + use<'a> {
        listed(&self.index.volumes_by_service, service_id, &self.volumes)
    }

    /// Iterates over the volumes with an unfinished move or a discarded copy.
    pub fn busy_volumes(&self) -> impl Iterator<Item = &Arc<SwarmVolume>> {
        let names = self.index.busy_volumes.iter();
        names.filter_map(|name| self.volumes.get(name))
    }

    /// Iterates over all task records that mount a volume, old ones included.
    pub fn tasks_mounting<'a>(
        &'a self,
        volume: &str,
    ) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
        listed(&self.index.tasks_by_volume, volume, &self.tasks)
    }

    /// Iterates over the nodes that report a volume of this name.
    pub fn nodes_reporting<'a>(
        &'a self,
        volume: &str,
    ) -> impl Iterator<Item = &'a Arc<Node>> + use<'a> {
        listed(&self.index.nodes_by_volume, volume, &self.nodes)
    }
}
