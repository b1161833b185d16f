//! Volumes of all nodes, and the one that a reference names.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_proto::v1::reach::What;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    ChangeVolume, Kind, MoveVolumeRequest, RemoveVolume, SwarmVolume, Volume, VolumeCopy,
    VolumeKind, VolumeMoved, VolumesRequest, WriteResponse, change_volume, object,
};
use skep_proto::{Code, Error, Result};
use tonic::Streaming;

use super::{Client, ContainerMessage};

/// Time in which a manager answers for a node that does not, and the same when sizes are measured.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);
const SIZES_TIMEOUT: Duration = Duration::from_secs(610);
/// Timeout for a node to delete the files of a volume.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(150);

/// A volume and the node that has it.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeVolume {
    /// Id of the node.
    pub node_id: String,
    /// Name of the node.
    pub node: String,
    /// The volume, with its services and slots.
    pub volume: Volume,
}

impl NodeVolume {
    /// Returns the swarm's record of this copy, if it has one.
    pub fn copy_record(&self) -> Option<&VolumeCopy> {
        self.volume.record.as_ref()?.copy_on_node(&self.node_id)
    }
}

/// Volumes of several nodes.
#[derive(Debug, Clone, Default)]
pub struct Volumes {
    /// All volumes, by name and node.
    pub held: Vec<NodeVolume>,
    /// Nodes whose volumes are unknown, each with the reason.
    pub silent: Vec<(String, String)>,
}

impl Volumes {
    /// Returns the reference of each volume: its name, with the node where several have one.
    pub fn unambiguous_names(&self) -> Vec<String> {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for held in &self.held {
            *counts.entry(&held.volume.name).or_default() += 1;
        }
        let reference = |held: &NodeVolume| match counts.get(held.volume.name.as_str()) {
            Some(2..) => format!("{}/{}", held.node, held.volume.name),
            _ => held.volume.name.clone(),
        };
        self.held.iter().map(reference).collect()
    }

    /// Returns the only volume; otherwise says why there is not exactly one.
    pub fn into_single(mut self, name: &str) -> Result<NodeVolume> {
        let silent: Vec<String> = self.silent.iter().map(|(node, _)| node.clone()).collect();
        if self.held.len() > 1 {
            let nodes: Vec<String> = self.unambiguous_names();
            let message = format!("{} nodes have a volume named {name}", nodes.len());
            let hint = format!("specify one of: {}", nodes.join(", "));
            return Err(volume_error(Code::Ambiguous, name, message).hint(hint));
        }
        self.held.pop().ok_or_else(|| {
            let error = volume_error(Code::NotFound, name, format!("no such volume: {name}"));
            match silent.as_slice() {
                [] => error.hint("list volumes with skep volume ls"),
                some => error.hint(format!("these nodes did not respond: {}", some.join(", "))),
            }
        })
    }
}

/// Volumes of several nodes, including the recorded copies on nodes that did not answer.
#[derive(Debug, Clone, Default)]
pub struct VolumeInventory {
    pub volumes: Volumes,
    /// Why nodes did not answer, by id, since a removed node may share its hostname with a new one.
    errors: BTreeMap<String, String>,
}

impl VolumeInventory {
    /// Returns why the node of a copy did not answer; `None` if it did.
    pub fn unreachable_reason(&self, held: &NodeVolume) -> Option<&str> {
        self.errors.get(&held.node_id).map(String::as_str)
    }

    /// Returns the copy that `reference` means: for a bare name the current one, if there is one.
    pub fn select_copy(&self, reference: &str) -> Result<NodeVolume> {
        let held = &self.volumes.held;
        let record = held.iter().find_map(|held| held.volume.record.as_ref());
        let current = record
            .filter(|record| record.kind() == VolumeKind::Single && split(reference).0.is_none())
            .and_then(SwarmVolume::current_copy);
        let Some(current) = current else {
            return self.volumes.clone().into_single(reference);
        };
        let found = held.iter().find(|held| held.node_id == current.node_id);
        found
            .cloned()
            .ok_or_else(|| missing_copy_error(reference, &current.hostname))
    }
}

