//! Rules for mounts.

use std::collections::BTreeMap;

use skep_proto::v1::{Mount, MountType, VolumeKind};
use skep_proto::{Error, Result, template};

use super::placeholder;
use super::volumes::is_tracked_volume;
use crate::state::check;

/// Maximum size of a tmpfs mount, in bytes: 1 PiB.
const TMPFS_BYTES_MAX: i64 = 1 << 50;
const PROPAGATIONS: &[&str] = &[
    "", "private", "rprivate", "shared", "rshared", "slave", "rslave",
];
const CONSISTENCIES: &[&str] = &["", "default", "consistent", "cached", "delegated"];
const TMPFS_FLAGS: &[&str] = &[
    "async",
    "atime",
    "dev",
    "diratime",
    "dirsync",
    "exec",
    "noatime",
    "nodev",
    "nodiratime",
    "noexec",
    "norelatime",
    "nostrictatime",
    "nosuid",
    "relatime",
    "strictatime",
    "suid",
    "sync",
];
const TMPFS_NUMBERS: &[&str] = &["gid", "nr_blocks", "nr_inodes", "uid"];

pub(super) fn validate(field: &str, mounts: &[Mount]) -> Result<()> {
    let mut targets: BTreeMap<String, String> = BTreeMap::new();
    for (i, mount) in mounts.iter().enumerate() {
        let at = format!("{field}[{i}]");
        validate_mount(&at, mount)?;
        let target = check::clean_path(&mount.target);
        let at = format!("{at}.target");
        let what = format!("duplicate mount point: {target}");
        if let Some(other) = targets.insert(target, at.clone()) {
            return Err(check::conflict_error(&at, &other, what));
        }
    }
    Ok(())
}

