//! The data in simulated volumes, and the rule that no task starts without it.
//!
//! Every container that starts writes its task's id to its volumes. A write is acknowledged once the
//! managers have seen the task run. The next container has to find all acknowledged writes, unless an
//! operator has given them up. This oracle does not read the copies that the managers record.

use std::collections::{BTreeMap, BTreeSet};

use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::{NodeState, ReportedVolume, ReportedVolumes, TaskState, VolumeKind};

/// Ids of the tasks that have written to a copy.
pub type Writes = BTreeSet<String>;

/// Volumes of one host's engine.
#[derive(Debug, Clone, Default)]
pub struct Disks(BTreeMap<String, (String, Writes)>);

impl Disks {
    pub fn get(&self, name: &str) -> Option<&Writes> {
        self.0.get(name).map(|(_, writes)| writes)
    }

    /// Returns a volume, which is created with the id `id` if it does not exist.
    pub fn open(&mut self, name: &str, id: &str) -> &mut Writes {
        let entry = self.0.entry(name.to_owned());
        &mut entry.or_insert_with(|| (id.to_owned(), Writes::new())).1
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub fn report(&self) -> ReportedVolumes {
        let volumes = self.0.iter().map(|(name, (id, _))| ReportedVolume {
            name: name.clone(),
            id: id.clone(),
            ..ReportedVolume::default()
        });
        ReportedVolumes {
            volumes: volumes.collect(),
            ..ReportedVolumes::default()
        }
    }
}

/// Acknowledged writes of each volume.
#[derive(Debug, Default)]
pub struct Oracle {
    acknowledged: BTreeMap<String, Writes>,
    /// Number of starts that found acknowledged writes.
    pub checked: u64,
}

impl Oracle {
    /// Acknowledges the writes of tasks that run with a single copy.
    pub fn observe(&mut self, world: &World) {
        for volume in world.volumes() {
            if volume.kind() != VolumeKind::Single {
                assert!(
                    !volume.name.starts_with("own"),
                    "{volume:?} is named by slot"
                );
                self.give_up(&volume.name);
                continue;
            }
            if volume.removing {
                self.give_up(&volume.name);
                continue;
            }
            let running = world.tasks_mounting_volume(&volume.name).filter(|task| {
                let node = world.node(&task.node_id);
                task.is_live()
                    && task.state() == TaskState::Running
                    && node.is_some_and(|node| node.state() == NodeState::Ready)
            });
            let writes = self.acknowledged.entry(volume.name.clone()).or_default();
            writes.extend(running.map(|task| task.id().to_owned()));
        }
    }

    pub fn give_up(&mut self, name: &str) {
        self.acknowledged.remove(name);
    }

    /// Asserts that a task finds what was acknowledged.
    pub fn check(&mut self, task_id: &str, name: &str, found: &Writes) {
        let Some(expected) = self.acknowledged.get(name).filter(|w| !w.is_empty()) else {
            return;
        };
        self.checked += 1;
        let lost: Vec<_> = expected.difference(found).collect();
        assert!(
            lost.is_empty(),
            "task {task_id} starts on {name} without the writes of {lost:?}"
        );
    }
}
