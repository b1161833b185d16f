//! Mounts of a folder inside a volume (`volume-subpath`). The folder is created if it is missing.
//!
//! Engines before 26 cannot mount one. There it is pinned (`pin`) and bind-mounted. The container also
//! gets the whole volume, masked, so that the engine counts the volume as in use.

use std::io;
use std::path::{Path, PathBuf};

use bollard::models::{
    ContainerCreateBody, HostConfig, Mount, MountType, MountVolumeOptions, Volume,
    VolumeCreateRequest,
};
use skep_proto::v1::Assignment;

use super::engine::{API_1_45, TargetEngine};
use super::pin::{self, PlaceholderDir};
use super::{DockerRuntime, access, mounts, named_volumes};
use crate::engine::{ACT_TIMEOUT, Client, HIDDEN};
use crate::runtime::template::Context;
use crate::runtime::{Result, RuntimeError, container_name, container_spec};
use crate::volumes::engine;

/// Paths that engines before 26 mask by default. A container's own list replaces this one.
const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

/// A path inside a volume whose files are on this host.
struct Subpath {
    volume: String,
    root: PathBuf,
    path: String,
    /// Where it is pinned for this mount of this container.
    pin: PathBuf,
}

impl Subpath {
    /// `None` if the volume is mounted only while a container uses it.
    fn for_volume(
        volume: &Volume,
        path: &str,
        assignment: &Assignment,
        index: usize,
    ) -> Option<Self> {
        let is_plain = volume.driver == "local" && volume.options.is_empty();
        let root = PathBuf::from(&volume.mountpoint);
        let name = format!("{}.{index}", container_name(assignment));
        Some(Self {
            volume: volume.name.clone(),
            pin: pin::subpath_mount_point(root.parent().filter(|_| is_plain)?, &name),
            root,
            path: path.to_owned(),
        })
    }

    /// Opens the path, creating it if needed, and passes it to `then` with the place of its pin.
    async fn open<T: Send + 'static>(
        self,
        then: impl FnOnce(std::os::fd::OwnedFd, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let what = format!("cannot mount {} of volume {}", self.path, self.volume);
        let work = move || then(pin::open_in_volume(&self.root, &self.path)?, &self.pin);
        let done = tokio::task::spawn_blocking(work).await;
        let done = done.map_err(io::Error::other).flatten();
        done.map_err(|error| RuntimeError::Refused(format!("{what}: {error}")))
    }
}

/// Returns the volume's name and the path inside it, if the mount has one.
fn requested_subpath(mount: &Mount) -> Option<(&str, &str)> {
    let path = mount.volume_options.as_ref()?.subpath.as_deref()?;
    Some((named_volumes::volume_name(mount)?, path))
}

/// Creates the volumes and folders that a new container mounts, and rewrites these mounts for an old
/// engine. The placeholders have to exist until the container is created.
pub async fn prepare_subpath_mounts(
    client: &Client,
    engine: TargetEngine<'_>,
    assignment: &Assignment,
    body: &mut ContainerCreateBody,
) -> Result<Vec<PlaceholderDir>> {
    let mut placeholders = Vec::new();
    let accesses = access::requested_permissions(body);
    let host = body.host_config.get_or_insert_default();
    let mounts = host.mounts.clone().unwrap_or_default();
    for (index, mount) in mounts.iter().enumerate() {
        let Some((name, path)) = requested_subpath(mount) else {
            continue;
        };
        let volume = create_volume(client, mount).await?;
        let Some(subpath) = Subpath::for_volume(&volume, path, assignment, index) else {
            let what =
                format!("using volume-subpath on {name} (a volume with a driver or options)");
            engine.require_version(API_1_45, &what)?;
            continue;
        };
        // First, because the folder inherits from the volume's root.
        let mut own = accesses.clone();
        own.retain(|(volume, _)| volume == name);
        if let Some(why) = access::apply_permissions_to_volumes(client, own)
            .await
            .pop()
        {
            return Err(RuntimeError::Refused(why));
        }
        if engine.supports(API_1_45) {
            subpath.open(|_, _| Ok(())).await?;
        } else {
            replace_with_bind_mount(host, index, &subpath.pin);
            placeholders.push(subpath.open(|_, pin| PlaceholderDir::new(pin)).await?);
        }
    }
    Ok(placeholders)
}

