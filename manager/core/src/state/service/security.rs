//! Rules for a container's access to its host: capabilities, sysctls, ulimits, devices and
//! security profiles.

use std::collections::BTreeMap;

use skep_proto::v1::{ContainerSpec, Device, Privileges, Ulimit, app_armor, seccomp};
use skep_proto::{Error, Result};

use super::canonical::canonical_capability;
use crate::state::check;

/// Range of OOM score adjustments that the kernel accepts.
const OOM_SCORE_ADJ: std::ops::RangeInclusive<i64> = -1_000..=1_000;
const SECCOMP_BYTES_MAX: usize = 256 << 10;
const DEVICES_MAX: usize = 256;
const CAPABILITIES: &[&str] = &[
    "AUDIT_CONTROL",
    "AUDIT_READ",
    "AUDIT_WRITE",
    "BLOCK_SUSPEND",
    "BPF",
    "CHECKPOINT_RESTORE",
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "IPC_LOCK",
    "IPC_OWNER",
    "KILL",
    "LEASE",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "MKNOD",
    "NET_ADMIN",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_RAW",
    "PERFMON",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYSLOG",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_CHROOT",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_PTRACE",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "WAKE_ALARM",
];
const ULIMITS: &[&str] = &[
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];
/// Prefixes of namespaced sysctls, of which each container has its own values.
const NAMESPACED: &[&str] = &["fs.mqueue.", "net."];
const NAMESPACED_EXACTLY: &[&str] = &[
    "kernel.domainname",
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shm_rmid_forced",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
];

pub(super) fn validate(
    field: &str,
    spec: &ContainerSpec,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let at = |name: &str| format!("{field}.{name}");
    validate_capabilities(field, spec)?;
    validate_sysctls(&at("sysctls"), &spec.sysctls, warnings)?;
    validate_ulimits(&at("ulimits"), &spec.ulimits)?;
    if !OOM_SCORE_ADJ.contains(&spec.oom_score_adj) {
        let message = format!("{} is not between -1000 and 1000", spec.oom_score_adj);
        return Err(Error::invalid(at("oom_score_adj"), message));
    }
    validate_isolation(&at("isolation"), &spec.isolation)?;
    validate_devices(&at("devices"), &spec.devices)?;
    if let Some(privileges) = &spec.privileges {
        validate_privileges(&at("privileges"), privileges)?;
    }
    if spec.privileged {
        check_privileged_conflicts(field, spec)?;
    }
    Ok(())
}