fn validate_mount(at: &str, mount: &Mount) -> Result<()> {
    let (source, target) = (format!("{at}.source"), format!("{at}.target"));
    let kind: MountType = check::parse_enum(&format!("{at}.type"), mount.r#type)?;
    check::check_absolute_path(&target, &mount.target)?;
    placeholder::validate(&target, &mount.target)?;
    if check::clean_path(&mount.target) == "/" {
        let message = "cannot mount over the container's root directory";
        return Err(Error::invalid(target, message));
    }
    check::check_text(&source, &mount.source)?;
    placeholder::validate(&source, &mount.source)?;
    match kind {
        MountType::Bind => validate_bind_source(&source, &mount.source)?,
        MountType::Volume => validate_volume_source(&source, &mount.source)?,
        MountType::Tmpfs if !mount.source.is_empty() => {
            return Err(Error::invalid(source, "a tmpfs mount cannot have a source")
                .hint("omit the source"));
        }
        MountType::Tmpfs => {}
    }
    reject_mismatched_options(at, kind, mount)
}

fn validate_bind_source(field: &str, source: &str) -> Result<()> {
    // Only the worker knows the value of a placeholder.
    if !source.starts_with("{{") && !source.starts_with('/') {
        let message = format!("invalid bind mount source, must be an absolute path: {source:?}");
        return Err(Error::invalid(field, message).hint("for a named volume use type=volume"));
    }
    Ok(())
}

fn validate_volume_source(field: &str, source: &str) -> Result<()> {
    if source.is_empty() || template::has_placeholder(source) {
        return Ok(());
    }
    let inner = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-');
    let starts_well = source.starts_with(|c: char| c.is_ascii_alphanumeric());
    if source.len() >= 2 && starts_well && source.bytes().all(inner) {
        return Ok(());
    }
    let hint = "a volume name is two or more letters, digits, _ . or -; for a path use type=bind";
    Err(Error::invalid(field, format!("{source:?} is not a valid volume name")).hint(hint))
}

/// Fails on options of another type of mount, which must be mistakes.
fn reject_mismatched_options(at: &str, kind: MountType, mount: &Mount) -> Result<()> {
    let bind = [
        ("propagation", !mount.propagation.is_empty()),
        ("non_recursive", mount.non_recursive),
        ("create_mountpoint", mount.create_mountpoint),
        ("read_only_non_recursive", mount.read_only_non_recursive),
        ("read_only_force_recursive", mount.read_only_force_recursive),
    ];
    let volume = [
        ("volume_no_copy", mount.volume_no_copy),
        ("volume_labels", !mount.volume_labels.is_empty()),
        ("volume_driver", !mount.volume_driver.is_empty()),
        ("volume_options", !mount.volume_options.is_empty()),
        ("volume_subpath", !mount.volume_subpath.is_empty()),
        ("volume_kind", mount.volume_kind != 0),
    ];
    let tmpfs = [
        ("tmpfs_size_bytes", mount.tmpfs_size_bytes != 0),
        ("tmpfs_mode", mount.tmpfs_mode != 0),
        ("tmpfs_options", !mount.tmpfs_options.is_empty()),
    ];
    for (of, article, fields) in [
        (MountType::Bind, "a bind", &bind[..]),
        (MountType::Volume, "a volume", &volume[..]),
        (MountType::Tmpfs, "a tmpfs", &tmpfs[..]),
    ] {
        if of == kind {
            continue;
        }
        if let Some((name, _)) = fields.iter().find(|(_, set)| *set) {
            let message =
                format!("only applies to {article} mount, but {at}.type specifies another type");
            return Err(Error::invalid(format!("{at}.{name}"), message));
        }
    }
    let consistency = mount.consistency.as_str();
    if !CONSISTENCIES.contains(&consistency) {
        let message = format!("unsupported value {consistency:?}");
        return Err(Error::invalid(format!("{at}.consistency"), message)
            .hint("valid values: default, consistent, cached, delegated"));
    }
    match kind {
        MountType::Bind => validate_bind_options(at, mount),
        MountType::Volume => validate_volume_options(at, mount),
        MountType::Tmpfs => validate_tmpfs_options(at, mount),
    }
}

fn validate_bind_options(at: &str, mount: &Mount) -> Result<()> {
    if !PROPAGATIONS.contains(&mount.propagation.as_str()) {
        let message = format!("unknown propagation mode {:?}", mount.propagation);
        return Err(Error::invalid(format!("{at}.propagation"), message)
            .hint("valid values: private, rprivate, shared, rshared, slave, rslave"));
    }
    let conflict = |field: &str, other: &str, what: &str| {
        let (field, other) = (format!("{at}.{field}"), format!("{at}.{other}"));
        Err(check::incompatible_field_error(&field, &other, what))
    };
    let (non, writable, force) = (
        ("non_recursive", mount.non_recursive),
        ("read_only_non_recursive", mount.read_only_non_recursive),
        ("read_only_force_recursive", mount.read_only_force_recursive),
    );
    for (one, other) in [(non, writable), (non, force), (writable, force)] {
        if one.1 && other.1 {
            return conflict(other.0, one.0, "sets a different mode for submounts");
        }
    }
    for (name, set) in [writable, force] {
        if set && !mount.read_only {
            return conflict(name, "read_only", "requires a read-only mount");
        }
    }
    if force.1 && !["", "rprivate"].contains(&mount.propagation.as_str()) {
        return conflict(force.0, "propagation", "requires rprivate propagation");
    }
    Ok(())
}

fn validate_volume_options(at: &str, mount: &Mount) -> Result<()> {
    let kind = format!("{at}.volume_kind");
    match VolumeKind::try_from(mount.volume_kind) {
        Err(_) => {
            let message = format!("unknown volume kind {}", mount.volume_kind);
            let hint = "valid values: single, per-node, shared";
            return Err(Error::invalid(kind, message).hint(hint));
        }
        Ok(VolumeKind::Single | VolumeKind::Shared) if !is_tracked_volume(mount) => {
            return Err(Error::invalid(
                kind,
                "requires a volume whose name does not depend on the task or the node",
            )
            .hint("give the volume a name without {{.Task.ID}}, {{.Task.Name}} or {{.Node}}"));
        }
        Ok(_) => {}
    }
    let driver = format!("{at}.volume_driver");
    if !mount.volume_driver.is_empty() {
        check::check_no_whitespace(&driver, &mount.volume_driver)?;
    }
    for (name, values) in [
        ("volume_labels", &mount.volume_labels),
        ("volume_options", &mount.volume_options),
    ] {
        let at = format!("{at}.{name}");
        check::check_label_keys(&at, values)?;
        for (key, value) in values {
            placeholder::validate(&format!("{at}[{key:?}]"), value)?;
        }
    }
    let subpath = mount.volume_subpath.as_str();
    if subpath.is_empty() {
        return Ok(());
    }
    let at_subpath = format!("{at}.volume_subpath");
    check::check_text(&at_subpath, subpath)?;
    if subpath.starts_with('/') || subpath.split('/').any(|part| part == "..") {
        let message = format!("{subpath:?} is not a path inside the volume");
        return Err(Error::invalid(at_subpath, message).hint("use a relative path without .."));
    }
    if mount.source.is_empty() {
        return Err(check::incompatible_field_error(
            &at_subpath,
            &format!("{at}.source"),
            "requires a named volume, as an anonymous one starts empty for each task",
        ));
    }
    Ok(())
}

fn validate_tmpfs_options(at: &str, mount: &Mount) -> Result<()> {
    if !(0..=TMPFS_BYTES_MAX).contains(&mount.tmpfs_size_bytes) {
        let message = format!(
            "must be between 0 (half of the host's memory) and 1PiB, got {}",
            mount.tmpfs_size_bytes
        );
        return Err(Error::invalid(format!("{at}.tmpfs_size_bytes"), message));
    }
    check::check_file_mode(&format!("{at}.tmpfs_mode"), mount.tmpfs_mode)?;
    let field = format!("{at}.tmpfs_options");
    check::check_text(&field, &mount.tmpfs_options)?;
    for option in mount.tmpfs_options.split(',').filter(|o| !o.is_empty()) {
        let known = match option.split_once('=') {
            None => TMPFS_FLAGS.contains(&option),
            Some((key, value)) => TMPFS_NUMBERS.contains(&key) && value.parse::<u32>().is_ok(),
        };
        if !known {
            return Err(
                Error::invalid(field, format!("unknown tmpfs option {option:?}")).hint(format!(
                    "valid flags: {}; options that take a number: {}; size and mode are separate \
                     fields",
                    TMPFS_FLAGS.join(", "),
                    TMPFS_NUMBERS.join(", ")
                )),
            );
        }
    }
    Ok(())
}
