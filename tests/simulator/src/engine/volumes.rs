//! Volumes of an engine. Every container writes its task's id to its volumes when it starts, and moves
//! carry these ids from host to host.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{FutureExt, stream};
use prost::Message;
use skep_proto::v1::reach::What;
use skep_proto::v1::{Assignment, ReportedVolume, ReportedVolumes, Volume, VolumeList};
use skep_worker::runtime::reached::{ContainerStreams, OutputChunk};
use skep_worker::runtime::{Result, RuntimeError};
use tokio::io::{AsyncReadExt, duplex};

use super::{Condition, Engine, EngineState};
use crate::story;

/// Ids of the tasks that have written to a copy of a volume.
pub type Writes = BTreeSet<String>;

#[derive(Debug, Default)]
pub struct Volumes(BTreeMap<String, LocalCopy>);

#[derive(Debug, Default)]
struct LocalCopy {
    id: String,
    is_shared: bool,
    writes: Writes,
}

/// Returns the names of the volumes that a container mounts, and whether each is shared.
fn mounts(assignment: &Assignment) -> impl Iterator<Item = (String, bool)> {
    let containers = assignment.spec.iter().flat_map(|spec| &spec.container);
    containers.flat_map(|c| &c.mounts).map(|mount| {
        let slot = assignment.slot.to_string();
        let name = mount.source.replace("{{.Task.Slot}}", &slot);
        (name, !mount.volume_options.is_empty())
    })
}

pub fn mounted_names(assignment: &Assignment) -> impl Iterator<Item = String> {
    mounts(assignment).map(|(name, _)| name)
}

impl Volumes {
    /// Creates the volumes of a container that do not exist, unless they should.
    pub(super) fn create_for(&mut self, assignment: &Assignment, id: &str) -> Result<()> {
        for (name, is_shared) in mounts(assignment) {
            if !self.0.contains_key(&name) && assignment.existing_volumes.contains(&name) {
                return Err(RuntimeError::Refused(format!("volume {name} is missing")));
            }
            self.0.entry(name).or_insert_with(|| LocalCopy {
                id: id.to_owned(),
                is_shared,
                writes: Writes::new(),
            });
        }
        Ok(())
    }

    /// Writes to a volume. Returns what it held before.
    pub(super) fn write(&mut self, name: &str, assignment: &Assignment) -> Option<Writes> {
        let writes = &mut self.0.get_mut(name)?.writes;
        let found = writes.clone();
        writes.insert(assignment.task_id.clone());
        Some(found)
    }

    pub(super) fn report(&self) -> ReportedVolumes {
        let volumes = self.0.iter().map(|(name, copy)| ReportedVolume {
            name: name.clone(),
            id: copy.id.clone(),
            shared: copy.is_shared,
        });
        ReportedVolumes {
            volumes: volumes.collect(),
            truncated: false,
        }
    }
}

impl EngineState {
    /// Replaces a volume with a backup from before its first write. Returns whether that was possible.
    pub fn restore(&mut self, name: &str) -> bool {
        if self.condition != Condition::Up || self.refuse_if_used(name, true).is_err() {
            return false;
        }
        self.volumes.0.entry(name.to_owned()).or_default().writes = Writes::new();
        self.report_volumes();
        story::count("volumes restored");
        true
    }

    /// Fails if a container mounts the volume; only one that runs counts if `running`.
    fn refuse_if_used(&self, name: &str, running: bool) -> Result<()> {
        let mut users = self.containers.values();
        let user = users.find(|c| {
            (c.is_running() || !running) && mounted_names(&c.assignment).any(|other| other == name)
        });
        match user {
            Some(user) => Err(refusal_error(format!(
                "container {} is using volume {name}",
                user.name()
            ))),
            None => Ok(()),
        }
    }
}

impl Engine {
    /// Lists, removes, reads or writes a volume. Data goes through the leader, not from node to node.
    pub(super) async fn serve_volumes(&self, what: What) -> Result<ContainerStreams> {
        let mut state = self.simulate_call(400).await?;
        let output = match what {
            What::ListVolumes(asked) => {
                let names = state.volumes.0.keys();
                let names = names.filter(|name| asked.name.is_empty() || **name == asked.name);
                let volumes = names.map(|name| Volume {
                    name: name.clone(),
                    ..Volume::default()
                });
                let volumes = volumes.collect();
                VolumeList { volumes }.encode_to_vec()
            }
            What::RemoveVolume(asked) => {
                state.refuse_if_used(&asked.name, true)?;
                // A worker removes the ended tasks' containers that hold the volume.
                let holds =
                    |c: &super::Container| mounted_names(&c.assignment).any(|v| v == asked.name);
                state.containers.retain(|_, container| !holds(container));
                state.volumes.0.remove(&asked.name);
                state.report_volumes();
                Vec::new()
            }
            What::ReadVolume(asked) => {
                if asked.still {
                    state.refuse_if_used(&asked.name, true)?;
                }
                let copy = state.volumes.0.get(&asked.name);
                let copy =
                    copy.ok_or_else(|| refusal_error(format!("no such volume: {}", asked.name)))?;
                serde_json::to_vec(&copy.writes).map_err(refusal_error)?
            }
            What::WriteVolume(asked) => return Ok(self.clone().receive(asked.name, asked.copy)),
            _ => return Err(refusal_error("not supported by the simulated engine")),
        };
        Ok(ContainerStreams::from_output(stream::iter([to_piece(
            output,
        )])))
    }

    /// Replaces the content of a volume once all of it has arrived.
    fn receive(self, name: String, id: String) -> ContainerStreams {
        let (input, mut arriving) = duplex(64 << 10);
        let written = async move {
            let mut data = Vec::new();
            arriving
                .read_to_end(&mut data)
                .await
                .map_err(refusal_error)?;
            let writes = serde_json::from_slice(&data).map_err(refusal_error)?;
            let mut state = self.simulate_call(400).await?;
            if state.condition == Condition::Full {
                return Err(refusal_error("no space left on device"));
            }
            state.refuse_if_used(&name, true)?;
            let copy = state.volumes.0.entry(name).or_default();
            (copy.id, copy.writes) = (id, writes);
            state.report_volumes();
            story::count("volumes copied");
            Ok(0)
        };
        ContainerStreams {
            input: Box::new(input),
            exit: written.boxed(),
            // No mark of an earlier pass, so every pass has everything.
            ..ContainerStreams::from_output(stream::iter([to_piece(Vec::new())]))
        }
    }
}

fn to_piece(data: Vec<u8>) -> Result<OutputChunk> {
    Ok(OutputChunk {
        stderr: false,
        data: data.into(),
    })
}

fn refusal_error(why: impl ToString) -> RuntimeError {
    RuntimeError::Refused(why.to_string())
}
