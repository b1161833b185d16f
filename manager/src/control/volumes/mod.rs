//! Volumes of all nodes. The nodes are reached over the same connections as containers.

mod backup_file;
mod copy;
mod destination;
mod direct;
mod mover;
mod node_stream;
mod progress;
mod removal;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::Stream;
use futures_util::stream::{self, StreamExt};
use prost::Message;
use skep_proto::objects::Identified;
use skep_proto::transport::Caller;
use skep_proto::v1::reach::What;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    ListVolumes, Node, NodeState, NodeVolumes, PlannedVolume, Reach, Volume, VolumeList,
    VolumesRequest, WriteVolume,
};
use skep_proto::{Code, Error, Result};

pub(super) use self::destination::BackupDestinationChecker;
pub(super) use self::mover::run_volume_jobs;
use self::node_stream::VolumeStream;
pub(super) use self::progress::start_move;
use skep_core::read::volumes::{
    VolumeFilter, annotate_volumes, recorded_volumes, removed_nodes_with_copies,
};
use skep_core::resolve;
use skep_core::state::World;

use self::removal::record_volume_copy_deleted;
use super::dependencies::ControlDependencies;
use super::reach::{
    ContainerRequests, ContainerResponses, add_node_info_to_responses, describe_caller,
    describe_container_operation,
};
use crate::images::node_timeout_error;
use crate::seam::new_write_request;

/// Maximum nodes that are asked at a time.
const AT_ONCE: usize = 64;
/// Timeout for a node's list of volumes, and for one with their sizes.
const LIST_TIMEOUT: Duration = Duration::from_secs(12);
const SIZES_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum size of a node's list, bytes.
const LIST_BYTES_MAX: usize = 16 << 20;

/// Timeout for a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15);

async fn commit_write(parts: &ControlDependencies, verb: Verb) -> Result<()> {
    let deadline = Instant::now() + WRITE_TIMEOUT;
    parts.write.write(new_write_request(verb), deadline).await?;
    Ok(())
}

/// Lists the volumes of each node, as soon as it has answered.
pub(super) fn list_volumes(
    parts: &Arc<ControlDependencies>,
    world: Arc<World>,
    asked: VolumesRequest,
) -> Result<impl Stream<Item = Result<NodeVolumes>> + use<>> {
    let nodes = resolve_nodes(&world, &asked.nodes)?;
    let filter = Arc::new(VolumeFilter::new(&asked.filters)?);
    let (name, sizes) = (asked.name, asked.sizes);
    let mut removed = Vec::new();
    if asked.nodes.is_empty() {
        for (node_id, hostname) in removed_nodes_with_copies(&world) {
            let mut volumes = recorded_volumes(&world, &node_id);
            volumes.retain(|volume| {
                matches_volume_name(&name, volume) && filter.matches_volume(volume)
            });
            removed.extend((!volumes.is_empty()).then(|| NodeVolumes {
                node_id,
                hostname,
                volumes,
                error: "the node was removed".to_owned(),
            }));
        }
    }
    let parts = parts.clone();
    let answers = stream::iter(nodes).map(move |node| {
        let (parts, world, name) = (parts.clone(), world.clone(), name.clone());
        let filter = filter.clone();
        async move {
            let mut answer = NodeVolumes {
                node_id: node.id().to_owned(),
                hostname: resolve::node_name(&node).to_owned(),
                ..NodeVolumes::default()
            };
            match list_node_volumes(&parts, &node, &name, sizes).await {
                Ok(volumes) => answer.volumes = volumes,
                Err(error) => answer.error = error.message,
            }
            // Copies that cannot be reached, or that the engine has lost, are listed all the same.
            let is_unlisted = |volume: &Volume| {
                let copy = volume
                    .record
                    .as_ref()
                    .and_then(|r| r.copy_on_node(node.id()));
                let is_lost =
                    || copy.is_some_and(|copy| copy.missing) && node.volume(&volume.name).is_none();
                matches_volume_name(&name, volume) && (!answer.error.is_empty() || is_lost())
            };
            let mut unlisted = recorded_volumes(&world, node.id());
            unlisted.retain(is_unlisted);
            unlisted.retain(|lost| answer.volumes.iter().all(|volume| volume.name != lost.name));
            answer.volumes.extend(unlisted);
            annotate_volumes(&world, &node, &mut answer.volumes);
            answer
                .volumes
                .retain(|volume| filter.matches_volume(volume));
            Ok(answer)
        }
    });
    Ok(answers
        .buffer_unordered(AT_ONCE)
        .chain(stream::iter(removed).map(Ok)))
}

fn matches_volume_name(name: &str, volume: &Volume) -> bool {
    name.is_empty() || name == volume.name
}

/// Adds the sizes to the volumes of a drain's plan, as far as their node measures them by `deadline`.
pub(super) async fn add_volume_sizes(
    parts: &ControlDependencies,
    planned: &mut [PlannedVolume],
    deadline: Instant,
) {
    let world = parts.follow.world();
    let sizes = stream::iter(planned).for_each_concurrent(4, |planned| async {
        let copy = world.volume(&planned.name).and_then(|v| v.current_copy());
        let Some(node) = copy.and_then(|copy| world.node(&copy.node_id)) else {
            return;
        };
        let found = list_node_volumes(parts, node, &planned.name, true).await;
        let found = found.unwrap_or_default();
        planned.size_bytes = found.first().and_then(|volume| volume.size_bytes);
    });
    let _ = tokio::time::timeout_at(deadline.into(), sizes).await;
}

