//! Scheduled backups of a service's volumes: validation and canonical form.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::v1::{MountType, ServiceSpec};
use skep_proto::{Error, Result};

use super::job::{canonicalize_cron, parse_cron_schedule};
use super::volumes::{has_stable_name, is_ephemeral};
use crate::state::check;

/// Maximum number of schedules per service.
const SCHEDULES_MAX: usize = 100;
/// Maximum number of backed-up volumes per service, those of all slots together. The service is stored
/// with a status for each, and all of it has to fit into one log entry.
pub const SLOT_BACKUPS_MAX: usize = 2_000;

/// Returns how many volumes of a service are backed up, those of all slots together. A global service has
/// one slot on each node, and so no number of its own.
pub fn count_backed_up_volumes(spec: &ServiceSpec) -> usize {
    let slots = usize::try_from(spec.replicas().max(1)).unwrap_or(usize::MAX);
    spec.volume_backups.len().saturating_mul(slots)
}

pub(super) fn validate(spec: &ServiceSpec) -> Result<()> {
    let count = spec.volume_backups.len();
    check::check_max_count("volume_backups", "entries", count, SCHEDULES_MAX)?;
    let mut mounts = BTreeMap::new();
    let all = spec.containers().flat_map(|container| &container.mounts);
    for mount in all.filter(|mount| mount.r#type() == MountType::Volume) {
        mounts.entry(mount.source.as_str()).or_insert(mount);
    }
    let mut named = BTreeSet::new();
    for (index, backup) in spec.volume_backups.iter().enumerate() {
        let field = format!("volume_backups[{index}]");
        let at = format!("{field}.volume");
        let volume = backup.volume.as_str();
        let Some(mount) = mounts.get(volume).filter(|_| !volume.is_empty()) else {
            let message = format!("the service does not mount a volume named {volume:?}");
            let hint = "use the name from task.container.mounts.source";
            return Err(Error::invalid(at, message).hint(hint));
        };
        if is_ephemeral(mount) || !has_stable_name(&mount.source) {
            let message = format!(
                "volume {volume} is recreated for each task, so there is nothing to back up"
            );
            let hint = "use one volume per replica, as in data-{{.Task.Slot}}";
            return Err(Error::invalid(at, message).hint(hint));
        }
        if !named.insert(volume) {
            let message = format!("volume {volume} has two backup schedules");
            return Err(Error::invalid(at, message).hint("remove one of the two schedules"));
        }
        parse_cron_schedule(&field, &backup.cron, &backup.timezone)?;
        let keep = backup.keep.unwrap_or(1);
        check::check_in_range(&format!("{field}.keep"), keep, 1, KEEP_MAX)?;
        check::check_text(&format!("{field}.before"), &backup.before)?;
        check::check_text(&format!("{field}.after"), &backup.after)?;
    }
    Ok(())
}

pub(super) fn canonicalize(spec: &mut ServiceSpec) {
    for backup in &mut spec.volume_backups {
        canonicalize_cron(&mut backup.cron, &mut backup.timezone);
    }
    spec.volume_backups.sort_by(|a, b| a.volume.cmp(&b.volume));
}

/// Maximum number of files to keep.
pub(in crate::state) const KEEP_MAX: u64 = 10_000;

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Global, Mount, Replicated, VolumeBackup, service_spec::Mode};

    use super::*;
    use crate::testing::container;

    /// Returns a service with a volume of these names, and a daily backup of `of`.
    fn spec(volumes: &[&str], of: &str) -> ServiceSpec {
        let mut spec = container(|container| {
            let mount = |source: &&str| Mount {
                r#type: MountType::Volume.into(),
                source: (*source).to_owned(),
                target: format!("/{source}"),
                ..Mount::default()
            };
            container.mounts = volumes.iter().map(mount).collect();
        });
        spec.volume_backups.push(VolumeBackup {
            volume: of.to_owned(),
            cron: " 0  4 * * * ".to_owned(),
            timezone: "europe/berlin".to_owned(),
            ..VolumeBackup::default()
        });
        spec
    }

    #[test]
    fn backup_requires_a_persistent_volume() {
        let refused = |spec: ServiceSpec| validate(&spec).map_err(|error| error.field);
        let at = |field: &str| Err(format!("volume_backups[{field}"));
        assert_eq!(refused(spec(&["db"], "db")), Ok(()));
        let slots = "data-{{.Task.Slot}}";
        assert_eq!(refused(spec(&[slots], slots)), Ok(()));
        for (volumes, of) in [
            (["db"], "bd"),
            (["db"], ""),
            ([""], ""),
            (["x-{{.Task.ID}}"], "x-{{.Task.ID}}"),
        ] {
            assert_eq!(refused(spec(&volumes, of)), at("0].volume"), "{of}");
        }
        let mut twice = spec(&["db"], "db");
        twice.volume_backups.extend(spec(&[], "db").volume_backups);
        assert_eq!(refused(twice), at("1].volume"));
        let mut never = spec(&["db"], "db");
        never.volume_backups[0].cron.clear();
        assert_eq!(refused(never), at("0].cron"));
        let mut none = spec(&["db"], "db");
        none.volume_backups[0].keep = Some(0);
        assert_eq!(refused(none), at("0].keep"));
    }

    #[test]
    fn backup_count_covers_all_slots() {
        let with = |volumes: usize, mode: Mode| {
            let mut spec = spec(&["db"], "db");
            spec.volume_backups = vec![spec.volume_backups[0].clone(); volumes];
            spec.mode = Some(mode);
            spec
        };
        let replicated =
            |volumes, replicas| with(volumes, Mode::Replicated(Replicated { replicas }));
        assert_eq!(count_backed_up_volumes(&replicated(15, 10_000)), 150_000);
        assert_eq!(count_backed_up_volumes(&replicated(15, 0)), 15);
        assert_eq!(
            count_backed_up_volumes(&with(100, Mode::Global(Global {}))),
            100
        );
        let error = validate(&replicated(101, 1)).unwrap_err();
        assert_eq!(error.message, "has 101 entries; at most 100 are allowed");
    }

    #[test]
    fn equivalent_schedules_are_stored_identically() {
        let mut spec = spec(&["db"], "db");
        canonicalize(&mut spec);
        let stored = &spec.volume_backups[0];
        assert_eq!(stored.cron, "0 4 * * *");
        assert_eq!(stored.timezone, "Europe/Berlin");
    }
}
