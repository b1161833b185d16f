//! Which service and slot each volume on a node belongs to.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::Result;
use skep_proto::names::EPHEMERAL_LABEL;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    BackupStatus, FilterTerm, Mount, MountType, Node, Service, SwarmVolume, TaskSpec, Template,
    Volume, VolumeOwner, VolumeUse,
};

use super::filter::FilterTerms;
pub use crate::compat::read_volumes::*;
use crate::planner::volume_backups;
use crate::state::World;
use crate::state::service::{is_per_slot, pins_slots_to_nodes, volume_name_on_node};
use crate::state::volume::owning_service;

/// Label that Docker Engine 23 and later set on volumes without a name of their own.
const ANONYMOUS: &str = "com.docker.volume.anonymous";
/// Length of the names that engines give to such volumes, hexadecimal digits.
const ANONYMOUS_DIGITS: usize = 64;

/// Selection of volumes, as given by `--filter`.
#[derive(Debug, Clone)]
pub struct VolumeFilter(FilterTerms);

impl VolumeFilter {
    /// Parses filter terms.
    pub fn new(terms: &[FilterTerm]) -> Result<Self> {
        let known = [
            "name",
            "driver",
            "label",
            "label!",
            "service",
            "dangling",
            "anonymous",
        ];
        let terms = FilterTerms::new(terms, &known)?;
        for key in ["dangling", "anonymous"] {
            terms.check_allowed_values(key, &["true", "false", "1", "0"])?;
        }
        Ok(Self(terms))
    }

    /// Whether the volume, with its services and slots, is selected.
    pub fn matches_volume(&self, volume: &Volume) -> bool {
        let terms = &self.0;
        terms.matches_substring("name", &volume.name)
            && terms.matches_any("driver", |driver| volume.driver == driver)
            && terms.matches_all_labels("label", Some(&volume.labels))
            && !terms.matches_any_label("label!", Some(&volume.labels))
            && terms.matches_any("service", |wanted| {
                let mut uses = volume.uses.iter();
                let mut owner = volume.record.iter();
                uses.any(|used| used.service_name == wanted || used.service_id == wanted)
                    || owner.any(|record| record.service_name == wanted)
            })
            && terms.matches_flag("dangling", volume.uses.is_empty() && !is_retained(volume))
            && terms.matches_flag("anonymous", is_anonymous(volume))
    }
}

/// Whether the volume belongs to a service, or has data that the swarm keeps for one.
fn is_retained(volume: &Volume) -> bool {
    let record = volume.record.as_ref();
    let has_copy = record.is_some_and(|record| record.current_copy().is_some());
    has_copy || !matches!(volume.owner(), VolumeOwner::None | VolumeOwner::Removed)
}

/// Returns the state of the service that a volume belongs to.
fn owning_service_state(world: &World, volume: &SwarmVolume) -> VolumeOwner {
    if world
        .tasks_mounting_volume(&volume.name)
        .any(|t| t.is_live())
    {
        return VolumeOwner::Active;
    }
    match owning_service(world, volume) {
        Some(service) if service.is_stopped() => VolumeOwner::Stopped,
        Some(_) => VolumeOwner::Idle,
        None if volume.service_name.is_empty() => VolumeOwner::None,
        None => VolumeOwner::Removed,
    }
}

fn annotate_from_record(world: &World, volume: &mut Volume) {
    if let Some(record) = world.volume(&volume.name) {
        volume.set_owner(owning_service_state(world, record));
        volume.record = Some(SwarmVolume::clone(record));
    }
}

/// Returns what the swarm knows of the copies on a node that cannot be asked, or that was removed.
pub fn recorded_volumes(world: &World, node_id: &str) -> Vec<Volume> {
    let each = world.volumes_on_node(node_id).map(|record| {
        let mut volume = Volume {
            name: record.name.clone(),
            driver: if record.driver.is_empty() {
                "local".to_owned()
            } else {
                record.driver.clone()
            },
            scope: "local".to_owned(),
            ..Volume::default()
        };
        annotate_from_record(world, &mut volume);
        volume
    });
    each.collect()
}

