//! Label form of Kubernetes' objects: a workload is a label of its service, and every other object is a
//! config with labels. The APIs use this form, and so does everything that is stored below state level 3.
//! No other module knows these labels.
//!
//! Invariant: conversion loses nothing in either direction, so a manager that holds the typed form has
//! the same state as an older one that holds this form.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::KubeKey;
use crate::names::{KUBE_LABEL, KUBE_NAME_LABEL, KUBE_OBJECT_LABEL, KUBE_SPACE_LABEL};
use crate::v1::write_request::Verb;
use crate::v1::{Config, FileSpec, KubeObject, Object, Service, ServiceSpec, object};

type Labels = BTreeMap<String, String>;

const VOLUMES_LABEL: &str = "io.skep.kubernetes.volumes";

/// Converts an object to the typed form. Objects that are not of Kubernetes' API stay as they are.
pub fn to_typed_form(object: &mut Object) {
    match &mut object.object {
        Some(object::Object::Service(service)) => service_to_typed_form(service),
        Some(object::Object::Config(config)) => {
            if let Some(typed) = take_kube_object(config) {
                *object = typed.into();
            }
        }
        _ => {}
    }
}

/// Converts an object to the label form: the inverse of [`to_typed_form`].
pub fn to_label_form(object: &mut Object) {
    match &mut object.object {
        Some(object::Object::Service(service)) => service_to_label_form(service),
        Some(object::Object::KubeObject(typed)) => *object = kube_object_to_config(typed).into(),
        _ => {}
    }
}

/// Returns the object that a config with these labels stands for; `None` for all other configs.
pub fn kube_key_from_labels(labels: &Labels) -> Option<KubeKey<'_>> {
    let label = |key: &str| labels.get(key).map_or("", String::as_str);
    Some(KubeKey {
        kind: labels.get(KUBE_LABEL)?,
        namespace: label(KUBE_SPACE_LABEL),
        name: label(KUBE_NAME_LABEL),
    })
}

/// Moves the object that a config stands for out of it. Returns `None` and leaves the config as it is
/// if it stands for none.
pub fn take_kube_object(config: &mut Config) -> Option<KubeObject> {
    let spec = config.spec.as_mut()?;
    Some(KubeObject {
        kind: spec.labels.remove(KUBE_LABEL)?,
        namespace: spec.labels.remove(KUBE_SPACE_LABEL),
        name: spec.labels.remove(KUBE_NAME_LABEL),
        volumes: spec.labels.remove(VOLUMES_LABEL),
        record: std::mem::take(&mut spec.data),
        meta: config.meta.take(),
        config: Some(std::mem::take(config)),
    })
}

/// Returns the config that stands for an object.
pub fn kube_object_to_config(object: &KubeObject) -> Config {
    let mut config = to_config_without_data(object);
    let spec = config.spec.get_or_insert_default();
    spec.data.clone_from(&object.record);
    config
}

/// Returns the config that stands for an object, as lists show it.
pub fn to_config_without_data(object: &KubeObject) -> Config {
    let mut config = object.config.clone().unwrap_or_default();
    config.meta.clone_from(&object.meta);
    let labels = [
        (KUBE_LABEL, Some(&object.kind)),
        (KUBE_SPACE_LABEL, object.namespace.as_ref()),
        (KUBE_NAME_LABEL, object.name.as_ref()),
        (VOLUMES_LABEL, object.volumes.as_ref()),
    ];
    let labels = labels.map(|(key, value)| Some((key.to_owned(), value?.clone())));
    let spec = config.spec.get_or_insert_default();
    spec.labels.extend(labels.into_iter().flatten());
    config
}

/// Returns the spec, without name and data, of the config that writes an object.
pub fn config_spec_for_kube_key(key: KubeKey<'_>, volumes: Option<String>) -> FileSpec {
    let object = KubeObject {
        kind: key.kind.to_owned(),
        namespace: Some(key.namespace.to_owned()),
        name: Some(key.name.to_owned()),
        volumes,
        ..KubeObject::default()
    };
    to_config_without_data(&object).spec.unwrap_or_default()
}

/// Objects that a list of configs asks for; `None` selects all kinds or namespaces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KubeObjectSelector<'a> {
    /// Kind of the objects.
    pub kind: Option<&'a str>,
    /// Namespace of the objects.
    pub namespace: Option<&'a str>,
}

impl<'a> KubeObjectSelector<'a> {
    /// Parses the values of label filters; `None` if they ask for no objects of Kubernetes' API.
    pub fn from_filters(filters: &'a [String]) -> Option<Self> {
        let value = |label: &str| {
            let mut pairs = filters.iter().filter_map(|filter| filter.split_once('='));
            let pair = pairs.find(|(key, value)| *key == label && !value.is_empty());
            pair.map(|(_, value)| value)
        };
        let is_requested = filters.iter().any(|filter| filter.starts_with(KUBE_LABEL));
        is_requested.then(|| Self {
            kind: value(KUBE_LABEL),
            namespace: value(KUBE_SPACE_LABEL),
        })
    }

    /// Returns the values of the label filters that list these objects.
    pub fn to_filters(self) -> Vec<String> {
        let kind = self.kind.map(|kind| format!("{KUBE_LABEL}={kind}"));
        let mut filters = vec![kind.unwrap_or_else(|| KUBE_LABEL.to_owned())];
        filters.extend(self.namespace.map(|n| format!("{KUBE_SPACE_LABEL}={n}")));
        filters
    }
}

/// Returns the workload of a spec in either form.
pub fn workload(spec: &ServiceSpec) -> Option<&str> {
    let label = spec.labels.get(KUBE_OBJECT_LABEL);
    label.or(spec.kube_workload.as_ref()).map(String::as_str)
}

