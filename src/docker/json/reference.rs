//! References of a container to secrets and configs.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skep_proto::v1;

use super::ConversionError;

/// Name, owner and mode of the file that has a secret or config in the container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct FileTarget {
    name: String,
    #[serde(rename = "UID")]
    uid: String,
    #[serde(rename = "GID")]
    gid: String,
    mode: u32,
}

impl From<&v1::FileReference> for FileTarget {
    fn from(file: &v1::FileReference) -> Self {
        Self {
            name: file.target.clone(),
            uid: file.uid.clone(),
            gid: file.gid.clone(),
            mode: file.mode,
        }
    }
}

impl FileTarget {
    fn into_reference(self, id: String, name: String) -> v1::FileReference {
        v1::FileReference {
            id,
            name,
            target: self.name,
            uid: self.uid,
            gid: self.gid,
            mode: self.mode,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct SecretReference {
    file: Option<FileTarget>,
    #[serde(rename = "SecretID")]
    secret_id: String,
    secret_name: String,
}

impl From<&v1::FileReference> for SecretReference {
    fn from(file: &v1::FileReference) -> Self {
        Self {
            file: Some(file.into()),
            secret_id: file.id.clone(),
            secret_name: file.name.clone(),
        }
    }
}

impl From<SecretReference> for v1::FileReference {
    fn from(secret: SecretReference) -> Self {
        let file = secret.file.unwrap_or_default();
        file.into_reference(secret.secret_id, secret.secret_name)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ConfigReference {
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<FileTarget>,
    #[serde(skip_serializing)]
    runtime: Option<Value>,
    #[serde(rename = "ConfigID")]
    config_id: String,
    config_name: String,
}

impl From<&v1::FileReference> for ConfigReference {
    fn from(file: &v1::FileReference) -> Self {
        Self {
            file: Some(file.into()),
            runtime: None,
            config_id: file.id.clone(),
            config_name: file.name.clone(),
        }
    }
}

impl TryFrom<ConfigReference> for v1::FileReference {
    type Error = ConversionError;

    fn try_from(config: ConfigReference) -> Result<Self, ConversionError> {
        match (config.file, config.runtime) {
            (Some(file), None) => Ok(file.into_reference(config.config_id, config.config_name)),
            (None, None) => Err(ConversionError::invalid(
                "invalid Config: either File or Runtime should be set",
            )),
            (Some(_), Some(_)) => Err(ConversionError::invalid(
                "invalid Config: cannot specify both File and Runtime",
            )),
            (None, Some(_)) => Err(ConversionError::Unsupported("configs as credential specs")),
        }
    }
}
