//! Access to new volumes. Their folders belong to root, so that programs of other users could not write
//! there; a label says what they are to have instead.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use bollard::models::ContainerCreateBody;
use skep_proto::names::ACCESS_LABEL;

use crate::engine::Client;
use crate::runtime::{Result, RuntimeError};
use crate::volumes::engine::ASK_TIMEOUT;

/// Mode and group of a volume's folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumePermissions {
    mode: u32,
    group: Option<u32>,
}

impl VolumePermissions {
    /// Parses a label such as `0777` or `2775:999`.
    fn parse(label: &str) -> Option<Self> {
        let (mode, group) = match label.split_once(':') {
            Some((mode, group)) => (mode, Some(group.parse().ok()?)),
            None => (label, None),
        };
        let mode = u32::from_str_radix(mode, 8).ok()?;
        (mode <= 0o7777).then_some(Self { mode, group })
    }

    /// Gives it to a folder that is empty: of others, programs may have changed the rights.
    fn apply_to_directory(self, folder: &Path) -> io::Result<()> {
        if fs::read_dir(folder)?.next().is_some() {
            return Ok(());
        }
        chown(folder, None, self.group)?;
        fs::set_permissions(folder, Permissions::from_mode(self.mode))
    }
}

/// Returns the volumes of a new container whose label asks for access.
pub fn requested_permissions(body: &ContainerCreateBody) -> Vec<(String, VolumePermissions)> {
    let mounts = body.host_config.iter().flat_map(|host| &host.mounts);
    let wanted = mounts.flatten().filter_map(|mount| {
        let labels = mount.volume_options.as_ref()?.labels.as_ref()?;
        let access = VolumePermissions::parse(labels.get(ACCESS_LABEL)?)?;
        Some((mount.source.clone()?, access))
    });
    wanted.collect()
}

/// Gives access to the volumes, which exist as soon as their container does. Returns what could not be
/// done.
pub async fn apply_permissions_to_volumes(
    client: &Client,
    volumes: Vec<(String, VolumePermissions)>,
) -> Vec<String> {
    let mut notes = Vec::new();
    for (name, access) in volumes {
        if let Err(error) = apply_volume_permissions(client, &name, access).await {
            notes.push(format!(
                "new volume {name} is writable only by root: {error}"
            ));
        }
    }
    notes
}

async fn apply_volume_permissions(
    client: &Client,
    name: &str,
    access: VolumePermissions,
) -> Result<()> {
    let ask = |docker: bollard::Docker| async move { docker.inspect_volume(name).await };
    let volume = client.call_with_timeout(ASK_TIMEOUT, ask).await?;
    // Other drivers have rights of their own, and options may lead to a folder of the host.
    if volume.driver != "local" || !volume.options.is_empty() {
        return Ok(());
    }
    let granted = tokio::task::spawn_blocking(move || {
        access.apply_to_directory(Path::new(&volume.mountpoint))
    });
    let granted = granted.await.map_err(io::Error::other).flatten();
    granted.map_err(|error| RuntimeError::Refused(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn label_has_a_mode_and_an_optional_group() {
        let access = |mode, group| Some(VolumePermissions { mode, group });
        assert_eq!(VolumePermissions::parse("0777"), access(0o777, None));
        assert_eq!(
            VolumePermissions::parse("2775:999"),
            access(0o2775, Some(999))
        );
        for wrong in ["", "true", "999", "10000", "0777:", "0777:x", "-1"] {
            assert_eq!(VolumePermissions::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn only_an_empty_folder_is_changed() {
        let folder = tempfile::tempdir().unwrap();
        let mode = || fs::metadata(folder.path()).unwrap().mode() & 0o7777;
        let access = |label| VolumePermissions::parse(label).unwrap();
        access("0777").apply_to_directory(folder.path()).unwrap();
        assert_eq!(mode(), 0o777);
        fs::write(folder.path().join("data"), "").unwrap();
        access("0755").apply_to_directory(folder.path()).unwrap();
        assert_eq!(mode(), 0o777);
        assert!(
            access("0777")
                .apply_to_directory(Path::new("/nowhere"))
                .is_err()
        );
    }
}
