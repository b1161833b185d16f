//! JSON of a secret, without its data, or of a config, with it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use skep_proto::v1::{self, Meta, Object, object};

use super::mount::Driver;
use super::{ConversionError, Head, View, is_default, none_if_default};

#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct File {
    #[serde(flatten)]
    head: Head,
    spec: FileSpec,
    /// Number of the revision among those of the same name, from 1.
    revision: Option<u64>,
    superseded_by: Option<String>,
}

#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FileSpec {
    name: String,
    labels: BTreeMap<String, String>,
    /// Content in base64; empty when a secret is read.
    #[serde(skip_serializing_if = "is_default")]
    data: String,
    driver: Option<Driver>,
    templating: Option<Driver>,
}

impl TryFrom<FileSpec> for v1::FileSpec {
    type Error = ConversionError;

    fn try_from(spec: FileSpec) -> Result<Self, ConversionError> {
        if spec.driver.is_some_and(|driver| !driver.name.is_empty()) {
            return Err(ConversionError::Unsupported("secret drivers"));
        }
        let data = STANDARD
            .decode(&spec.data)
            .map_err(|e| ConversionError::invalid(format!("illegal base64 data: {e}")))?;
        Ok(Self {
            name: spec.name,
            labels: spec.labels,
            data,
            templating: spec.templating.unwrap_or_default().name,
        })
    }
}

impl File {
    /// Converts a secret or a config for `inspect`; `None` for any other object.
    pub fn from_object(object: &Object) -> Option<Self> {
        Self::new(object, View::Inspect)
    }

    /// Converts a secret or a config; `None` for any other object.
    pub fn new(object: &Object, view: View) -> Option<Self> {
        let (meta, spec, data, revision, next) = match object.object.as_ref()? {
            object::Object::Secret(secret) => {
                let next = &secret.superseded_by;
                (&secret.meta, &secret.spec, &[][..], secret.revision, next)
            }
            object::Object::Config(config) => {
                let data = config.spec.as_ref().map_or(&[][..], |spec| &spec.data);
                let next = &config.superseded_by;
                (&config.meta, &config.spec, data, config.revision, next)
            }
            _ => return None,
        };
        let spec = spec.clone().unwrap_or_default();
        Some(Self {
            head: Head::new(meta.as_ref().unwrap_or(&Meta::default()), view),
            spec: FileSpec {
                name: spec.name,
                labels: spec.labels,
                data: STANDARD.encode(data),
                driver: None,
                templating: none_if_default(spec.templating).map(|name| Driver {
                    name,
                    options: BTreeMap::new(),
                }),
            },
            revision: view.omit_in_api(Some(revision)),
            superseded_by: view.omit_in_api(none_if_default(next.clone())),
        })
    }

    pub fn name(&self) -> &str {
        &self.spec.name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_includes_data_and_secret_does_not() {
        let spec = Some(v1::FileSpec {
            name: "a".into(),
            data: b"hunter2".to_vec(),
            templating: "golang".into(),
            ..v1::FileSpec::default()
        });
        let config = v1::Config {
            spec: spec.clone(),
            revision: 2,
            ..v1::Config::default()
        };
        let json = serde_json::to_value(File::from_object(&config.into()).unwrap()).unwrap();
        assert_eq!(json["Spec"]["Data"], "aHVudGVyMg==");
        assert_eq!(json["Spec"]["Templating"]["Name"], "golang");
        assert_eq!(json["Revision"], 2);
        let secret = v1::Secret {
            spec,
            ..v1::Secret::default()
        };
        let json = serde_json::to_value(File::from_object(&secret.into()).unwrap()).unwrap();
        assert_eq!(json["Spec"].get("Data"), None);
    }
}
