//! ReplicaSets: the present revision of a Deployment, and the earlier ones that are known.

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::Service;

use crate::patch;
use super::super::history::{self, Revision};
use super::super::names;
use super::super::state::State;
use super::status::Counts;
use super::workload::Workload;
use super::{REVISION, rollout, template, time};

/// Label with the hash of a template.
const HASH: &str = "pod-template-hash";

/// Returns the hash that names a template.
pub(super) fn hash(service: &Service, template: u64) -> String {
    names::code(&format!("{}/{template}", service.id()), 9)
}

/// Adds the hash to the labels of a template, an object or a selector.
pub(super) fn label(labels: &mut Value, hash: &str) {
    if !labels.is_object() {
        *labels = json!({});
    }
    if let Value::Object(labels) = labels {
        labels.insert(HASH.to_owned(), json!(hash));
    }
}

/// Returns the ReplicaSets of a Deployment; none for another kind.
pub(super) fn objects(workload: &Workload<'_>, state: &State) -> Vec<Value> {
    if workload.kind != "Deployment" {
        return Vec::new();
    }
    history::all(workload, template::follow)
        .iter()
        .map(|revision| one(workload, state, revision))
        .collect()
}

fn one(workload: &Workload<'_>, state: &State, revision: &Revision) -> Value {
    let service = workload.service;
    let (version, template) = (revision.version, revision.template());
    let hash = hash(service, version);
    let all = workload.tasks(state).iter();
    let tasks = all.filter(|task| task.template_version == version);
    let counts = Counts::of(tasks.clone(), version);
    let proven = rollout::proven(workload, state, tasks);
    let (wanted, watched) = if version == service.template_version {
(service.replicas(), rollout::watched(workload, state))
} else {
(u64::try_from(counts.live).unwrap_or_default(), 0)
};
    let mut annotations = revision.annotations().clone();
    patch::merge(
        &mut annotations,
        &json!({REVISION: revision.number.to_string()}),
    );
    let mut labels = template
        .pointer("/metadata/labels")
        .cloned()
        .unwrap_or_default();
    label(&mut labels, &hash);
    let mut template = template.clone();
    patch::merge(&mut template, &json!({"metadata": {"labels": labels}}));
    let selector = workload.record.object.pointer("/spec/selector/matchLabels");
    let mut selector = selector.cloned().unwrap_or_default();
    label(&mut selector, &hash);
    json!({
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {
            "name": format!("{}-{hash}", workload.name),
            "namespace": workload.space,
            "uid": format!("{}-{version}", service.id()),
            "resourceVersion": workload.version(state).to_string(),
            "generation": service.meta().version,
            "creationTimestamp": time(service.meta().created_at_ns),
            "labels": labels,
            "annotations": annotations,
            "ownerReferences": [{
                "apiVersion": "apps/v1",
                "kind": "Deployment",
                "name": workload.name,
                "uid": service.id(),
                "controller": true,
                "blockOwnerDeletion": true,
            }],
        },
        "spec": {"replicas": wanted, "selector": {"matchLabels": selector}, "template": template},
        "status": {
            "observedGeneration": service.meta().version,
            "replicas": counts.live,
            "fullyLabeledReplicas": counts.live,
            "readyReplicas": counts.ready,
            "availableReplicas": proven.saturating_sub(watched),
        },
    })
}
