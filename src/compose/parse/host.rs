//! Parsers for a container's access to its host: `--device`, `--security-opt`, swap.

use skep_proto::suggest;
use skep_proto::v1::{AppArmor, Device, Privileges, SeLinuxContext, Seccomp, app_armor, seccomp};

use super::{ParseResult, parse_byte_size};
use crate::text;

/// Keys of `--security-opt`.
const SECURITY: &[&str] = &["no-new-privileges", "seccomp", "apparmor", "label"];

/// Parses `/dev/ttyUSB0[:/dev/tty0[:rw]]`, or a CDI name.
pub fn parse_device(text: &str) -> ParseResult<Device> {
    let example = "expected a path such as /dev/ttyUSB0:/dev/tty0:rw, or a CDI name such as \
                   vendor.com/gpu=0";
    if !text.starts_with('/') {
        return match text.split_once('=') {
            Some((kind, name)) if kind.contains('/') && !name.is_empty() => Ok(Device {
                source: text.to_owned(),
                ..Device::default()
            }),
            _ => Err(format!("{text:?} is not a device; {example}")),
        };
    }
    let is_permissions =
        |text: &str| !text.is_empty() && text.chars().all(|c| matches!(c, 'r' | 'w' | 'm'));
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, permissions) = match parts.as_slice() {
        [source] => (*source, "", ""),
        [source, second] if is_permissions(second) => (*source, "", *second),
        [source, target] => (*source, *target, ""),
        [source, target, permissions] => (*source, *target, *permissions),
        _ => return Err(format!("{text:?} has too many parts; {example}")),
    };
    if !target.is_empty() && !target.starts_with('/') {
        return Err(format!(
            "{target:?} is not an absolute container path; {example}"
        ));
    }
    if !permissions.is_empty() && !is_permissions(permissions) {
        return Err(format!(
            "{permissions:?} is not a combination of r, w and m; {example}"
        ));
    }
    Ok(Device {
        source: source.to_owned(),
        target: target.to_owned(),
        permissions: permissions.to_owned(),
    })
}

/// Parsed `--security-opt`: a change to a container's privileges.
#[derive(Debug, Clone, PartialEq)]
pub struct SecurityOption(PrivilegeChange);

#[derive(Debug, Clone, PartialEq)]
enum PrivilegeChange {
    NoNewPrivileges(bool),
    Seccomp(Seccomp),
    AppArmor(AppArmor),
    NoLabel,
    DisableLabel,
    /// SELinux label: its key and value.
    Label(String, String),
}

/// Parses `no-new-privileges`, `seccomp=FILE`, `apparmor=unconfined` or `label=level:s0`.
pub fn parse_security_option(text: &str) -> ParseResult<SecurityOption> {
    let (key, value) = match text.split_once(['=', ':']) {
        Some((key, value)) => (key, Some(value)),
        None => (text, None),
    };
    let change = match (key, value) {
        ("no-new-privileges", None | Some("true")) => PrivilegeChange::NoNewPrivileges(true),
        ("no-new-privileges", Some("false")) => PrivilegeChange::NoNewPrivileges(false),
        ("no-new-privileges", Some(other)) => {
            return Err(format!("{key}: expected true or false, got {other:?}"));
        }
        ("seccomp", Some(value)) => PrivilegeChange::Seccomp(parse_seccomp(value)?),
        ("apparmor", Some(value)) => PrivilegeChange::AppArmor(AppArmor {
            mode: match value {
                "unconfined" => app_armor::Mode::Disabled.into(),
                "" | "default" | "docker-default" => app_armor::Mode::Default.into(),
                _ => {
                    return Err(format!(
                        "apparmor: expected default or unconfined, got {value:?}; services cannot \
                         use a host's profiles"
                    ));
                }
            },
        }),
        ("label", Some("")) => PrivilegeChange::NoLabel,
        ("label", Some("disable")) => PrivilegeChange::DisableLabel,
        ("label", Some(label)) => match label.split_once(':') {
            Some((part @ ("user" | "role" | "type" | "level"), value)) if !value.is_empty() => {
                PrivilegeChange::Label(part.to_owned(), value.to_owned())
            }
            _ => {
                return Err(format!(
                    "label: expected disable, user:USER, role:ROLE, type:TYPE or level:LEVEL, got \
                     {label:?}"
                ));
            }
        },
        (key, None) if SECURITY.contains(&key) => {
            return Err(format!("{key} requires a value, such as {key}=unconfined"));
        }
        (key, _) => return Err(suggest::unknown_name_message("option", key, SECURITY)),
    };
    Ok(SecurityOption(change))
}

fn parse_seccomp(value: &str) -> ParseResult<Seccomp> {
    let (mode, profile) = match value {
        "" | "default" | "builtin" => (seccomp::Mode::Default, Vec::new()),
        "unconfined" => (seccomp::Mode::Unconfined, Vec::new()),
        path => {
            let data = std::fs::read(path).map_err(|e| {
                format!("seccomp: {path}: {e}; expected default, unconfined or a file")
            })?;
            let text = text::decode(data).map_err(|e| format!("seccomp: {path}: {e}"))?;
            // Minifies the profile, because every revision of the service stores it.
            let profile: serde_json::Value = serde_json::from_str(&text)
                .map_err(|e| format!("seccomp: {path} is not valid JSON: {e}"))?;
            (seccomp::Mode::Custom, profile.to_string().into_bytes())
        }
    };
    Ok(Seccomp {
        mode: mode.into(),
        profile,
    })
}

