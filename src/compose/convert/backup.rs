//! Scheduled backups of the file's volumes, which services ask for in the swarm.

use skep_proto::Result;
use skep_proto::v1::{Mount, MountType};

use super::{DesiredService, StackConverter, swarm_resource_name};
use crate::skep;

/// Adds the backups of each volume to the services that mount it. One that only reads what another
/// one writes has nothing to add.
pub fn attach_volume_backups(
    project: &StackConverter<'_>,
    services: &mut [DesiredService],
) -> Result<()> {
    for (key, view) in project.root.get("volumes").entries() {
        let settings = view.get("x-skep").get("backup");
        let Some(mut backup) = settings.convert(skep::read_backup)? else {
            continue;
        };
        backup.volume = swarm_resource_name(project.name, key, &view);
        let mounts = |service: &DesiredService, writes: bool| {
            let mut mounts = service.spec.containers().flat_map(|c| &c.mounts);
            mounts.any(|mount: &Mount| {
                mount.r#type() == MountType::Volume
                    && mount.source == backup.volume
                    && !(writes && mount.read_only)
            })
        };
        let is_written = services.iter().any(|service| mounts(service, true));
        for service in services.iter_mut() {
            if mounts(service, is_written) {
                service.spec.volume_backups.push(backup.clone());
            }
        }
    }
    Ok(())
}
