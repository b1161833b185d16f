//! Mounts: volumes, binds and tmpfs.

use skep_proto::Result;
use skep_proto::v1::{Mount, MountType};

use super::{StackConverter, is_external, stack_labels, swarm_resource_name};
use crate::parse;
use crate::view::NodeView;

/// Converts all mounts of a service.
pub fn convert_mounts(project: &StackConverter<'_>, service: &NodeView<'_>) -> Result<Vec<Mount>> {
    let mut mounts = Vec::new();
    for view in service.get("volumes").items() {
        mounts.push(convert_mount(project, &view)?);
    }
    for view in service.get("tmpfs").items() {
        mounts.extend(view.parse_with(parse_tmpfs)?);
    }
    Ok(mounts)
}

fn convert_mount(project: &StackConverter<'_>, view: &NodeView<'_>) -> Result<Mount> {
    let declared = view.get("type");
    let part = declared.as_str().unwrap_or("volume");
    let kind = match part {
        "bind" => Ok(MountType::Bind),
        "volume" => Ok(MountType::Volume),
        "tmpfs" => Ok(MountType::Tmpfs),
        "npipe" => Err("npipe is only for Windows containers".to_owned()),
        "cluster" => Err("cluster volumes are not supported by this version".to_owned()),
        "image" => {
            Err("image mounts are not supported for services; use a volume or a config".into())
        }
        _ => Err(format!("expected bind, volume or tmpfs, got {part:?}")),
    };
    let kind = kind.map_err(|why| declared.error(why))?;
    let mut mount = Mount {
        r#type: kind.into(),
        source: view.get("source").text(),
        target: view.get("target").text(),
        read_only: view.get("read_only").is_true(),
        consistency: view.get("consistency").text(),
        ..Mount::default()
    };
    if mount.target.is_empty() {
        return Err(view.error("target is missing"));
    }
    for other in ["bind", "volume", "tmpfs"] {
        let options = view.get(other);
        // Ignores `selinux`, which the short form sets for a named volume as well: `data:/data:z`.
        let meant = options.entries().any(|(key, _)| key != "selinux");
        if other != part && meant {
            return Err(options.error(format!("requires type: {other}")));
        }
    }
    let options = view.get(part);
    match kind {
        MountType::Bind => apply_bind_options(&mut mount, &options)?,
        MountType::Tmpfs => {
            mount.tmpfs_size_bytes = options
                .get("size")
                .parse_or_default(parse::parse_byte_size)?;
            mount.tmpfs_mode = parse_octal_mode(&options.get("mode"))?;
            mount.tmpfs_options = options.get("options").string_list().join(",");
        }
        MountType::Volume => {
            mount.volume_no_copy = options.get("nocopy").is_true();
            mount.volume_subpath = options.get("subpath").text();
            mount.volume_labels = options.get("labels").string_pairs();
            if !mount.source.is_empty() {
                resolve_named_volume(project, &mut mount, view)?;
            }
        }
    }
    Ok(mount)
}

/// Parses permission bits in their normalized form; 0 if there are none.
pub fn parse_octal_mode(view: &NodeView<'_>) -> Result<u32> {
    view.parse_or_default(|m| u32::from_str_radix(m, 8).map_err(|e| e.to_string()))
}

fn apply_bind_options(mount: &mut Mount, options: &NodeView<'_>) -> Result<()> {
    mount.propagation = options.get("propagation").text();
    mount.create_mountpoint = options.get("create_host_path").is_true();
    let recursive = options.get("recursive");
    let word = recursive.as_str().unwrap_or("enabled");
    parse::set_bind_recursive(mount, word).map_err(|why| recursive.error(why))
}

/// Fills in a named volume from the file's `volumes` section.
fn resolve_named_volume(
    project: &StackConverter<'_>,
    mount: &mut Mount,
    view: &NodeView<'_>,
) -> Result<()> {
    let key = mount.source.clone();
    let volume = project.root.get("volumes").find_entry("volume", &key);
    let hint = format!("declare {key} in the top-level volumes section");
    let volume = volume.map_err(|why| view.error(why).hint(hint))?;
    mount.source = swarm_resource_name(project.name, &key, &volume);
    let kind = volume.get("x-skep").get("kind");
    mount.set_volume_kind(kind.parse_or_default(parse::parse_volume_kind)?);
    if is_external(&volume) {
        return Ok(());
    }
    mount.volume_driver = volume.get("driver").text();
    mount.volume_options = volume.get("driver_opts").string_pairs();
    let labels = stack_labels(project.name, &volume);
    mount.volume_labels.extend(labels);
    Ok(())
}

/// Parses a tmpfs mount such as `/run:size=64m,mode=1777,noexec`.
fn parse_tmpfs(text: &str) -> Result<Mount, String> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut mount = Mount {
        r#type: MountType::Tmpfs.into(),
        target: target.to_owned(),
        ..Mount::default()
    };
    let mut others = Vec::new();
    for option in options.split(',').filter(|o| !o.is_empty()) {
        match option.split_once('=') {
            Some(("size", size)) => mount.tmpfs_size_bytes = parse::parse_byte_size(size)?,
            Some(("mode", mode)) => {
                mount.tmpfs_mode = u32::from_str_radix(mode, 8).map_err(|_| {
                    format!("mode: expected an octal mode such as 1777, got {mode}")
                })?;
            }
            _ => others.push(option),
        }
    }
    mount.tmpfs_options = others.join(",");
    Ok(mount)
}
