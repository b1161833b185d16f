//! Sentences on backups of volumes: why they fail, that the swarm has no place for them, and that a
//! service has too many.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Problem, Service, ServiceSpec};

use super::backups::describe_failure;
use super::note::NAMED_MAX;
use crate::planner::fit::is_eligible_node;
use crate::planner::settings::has_backup_destination;
use crate::planner::volume_backups::{SlotVolume, service_volumes, volumes_to_back_up};
use crate::state::service::{SLOT_BACKUPS_MAX, count_backed_up_volumes};
use crate::state::{Nanos, SlotKey, World};
use crate::text::join_names;

/// How the swarm gets a place for backups.
pub(crate) const REMEDY: &str = "skep swarm update --backup-schedule \"0 3 * * *\" --backup-to /srv/backup \
                      --backup-recipient age1…";

/// Returns the warning about requested backups that nothing will write; `None` if they are written.
pub(crate) fn missing_destination_warning(world: &World, spec: &ServiceSpec) -> Option<String> {
    (!spec.volume_backups.is_empty() && !has_backup_destination(world)).then(|| {
        format!(
            "the volumes of {} are not backed up yet, because the swarm has no backup \
             destination; an administrator can set one: {REMEDY}",
            spec.name
        )
    })
}

/// Returns the warning about a spec with more backups than a service can have, given the current
/// nodes; `None` if it can have them.
pub(crate) fn backup_limit_warning(world: &World, spec: &ServiceSpec) -> Option<String> {
    let on = |nodes: usize| count_backed_up_volumes(spec).saturating_mul(nodes);
    let mut asked = count_backed_up_volumes(spec);
    if spec.is_global() && on(world.node_count()) > SLOT_BACKUPS_MAX {
        let service = Service {
            spec: Some(spec.clone()),
            ..Service::default()
        };
        let nodes = world
            .nodes()
            .filter(|node| is_eligible_node(world, &service, node));
        asked = on(nodes.count());
    }
    backup_limit_message(spec, asked.saturating_sub(SLOT_BACKUPS_MAX))
}

/// Says that volumes of a service are not backed up because it has too many slots; `None` if all are.
fn skipped_volumes_message(world: &World, service: &Service) -> Option<String> {
    let planned: usize = service.volume_backups.iter().map(|of| of.slots.len()).sum();
    // With fewer, the others are still to be planned.
    if planned < SLOT_BACKUPS_MAX {
        return None;
    }
    let wanted = world.tasks_of_service(service.id());
    let slots = wanted.filter(|task| task.should_run());
    let slots: BTreeSet<SlotKey> = slots.map(|task| SlotKey::for_task(task)).collect();
    let asked = slots.len().saturating_mul(service.volume_backups.len());
    backup_limit_message(service.spec.as_ref()?, asked.saturating_sub(planned))
}

/// Says that so many volumes of a service are not backed up because it has too many; `None` if all are.
fn backup_limit_message(spec: &ServiceSpec, left_out: usize) -> Option<String> {
    let remedy = if spec.is_global() {
        "split the nodes across several services, using constraints"
    } else {
        "split its tasks across several services"
    };
    (left_out > 0).then(|| {
        format!(
            "{left_out} volumes of {} are not backed up, because the limit is {SLOT_BACKUPS_MAX} \
             per service: {remedy}",
            spec.name
        )
    })
}

/// Returns the problems of the swarm's volume backups, one for each reason.
pub(super) fn volume_backup_problems(world: &World, now: Nanos) -> Vec<Problem> {
    let asks = |service: &&Arc<Service>| !service.volume_backups.is_empty();
    let services: Vec<&str> = world.services().filter(asks).map(|s| s.name()).collect();
    if !services.is_empty() && !has_backup_destination(world) {
        return vec![Problem {
            about: "backups of volumes".to_owned(),
            what: format!(
                "the swarm has no backup destination, so the backups requested by {} are not \
                 written",
                join_names(&services, NAMED_MAX)
            ),
            notes: vec![format!("try: {REMEDY}")],
        }];
    }
    let mut failed = BTreeMap::<&str, Vec<SlotVolume<'_>>>::new();
    for volume in volumes_to_back_up(world) {
        if let Some(last) = &volume.status.failed {
            failed.entry(&last.error).or_default().push(volume);
        }
    }
    let failing = failed.into_values().filter_map(|volumes| {
        let (what, notes) = describe_failure(volumes.first()?.status, now)?;
        let names: Vec<&str> = volumes.iter().map(|v| v.volume.as_str()).collect();
        let about = format!("backups of volume {}", join_names(&names, NAMED_MAX));
        Some(Problem { about, what, notes })
    });
    let too_many = world.services().filter_map(|service| {
        Some(Problem {
            about: "backups of volumes".to_owned(),
            what: skipped_volumes_message(world, service)?,
            notes: Vec::new(),
        })
    });
    failing.chain(too_many).collect()
}

/// Returns notes on the backups of a service's volumes: failures, and warnings about complete ones.
pub(super) fn volume_backup_notes(
    world: &World,
    service: &Arc<Service>,
    now: Nanos,
) -> Vec<String> {
    if !service.volume_backups.is_empty() && !has_backup_destination(world) {
        let spec = service.spec.as_ref();
        return Vec::from_iter(spec.and_then(|spec| missing_destination_warning(world, spec)));
    }
    let notes = service_volumes(world, service, None).filter_map(|of| {
        let warning = of.status.last.as_ref().map(|last| last.hint.as_str());
        let text = match describe_failure(of.status, now) {
            Some((what, _)) => what,
            None => format!(
                "the latest backup has a warning: {}",
                warning.filter(|text| !text.is_empty())?
            ),
        };
        Some(format!("backups of volume {}: {text}", of.volume))
    });
    notes
        .chain(skipped_volumes_message(world, service))
        .collect()
}
