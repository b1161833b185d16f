//! Security options of a container.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;
use skep_proto::names::NamedEnum;
use skep_proto::v1::{self, app_armor, seccomp};

use super::ConversionError;

json_objects! {
    /// Security options of a container. The first two fields are null if they are unset.
    pub(crate) struct Privileges from(p: &v1::Privileges): Deserialize {
        credential_spec: Option<Value> = None,
        #[serde(rename = "SELinuxContext")]
        selinux: Option<SeLinuxContext> = p.selinux.as_ref().map(Into::into),
        #[serde(skip_serializing_if = "Option::is_none")]
        seccomp: Option<Seccomp> = p.seccomp.as_ref().map(Into::into),
        #[serde(skip_serializing_if = "Option::is_none")]
        app_armor: Option<AppArmor> = p.apparmor.as_ref().map(Into::into),
        no_new_privileges: bool,
    }

    struct SeLinuxContext from(label: &v1::SeLinuxContext): Deserialize {
        disable: bool,
        user: String,
        role: String,
        #[serde(rename = "Type")]
        kind: String = label.r#type.clone(),
        level: String,
    }

    #[serde_with::apply(_ => #[serde(skip_serializing_if = "super::is_default")])]
    struct Seccomp from(settings: &v1::Seccomp): Deserialize {
        mode: String = settings.mode().word().into(),
        /// Seccomp profile in base64.
        profile: String = STANDARD.encode(&settings.profile),
    }

    struct AppArmor from(settings: &v1::AppArmor): Deserialize {
        #[serde(skip_serializing_if = "super::is_default")]
        mode: String = settings.mode().word().into(),
    }
}

impl TryFrom<Privileges> for v1::Privileges {
    type Error = ConversionError;

    fn try_from(p: Privileges) -> Result<Self, ConversionError> {
        if p.credential_spec.is_some() {
            return Err(ConversionError::Unsupported("credential specs"));
        }
        let invalid = |what: &str, mode: &str| {
            ConversionError::invalid(format!("invalid {what} mode: {mode:?}"))
        };
        let seccomp = p.seccomp.map(|s| {
            let mode = match s.mode.as_str() {
                "" | "default" => seccomp::Mode::Default,
                "unconfined" => seccomp::Mode::Unconfined,
                "custom" => seccomp::Mode::Custom,
                other => return Err(invalid("seccomp", other)),
            };
            let profile = STANDARD.decode(&s.profile).map_err(|e| {
                ConversionError::invalid(format!("invalid seccomp profile: not valid base64: {e}"))
            })?;
            Ok(v1::Seccomp {
                mode: mode.into(),
                profile,
            })
        });
        let apparmor = p.app_armor.map(|a| match a.mode.as_str() {
            "" | "default" => Ok(app_armor::Mode::Default),
            "disabled" => Ok(app_armor::Mode::Disabled),
            other => Err(invalid("AppArmor", other)),
        });
        Ok(Self {
            selinux: p.selinux.map(|s| v1::SeLinuxContext {
                disable: s.disable,
                user: s.user,
                role: s.role,
                r#type: s.kind,
                level: s.level,
            }),
            seccomp: seccomp.transpose()?,
            apparmor: apparmor
                .transpose()?
                .map(|mode| v1::AppArmor { mode: mode.into() }),
            no_new_privileges: p.no_new_privileges,
        })
    }
}
