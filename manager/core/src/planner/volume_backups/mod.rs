//! Scheduled backups of services' volumes: plans one for each slot, and says which is next.
//!
//! Each slot has a status in its service, like that of the swarm's own backups: its due time moves on
//! only when a backup is complete, so that a missed one and a failed one are made up for. Nothing is
//! due while the swarm has no place for backups, nor while the service is stopped or idle, unless an
//! operator requests a backup.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{
    BackupStatus, Node, Service, SlotBackup, SlotVolume as Place, SwarmVolume, Task, TaskState,
    VolumeBackup, VolumeBackupStatus, VolumeKind,
};
use skep_proto::{Error, Result};

use super::Planner;
use super::draft::PlanDraft;
use super::settings::has_backup_destination;
use super::task_records::slot_key_on_node;
use crate::state::backup::{cluster_backup_schedule, next_attempt_at, next_due_time};
use crate::state::service::{SLOT_BACKUPS_MAX, varies_by_slot, volume_name_on_node};
use crate::state::{Nanos, World};
use crate::text::node_display_name;

pub use crate::compat::planner_volume_backups::*;

/// A slot's volume, with the status of its backups.
#[derive(Debug, Clone)]
pub struct SlotVolume<'a> {
    /// Service that the slot belongs to.
    pub service: &'a Arc<Service>,
    /// Settings of the backups, from its spec.
    pub settings: &'a VolumeBackup,
    /// Number of the slot; 0 for a global service.
    pub slot: u64,
    /// Node that has the volume.
    pub node: &'a Arc<Node>,
    /// Name of the volume on that node.
    pub volume: String,
    /// When the next backup is due, and what became of the last ones.
    pub status: &'a BackupStatus,
}

impl<'a> SlotVolume<'a> {
    /// Returns whose volume it is, for the names of files: `db.1`, or `agent.<node id>` for a global
    /// service; `alpha-db` if slots share it, as another node has another volume of this name.
    pub fn owner(&self) -> String {
        let name = self.service.name();
        match self.slot {
            0 => format!("{name}.{}", self.node.id()),
            slot if varies_by_slot(&self.settings.volume) => format!("{name}.{slot}"),
            _ => format!("{}-{name}", node_display_name(self.node)),
        }
    }

    /// Returns the owner in the name of the next file, and those in the names of earlier ones. A volume
    /// with a single copy has one series of files wherever it is, which older versions named by host.
    pub fn backup_file_prefixes(&self, world: &World) -> (String, BTreeSet<String>) {
        let record = find_single_copy_volume(world, self.service, self.slot, &self.settings.volume);
        let by_host = self.slot != 0 && !varies_by_slot(&self.settings.volume);
        let Some(record) = record.filter(|_| by_host) else {
            return (self.owner(), BTreeSet::new());
        };
        let name = self.service.name();
        // Names may have hyphens, so that the files of two volumes could be named alike.
        let others = all_slot_volumes(world).filter(|other| other.volume != self.volume);
        let taken = others.flat_map(|other| {
            let owners = [other.owner(), other.service.name().to_owned()];
            owners.map(|owner| format!("{owner}-{}", other.volume))
        });
        let taken: BTreeSet<String> = taken.collect();
        let is_free = |owner: &String| !taken.contains(&format!("{owner}-{}", self.volume));
        let hosts = world.nodes().map(|node| node_display_name(node));
        let hosts = hosts.chain(record.copies.iter().map(|copy| copy.hostname.clone()));
        let earlier = hosts.map(|host| format!("{host}-{name}")).filter(is_free);
        let owner = Some(name.to_owned()).filter(is_free);
        let owner = owner.unwrap_or_else(|| format!("{name}.0"));
        (owner, earlier.collect())
    }

    /// Whether the service is stopped or idle, and no task of the slot runs any more.
    pub fn is_slot_stopped(&self, world: &World) -> bool {
        let key = slot_key_on_node(self.service.id(), self.slot, &self.backup_slot().node_id);
        let mut tasks = world.tasks_in_slot(&key);
        !tasks.any(|task| task.should_run() || task.state() == TaskState::Running)
    }

    /// Whether backups are made when they are due, and not only on request.
    fn is_backup_schedule_active(&self, world: &World) -> bool {
        let node_id = self.backup_slot().node_id;
        !self.service.is_stopped()
            && last_task_node(world, self.service, self.slot, &node_id).is_some()
    }