/// Returns the nodes that `references` refer to; without references, all nodes.
fn resolve_nodes(world: &World, references: &[String]) -> Result<Vec<Arc<Node>>> {
    if references.is_empty() {
        return Ok(world.nodes().cloned().collect());
    }
    let nodes = resolve::resolve_all(references, |reference| resolve::node(world, reference))?;
    Ok(nodes.into_iter().cloned().collect())
}

/// Asks a node for its volume `name`, or for all if that is empty. `sizes`: it also measures them.
async fn list_node_volumes(
    parts: &ControlDependencies,
    node: &Node,
    name: &str,
    sizes: bool,
) -> Result<Vec<Volume>> {
    if node.state() != NodeState::Ready {
        return Err(Error::unavailable("the node is not connected"));
    }
    let name = name.to_owned();
    let ask = ListVolumes { name, sizes };
    let limit = if sizes { SIZES_TIMEOUT } else { LIST_TIMEOUT };
    let asked = async {
        let mut line = VolumeStream::open(parts, node.id(), What::ListVolumes(ask)).await?;
        let mut data = Vec::new();
        while let Some(piece) = line.from.next(limit).await? {
            data.extend_from_slice(&piece.data);
            if data.len() > LIST_BYTES_MAX {
                let message = "the node has too many volumes to list";
                return Err(Error::new(Code::Exhausted, message));
            }
        }
        let list = VolumeList::decode(data.as_slice());
        list.map_err(|error| Error::internal(format!("invalid volume list from the node: {error}")))
    };
    let list = tokio::time::timeout(limit, asked).await;
    Ok(list.map_err(|_| node_timeout_error(limit))??.volumes)
}

/// Opens a client's stream to the volumes or the engine of a node.
pub(super) async fn connect_to_node(
    parts: &Arc<ControlDependencies>,
    world: &World,
    caller: &Caller,
    mut reach: Reach,
    requests: ContainerRequests,
) -> Result<ContainerResponses> {
    match &reach.what {
        Some(What::OfferVolume(_) | What::FetchVolume(_)) => {
            let text = "only managers may start a volume transfer between nodes";
            return Err(Error::permission(text).hint("run `skep volume move` instead"));
        }
        Some(What::ReadBackup(asked)) => {
            return backup_file::open_latest_backup(parts, world, &asked.volume).await;
        }
        Some(What::TryBackupDestination(_)) => {
            let text = "only managers may test the backup destination";
            return Err(Error::permission(text)
                .hint("`skep explain` shows the results of the managers' tests"));
        }
        _ => {}
    }
    let node = resolve::node(world, &reach.node)?;
    let name = resolve::node_name(node);
    let is_moving = |name: &str| world.volume(name).and_then(|v| v.active_move()).is_some();
    let mut removed = None;
    match &mut reach.what {
        Some(What::RemoveVolume(asked)) => {
            removal::check_removable(world, node, asked)?;
            removed = Some(asked.name.clone());
        }
        Some(What::WriteVolume(WriteVolume { name, .. })) if is_moving(name) => {
            let hint =
                format!("wait for the move to finish; skep explain {name} shows the progress");
            return Err(Error::precondition(format!("volume {name} is being moved")).hint(hint));
        }
        _ => {}
    }
    let (who, what) = (
        describe_caller(caller),
        describe_container_operation(&reach),
    );
    tracing::info!(who, node = name, what, "node accessed");
    reach.node = node.id().to_owned();
    let mut responses = parts.reach.reach(reach, requests, false).await?;
    if let Some(volume) = removed.filter(|_| world.supports_volumes()) {
        let node_id = node.id().to_owned();
        responses = removal::record_removal_on_success(parts.clone(), volume, node_id, responses);
    }
    Ok(add_node_info_to_responses(responses, node))
}

#[cfg(test)]
mod tests {
    use skep_core::testing::{NODE, Swarm};
    use skep_proto::v1::Role;

    use super::*;

    #[test]
    fn duplicate_nodes_are_queried_once() {
        let mut swarm = Swarm::founded();
        swarm.join("n2", Role::Worker);
        let hostname = swarm.node("n2").hostname().to_owned();
        let ids = |references: &[&str]| -> Result<Vec<String>> {
            let references: Vec<String> = references.iter().map(|&name| name.into()).collect();
            let nodes = resolve_nodes(&swarm.world, &references)?;
            Ok(nodes.iter().map(|node| node.id().to_owned()).collect())
        };
        let twice = ["n2", &hostname, "n2", &hostname.to_uppercase()];
        assert_eq!(ids(&twice), Ok(vec!["n2".to_owned()]));
        assert_eq!(ids(&["n2", NODE]).unwrap().len(), 2);
        assert_eq!(ids(&[]).unwrap().len(), 2);
        assert_eq!(ids(&["n2", "n9"]).unwrap_err().code(), Code::NotFound);
    }
}