/// Creates a mount's volume as the engine would with the container; succeeds if it exists.
async fn create_volume(client: &Client, mount: &Mount) -> Result<Volume> {
    let name = mount.source.as_deref().unwrap_or_default();
    if let Some(volume) = engine::inspect(client, name).await? {
        return Ok(volume);
    }
    let options = mount.volume_options.clone().unwrap_or_default();
    let driver = options.driver_config.unwrap_or_default();
    let request = VolumeCreateRequest {
        name: Some(name.to_owned()),
        driver: driver.name,
        driver_opts: driver.options,
        labels: options.labels,
        ..VolumeCreateRequest::default()
    };
    let create = |docker: bollard::Docker| async move { docker.create_volume(request).await };
    client.call_with_timeout(ACT_TIMEOUT, create).await
}

/// Replaces a mount by a bind mount of its pin, and adds the whole volume at a masked path.
fn replace_with_bind_mount(host: &mut HostConfig, index: usize, pin: &Path) {
    let mounts = host.mounts.get_or_insert_default();
    let Some(mount) = mounts.get_mut(index) else {
        return;
    };
    let target = mount.target.clone().unwrap_or_default();
    let whole = Mount {
        target: Some(format!("{HIDDEN}/{index}{target}")),
        read_only: Some(true),
        volume_options: Some(MountVolumeOptions {
            no_copy: Some(true),
            subpath: None,
            ..mount.volume_options.take().unwrap_or_default()
        }),
        ..mount.clone()
    };
    mount.typ = Some(MountType::BIND);
    mount.source = Some(pin.to_string_lossy().into_owned());
    mounts.push(whole);
    // Nothing is masked in a privileged container.
    if host.privileged != Some(true) {
        let masked = MASKED.into_iter().chain([HIDDEN]);
        host.masked_paths = Some(masked.map(str::to_owned).collect());
    }
}

impl DockerRuntime {
    /// Creates and pins the folders of a container that is about to start. The volume's content may
    /// have been replaced since the container was created.
    pub(super) async fn bind_mount_subpaths(
        &self,
        id: &str,
        assignment: &Assignment,
    ) -> Result<()> {
        let has_subpath = |mount: &skep_proto::v1::Mount| !mount.volume_subpath.is_empty();
        let Some(spec) = container_spec(assignment).filter(|c| c.mounts.iter().any(has_subpath))
        else {
            return Ok(());
        };
        let container = self.client.inspect_container(id).await?;
        let created = container.host_config.and_then(|host| host.mounts);
        let created = created.unwrap_or_default();
        let context = Context {
            assignment,
            owner: &self.owner,
        };
        for (name, path, target) in mounts::subpath_mounts(context, spec)? {
            let is_it = |mount: &Mount| mount.target.as_ref() == Some(&target);
            let index = created.iter().position(is_it);
            let volume = engine::inspect(&self.client, &name).await?;
            let locate = |(volume, index)| Subpath::for_volume(&volume, &path, assignment, index);
            let Some(subpath) = volume.zip(index).and_then(locate) else {
                continue;
            };
            let is_bound = |mount: &Mount| mount.source.as_deref() == subpath.pin.to_str();
            if created.iter().any(is_bound) {
                let pinned = subpath.open(pin::bind_mount_subpath).await;
                self.pins.record_new_mount();
                pinned?;
            } else {
                subpath.open(|_, _| Ok(())).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::mount_target_in_container;

    #[test]
    fn an_old_engine_gets_a_bind_and_the_masked_volume() {
        let mount = Mount {
            typ: Some(MountType::VOLUME),
            source: Some("data".into()),
            target: Some("/var/lib/db".into()),
            volume_options: Some(MountVolumeOptions {
                subpath: Some("db".into()),
                ..MountVolumeOptions::default()
            }),
            ..Mount::default()
        };
        let mut host = HostConfig {
            mounts: Some(vec![mount]),
            ..HostConfig::default()
        };
        replace_with_bind_mount(&mut host, 0, Path::new("/pin"));
        let [bound, whole] = &host.mounts.unwrap()[..] else {
            panic!("two mounts");
        };
        assert_eq!(bound.source.as_deref(), Some("/pin"));
        assert_eq!(bound.volume_options, None);
        assert_eq!(
            (named_volumes::volume_name(whole), requested_subpath(whole)),
            (Some("data"), None)
        );
        let hidden = whole.target.as_deref().unwrap();
        assert_eq!(hidden, "/.skep/0/var/lib/db");
        assert_eq!(mount_target_in_container(hidden), "/var/lib/db");
        assert_eq!(mount_target_in_container("/.skeptic/a/b"), "/.skeptic/a/b");
        let masked = host.masked_paths.unwrap();
        assert!(masked.contains(&HIDDEN.into()) && masked.contains(&"/proc/kcore".into()));
    }
}
