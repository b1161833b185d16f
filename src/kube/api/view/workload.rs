//! Objects of workloads, with the metadata, defaults and status that clients expect.

use serde_json::{Value, json};
use skep_proto::objects::Identified;

use super::super::history;
use super::super::state::SwarmObjects;
use super::super::workload::{REVISION, Workload};
use super::{format_time, rollout, set_metadata, status};
use crate::json::set_field;
use crate::patch::json_merge_patch;

/// Label of a job's pods with its name.
pub(super) const JOB: &str = "batch.kubernetes.io/job-name";

impl Workload<'_> {
    /// Returns the object with its metadata and status.
    pub fn to_object(&self, state: &SwarmObjects) -> Value {
        let meta = self.service.meta();
        let mut object = self.record.desired_object();
        let metadata = [
            ("namespace", json!(self.space)),
            ("name", json!(self.name)),
            ("uid", json!(meta.id)),
            ("resourceVersion", json!(self.version(state).to_string())),
            ("generation", json!(meta.version)),
            ("creationTimestamp", format_time(meta.created_at_ns)),
        ];
        set_metadata(&mut object, metadata);
        if self.kind == "Deployment" {
            let revision = history::current_revision(self).to_string();
            let patch = json!({"metadata": {"annotations": {REVISION: revision}}});
            json_merge_patch(&mut object, &patch);
        }
        if history::rolled_back_update_status(self).is_some() {
            rollout::alter_last_applied_annotation(&mut object);
        }
        fill_defaults(&mut object, self.kind, self.name);
        set_field(&mut object, "status", status::workload_status(self, state));
        object
    }
}

/// Sets fields that clients expect, and that Kubernetes would set by default.
fn fill_defaults(object: &mut Value, kind: &str, name: &str) {
    let Some(Value::Object(spec)) = object.get_mut("spec") else {
        return;
    };
    if matches!(kind, "Deployment" | "StatefulSet") {
        spec.entry("replicas").or_insert_with(|| json!(1));
    }
    if kind == "Job" {
        spec.entry("selector")
            .or_insert_with(|| json!({"matchLabels": {JOB: name}}));
    }
    let strategy = match kind {
        "Deployment" => "strategy",
        "StatefulSet" | "DaemonSet" => "updateStrategy",
        _ => return,
    };
    let strategy = spec.entry(strategy).or_insert_with(|| json!({}));
    let Value::Object(strategy) = strategy else {
        return;
    };
    let rolling = json!("RollingUpdate");
    let is_rolling = *strategy.entry("type").or_insert_with(|| rolling.clone()) == rolling;
    if kind == "StatefulSet" && is_rolling {
        // Without it, clients do not ask how many pods are updated.
        let rolling = strategy.entry("rollingUpdate").or_insert_with(|| json!({}));
        if let Value::Object(rolling) = rolling {
            rolling.entry("partition").or_insert_with(|| json!(0));
        }
    }
}
