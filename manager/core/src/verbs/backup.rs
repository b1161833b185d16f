//! Scheduled backups, of the swarm or of a volume: makes one due now, and records the outcome.

use std::collections::BTreeMap;

use skep_proto::id::ServiceId;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    BackupOutcome, BackupStatus, Cluster, RecordBackup, RunBackup, Service, SlotVolume,
    SwarmVolume, VolumeBackup, VolumeBackupFile,
};
use skep_proto::{Error, Result};

use super::cluster::require_cluster;
use super::{Context, ExecutedWrite, put_change, put_if_changed};
use crate::explain::volume_backups::REMEDY;
use crate::planner::volume_backups;
use crate::resolve;
use crate::state::{Nanos, SECOND_NS, backup, check};

/// Minimum pause after a failed backup for which tasks stop, because each try costs a standstill.
const RETRY_STOPPED_NS_MIN: Nanos = 600 * SECOND_NS;

/// Makes a backup due now. The response has the swarm, or the service whose schedule it is.
pub(super) fn trigger_backup(context: &Context<'_>, verb: &RunBackup) -> Result<ExecutedWrite> {
    let found = require_cluster(context)?;
    if backup::cluster_backup_schedule(found).is_none() {
        return Err(Error::precondition("the swarm has no scheduled backups")
            .hint(format!("set them up: {REMEDY}")));
    }
    if verb.volume.is_empty() {
        let mut next = Cluster::clone(found);
        next.backup
            .get_or_insert_default()
            .mark_requested(context.now);
        return Ok(context.store(next));
    }
    let (service, places) = volume_backups::resolve_backup_request(context.world, &verb.volume)?;
    let mut next = Service::clone(service);
    for place in &places {
        if let Some((_, status)) = volume_backup_status(&mut next, place) {
            status.mark_requested(context.now);
        }
    }
    Ok(context.store(next))
}

/// Records an outcome. That of a volume names its file with the directory, if it is in one.
pub(super) fn apply_backup_outcome(
    context: &Context<'_>,
    verb: &RecordBackup,
) -> Result<ExecutedWrite> {
    let found = require_cluster(context)?;
    let mut outcome = check::required("outcome", verb.outcome.clone())?;
    let node = context.world.node(&verb.node_id);
    let host = node.map_or(verb.node_id.as_str(), |node| resolve::node_name(node));
    host.clone_into(&mut outcome.host);
    if let Some(volume) = &verb.volume {
        let noted = volume_with_latest_backup(context, verb, volume, &outcome);
        let name = outcome.name.rsplit('/').next().unwrap_or_default();
        outcome.name = name.to_owned();
        let mut services = BTreeMap::new();
        for one in volume_backups::slots_sharing_volume(context.world, volume) {
            if let Some(found) = context.world.service(&one.service_id) {
                let service = services
                    .entry(ServiceId::from(&one.service_id))
                    .or_insert_with(|| Service::clone(found));
                record_volume_outcome(context, service, &one, verb.due_at_ns, outcome.clone());
            }
        }
        let is_new = |service: &Service| {
            let found = context.world.service(service.id());
            found.is_some_and(|found| **found != *service)
        };
        let changes = services.into_values().filter(is_new).map(put_change);
        let changes = changes.chain(noted.map(put_change)).collect();
        return Ok(context.respond_without_object(&volume.service_id, changes));
    }
    let mut next = Cluster::clone(found);
    backup::record_backup_outcome(&mut next, verb.due_at_ns, outcome, context.now);
    let changes = put_if_changed(Some(found), next);
    Ok(context.respond_without_object(found.id(), changes))
}

/// Returns the volume's record with a complete backup as its newest; `None` if nothing changes.
fn volume_with_latest_backup(
    context: &Context<'_>,
    verb: &RecordBackup,
    place: &SlotVolume,
    outcome: &BackupOutcome,
) -> Option<SwarmVolume> {
    let service = context.world.service(&place.service_id)?;
    let volume =
        volume_backups::find_volume_record(context.world, service, place.slot, &place.volume)?;
    // A time in the future is from a client's wrong clock.
    let is_newer = |file: &VolumeBackupFile| (outcome.at_ns..=context.now).contains(&file.at_ns);
    if !outcome.error.is_empty() || volume.backup.as_ref().is_some_and(is_newer) {
        return None;
    }
    Some(SwarmVolume {
        backup: Some(VolumeBackupFile {
            at_ns: outcome.at_ns,
            node_id: verb.node_id.clone(),
            host: outcome.host.clone(),
            path: outcome.name.clone(),
            bytes: outcome.bytes,
        }),
        ..SwarmVolume::clone(volume)
    })
}

/// Returns the settings and the status of the backups of a slot's volume.
fn volume_backup_status<'a>(
    service: &'a mut Service,
    place: &SlotVolume,
) -> Option<(&'a VolumeBackup, &'a mut BackupStatus)> {
    service.volume_backups.iter_mut().find_map(|of| {
        let settings = of.settings.as_ref().filter(|s| s.volume == place.volume)?;
        let mut slots = of.slots.iter_mut();
        let slot = slots.find(|s| (s.slot, &s.node_id) == (place.slot, &place.node_id))?;
        Some((settings, slot.status.get_or_insert_default()))
    })
}

/// Records the outcome in the service, unless the slot or its schedule is gone since.
fn record_volume_outcome(
    context: &Context<'_>,
    service: &mut Service,
    volume: &SlotVolume,
    due_at_ns: Nanos,
    outcome: BackupOutcome,
) {
    let Some((settings, status)) = volume_backup_status(service, volume) else {
        return;
    };
    backup::record_outcome_in_status(status, due_at_ns, outcome, context.now, |after| {
        backup::next_due_time(&settings.cron, &settings.timezone, after)
    });
    if settings.stop && status.retry_at_ns != 0 {
        let least = context.now.saturating_add(RETRY_STOPPED_NS_MIN);
        status.retry_at_ns = status.retry_at_ns.max(least);
    }
}
