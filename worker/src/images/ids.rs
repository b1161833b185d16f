//! Aliases of image ids. A task's image is pinned to the id that one manager's engine has for it,
//! and an engine with another kind of image store has another id for the same image. The map is a
//! cache: a missing entry only causes a new fetch.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bollard::models::ImageInspect;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skep_proto::clock::now_ns;

use super::digest::Digest;
use super::engine;
use super::manifest::ImageDescription;
use crate::engine::Client;
use crate::runtime::Result;

/// Maximum number of ids in the cache; the oldest is evicted first.
const IDS_MAX: usize = 1024;
/// Maximum size of a cached manifest.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct AliasEntry {
    /// The engine's own id of the image.
    engine_id: String,
    /// Copy of the index or manifest with this digest, because engines without the containerd image
    /// store do not keep it, and other nodes ask for it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    document: String,
    noted_at_ns: i64,
}

type AliasTable = BTreeMap<String, AliasEntry>;

/// Cache of the ids of one engine's images, persisted in a file.
#[derive(Debug)]
pub struct ImageIdAliases {
    file: PathBuf,
    table: Mutex<AliasTable>,
}

impl ImageIdAliases {
    /// Loads the cache from `file`; starts with an empty one if it cannot be read.
    pub fn open(file: PathBuf) -> Self {
        let text = std::fs::read(&file).unwrap_or_default();
        let table = serde_json::from_slice(&text).unwrap_or_default();
        Self {
            file,
            table: Mutex::new(table),
        }
    }

    /// Returns the engine's own id of the image `id`, if the engine has it.
    pub async fn local_id(&self, client: &Client, id: &Digest) -> Result<Option<Digest>> {
        if let Some(id) = engine::find_image_id(client, &id.to_string()).await? {
            return Ok(Some(id));
        }
        let key = id.to_string();
        let other = self.table.lock().get(&key).map(|e| e.engine_id.clone());
        match other {
            Some(other) => engine::find_image_id(client, &other).await,
            None => Ok(None),
        }
    }

    /// Whether `id` is one of the ids of an image of the engine.
    pub fn is_alias_of(&self, image: &ImageInspect, id: &str) -> bool {
        let own = image.id.as_deref().unwrap_or_default();
        let in_registry = |digest: &String| digest.rsplit('@').next() == Some(id);
        own == id
            || image.repo_digests.iter().flatten().any(in_registry)
            || self
                .table
                .lock()
                .get(id)
                .is_some_and(|e| e.engine_id == own)
    }

    /// Returns the other ids of the image that the engine calls `engine_id`.
    pub fn other_ids(&self, engine_id: &str) -> Vec<String> {
        let table = self.table.lock();
        let same = table.iter().filter(|(_, e)| e.engine_id == engine_id);
        same.map(|(id, _)| id.clone()).collect()
    }

    /// Returns all known ids of the image `id`, itself included.
    pub fn all_ids(&self, id: &Digest) -> BTreeSet<Digest> {
        let table = self.table.lock();
        let named = table.get(&id.to_string()).map(|e| e.engine_id.clone());
        let engine_id = named.unwrap_or_else(|| id.to_string());
        let same = table.iter().filter(|(_, e)| e.engine_id == engine_id);
        let same = same.filter_map(|(id, _)| Digest::parse(id));
        same.chain(Digest::parse(&engine_id))
            .chain([id.clone()])
            .collect()
    }

    /// Returns the index or manifest with this digest.
    pub fn cached_manifest(&self, digest: &Digest) -> Option<Bytes> {
        let table = self.table.lock();
        let entry = table.get(&digest.to_string())?;
        (!entry.document.is_empty()).then(|| Bytes::from(entry.document.clone()))
    }

    /// Records that the engine has the image as `engine_id`.
    pub fn record_image(&self, image: &ImageDescription, engine_id: &Digest) {
        let manifests = image.manifests.iter().map(|(id, data)| (id, &data[..]));
        let config = image.config.iter().map(|(id, _)| (id, &[][..]));
        let all = manifests.chain(config);
        let others: Vec<_> = all.filter(|(id, _)| *id != engine_id).collect();
        if others.is_empty() {
            return;
        }
        let mut table = self.table.lock();
        for (digest, document) in others {
            let fits = |text: &&str| text.len() <= DOCUMENT_BYTES_MAX;
            let document = str::from_utf8(document).ok().filter(fits);
            let entry = AliasEntry {
                engine_id: engine_id.to_string(),
                document: document.unwrap_or_default().to_owned(),
                noted_at_ns: now_ns(),
            };
            table.insert(digest.to_string(), entry);
        }
        while table.len() > IDS_MAX {
            let oldest = table.iter().min_by_key(|(_, entry)| entry.noted_at_ns);
            let Some(oldest) = oldest.map(|(id, _)| id.clone()) else {
                break;
            };
            table.remove(&oldest);
        }
        let text = serde_json::to_vec(&*table).unwrap_or_default();
        if let Err(error) = std::fs::write(&self.file, text) {
            tracing::warn!(%error, "cannot save image id aliases to disk");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_is_known_by_every_engine_id() {
        let digest = |digit: &str| Digest::parse(&format!("sha256:{}", digit.repeat(64))).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ids.json");
        let [manifest, config, registry] = ["1", "2", "3"].map(digest);
        let described = ImageDescription {
            manifests: vec![(manifest.clone(), Bytes::from_static(b"{}"))],
            config: Some((config.clone(), Bytes::from_static(b"{\"rootfs\": 0}"))),
            ..ImageDescription::default()
        };
        ImageIdAliases::open(file.clone()).record_image(&described, &config);
        let ids = ImageIdAliases::open(file);
        let image = ImageInspect {
            id: Some(config.to_string()),
            repo_digests: Some(vec![format!("r:5000/web@{registry}")]),
            ..ImageInspect::default()
        };
        for id in [&manifest, &config, &registry] {
            assert!(ids.is_alias_of(&image, &id.to_string()));
        }
        assert!(!ids.is_alias_of(&image, &digest("4").to_string()));
        assert_eq!(ids.other_ids(&config.to_string()), [manifest.to_string()]);
        let all = BTreeSet::from([manifest.clone(), config.clone()]);
        assert_eq!(
            (ids.all_ids(&manifest), ids.all_ids(&config)),
            (all.clone(), all)
        );
        assert_eq!(ids.all_ids(&registry).len(), 1);
        assert_eq!(ids.cached_manifest(&manifest).unwrap(), "{}");
        assert_eq!(ids.cached_manifest(&config), None);
    }
}