fn volume_error(code: Code, name: &str, message: String) -> Error {
    Error::new(code, message).on(format!("volume {name}"))
}

fn missing_copy_error(name: &str, node: &str) -> Error {
    let message = format!("the current copy of volume {name} is missing on {node}");
    volume_error(Code::NotFound, name, message).hint(format!(
        "restore a backup with skep volume recover {name}, or select another copy with \
         NODE/{name}"
    ))
}

/// Splits `NODE/NAME`, or `NAME` alone. Neither can contain a slash.
pub fn split(reference: &str) -> (Option<&str>, &str) {
    match reference.split_once('/') {
        Some((node, name)) => (Some(node), name),
        None => (None, reference),
    }
}

impl Client {
    /// Lists the volumes of all nodes.
    pub async fn volumes(&self, request: VolumesRequest) -> Result<Volumes> {
        Ok(self.volume_inventory(request).await?.volumes)
    }

    /// Lists the volumes of all nodes, and which of them cannot be reached.
    pub async fn volume_inventory(&self, request: VolumesRequest) -> Result<VolumeInventory> {
        let limit = if request.sizes {
            SIZES_TIMEOUT
        } else {
            self.timeout().max(NODE_TIMEOUT)
        };
        let mut control = self.control_client()?;
        let mut answers = self.call_with_timeout(control.volumes(request)).await?;
        let (mut all, mut errors) = (Volumes::default(), BTreeMap::new());
        loop {
            let next = tokio::time::timeout(limit, answers.message()).await;
            let next = next.map_err(|_| {
                Error::timeout("the manager stopped responding while listing volumes")
                    .hint("try again, or use another manager: --host HOST")
            })?;
            let Some(node) = next? else { break };
            if !node.error.is_empty() {
                errors.insert(node.node_id.clone(), node.error.clone());
                all.silent.push((node.hostname.clone(), node.error));
            }
            for volume in node.volumes {
                all.held.push(NodeVolume {
                    node_id: node.node_id.clone(),
                    node: node.hostname.clone(),
                    volume,
                });
            }
        }
        all.silent.sort();
        let key = |held: &NodeVolume| (held.volume.name.clone(), held.node.clone());
        all.held.sort_by_cached_key(key);
        Ok(VolumeInventory {
            volumes: all,
            errors,
        })
    }

    /// Returns the volume that `NAME` or `NODE/NAME` refers to, if its node answers. A bare name
    /// means the current copy.
    pub async fn volume(&self, reference: &str, sizes: bool) -> Result<NodeVolume> {
        let copies = self.volume_copies(reference, sizes).await?;
        let held = match copies.select_copy(reference) {
            Err(error) if copies.volumes.held.is_empty() => {
                return Err(self.suggest_similar_volumes(error, reference).await);
            }
            chosen => chosen?,
        };
        let (name, node) = (&held.volume.name, &held.node);
        if let Some(why) = copies.unreachable_reason(&held) {
            let message = format!("volume {name} on {node} cannot be reached: {why}");
            let hint = format!("list its copies with skep volume ls --filter name={name}");
            return Err(volume_error(Code::NotFound, name, message).hint(hint));
        }
        Ok(held)
    }

    /// Lists all copies that `NAME` or `NODE/NAME` may refer to.
    pub async fn volume_copies(&self, reference: &str, sizes: bool) -> Result<VolumeInventory> {
        let (node, name) = split(reference);
        if name.is_empty() || node == Some("") {
            return Err(Error::invalid(
                "VOLUME",
                format!("{reference:?} is not a valid volume reference"),
            )
            .hint("use NAME, or NODE/NAME if several nodes have a volume with that name"));
        }
        let request = VolumesRequest {
            name: name.to_owned(),
            nodes: node.map(str::to_owned).into_iter().collect(),
            sizes,
            filters: Vec::new(),
        };
        let (node, unknown) = match (node, self.volume_inventory(request.clone()).await) {
            (Some(node), Err(error)) if error.code() == Code::NotFound => (node, error),
            (_, found) => return found,
        };
        // Copies on removed nodes are listed only together with those of all nodes.
        let nodes = Vec::new();
        let mut all = self
            .volume_inventory(VolumesRequest { nodes, ..request })
            .await?;
        let held = &mut all.volumes.held;
        held.retain(|held| held.node_id == node || held.node.eq_ignore_ascii_case(node));
        if held.is_empty() {
            Err(unknown)
        } else {
            Ok(all)
        }
    }