/// Fails on a privileged container with security restrictions.
/// Privileged mode disables them, so one of the two is a mistake.
fn check_privileged_conflicts(field: &str, spec: &ContainerSpec) -> Result<()> {
    let privileges = spec.privileges.clone().unwrap_or_default();
    let profile = privileges
        .seccomp
        .is_some_and(|s| s.mode() == seccomp::Mode::Custom);
    let label = privileges.selinux.is_some_and(|s| {
        let parts = [&s.user, &s.role, &s.r#type, &s.level];
        parts.iter().any(|part| !part.is_empty())
    });
    for (name, set) in [
        ("cap_drop", !spec.cap_drop.is_empty()),
        ("privileges.seccomp", profile),
        ("privileges.selinux", label),
    ] {
        if set {
            return Err(check::incompatible_field_error(
                &format!("{field}.{name}"),
                &format!("{field}.privileged"),
                "cannot restrict a privileged container",
            ));
        }
    }
    Ok(())
}

fn validate_isolation(field: &str, isolation: &str) -> Result<()> {
    match isolation.to_ascii_lowercase().as_str() {
        "" | "default" => Ok(()),
        "process" | "hyperv" => Err(Error::unsupported(format!(
            "isolation {isolation:?} is only supported for Windows containers"
        ))
        .at(field)
        .hint("omit it or use \"default\": nodes run Linux")),
        _ => Err(
            Error::invalid(field, format!("unknown isolation mode {isolation:?}"))
                .hint("omit it or use \"default\""),
        ),
    }
}

fn validate_capabilities(field: &str, spec: &ContainerSpec) -> Result<()> {
    let mut added: BTreeMap<String, String> = BTreeMap::new();
    for (list, names) in [("cap_add", &spec.cap_add), ("cap_drop", &spec.cap_drop)] {
        for (i, name) in names.iter().enumerate() {
            let at = format!("{field}.{list}[{i}]");
            let full = canonical_capability(name);
            let short = full.strip_prefix("CAP_");
            if full != "ALL" && !short.is_some_and(|n| CAPABILITIES.contains(&n)) {
                return Err(Error::invalid(at, format!("{name:?} is not a capability"))
                    .hint(format!("valid values: ALL, {}", CAPABILITIES.join(", "))));
            }
            if list == "cap_add" {
                added.insert(full, at);
            } else if let Some(other) = added.get(&full) {
                return Err(check::conflict_error(&at, other, format!("names {full}")));
            }
        }
    }
    Ok(())
}

fn validate_sysctls(
    field: &str,
    sysctls: &BTreeMap<String, String>,
    warnings: &mut Vec<String>,
) -> Result<()> {
    check::check_label_keys(field, sysctls)?;
    for key in sysctls.keys() {
        let at = format!("{field}[{key:?}]");
        let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'/');
        let part = |part: &str| !part.is_empty() && part.bytes().all(is_allowed);
        if !key.contains('.') || !key.split('.').all(part) {
            return Err(Error::invalid(at, "is not a valid sysctl name")
                .hint("use a name such as net.core.somaxconn"));
        }
        if key == "kernel.hostname" {
            return Err(Error::invalid(at, "is set by the container's hostname")
                .hint("use task.container.hostname instead"));
        }
        let own = NAMESPACED.iter().any(|begin| key.starts_with(begin))
            || NAMESPACED_EXACTLY.contains(&key.as_str());
        if !own {
            warnings.push(format!(
                "{at}: this sysctl is not namespaced, so most engines refuse to start a container \
                 with it"
            ));
        }
    }
    Ok(())
}

fn validate_ulimits(field: &str, ulimits: &[Ulimit]) -> Result<()> {
    let mut named: BTreeMap<&str, String> = BTreeMap::new();
    for (i, ulimit) in ulimits.iter().enumerate() {
        let at = format!("{field}[{i}]");
        if !ULIMITS.contains(&ulimit.name.as_str()) {
            let message = format!("unknown ulimit {:?}", ulimit.name);
            return Err(Error::invalid(format!("{at}.name"), message)
                .hint(format!("valid values: {}", ULIMITS.join(", "))));
        }
        for (name, value) in [("soft", ulimit.soft), ("hard", ulimit.hard)] {
            if value < -1 {
                let message = "must be -1 (no limit) or greater";
                return Err(Error::invalid(format!("{at}.{name}"), message));
            }
        }
        if ulimit.hard != -1 && (ulimit.soft > ulimit.hard || ulimit.soft == -1) {
            let message = format!("{} is above {at}.hard ({})", ulimit.soft, ulimit.hard);
            return Err(Error::invalid(format!("{at}.soft"), message));
        }
        if let Some(other) = named.insert(&ulimit.name, at.clone()) {
            let what = format!("limits {}", ulimit.name);
            return Err(check::conflict_error(&at, &other, what));
        }
    }
    Ok(())
}

fn validate_devices(field: &str, devices: &[Device]) -> Result<()> {
    check::check_max_count(field, "entries", devices.len(), DEVICES_MAX)?;
    let mut targets: BTreeMap<String, String> = BTreeMap::new();
    for (i, device) in devices.iter().enumerate() {
        let at = format!("{field}[{i}]");
        let target = if is_cdi_name(&device.source) {
            for (name, value) in [
                ("target", &device.target),
                ("permissions", &device.permissions),
            ] {
                if !value.is_empty() {
                    return Err(Error::invalid(
                        format!("{at}.{name}"),
                        format!("only applies to a device path, but {at}.source is a CDI name"),
                    ));
                }
            }
            device.source.clone()
        } else {
            device_path(&at, device)?
        };
        if let Some(other) = targets.get(&target) {
            return Err(check::conflict_error(&at, other, format!("is {target}")));
        }
        targets.insert(target, at);
    }
    Ok(())
}