impl SecurityOption {
    /// Changes only the setting that the option is about.
    pub fn apply(&self, privileges: &mut Privileges) {
        match &self.0 {
            PrivilegeChange::NoNewPrivileges(set) => privileges.no_new_privileges = *set,
            PrivilegeChange::Seccomp(seccomp) => privileges.seccomp = Some(seccomp.clone()),
            PrivilegeChange::AppArmor(apparmor) => privileges.apparmor = Some(*apparmor),
            PrivilegeChange::NoLabel => privileges.selinux = None,
            PrivilegeChange::DisableLabel => {
                privileges.selinux.insert(SeLinuxContext::default()).disable = true;
            }
            PrivilegeChange::Label(part, value) => {
                let label = privileges.selinux.get_or_insert_default();
                label.disable = false;
                let place = match part.as_str() {
                    "user" => &mut label.user,
                    "role" => &mut label.role,
                    "type" => &mut label.r#type,
                    _ => &mut label.level,
                };
                place.clone_from(value);
            }
        }
    }
}

/// A number; `None` restores the engine's default.
pub type OptionalLimit = Option<i64>;

/// Parses swap in bytes; -1 for no limit, `default` for the engine's default.
pub fn parse_swap_limit(text: &str) -> ParseResult<OptionalLimit> {
    match text {
        "default" => Ok(None),
        "-1" => Ok(Some(-1)),
        text => parse_byte_size(text)
            .map(Some)
            .map_err(|e| format!("{e}; use -1 for no limit")),
    }
}

/// Parses swappiness, 0 to 100; -1 for the engine's default.
pub fn parse_swappiness(text: &str) -> ParseResult<OptionalLimit> {
    match text.parse::<i64>() {
        Ok(-1) => Ok(None),
        Ok(share @ 0..=100) => Ok(Some(share)),
        _ => Err("expected a number from 0 to 100, or -1 for the engine default".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_a_path_or_a_name() {
        let seen = |text: &str| parse_device(text).map(|d| (d.source, d.target, d.permissions));
        let parts = |a: &str, b: &str, c: &str| Ok((a.to_owned(), b.to_owned(), c.to_owned()));
        assert_eq!(seen("/dev/a"), parts("/dev/a", "", ""));
        assert_eq!(seen("/dev/a:rw"), parts("/dev/a", "", "rw"));
        assert_eq!(seen("/dev/a:/dev/b"), parts("/dev/a", "/dev/b", ""));
        assert_eq!(seen("/dev/a:/dev/b:r"), parts("/dev/a", "/dev/b", "r"));
        assert_eq!(seen("v.com/gpu=0"), parts("v.com/gpu=0", "", ""));
        for text in [
            "",
            "ttyUSB0",
            "gpu=0",
            "/dev/a:b",
            "/dev/a:/b:x",
            "/a:/b:r:w",
        ] {
            assert!(parse_device(text).is_err(), "{text}");
        }
    }

    fn applied(options: &[&str]) -> Privileges {
        let mut privileges = Privileges::default();
        for option in options {
            parse_security_option(option)
                .unwrap()
                .apply(&mut privileges);
        }
        privileges
    }

    #[test]
    fn each_security_option_changes_its_own_part() {
        let made = applied(&[
            "no-new-privileges",
            "seccomp=unconfined",
            "apparmor=unconfined",
            "label=type:svirt_t",
            "label=level:s0:c1",
        ]);
        assert!(made.no_new_privileges);
        assert_eq!(made.seccomp.unwrap().mode(), seccomp::Mode::Unconfined);
        assert_eq!(made.apparmor.unwrap().mode(), app_armor::Mode::Disabled);
        let label = made.selinux.unwrap();
        assert_eq!(
            (label.r#type.as_str(), label.level.as_str()),
            ("svirt_t", "s0:c1")
        );
        let taken_back = applied(&[
            "no-new-privileges:true",
            "no-new-privileges=false",
            "label=user:u",
            "label=",
        ]);
        assert_eq!(taken_back, Privileges::default());
        let disabled = applied(&["label=user:u", "label=disable"]).selinux.unwrap();
        assert!(disabled.disable && disabled.user.is_empty());
    }

    #[test]
    fn a_profile_is_read_from_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("profile.json");
        std::fs::write(&path, "{ \"defaultAction\":\n \"SCMP_ACT_ALLOW\" }\n").unwrap();
        let made = applied(&[&format!("seccomp={}", path.display())])
            .seccomp
            .unwrap();
        assert_eq!(made.mode(), seccomp::Mode::Custom);
        assert_eq!(made.profile, b"{\"defaultAction\":\"SCMP_ACT_ALLOW\"}");
        std::fs::write(&path, "{").unwrap();
        let error = parse_security_option(&format!("seccomp={}", path.display())).unwrap_err();
        assert!(error.contains("profile.json is not valid JSON"), "{error}");
    }

    #[test]
    fn invalid_option_has_a_clear_error() {
        for (text, why) in [
            ("secomp=unconfined", "did you mean seccomp?"),
            ("seccomp", "requires a value"),
            ("seccomp=/nowhere", "/nowhere"),
            ("apparmor=mine", "expected default or unconfined"),
            ("label=colour:red", "expected disable"),
            ("no-new-privileges=maybe", "expected true or false"),
        ] {
            let error = parse_security_option(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn swap_can_be_unlimited_or_engine_default() {
        assert_eq!(parse_swap_limit("-1"), Ok(Some(-1)));
        assert_eq!(parse_swap_limit("64m"), Ok(Some(64 << 20)));
        assert_eq!(parse_swap_limit("default"), Ok(None));
        assert!(parse_swap_limit("-2").is_err());
        assert_eq!(parse_swappiness("60"), Ok(Some(60)));
        assert_eq!(parse_swappiness("-1"), Ok(None));
        assert!(parse_swappiness("101").is_err());
    }
}
