//! Security options of a container.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skep_proto::v1::{self, app_armor, seccomp};

use super::ConversionError;

/// Security options of a container. The first two fields are null if they are unset.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Privileges {
    credential_spec: Option<Value>,
    #[serde(rename = "SELinuxContext")]
    selinux: Option<SeLinuxContext>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seccomp: Option<Seccomp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    app_armor: Option<AppArmor>,
    no_new_privileges: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SeLinuxContext {
    disable: bool,
    user: String,
    role: String,
    #[serde(rename = "Type")]
    kind: String,
    level: String,
}

#[serde_with::apply(_ => #[serde(skip_serializing_if = "super::is_default")])]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Seccomp {
    mode: String,
    /// Seccomp profile in base64.
    profile: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct AppArmor {
    #[serde(skip_serializing_if = "super::is_default")]
    mode: String,
}

impl From<&v1::Privileges> for Privileges {
    fn from(p: &v1::Privileges) -> Self {
        Self {
            credential_spec: None,
            selinux: p.selinux.as_ref().map(|s| SeLinuxContext {
                disable: s.disable,
                user: s.user.clone(),
                role: s.role.clone(),
                kind: s.r#type.clone(),
                level: s.level.clone(),
            }),
            seccomp: p.seccomp.as_ref().map(|s| Seccomp {
                mode: match s.mode() {
                    seccomp::Mode::Default => "default",
                    seccomp::Mode::Unconfined => "unconfined",
                    seccomp::Mode::Custom => "custom",
                }
                .into(),
                profile: STANDARD.encode(&s.profile),
            }),
            app_armor: p.apparmor.as_ref().map(|a| AppArmor {
                mode: match a.mode() {
                    app_armor::Mode::Default => "default",
                    app_armor::Mode::Disabled => "disabled",
                }
                .into(),
            }),
            no_new_privileges: p.no_new_privileges,
        }
    }
}

impl TryFrom<Privileges> for v1::Privileges {
    type Error = ConversionError;

    fn try_from(p: Privileges) -> Result<Self, ConversionError> {
        if p.credential_spec.is_some() {
            return Err(ConversionError::Unsupported("credential specs"));
        }
        let seccomp = p.seccomp.map(|s| {
            let mode = match s.mode.as_str() {
                "" | "default" => seccomp::Mode::Default,
                "unconfined" => seccomp::Mode::Unconfined,
                "custom" => seccomp::Mode::Custom,
                other => {
                    return Err(ConversionError::invalid(format!(
                        "invalid seccomp mode: {other:?}"
                    )));
                }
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
            other => Err(ConversionError::invalid(format!(
                "invalid AppArmor mode: {other:?}"
            ))),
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