    /// Returns the slot and its volume as outcomes are recorded.
    pub fn backup_slot(&self) -> Place {
        Place {
            service_id: self.service.id().to_owned(),
            volume: self.settings.volume.clone(),
            slot: self.slot,
            node_id: match self.slot {
                0 => self.node.id().to_owned(),
                _ => String::new(),
            },
        }
    }

    /// Returns what slots with the same copy have in common: node, volume and times.
    fn deduplication_key(&self) -> (&'a str, String, &'a str, &'a str) {
        let (node, settings) = (self.node, self.settings);
        let times = (settings.cron.as_str(), settings.timezone.as_str());
        (node.id(), self.volume.clone(), times.0, times.1)
    }
}

/// Returns the volume whose backup begins next, and when; `None` if none is planned.
pub fn next_volume_backup(world: &World) -> Option<(Nanos, SlotVolume<'_>)> {
    cluster_backup_schedule(world.cluster()?)?;
    // A move stops and starts the tasks, and deletes the copy that would be read.
    let stays = |of: &SlotVolume<'_>| {
        let record = world.volume(&of.volume);
        record.is_none_or(|record| record.active_move().is_none())
    };
    let planned = volumes_to_back_up(world)
        .filter(stays)
        .filter_map(|of| Some((next_attempt_at(of.status)?, of)));
    planned.min_by_key(|(at, _)| *at)
}

/// Iterates over the volumes that are to be backed up. One that several slots share on a node is
/// there once for each schedule.
pub fn volumes_to_back_up(world: &World) -> impl Iterator<Item = SlotVolume<'_>> {
    scheduled_volumes_on_node(world, None)
}

/// Iterates over those on one node, if it is given.
pub fn scheduled_volumes_on_node<'a>(
    world: &'a World,
    node: Option<&'a str>,
) -> impl Iterator<Item = SlotVolume<'a>> {
    let mut seen = BTreeSet::new();
    let services = world.services();
    services
        .flat_map(move |service| service_volumes(world, service, node))
        .filter(move |of| of.status.is_requested() || of.is_backup_schedule_active(world))
        .filter(move |of| seen.insert(of.deduplication_key()) || of.status.is_requested())
}

/// Iterates over the volumes of all slots, also of services that are stopped or idle.
fn all_slot_volumes(world: &World) -> impl Iterator<Item = SlotVolume<'_>> {
    let services = world.services();
    services.flat_map(move |service| service_volumes(world, service, None))
}

/// Returns a service that backs up a volume, preferably one that runs, and a slot for each copy.
pub(crate) fn resolve_backup_request<'a>(
    world: &'a World,
    name: &str,
) -> Result<(&'a Arc<Service>, Vec<Place>)> {
    let slots: Vec<SlotVolume<'_>> = all_slot_volumes(world)
        .filter(|of| of.volume == name)
        .collect();
    let Some(first) = slots
        .iter()
        .min_by_key(|of| !of.is_backup_schedule_active(world))
    else {
        let record = world
            .volume(name)
            .filter(|v| v.kind() == VolumeKind::Single);
        let error = if record.is_some_and(|record| current_copy_node(world, record).is_none()) {
            Error::precondition(format!("volume {name} has no current copy to back up"))
                .hint("run skep explain to see where the volume's data is")
        } else {
            Error::precondition(format!("no service has scheduled backups of volume {name}")).hint(
                format!(
                    "schedule backups with skep service update --volume-backup, or make one \
                     now: skep volume backup {name} FILE"
                ),
            )
        };
        return Err(error.on(format!("volume {name}")));
    };
    let mut nodes = BTreeSet::new();
    let own = slots
        .iter()
        .filter(|of| of.service.id() == first.service.id());
    let places = own
        .filter(|of| nodes.insert(of.node.id()))
        .map(SlotVolume::backup_slot);
    Ok((first.service, places.collect()))
}

/// Iterates over the volumes of one service, shared ones included.
pub(crate) fn service_volumes<'a>(
    world: &'a World,
    service: &'a Arc<Service>,
    on: Option<&'a str>,
) -> impl Iterator<Item = SlotVolume<'a>> {
    let slots = service.volume_backups.iter().flat_map(|of| {
        let settings = of.settings.as_ref();
        let slots = of.slots.iter();
        slots.filter_map(move |slot| Some((settings?, slot)))
    });
    slots.filter_map(move |(settings, slot)| {
        let node = source_node(world, service, slot, &settings.volume);
        let node = node.filter(|node| on.is_none_or(|id| id == node.id()))?;
        Some(SlotVolume {
            service,
            settings,
            slot: slot.slot,
            node,
            volume: volume_name_on_node(service, slot.slot, node, &settings.volume)?,
            status: slot.status.as_ref()?,
        })
    })
}

