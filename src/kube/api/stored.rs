//! Objects as their authors wrote them.
//!
//! A workload is kept in a label of its service. Every other object is the content of a config that
//! the lists of `skep` and Docker leave out.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Map, Value, json};

use crate::text;
use skep_client::{Client, term};
pub(super) use skep_proto::names::KUBE_OBJECT_LABEL as OBJECT;
use skep_proto::names::{KUBE_LABEL, KUBE_NAME_LABEL, KUBE_SPACE_LABEL};
use skep_proto::objects::{Identified, SecretOrConfig};
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    Config, CreateFile, FileSpec, Kind, Meta, RemoveFile, Service, UpdateFile, object,
};
use skep_proto::{Code, Error, Result};

use super::history::History;
use super::view::template_of;
use crate::import::claim::Sources;

/// Kinds of kept objects that change how workloads run.
pub(super) const EFFECTIVE: &[&str] = &[
    "Service",
    "ConfigMap",
    "Secret",
    "HorizontalPodAutoscaler",
    "PodDisruptionBudget",
];
/// Label of a config with [`Record::volumes`]: lists have the labels, but not the content.
const VOLUMES_LABEL: &str = "io.skep.kubernetes.volumes";
/// Maximum concurrent reads of configs.
const READS_MAX: usize = 16;

/// An object, and what each manager of fields applied last.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Record {
    pub object: Value,
    /// By the manager's name, for server-side apply.
    pub applied: Map<String, Value>,
    /// Earlier templates of a workload.
    pub history: History,
    /// Template that a paused Deployment gets when it is resumed; null if none waits.
    pub waiting: Value,
    /// Volumes of a claim, or of the claims of a template.
    pub volumes: Sources,
}

impl Record {
    /// Parses a stored record; `None` if it is not one.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut stored: Value = serde_json::from_slice(text).ok()?;
        let history = History::parse(&stored);
        let fields = stored.as_object_mut()?;
        let object = fields.remove("object")?;
        let applied = match fields.remove("applied") {
            Some(Value::Object(applied)) => applied,
            _ => Map::new(),
        };
        Some(Self {
            object,
            applied,
            history,
            waiting: fields.remove("waiting").unwrap_or_default(),
            volumes: Sources::new(),
        })
    }

    /// Returns the object as its users want it, also if its pods are still of another template.
    pub fn desired_object(&self) -> Value {
        let mut object = self.object.clone();
        if let (false, Some(template)) =
            (self.waiting.is_null(), object.pointer_mut("/spec/template"))
        {
            template.clone_from(&self.waiting);
        }
        object
    }

    /// Returns the record of a service; `None` if it was not made through Kubernetes' API.
    pub fn from_service(service: &Service) -> Option<Self> {
        let label = service.spec.as_ref()?.labels.get(OBJECT)?;
        Self::parse(label.as_bytes())
    }

    /// Returns the stored form.
    pub fn serialize(&self) -> String {
        let mut stored = json!({ "object": self.object });
        if let (Value::Object(fields), false) = (&mut stored, self.applied.is_empty()) {
            fields.insert("applied".to_owned(), Value::Object(self.applied.clone()));
        }
        if let (Value::Object(fields), false) = (&mut stored, self.waiting.is_null()) {
            fields.insert("waiting".to_owned(), self.waiting.clone());
        }
        self.history.write_to(&mut stored);
        stored.to_string()
    }
}

/// An object with a config of its own.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StoredObject {
    pub meta: Meta,
    pub record: Record,
}

/// Returns the name of an object's config. A hash, because names of configs are shorter.
fn config_name(kind: &str, space: &str, name: &str) -> String {
    let whole = format!("{kind}/{space}/{name}");
    let hash = ring::digest::digest(&ring::digest::SHA256, whole.as_bytes());
    let hash = hash
        .as_ref()
        .iter()
        .take(20)
        .map(|byte| format!("{byte:02x}"));
    format!("kubernetes.{}", hash.collect::<String>())
}

/// Returns the labels of an object's config.
pub(super) fn config_labels(kind: &str, space: &str, name: &str) -> BTreeMap<String, String> {
    let labels = [
        (KUBE_LABEL, kind),
        (KUBE_SPACE_LABEL, space),
        (KUBE_NAME_LABEL, name),
    ];
    labels
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
}

/// Lists the configs of kept objects, without their content.
async fn list_configs(
    client: &Client,
    kind: Option<&str>,
    space: Option<&str>,
) -> Result<Vec<Config>> {
    let kind = match kind {
        Some(kind) => format!("{KUBE_LABEL}={kind}"),
        None => KUBE_LABEL.to_owned(),
    };
    let mut filters = vec![term("label", &kind)];
    filters.extend(space.map(|space| term("label", &format!("{KUBE_SPACE_LABEL}={space}"))));
    let listed = client.list(Kind::Config, filters).await?.into_iter();
    let configs = listed.filter_map(|found| match found.object {
        Some(object::Object::Config(config)) => Some(config),
        _ => None,
    });
    Ok(configs.collect())
}