/// Returns the ids and names of removed nodes on which copies are recorded.
pub fn removed_nodes_with_copies(world: &World) -> BTreeMap<String, String> {
    let copies = world.volumes().flat_map(|volume| &volume.copies);
    let stranded = copies.filter(|copy| world.node(&copy.node_id).is_none());
    stranded
        .map(|copy| (copy.node_id.clone(), copy.hostname.clone()))
        .collect()
}

fn is_anonymous(volume: &Volume) -> bool {
    let is_digits = volume.name.chars().all(|c| c.is_ascii_hexdigit());
    let is_labelled = [ANONYMOUS, EPHEMERAL_LABEL]
        .iter()
        .any(|label| volume.labels.contains_key(*label));
    is_labelled || (is_digits && volume.name.len() == ANONYMOUS_DIGITS)
}

/// Returns the volumes on a node that are slots' own, by name, whether or not a task runs there.
pub fn slot_volumes_on_node(world: &World, node: &Node) -> BTreeMap<String, VolumeUse> {
    let mut found = BTreeMap::new();
    for service in world
        .services()
        .filter(|service| pins_slots_to_nodes(service))
    {
        let here = service.homes.iter().filter(|h| h.node_id == node.id());
        for home in here {
            found.extend(slot_volumes(service, home.slot, node));
        }
    }
    found
}

/// Returns the slot's own volumes, by name, as they are called on this node.
pub fn slot_volumes(service: &Service, slot: u64, node: &Node) -> BTreeMap<String, VolumeUse> {
    let own = template_mounts(service.current_template()).filter(|mount| is_per_slot(mount));
    own.filter_map(|mount| mount_usage(service, slot, node, mount))
        .collect()
}

