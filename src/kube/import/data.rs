//! Contents of ConfigMaps and Secrets, with tracking of unused ones.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skep_compose::import::units;
use skep_proto::{Error, Result};

use super::claim;
use super::types::Data;

/// Maximum length of the name of a secret or config, with its stack's.
const FILE_NAME_LEN_MAX: usize = 64;
/// Number of hex digits that make such a name unique.
const HASH_LEN: usize = 12;

/// Contents of a ConfigMap or Secret, by key.
pub type DataByKey = BTreeMap<String, Vec<u8>>;

/// Whether it is a ConfigMap or a Secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DataObjectKind {
    Config,
    Secret,
}

impl DataObjectKind {
    /// Returns the name of the kind in Kubernetes.
    pub fn kind_name(self) -> &'static str {
        match self {
            Self::Config => "ConfigMap",
            Self::Secret => "Secret",
        }
    }
}

/// All ConfigMaps and Secrets of a manifest.
#[derive(Debug, Default)]
pub struct ConfigMapSecretStore {
    kept: BTreeMap<(DataObjectKind, String), Rc<DataByKey>>,
    used: BTreeSet<(DataObjectKind, String)>,
}

impl ConfigMapSecretStore {
    /// Stores the contents of a ConfigMap or Secret.
    pub fn insert(&mut self, kind: &str, who: &str, data: Data) -> Result<()> {
        let kind = match kind {
            "Secret" => DataObjectKind::Secret,
            _ => DataObjectKind::Config,
        };
        let mut contents = DataByKey::new();
        let is_encoded = kind == DataObjectKind::Secret;
        for (key, value) in data.data {
            let value = if is_encoded {
                decode_base64(who, &key, &value)?
            } else {
                value.as_bytes().to_vec()
            };
            contents.insert(key, value);
        }
        for (key, value) in data.binary_data {
            contents.insert(key.clone(), decode_base64(who, &key, &value)?);
        }
        for (key, value) in data.string_data {
            contents.insert(key, value.as_bytes().to_vec());
        }
        self.kept
            .insert((kind, data.metadata.name.to_string()), Rc::new(contents));
        Ok(())
    }

    /// Returns the contents of a ConfigMap or Secret, and marks it as used.
    pub fn get(&mut self, kind: DataObjectKind, name: &str) -> Option<Rc<DataByKey>> {
        let key = (kind, name.to_owned());
        let found = self.kept.get(&key)?.clone();
        self.used.insert(key);
        Some(found)
    }

    /// Returns the ConfigMaps and Secrets that were never used.
    pub fn unused_objects(&self) -> Vec<String> {
        let unused = self.kept.keys().filter(|key| !self.used.contains(key));
        unused
            .map(|(kind, name)| format!("{} {name}", kind.kind_name()))
            .collect()
    }
}

/// Returns a name for the file of one key that no other key in the namespace gets, or `None` if
/// `OBJECT-KEY` is such a name. `db` with `admin-password` and `db-admin` with `password` both get a
/// hash, so that neither inherits the file that earlier versions shared between them.
pub fn hashed_name_if_ambiguous(space: &str, object: &str, key: &str) -> Option<String> {
    let plain = format!("{object}-{key}");
    // Names of secrets and configs ignore case.
    if plain.matches('-').count() == 1 && units::sanitize_name(&plain) == plain.to_ascii_lowercase()
    {
        return None;
    }
    let hashed = claim::hashed_name(&plain, &[object, key]);
    let (stem, hash) = hashed.split_once('.')?;
    let room = FILE_NAME_LEN_MAX.checked_sub(space.len() + HASH_LEN + "_.".len())?;
    let stem = stem.get(..room).unwrap_or(stem);
    Some(format!("{stem}.{}", hash.get(..HASH_LEN)?))
}

fn decode_base64(who: &str, key: &str, value: &str) -> Result<Vec<u8>> {
    let value: String = value.split_whitespace().collect();
    STANDARD
        .decode(value)
        .map_err(|e| Error::invalid(who, format!("data.{key} is not valid base64: {e}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_keys_share_a_file() {
        let long = "x".repeat(60);
        let objects = ["db", "db-admin", "db.admin", &long];
        let keys = [
            "password",
            "Password",
            "admin-password",
            "admin.password",
            "admin--password",
            &long,
        ];
        let mut names = BTreeSet::new();
        for (object, key) in objects.iter().flat_map(|o| keys.map(|k| (o, k))) {
            let name = hashed_name_if_ambiguous("a-long-namespace", object, key)
                .unwrap_or(format!("{object}-{key}"));
            assert!(
                "a-long-namespace_".len() + name.len() <= FILE_NAME_LEN_MAX,
                "{name}"
            );
            assert!(names.insert(name.to_lowercase()), "{object} {key}");
        }
        assert!(names.contains("db-password") && !names.contains("db-admin-password"));
    }
}