/// Reads the objects of listed configs.
async fn read_configs(
    client: &Client,
    listed: impl Iterator<Item = Config>,
) -> Result<Vec<StoredObject>> {
    let read = listed.map(|config| async move { read_config(client, config.id()).await });
    let read = stream::iter(read).buffered(READS_MAX);
    read.try_filter_map(|kept| async move { Ok(kept) })
        .try_collect()
        .await
}

/// Reads the object of a config; `None` if it does not exist, or not any more.
async fn read_config(client: &Client, reference: &str) -> Result<Option<StoredObject>> {
    match client.get(Kind::Config, reference).await {
        Ok(found) => Ok(found.object.and_then(from_config)),
        Err(error) if error.code() == Code::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads the kept objects of one kind, or of all, in one namespace, or in all.
pub(super) async fn list(
    client: &Client,
    kind: Option<&str>,
    space: Option<&str>,
) -> Result<Vec<StoredObject>> {
    let listed = list_configs(client, kind, space).await?;
    read_configs(client, listed.into_iter()).await
}

/// Like [`list`] for one namespace, but of objects other than `whole` there are only the name and the
/// volumes.
pub(super) async fn list_outlines(
    client: &Client,
    kind: &str,
    space: &str,
    whole: &str,
) -> Result<Vec<StoredObject>> {
    let (mut all, mut unread) = (Vec::new(), Vec::new());
    for config in list_configs(client, Some(kind), Some(space)).await? {
        let file = config.file();
        let name = file.labels.get(KUBE_NAME_LABEL);
        match name.filter(|name| *name != whole && file.name == config_name(kind, space, name)) {
            None => unread.push(config),
            Some(name) => all.push(StoredObject {
                meta: config.meta().clone(),
                record: Record {
                    object: json!({"kind": kind, "metadata": {"name": name, "namespace": space}}),
                    volumes: volume_sources(file),
                    ..Record::default()
                },
            }),
        }
    }
    all.extend(read_configs(client, unread.into_iter()).await?);
    Ok(all)
}

fn volume_sources(file: &FileSpec) -> Sources {
    let label = file.labels.get(VOLUMES_LABEL);
    let parsed = label.and_then(|label| serde_json::from_str(label).ok());
    parsed.unwrap_or_default()
}

/// Reads one kept object; `space` is empty for a kind without namespaces.
pub(super) async fn get_object(
    client: &Client,
    kind: &str,
    space: &str,
    name: &str,
) -> Result<Option<StoredObject>> {
    read_config(client, &config_name(kind, space, name)).await
}

/// Reads the objects of a namespace that may concern one of these workloads. Of the others, such as
/// helm's large secrets, there may be many.
pub(super) async fn related_objects(
    client: &Client,
    space: &str,
    workloads: &[&Value],
) -> Result<Vec<Value>> {
    let mut words = BTreeSet::new();
    for workload in workloads {
        collect_strings(template_of(workload), &mut words);
    }
    // They are referred to by their names.
    let named = ["ConfigMap", "Secret"];
    let names = words
        .iter()
        .flat_map(|word| named.map(|kind| config_name(kind, space, word)));
    let names: BTreeSet<String> = names.collect();
    let mut listed = list_configs(client, None, Some(space)).await?;
    listed.retain(|config| {
        let labels = config.spec.as_ref().map(|spec| &spec.labels);
        let kind = labels.and_then(|labels| labels.get(KUBE_LABEL));
        match kind.map_or("", String::as_str) {
            "ConfigMap" | "Secret" => names.contains(config.name()),
            kind => EFFECTIVE.contains(&kind),
        }
    });
    let kept = read_configs(client, listed.into_iter()).await?;
    Ok(kept.into_iter().map(|kept| kept.record.object).collect())
}

/// Collects all texts of a value.
pub(super) fn collect_strings<'a>(value: &'a Value, words: &mut BTreeSet<&'a str>) {
    match value {
        Value::String(text) => drop(words.insert(text)),
        Value::Array(items) => items.iter().for_each(|item| collect_strings(item, words)),
        Value::Object(fields) => fields
            .values()
            .for_each(|field| collect_strings(field, words)),
        _ => {}
    }
}

/// Returns the object that a config holds. Its labels and its name have to agree with it, because the
/// labels decide who may write it, and it is found by the name.
fn from_config(object: object::Object) -> Option<StoredObject> {
    let object::Object::Config(config) = object else {
        return None;
    };
    let file = config.file();
    let mut record = Record::parse(&file.data)?;
    record.volumes = volume_sources(file);
    let is_as_labelled = [
        (KUBE_LABEL, "/kind"),
        (KUBE_SPACE_LABEL, "/metadata/namespace"),
    ]
    .into_iter()
    .all(|(label, field)| {
        file.labels.get(label).map(String::as_str) == Some(text(&record.object, field))
    });
    // Configs of earlier versions have no label with the name.
    let name = file.labels.get(KUBE_NAME_LABEL);
    let own = text(&record.object, "/metadata/name");
    let is_named = name.is_none_or(|name| name == own);
    let space = text(&record.object, "/metadata/namespace");
    let place = config_name(text(&record.object, "/kind"), space, own);
    (is_as_labelled && is_named && config.name() == place).then(|| StoredObject {
        record,
        meta: config.meta().clone(),
    })
}

/// Creates or replaces an object's config; `before` is the version that the change is based on.
pub(super) async fn save(
    client: &Client,
    record: &Record,
    before: Option<&StoredObject>,
) -> Result<Meta> {
    let object = &record.object;
    let kind = text(object, "/kind");
    let space = text(object, "/metadata/namespace");
    let name = text(object, "/metadata/name");
    let mut labels = config_labels(kind, space, name);
    if !record.volumes.is_empty() {
        labels.insert(VOLUMES_LABEL.to_owned(), json!(record.volumes).to_string());
    }
    let spec = FileSpec {
        name: config_name(kind, space, name),
        labels,
        data: record.serialize().into_bytes(),
        ..FileSpec::default()
    };
    let verb = match before {
        None => Verb::CreateFile(CreateFile {
            kind: Kind::Config.into(),
            spec: Some(spec),
        }),
        Some(before) => Verb::UpdateFile(UpdateFile {
            kind: Kind::Config.into(),
            reference: before.meta.id.clone(),
            version: before.meta.version,
            spec: Some(spec),
            keep_services: true,
        }),
    };
    let mut done = client.write(verb).await?;
    let meta = done.object.as_mut().and_then(|object| object.meta_mut());
    meta.cloned()
        .ok_or_else(|| Error::internal("the manager's response contains no object"))
}

/// Removes an object's config.
pub(super) async fn remove(client: &Client, kept: &StoredObject) -> Result<()> {
    let verb = RemoveFile {
        kind: Kind::Config.into(),
        reference: kept.meta.id.clone(),
    };
    client.write(Verb::RemoveFile(verb)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_back_as_they_were_written() {
        let mut record = Record {
            object: json!({"kind": "Service", "metadata": {"name": "web"}}),
            ..Record::default()
        };
        assert_eq!(
            Record::parse(record.serialize().as_bytes()),
            Some(record.clone())
        );
        record
            .applied
            .insert("helm".to_owned(), json!({"spec": {}}));
        record.waiting = json!({"spec": {}});
        assert_eq!(Record::parse(record.serialize().as_bytes()), Some(record));
        assert_eq!(Record::parse(b"{}"), None);
        assert_eq!(Record::parse(b"x"), None);
    }

    #[test]
    fn an_object_under_the_labels_of_another_is_none() {
        let config = |place: &str, space: &str, name: Option<&str>| {
            let record = Record {
                object: json!({"kind": "Secret", "metadata": {"name": "key", "namespace": "bank"}}),
                ..Record::default()
            };
            let labels = [(KUBE_LABEL, "Secret"), (KUBE_SPACE_LABEL, space)];
            let name = name.map(|name| (KUBE_NAME_LABEL, name));
            let labels = labels.into_iter().chain(name);
            let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
            object::Object::Config(Config {
                spec: Some(FileSpec {
                    name: config_name("Secret", "bank", place),
                    labels: labels.collect(),
                    data: record.serialize().into_bytes(),
                    ..FileSpec::default()
                }),
                ..Config::default()
            })
        };
        assert!(from_config(config("key", "bank", Some("key"))).is_some());
        let earlier = from_config(config("key", "bank", None));
        assert!(earlier.is_some(), "of an earlier version");
        assert!(from_config(config("key", "shop", Some("key"))).is_none());
        assert!(from_config(config("key", "bank", Some("tmp-x"))).is_none());
        assert!(from_config(config("other", "bank", Some("key"))).is_none());
    }

    #[test]
    fn the_longest_name_fits_a_config() {
        let name = config_name("Service", &"n".repeat(63), &"s".repeat(253));
        assert!(name.len() <= 64, "{name}");
        assert_ne!(
            config_name("Service", "a", "b"),
            config_name("Secret", "a", "b")
        );
    }
}