    /// Adds the names of similar volumes of services to the error about an unknown one.
    pub async fn suggest_similar_volumes(&self, error: Error, reference: &str) -> Error {
        let (_, name) = split(reference);
        let records = self.volume_records().await.unwrap_or_default();
        error.suggest(name, records.iter().map(|record| record.name.as_str()))
    }

    /// Lists the swarm's records of volumes. Managers of older versions have none.
    pub async fn volume_records(&self) -> Result<Vec<SwarmVolume>> {
        let objects = match self.list(Kind::Volume, Vec::new()).await {
            Err(error) if error.code() == Code::Invalid => Vec::new(),
            objects => objects?,
        };
        Ok(objects_of_kind!(Volume, objects))
    }

    /// Returns the swarm's record of the volume with exactly this name, if it has one.
    pub async fn volume_record(&self, name: &str) -> Result<Option<SwarmVolume>> {
        match self.get(Kind::Volume, name).await.map(|found| found.object) {
            Ok(Some(object::Object::Volume(record))) if record.name == name => Ok(Some(record)),
            Err(error) if !matches!(error.code(), Code::NotFound | Code::Invalid) => Err(error),
            _ => Ok(None),
        }
    }

    /// Changes the swarm's record of a volume.
    pub async fn update_volume_record(
        &self,
        name: &str,
        action: change_volume::Action,
    ) -> Result<WriteResponse> {
        let change = ChangeVolume {
            name: name.to_owned(),
            action: Some(action),
        };
        self.write(Verb::ChangeVolume(change)).await
    }

    /// Removes a volume that nothing uses.
    pub async fn remove_volume(&self, held: &NodeVolume) -> Result<()> {
        let remove = RemoveVolume {
            name: held.volume.name.clone(),
            force: false,
        };
        let what = What::RemoveVolume(remove);
        let mut stream = self.open_node_stream(&held.node_id, what).await?;
        let removed = async {
            while let ContainerMessage::Data(_) = stream.from.next().await? {}
            Ok(())
        };
        let late = |_| Error::timeout("timed out waiting for the node to remove the volume");
        let removed = tokio::time::timeout(REMOVE_TIMEOUT, removed).await;
        removed.map_err(late)?
    }

    /// Moves a volume to another node. The same request continues a move whose stream broke.
    pub async fn move_volume(&self, request: MoveVolumeRequest) -> Result<Streaming<VolumeMoved>> {
        let mut control = self.control_client()?;
        self.call_with_timeout(control.move_volume(request)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volumes(held: &[(&str, &str)]) -> Volumes {
        let held = held.iter().map(|(node, name)| NodeVolume {
            node_id: format!("{node}-id"),
            node: (*node).to_owned(),
            volume: Volume {
                name: (*name).to_owned(),
                ..Volume::default()
            },
        });
        Volumes {
            held: held.collect(),
            silent: vec![("gamma".into(), "it is down".into())],
        }
    }

    #[test]
    fn ambiguous_volume_name_includes_its_node() {
        let all = volumes(&[("alpha", "data"), ("beta", "data"), ("beta", "logs")]);
        assert_eq!(all.unambiguous_names(), ["alpha/data", "beta/data", "logs"]);
        let error = all.into_single("data").unwrap_err();
        assert!(error.hint.contains("beta/data"), "{error:?}");
        let one = volumes(&[("beta", "logs")]).into_single("logs").unwrap();
        assert_eq!(one.node, "beta");
        let none = volumes(&[]).into_single("logs").unwrap_err();
        assert!(none.hint.contains("gamma"), "{none:?}");
        assert_eq!(split("beta/logs"), (Some("beta"), "logs"));
        assert_eq!(split("logs"), (None, "logs"));
    }
}
