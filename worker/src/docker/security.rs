//! Isolation of a container from its host: security profiles, labels and devices.

use bollard::models::{DeviceMapping, DeviceRequest};
use skep_proto::v1::{ContainerSpec, Device, Privileges, ResourceLimits, app_armor, seccomp};

use super::engine::{API_1_44, TargetEngine};
use crate::runtime::{Result, RuntimeError};

/// Returns the engine's security options (`--security-opt`).
pub fn security_options(privileges: Option<&Privileges>) -> Result<Option<Vec<String>>> {
    let Some(privileges) = privileges else {
        return Ok(None);
    };
    let mut options = Vec::new();
    if privileges.no_new_privileges {
        options.push("no-new-privileges=true".to_owned());
    }
    if let Some(wanted) = &privileges.seccomp {
        match wanted.mode() {
            seccomp::Mode::Default => {}
            seccomp::Mode::Unconfined => options.push("seccomp=unconfined".to_owned()),
            seccomp::Mode::Custom => {
                let profile = std::str::from_utf8(&wanted.profile).map_err(|_| {
                    RuntimeError::Refused("privileges.seccomp.profile is not valid JSON".into())
                })?;
                options.push(format!("seccomp={profile}"));
            }
        }
    }
    if let Some(wanted) = &privileges.apparmor
        && wanted.mode() == app_armor::Mode::Disabled
    {
        options.push("apparmor=unconfined".to_owned());
    }
    if let Some(label) = &privileges.selinux {
        if label.disable {
            options.push("label=disable".to_owned());
        }
        for (kind, value) in [
            ("user", &label.user),
            ("role", &label.role),
            ("type", &label.r#type),
            ("level", &label.level),
        ] {
            if !value.is_empty() {
                options.push(format!("label={kind}:{value}"));
            }
        }
    }
    Ok((!options.is_empty()).then_some(options))
}

/// Converts the container's devices to the engine's API: those given by path, and by CDI name.
pub fn convert_devices(
    engine: TargetEngine<'_>,
    container: &ContainerSpec,
) -> Result<(Vec<DeviceMapping>, Option<DeviceRequest>)> {
    let is_path = |device: &&Device| device.source.starts_with('/');
    let (paths, names): (Vec<_>, Vec<_>) = container.devices.iter().partition(is_path);
    if let Some(name) = names.first() {
        engine.require_version(API_1_44, &format!("device {}", name.source))?;
    }
    let or = |given: &str, other: &str| {
        let text = if given.is_empty() { other } else { given };
        Some(text.to_owned())
    };
    let mapped: Vec<DeviceMapping> = paths
        .iter()
        .map(|device| DeviceMapping {
            path_on_host: Some(device.source.clone()),
            path_in_container: or(&device.target, &device.source),
            cgroup_permissions: or(&device.permissions, "rwm"),
        })
        .collect();
    let names: Vec<String> = names.iter().map(|device| device.source.clone()).collect();
    let requested = (!names.is_empty()).then(|| DeviceRequest {
        driver: Some("cdi".to_owned()),
        device_ids: Some(names),
        ..DeviceRequest::default()
    });
    Ok((mapped, requested))
}

/// Returns the limit on memory and swap together, as the engine's API expects it.
pub fn memory_swap_limit(limits: &ResourceLimits) -> Option<i64> {
    match limits.swap_bytes {
        Some(-1) => Some(-1),
        Some(swap) => Some(limits.memory_bytes.saturating_add(swap)),
        None => None,
    }
}
