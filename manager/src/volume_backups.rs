//! Scheduled backups of services' volumes, which the leader has written one after the other, so that
//! neither the hosts nor two tasks of a service are troubled at once.

use futures_util::future::BoxFuture;
use skep_core::planner::volume_backups;
use skep_core::state::backup::{cluster_backup_schedule, volume_file_name};
use skep_core::state::{Nanos, World};
use skep_proto::Result;
use skep_proto::objects::Identified;
use skep_proto::v1::{BackupSchedule, RecordBackup, VolumeBackup};

pub use crate::compat::volume_backups::*;

/// A volume to back up.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct VolumeBackupJob {
    /// Destination, number of files to keep there, and the keys that may open them.
    pub schedule: BackupSchedule,
    /// Name of the file.
    pub name: String,
    /// Id of the node that has the volume.
    pub node_id: String,
    /// Name of the volume on that node.
    pub volume: String,
    /// Id of the service whose tasks run the commands before and after.
    pub service_id: String,
    /// Settings of the backup, from the service's spec.
    pub settings: VolumeBackup,
}

/// A backup that is complete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CompletedBackup {
    /// Its size.
    pub bytes: u64,
    /// Warning about it, such as of a command afterwards that failed; empty: none.
    pub warning: String,
}

/// Writes backups of volumes, encrypted, to where the swarm's schedule says.
pub trait VolumeDestination: Send + Sync + 'static {
    /// Writes a backup as a whole, or nothing. Gives up if the future is dropped, and lets the tasks
    /// run again.
    fn write(&self, copy: VolumeBackupJob) -> BoxFuture<'_, Result<CompletedBackup>>;

    /// Writes a backup whose predecessors may be named otherwise, and count towards those to keep.
    /// `aliases` are the names that it would have had then.
    fn write_with_aliases(
        &self,
        copy: VolumeBackupJob,
        _aliases: Vec<String>,
    ) -> BoxFuture<'_, Result<CompletedBackup>> {
        self.write(copy)
    }
}

/// Returns the copy that is due, the aliases of its file, and its record without the outcome.
pub(crate) fn next_due_backup(
    world: &World,
    now: Nanos,
) -> Option<(VolumeBackupJob, Vec<String>, RecordBackup)> {
    let (_, of) = volume_backups::next_volume_backup(world).filter(|(at, _)| *at <= now)?;
    let cluster = world.cluster()?;
    let mut schedule = cluster_backup_schedule(cluster)?.clone();
    if !schedule.directory.is_empty() {
        schedule.keep = of.settings.keep.or(schedule.keep);
    }
    let record = RecordBackup {
        due_at_ns: of.status.due_at_ns,
        volume: Some(of.backup_slot()),
        ..RecordBackup::default()
    };
    let mut settings = of.settings.clone();
    // There is no task to run the commands, and none that writes.
    if of.is_slot_stopped(world) {
        (settings.before, settings.after) = Default::default();
    }
    let name = |owner: &String| volume_file_name(cluster.id(), owner, &of.volume, now);
    let (owner, earlier) = of.backup_file_prefixes(world);
    let copy = VolumeBackupJob {
        schedule,
        name: name(&owner),
        node_id: of.node.id().to_owned(),
        service_id: of.service.id().to_owned(),
        settings,
        volume: of.volume.clone(),
    };
    Some((copy, earlier.iter().map(name).collect(), record))
}

#[cfg(test)]
mod tests {
    use skep_core::testing::{NODE, Swarm, create, spec};
    use skep_proto::v1::write_request::Verb;
    use skep_proto::v1::{ClusterSpec, Mount, MountType, TaskState, UpdateCluster};

    use super::*;

    #[test]
    fn swarm_sets_destination_and_service_sets_retention() {
        let mut swarm = Swarm::founded();
        let backup = BackupSchedule {
            cron: "@yearly".to_owned(),
            recipients: vec![
                "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj".to_owned(),
            ],
            directory: "/srv".to_owned(),
            ..BackupSchedule::default()
        };
        let cluster = swarm.cluster();
        swarm.ok(Verb::UpdateCluster(UpdateCluster {
            version: cluster.meta().version,
            spec: Some(ClusterSpec {
                backup: Some(backup),
                ..cluster.spec.unwrap()
            }),
            ..UpdateCluster::default()
        }));
        let mut db = spec("db");
        let container = db.task.as_mut().unwrap().container.as_mut().unwrap();
        container.mounts = vec![Mount {
            r#type: MountType::Volume.into(),
            source: "data-{{.Task.Slot}}".to_owned(),
            target: "/data".to_owned(),
            ..Mount::default()
        }];
        db.volume_backups = vec![VolumeBackup {
            volume: "data-{{.Task.Slot}}".to_owned(),
            cron: "@hourly".to_owned(),
            keep: Some(3),
            ..VolumeBackup::default()
        }];
        swarm.ok(create(db));
        swarm.decide();
        let task = swarm.world.tasks().next().unwrap().id().to_owned();
        let mut task = swarm.task(&task);
        task.node_id = NODE.to_owned();
        task.status.get_or_insert_default().state = TaskState::Running.into();
        swarm.put(task);
        swarm.decide();
        assert_eq!(next_due_backup(&swarm.world, swarm.now), None);
        let (copy, _, record) =
            next_due_backup(&swarm.world, swarm.now + 3_600_000_000_000).unwrap();
        assert_eq!(
            (copy.node_id.as_str(), copy.volume.as_str()),
            (NODE, "data-1")
        );
        assert_eq!(
            (copy.schedule.keep, &*copy.schedule.directory),
            (Some(3), "/srv")
        );
        assert!(
            copy.name.ends_with("-db.1-data-1-19700101T011640Z.backup"),
            "{}",
            copy.name
        );
        assert_eq!(record.volume.unwrap().volume, "data-{{.Task.Slot}}");
    }
}