/// Returns the device's path in the container.
fn device_path(at: &str, device: &Device) -> Result<String> {
    let source = format!("{at}.source");
    if !device.source.starts_with('/') {
        let message = format!("{:?} is not a device", device.source);
        return Err(Error::invalid(source, message)
            .hint("use a path such as /dev/ttyUSB0, or a CDI name such as vendor.com/gpu=0"));
    }
    check::check_absolute_path(&source, &device.source)?;
    if !device.target.is_empty() {
        check::check_absolute_path(&format!("{at}.target"), &device.target)?;
    }
    let mut rest = device.permissions.clone();
    for letter in ["r", "w", "m"] {
        rest = rest.replacen(letter, "", 1);
    }
    if !rest.is_empty() {
        let message = format!(
            "{:?} must consist of r, w and m, each at most once",
            device.permissions
        );
        return Err(Error::invalid(format!("{at}.permissions"), message));
    }
    let target = if device.target.is_empty() {
        &device.source
    } else {
        &device.target
    };
    Ok(check::clean_path(target))
}

/// Whether `text` is a CDI device name: `vendor.com/class=name`.
pub(super) fn is_cdi_name(text: &str) -> bool {
    // A missing part is empty, which no word is.
    let (kind, name) = text.split_once('=').unwrap_or_default();
    let (vendor, class) = kind.split_once('/').unwrap_or_default();
    let word = |word: &str, inner: &str| {
        word.starts_with(|c: char| c.is_ascii_alphanumeric())
            && word.ends_with(|c: char| c.is_ascii_alphanumeric())
            && word
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || inner.contains(c))
    };
    word(vendor, "_-.") && word(class, "_-") && word(name, "_-.:")
}

fn validate_privileges(field: &str, privileges: &Privileges) -> Result<()> {
    if let Some(wanted) = &privileges.seccomp {
        let at = format!("{field}.seccomp.mode");
        let mode: seccomp::Mode = check::parse_enum(&at, wanted.mode)?;
        validate_seccomp_profile(field, mode, &wanted.profile)?;
    }
    if let Some(wanted) = &privileges.apparmor {
        check::parse_enum::<app_armor::Mode>(&format!("{field}.apparmor.mode"), wanted.mode)?;
    }
    let Some(label) = &privileges.selinux else {
        return Ok(());
    };
    for (name, value) in [
        ("user", &label.user),
        ("role", &label.role),
        ("type", &label.r#type),
        ("level", &label.level),
    ] {
        if value.is_empty() {
            continue;
        }
        let at = format!("{field}.selinux.{name}");
        check::check_no_whitespace(&at, value)?;
        if label.disable {
            return Err(check::incompatible_field_error(
                &at,
                &format!("{field}.selinux.disable"),
                "cannot be set when labelling is disabled",
            ));
        }
    }
    Ok(())
}

fn validate_seccomp_profile(field: &str, mode: seccomp::Mode, profile: &[u8]) -> Result<()> {
    let at = format!("{field}.seccomp.profile");
    if mode != seccomp::Mode::Custom {
        if profile.is_empty() {
            return Ok(());
        }
        return Err(check::incompatible_field_error(
            &at,
            &format!("{field}.seccomp.mode"),
            "requires the custom seccomp mode",
        ));
    }
    check::check_max_count(&at, "bytes", profile.len(), SECCOMP_BYTES_MAX)?;
    let is_object =
        serde_json::from_slice::<serde_json::Value>(profile).is_ok_and(|value| value.is_object());
    if is_object {
        return Ok(());
    }
    Err(Error::invalid(at, "is not a JSON object").hint(
        "use the contents of a seccomp profile, as for docker run --security-opt seccomp=FILE",
    ))
}