/// Returns the volumes, by name, of the node's tasks that have not ended. The engine knows nothing of
/// a task until its container is created, which may be after a long pull.
fn task_volumes(world: &World, node: &Node) -> Vec<(String, VolumeUse)> {
    let mut found = Vec::new();
    for task in world.tasks_on_node(node.id()) {
        let service = world.service(&task.service_id);
        let Some(service) = service.filter(|_| !task.is_terminal()) else {
            continue;
        };
        let mounts = template_mounts(service.template(task.template_version));
        let volumes = mounts.filter(|mount| mount.r#type() == MountType::Volume);
        found.extend(volumes.filter_map(|mount| mount_usage(service, task.slot, node, mount)));
    }
    found
}

fn template_mounts(template: Option<&Template>) -> impl Iterator<Item = &Mount> {
    let task = template.and_then(|t| t.task.as_ref());
    let containers = task.into_iter().flat_map(TaskSpec::containers);
    containers.flat_map(|c| &c.mounts)
}

/// Returns the name of a mount's volume on a node, and its use by a slot without a container.
fn mount_usage(
    service: &Service,
    slot: u64,
    node: &Node,
    mount: &Mount,
) -> Option<(String, VolumeUse)> {
    let used = VolumeUse {
        target: mount.target.clone(),
        service_id: service.id().to_owned(),
        service_name: service.name().to_owned(),
        slot,
        ..VolumeUse::default()
    };
    Some((
        volume_name_on_node(service, slot, node, &mount.source)?,
        used,
    ))
}

/// Adds the services and slots, the records and the scheduled backups to the volumes that a node reports.
pub fn annotate_volumes(world: &World, node: &Node, volumes: &mut [Volume]) {
    let mut expected: BTreeMap<String, Vec<VolumeUse>> = BTreeMap::new();
    let of_slots = slot_volumes_on_node(world, node).into_iter();
    for (name, used) in of_slots.chain(task_volumes(world, node)) {
        expected.entry(name).or_default().push(used);
    }
    let here = volume_backups::scheduled_volumes_on_node(world, Some(node.id()));
    let backups: BTreeMap<String, &BackupStatus> = here.map(|of| (of.volume, of.status)).collect();
    for volume in volumes {
        annotate_from_record(world, volume);
        volume.backup = backups.get(&volume.name).map(|status| (*status).clone());
        for used in &mut volume.uses {
            if let Some(task) = world.task(&used.task_id) {
                used.service_id = task.service_id.clone();
                used.service_name = task.service_name.clone();
                used.slot = task.slot;
            }
        }
        let slot = |used: &VolumeUse| (used.service_id.clone(), used.slot);
        let mut known: BTreeSet<_> = volume.uses.iter().map(slot).collect();
        let expected = expected.remove(&volume.name).into_iter().flatten();
        let missing = expected.filter(|used| known.insert(slot(used)));
        volume.uses.extend(missing);
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{SlotHome, TaskState};

    use super::*;
    use crate::testing::{NODE, Swarm, container, create};
    use crate::verbs::put_change;

    #[test]
    fn volume_filters_match_the_docker_client() {
        let volume = Volume {
            name: "db-data".into(),
            driver: "local".into(),
            labels: [("tier".to_owned(), "back".to_owned())].into(),
            ..Volume::default()
        };
        let fits = |key: &str, value: &str| {
            let term = FilterTerm {
                key: key.into(),
                value: value.into(),
            };
            VolumeFilter::new(&[term]).map(|filter| filter.matches_volume(&volume))
        };
        for (key, value, expected) in [
            ("name", "data", true),
            ("name", "web", false),
            ("driver", "nfs", false),
            ("label", "tier=back", true),
            ("label!", "tier", false),
            ("dangling", "true", true),
            ("dangling", "0", false),
            ("anonymous", "false", true),
            ("service", "db", false),
        ] {
            assert_eq!(fits(key, value), Ok(expected), "{key}={value}");
        }
        assert!(fits("color", "red").is_err());
        assert!(fits("dangling", "maybe").is_err());
    }

    #[test]
    fn volume_belongs_to_its_slot_without_a_container() {
        let mut swarm = Swarm::founded();
        swarm.ok(create(container(|container| {
            container.mounts = vec![Mount {
                r#type: MountType::Volume.into(),
                source: "{{.Service.Name}}-{{.Task.Slot}}".into(),
                target: "/data".into(),
                ..Mount::default()
            }];
        })));
        let name = swarm.world.services().next().unwrap().name().to_owned();
        let mut service = swarm.service(&name);
        service.homes = [2, 3]
            .map(|slot| SlotHome {
                slot,
                node_id: NODE.into(),
            })
            .to_vec();
        swarm.world.apply(&skep_proto::v1::Transaction {
            changes: vec![put_change(service.clone())],
            ..Default::default()
        });
        swarm.place("t2", &name, 2, NODE, TaskState::Running);
        let volume = |volume: &str, task: &str| Volume {
            name: volume.into(),
            uses: vec![VolumeUse {
                task_id: task.into(),
                ..VolumeUse::default()
            }],
            ..Volume::default()
        };
        let mut volumes = [
            volume(&format!("{name}-2"), "t2"),
            volume(&format!("{name}-3"), "gone"),
            volume("other", "t2"),
        ];
        annotate_volumes(&swarm.world, &swarm.node(NODE), &mut volumes);
        let slots = |volume: &Volume| -> Vec<u64> {
            let uses = volume
                .uses
                .iter()
                .filter(|used| used.service_id == service.id());
            uses.map(|used| used.slot).collect()
        };
        assert_eq!(volumes.each_ref().map(slots), [vec![2], vec![3], vec![2]]);
    }

    #[test]
    fn a_task_uses_its_volume_before_it_has_a_container() {
        let mut swarm = Swarm::founded();
        swarm.ok(create(container(|container| {
            container.mounts = vec![Mount {
                r#type: MountType::Volume.into(),
                source: "shared".into(),
                target: "/data".into(),
                ..Mount::default()
            }];
        })));
        let name = swarm.world.services().next().unwrap().name().to_owned();
        swarm.place("t1", &name, 1, NODE, TaskState::Running);
        swarm.place("t2", &name, 2, NODE, TaskState::Preparing);
        swarm.place("t3", &name, 3, NODE, TaskState::Failed);
        swarm.place("t4", &name, 4, "other", TaskState::Preparing);
        let mut volumes = ["shared", "unused"].map(|name| Volume {
            name: name.into(),
            ..Volume::default()
        });
        volumes[0].uses.push(VolumeUse {
            task_id: "t1".into(),
            running: true,
            ..VolumeUse::default()
        });
        annotate_volumes(&swarm.world, &swarm.node(NODE), &mut volumes);
        let uses = volumes[0].uses.iter();
        let uses: Vec<_> = uses.map(|used| (used.slot, used.running)).collect();
        assert_eq!(uses, [(1, true), (2, false)]);
        assert_eq!(volumes[1].uses, []);
    }
}