/// Returns all slots with the same volume and times as this one, itself included.
pub fn slots_sharing_volume(world: &World, of: &Place) -> Vec<Place> {
    let Some(own) = all_slot_volumes(world).find(|it| it.backup_slot() == *of) else {
        return vec![of.clone()];
    };
    let shares = |it: &SlotVolume<'_>| it.deduplication_key() == own.deduplication_key();
    all_slot_volumes(world)
        .filter(shares)
        .map(|it| it.backup_slot())
        .collect()
}

/// Returns the swarm's record of the volume that a slot mounts from `source`.
pub(crate) fn find_volume_record<'a>(
    world: &'a World,
    service: &Service,
    slot: u64,
    source: &str,
) -> Option<&'a Arc<SwarmVolume>> {
    // Volumes that are named after their node have no record.
    let name = volume_name_on_node(service, slot, &Node::default(), source)?;
    world.volume(&name)
}

/// Returns that record if the volume has a single copy.
fn find_single_copy_volume<'a>(
    world: &'a World,
    service: &Service,
    slot: u64,
    source: &str,
) -> Option<&'a Arc<SwarmVolume>> {
    find_volume_record(world, service, slot, source)
        .filter(|record| record.kind() == VolumeKind::Single)
}

fn current_copy_node<'a>(world: &'a World, record: &SwarmVolume) -> Option<&'a Arc<Node>> {
    world.node(&record.current_copy().filter(|copy| !copy.missing)?.node_id)
}

/// Returns the node to read a slot's volume from; `None` if no copy has its data.
fn source_node<'a>(
    world: &'a World,
    service: &Service,
    slot: &SlotBackup,
    source: &str,
) -> Option<&'a Arc<Node>> {
    match find_single_copy_volume(world, service, slot.slot, source) {
        Some(record) => current_copy_node(world, record),
        None => last_task_node(world, service, slot.slot, &slot.node_id),
    }
}

/// Returns the node of the slot's running task, else of its newest one.
fn last_task_node<'a>(
    world: &'a World,
    service: &Service,
    slot: u64,
    node_id: &str,
) -> Option<&'a Arc<Node>> {
    let key = slot_key_on_node(service.id(), slot, node_id);
    let has_begun = |task: &&Arc<Task>| {
        task.is_placed() && task.state() >= TaskState::Ready && task.state() != TaskState::Rejected
    };
    let begun = world.tasks_in_slot(&key).filter(has_begun);
    let task = begun.max_by_key(|t| (t.state() == TaskState::Running, t.meta().created_at_ns))?;
    world.node(&task.node_id)
}

/// Returns the services with failed backups, as they are when these are tried at once: other settings
/// of the swarm may be the remedy.
pub fn reschedule_failed_backups(world: &World) -> impl Iterator<Item = Service> {
    let asks = |service: &&Arc<Service>| !service.volume_backups.is_empty();
    world.services().filter(asks).filter_map(|service| {
        let mut next = Service::clone(service);
        let slots = next.volume_backups.iter_mut().flat_map(|of| &mut of.slots);
        for status in slots.filter_map(|slot| slot.status.as_mut()) {
            retry_immediately(status);
        }
        (next.volume_backups != service.volume_backups).then_some(next)
    })
}

fn retry_immediately(status: &mut BackupStatus) {
    if !status.is_requested() {
        (status.retry_at_ns, status.failures) = (0, 0);
    }
}

/// Slot of one service: its number and, for a global service, its node.
type BackupSlotId<'a> = (u64, &'a str);

/// Statuses of a volume's backups, by slot.
type StatusBySlot<'a> = BTreeMap<BackupSlotId<'a>, &'a SlotBackup>;

/// Returns the slots in which each volume has backups: those that had them, then others, slot by slot,
/// until the service has as many as it may. It may have more slots: a global service, and one that was
/// scaled since its backups were set up.
fn select_backup_slots<'a>(
    known: &[StatusBySlot<'a>],
    slot_ids: &[BackupSlotId<'a>],
    most: usize,
) -> Vec<Vec<BackupSlotId<'a>>> {
    let has =
        |slot_id: &BackupSlotId<'a>| known.iter().filter(|of| of.contains_key(slot_id)).count();
    let mut left = most.saturating_sub(slot_ids.iter().map(has).sum());
    let mut allotted = vec![Vec::new(); known.len()];
    for slot_id in slot_ids {
        for (known, allotted) in known.iter().zip(&mut allotted) {
            if known.contains_key(slot_id) {
                allotted.push(*slot_id);
            } else if left > 0 {
                left -= 1;
                allotted.push(*slot_id);
            }
        }
    }
    allotted
}

