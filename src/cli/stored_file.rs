//! Secrets and configs in one type.

use skep_client::Client;
use skep_proto::Result;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{FileSpec, FilterTerm, Kind, Meta, Object, UpdateFile, object};

/// A secret or config, as returned by a manager.
#[derive(Debug, Clone, Default)]
pub struct StoredSecretOrConfig {
    /// Id, version and timestamps.
    pub meta: Meta,
    /// Spec as given; without data for a secret.
    pub spec: FileSpec,
}

impl StoredSecretOrConfig {
    /// Lists the secrets or configs that match `filters`.
    pub async fn list(client: &Client, kind: Kind, filters: Vec<FilterTerm>) -> Result<Vec<Self>> {
        let objects = client.list(kind, filters).await?;
        Ok(objects.iter().filter_map(Self::from_object).collect())
    }

    /// Returns the write that replaces this version's spec. With `keep_services`, services keep the
    /// old content until their own update.
    pub fn update_request(&self, kind: Kind, spec: FileSpec, keep_services: bool) -> Verb {
        Verb::UpdateFile(UpdateFile {
            kind: kind.into(),
            reference: self.meta.id.clone(),
            version: self.meta.version,
            spec: Some(spec),
            keep_services,
        })
    }

    /// Returns the object if it is a secret or config, else `None`.
    pub fn from_object(object: &Object) -> Option<Self> {
        let (meta, spec) = match object.object.as_ref()? {
            object::Object::Secret(s) => (&s.meta, &s.spec),
            object::Object::Config(c) => (&c.meta, &c.spec),
            _ => return None,
        };
        Some(Self {
            meta: meta.clone().unwrap_or_default(),
            spec: spec.clone().unwrap_or_default(),
        })
    }
}