/// Sets the workload of a spec that is to be sent, in the form that managers of all versions accept.
pub fn set_workload_label(spec: &mut ServiceSpec, workload: String) {
    spec.labels.insert(KUBE_OBJECT_LABEL.to_owned(), workload);
}

/// Returns the path by which errors name the workload that [`set_workload_label`] sets.
pub fn workload_field_path() -> String {
    format!("labels[{KUBE_OBJECT_LABEL:?}]")
}

/// Whether a service's label with this key holds its workload.
pub fn is_workload_label(key: &str) -> bool {
    key == KUBE_OBJECT_LABEL
}

/// Returns one label of a service, as the APIs show it.
pub fn service_label<'a>(spec: &'a ServiceSpec, key: &str) -> Option<&'a str> {
    if is_workload_label(key) {
        return workload(spec);
    }
    spec.labels.get(key).map(String::as_str)
}

/// Returns all labels of a service, as the APIs show them.
pub fn service_labels(service: &Service) -> Labels {
    let Some(spec) = &service.spec else {
        return Labels::new();
    };
    let mut labels = spec.labels.clone();
    let workload = spec.kube_workload.clone();
    labels.extend(workload.map(|workload| (KUBE_OBJECT_LABEL.to_owned(), workload)));
    labels
}

/// Returns a verb with its service's spec in the typed form.
pub fn verb_to_typed_form(verb: &Verb) -> Cow<'_, Verb> {
    let spec = match verb {
        Verb::CreateService(verb) => verb.spec.as_ref(),
        Verb::UpdateService(verb) => verb.spec.as_ref(),
        _ => None,
    };
    if spec.and_then(workload).is_none() {
        return Cow::Borrowed(verb);
    }
    let mut typed = verb.clone();
    match &mut typed {
        Verb::CreateService(verb) => verb.spec.iter_mut().for_each(spec_to_typed_form),
        Verb::UpdateService(verb) => verb.spec.iter_mut().for_each(spec_to_typed_form),
        _ => {}
    }
    Cow::Owned(typed)
}

/// Converts all specs of a service to the typed form.
pub fn service_to_typed_form(service: &mut Service) {
    service.specs_mut().for_each(spec_to_typed_form);
}

/// Converts all specs of a service to the label form.
pub fn service_to_label_form(service: &mut Service) {
    for spec in service.specs_mut() {
        if let Some(workload) = spec.kube_workload.take() {
            set_workload_label(spec, workload);
        }
    }
}

fn spec_to_typed_form(spec: &mut ServiceSpec) {
    if let Some(workload) = spec.labels.remove(KUBE_OBJECT_LABEL) {
        spec.kube_workload = Some(workload);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Meta;

    fn config(labels: &[(&str, &str)]) -> Object {
        let labels = labels.iter().map(|(k, v)| ((*k).into(), (*v).into()));
        Object::from(Config {
            meta: Some(Meta {
                id: "id".into(),
                version: 7,
                ..Meta::default()
            }),
            spec: Some(FileSpec {
                name: "kubernetes.5f".into(),
                labels: labels.collect(),
                data: b"hunter2".to_vec(),
                templating: "golang".into(),
            }),
            revision: 3,
            superseded_by: "next".into(),
        })
    }

    #[test]
    fn configs_with_any_subset_of_the_labels_survive_a_round_trip() {
        let all = [
            (KUBE_LABEL, "Secret"),
            (KUBE_SPACE_LABEL, ""),
            (KUBE_NAME_LABEL, "key"),
            (VOLUMES_LABEL, "{}"),
            ("tier", "front"),
        ];
        for subset in 0..1 << all.len() {
            let chosen = all.iter().enumerate().filter(|(i, _)| subset >> i & 1 == 1);
            let original = config(&chosen.map(|(_, label)| *label).collect::<Vec<_>>());
            let mut object = original.clone();
            to_typed_form(&mut object);
            let is_typed = matches!(object.object, Some(object::Object::KubeObject(_)));
            assert_eq!(is_typed, subset & 1 == 1);
            assert_eq!((object.kind(), object.id()), (original.kind(), "id"));
            assert!(!is_typed || !format!("{object:?}").contains("io.skep"));
            assert!(!format!("{object:?}").contains("104, 117"), "shows data");
            to_label_form(&mut object);
            assert_eq!(object, original);
        }
    }

    #[test]
    fn every_spec_of_a_service_is_converted() {
        let spec = |workload: &str| {
            let mut spec = ServiceSpec::default();
            set_workload_label(&mut spec, workload.to_owned());
            spec
        };
        let original = Service {
            spec: Some(spec("a")),
            previous_spec: Some(spec("")),
            wording: Some(spec("c").into()),
            previous_wording: Some(spec("d").into()),
            ..Service::default()
        };
        let mut service = original.clone();
        service_to_typed_form(&mut service);
        let is_typed = |s: &mut ServiceSpec| s.labels.is_empty() && s.kube_workload.is_some();
        assert!(service.specs_mut().all(is_typed));
        assert_eq!(service_labels(&service), spec("a").labels);
        service_to_label_form(&mut service);
        assert_eq!(service, original);
    }

    #[test]
    fn selections_survive_a_round_trip() {
        for kind in [None, Some("Secret")] {
            for namespace in [None, Some("shop")] {
                let selection = KubeObjectSelector { kind, namespace };
                let filters = selection.to_filters();
                assert_eq!(KubeObjectSelector::from_filters(&filters), Some(selection));
            }
        }
        assert_eq!(
            KubeObjectSelector::from_filters(&["tier=front".into()]),
            None
        );
    }
}