impl Planner {
    /// Plans the backups of a service's volumes, after a change of its slots or of the settings.
    pub(super) fn plan_volume_backups(&mut self, draft: &mut PlanDraft, service_id: &str) {
        let Some(service) = draft.service(service_id) else {
            return;
        };
        let spec = service.spec.as_ref();
        let wanted = spec.map_or(&[][..], |spec| spec.volume_backups.as_slice());
        if wanted.is_empty() && service.volume_backups.is_empty() {
            return;
        }
        let has_place = has_backup_destination(&draft.world);
        let index = self.slot_indexes.get(&service_id.into());
        let slot_ids = index.into_iter().flat_map(|index| index.occupied_slots());
        let slot_ids: Vec<BackupSlotId<'_>> =
            slot_ids.map(|(slot, node)| (*slot, &**node)).collect();
        let known = wanted.iter().map(|of| statuses_by_slot(&service, of));
        let known: Vec<StatusBySlot<'_>> = known.collect();
        let allotted = select_backup_slots(&known, &slot_ids, SLOT_BACKUPS_MAX);
        let each = wanted.iter().zip(known.iter().zip(allotted));
        let planned = each.map(|(settings, (known, allotted))| {
            // The slots of a stopped or idle service have no tasks, and come back with it.
            let is_idle = slot_ids.is_empty();
            let slot_ids = if service.is_stopped() || is_idle {
                known.keys().copied().collect()
            } else {
                allotted
            };
            // A standstill that is owed to an idle service would meet its first visitor.
            let is_paused = is_idle && settings.stop && !service.is_stopped();
            let when = (has_place, is_paused);
            plan_backup_status(&service, settings, (known, slot_ids), when, draft.now)
        });
        let planned: Vec<VolumeBackupStatus> = planned.collect();
        if planned != service.volume_backups {
            self.observe(&draft.put_service(Service {
                volume_backups: planned,
                ..Service::clone(&service)
            }));
        }
    }
}

/// Returns the status of a volume's backups so far.
fn previous_backup_status<'a>(
    service: &'a Service,
    settings: &VolumeBackup,
) -> Option<&'a VolumeBackupStatus> {
    service.volume_backups.iter().find(|of| {
        let before = of.settings.as_ref();
        before.is_some_and(|before| before.volume == settings.volume)
    })
}

fn statuses_by_slot<'a>(service: &'a Service, settings: &VolumeBackup) -> StatusBySlot<'a> {
    let old = previous_backup_status(service, settings);
    let slots = old.into_iter().flat_map(|old| &old.slots);
    slots
        .map(|slot| ((slot.slot, slot.node_id.as_str()), slot))
        .collect()
}

/// Returns the status of a volume's backups in these slots.
fn plan_backup_status(
    service: &Service,
    settings: &VolumeBackup,
    (known, slot_ids): (&StatusBySlot<'_>, Vec<BackupSlotId<'_>>),
    (has_place, is_paused): (bool, bool),
    now: Nanos,
) -> VolumeBackupStatus {
    let before = previous_backup_status(service, settings).and_then(|old| old.settings.as_ref());
    let is_same_time = before.is_some_and(|before| {
        (&before.cron, &before.timezone) == (&settings.cron, &settings.timezone)
    });
    let mut first = None;
    let slots = slot_ids.into_iter().map(|slot_id| {
        let status = known.get(&slot_id).and_then(|slot| slot.status.clone());
        let mut status = status.unwrap_or_default();
        if before != Some(settings) {
            // The new settings may be the remedy.
            retry_immediately(&mut status);
        }
        let was_away = status.due_at_ns < service.resumed_at_ns;
        let is_moved = status.due_at_ns > now && !is_same_time;
        let is_requested = status.is_requested();
        if !has_place || (is_paused && !is_requested) {
            (status.due_at_ns, status.retry_at_ns) = (0, 0);
        } else if !is_requested && (status.due_at_ns == 0 || was_away || is_moved) {
            let next = || next_due_time(&settings.cron, &settings.timezone, now);
            status.due_at_ns = *first.get_or_insert_with(next);
        }
        SlotBackup {
            slot: slot_id.0,
            node_id: slot_id.1.to_owned(),
            status: Some(status),
        }
    });
    VolumeBackupStatus {
        slots: slots.collect(),
        settings: Some(settings.clone()),
    }
}
