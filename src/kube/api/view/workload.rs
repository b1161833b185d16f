//! Workloads: what a service is in Kubernetes' API.

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::service_spec::Mode;
use skep_proto::v1::{Concurrency, Service, Task, TaskSpec};

use super::super::history;
use super::super::names;
use super::super::state::State;
use super::super::stored::Record;
use super::{REVISION, format_time, object_without_nulls, rollout, set_metadata, status, template};
use crate::text;

/// Label of a job's pods with its name.
pub(super) const JOB: &str = "batch.kubernetes.io/job-name";

/// A service with its place in Kubernetes' API.
#[derive(Debug)]
pub(in crate::api) struct Workload<'a> {
    pub service: &'a Service,
    pub kind: &'static str,
    pub space: &'a str,
    pub name: &'a str,
    /// The object as it was written, or derived from the service.
    pub record: Record,
}

impl<'a> Workload<'a> {
    /// Returns the workload that a service is.
    pub fn from_service(service: &'a Service) -> Self {
        let (space, name) = names::namespaced_name(service);
        let record = Record::from_service(service).map(|mut record| {
            // Scaled, or given another image, by other clients.
            sync_from_service(&mut record.object, service);
            record
        });
        let record = record.unwrap_or_else(|| Record {
            object: derive_object(service, name),
            ..Record::default()
        });
        let kinds = [
            "Deployment",
            "StatefulSet",
            "DaemonSet",
            "Job",
            "CronJob",
            "Pod",
        ];
        let kind = text(&record.object, "/kind");
        let kind = kinds.into_iter().find(|known| *known == kind);
        Self {
            service,
            kind: kind.unwrap_or(kind_of(service)),
            space,
            name,
            record,
        }
    }

    /// Whether its rollouts are paused.
    pub fn is_paused(&self) -> bool {
        is_paused(&self.record.object)
    }

    /// Returns the pod template.
    pub fn template(&self) -> &Value {
        template_of(&self.record.object)
    }

    /// Returns all task records of the service.
    pub fn tasks<'s>(&self, state: &'s State) -> &'s [Task] {
        let tasks = state.tasks.get(self.service.id());
        tasks.map_or(&[], Vec::as_slice)
    }

    /// Returns the World version at which the service or one of its tasks last changed.
    pub fn version(&self, state: &State) -> u64 {
        let tasks = self
            .tasks(state)
            .iter()
            .map(|task| task.meta().status_version);
        let own = self.service.meta();
        tasks
            .chain([own.status_version, own.version])
            .max()
            .unwrap_or_default()
    }

    /// Returns when the status of an object of `kind` changes next although nothing happens in the swarm:
    /// a pod has been ready for long enough then. Unix ns.
    pub fn next_change(kind: &str, state: &State) -> Option<i64> {
        rollout::next_available_at(kind, state)
    }

    /// Returns the object with its metadata and status.
    pub fn to_object(&self, state: &State) -> Value {
        let meta = self.service.meta();
        let mut object = self.record.desired_object();
        set_metadata(
            &mut object,
            &[
                ("namespace", json!(self.space)),
                ("name", json!(self.name)),
                ("uid", json!(meta.id)),
                ("resourceVersion", json!(self.version(state).to_string())),
                ("generation", json!(meta.version)),
                ("creationTimestamp", format_time(meta.created_at_ns)),
            ],
        );
        if self.kind == "Deployment" {
            let revision = history::current_revision(self);
            let metadata = object
                .pointer_mut("/metadata")
                .and_then(Value::as_object_mut);
            let notes = metadata.map(|m| m.entry("annotations").or_insert_with(|| json!({})));
            if let Some(Value::Object(notes)) = notes {
                notes.insert(REVISION.to_owned(), json!(revision.to_string()));
            }
        }
        if history::rolled_back_update(self).is_some() {
            rollout::touch_last_applied(&mut object);
        }
        fill_defaults(&mut object, self.kind, self.name);
        if let Value::Object(fields) = &mut object {
            fields.insert("status".to_owned(), status::for_workload(self, state));
        }
        object
    }
}

/// Whether a Deployment lets changes of its template wait (`kubectl rollout pause`).
pub(in crate::api) fn is_paused(object: &Value) -> bool {
    object.pointer("/spec/paused") == Some(&json!(true))
}

/// Returns the pod template of an object; a Pod is its own.
pub(in crate::api) fn template_of(object: &Value) -> &Value {
    static NONE: Value = Value::Null;
    let pointer = template_pointer(text(object, "/kind"));
    object.pointer(pointer).unwrap_or(&NONE)
}

/// Returns where objects of a kind have their pod template.
fn template_pointer(kind: &str) -> &'static str {
    match kind {
        "Pod" => "",
        "CronJob" => "/spec/jobTemplate/spec/template",
        _ => "/spec/template",
    }
}

/// Returns the kind that fits a service's mode.
fn kind_of(service: &Service) -> &'static str {
    let spec = service.spec.as_ref();
    match spec.and_then(|spec| spec.mode.as_ref()) {
        Some(Mode::Global(_)) => "DaemonSet",
        Some(Mode::ReplicatedJob(_) | Mode::GlobalJob(_)) => {
            if spec.is_some_and(|spec| spec.schedule.is_some()) {
                "CronJob"
            } else {
                "Job"
            }
        }
        _ => "Deployment",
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

/// Takes over the number of replicas and the images from the service.
fn sync_from_service(object: &mut Value, service: &Service) {
    let has_replicas = matches!(text(object, "/kind"), "Deployment" | "StatefulSet");
    if has_replicas && let Some(Value::Object(spec)) = object.get_mut("spec") {
        spec.insert("replicas".to_owned(), json!(service.replicas()));
    }
    let pointer = template_pointer(text(object, "/kind"));
    let task = service.spec.as_ref().and_then(|spec| spec.task.as_ref());
    if let (Some(template), Some(task)) = (object.pointer_mut(pointer), task) {
        template::sync_images(template, task);
    }
}

/// Builds the object of a service that was not made through Kubernetes' API.
fn derive_object(service: &Service, name: &str) -> Value {
    let spec = service.spec.clone().unwrap_or_default();
    let task: TaskSpec = spec.task.clone().unwrap_or_default();
    let kind = kind_of(service);
    let is_job = matches!(kind, "Job" | "CronJob");
    let template =
        template::from_task_spec(name, &task, if is_job { "OnFailure" } else { "Always" });
    let labels = spec
        .labels
        .iter()
        .filter(|(key, _)| !key.starts_with("com.docker."));
    let labels: serde_json::Map<_, _> = labels.map(|(k, v)| (k.clone(), json!(v))).collect();
    let selector = json!({"matchLabels": {"app": name}});
    let job = || {
        object_without_nulls([
            (
                "completions",
                json!(Some(spec.total_completions()).filter(|n| *n > 0)),
            ),
            (
                "parallelism",
                json!(Some(spec.max_concurrent()).filter(|n| *n > 0)),
            ),
            ("template", template.clone()),
        ])
    };
    let (version, own) = match (kind, &spec.schedule) {
        ("CronJob", Some(schedule)) => {
            let zone = Some(&schedule.timezone).filter(|zone| !zone.is_empty());
            let own = object_without_nulls([
                ("schedule", json!(schedule.cron)),
                ("timeZone", json!(zone)),
                ("suspend", json!(schedule.suspended)),
                (
                    "concurrencyPolicy",
                    json!(match schedule.concurrency() {
                        Concurrency::Forbid => "Forbid",
                        Concurrency::Replace => "Replace",
                        Concurrency::Allow => "Allow",
                    }),
                ),
                ("jobTemplate", json!({"spec": job()})),
            ]);
            ("batch/v1", own)
        }
        ("Job" | "CronJob", _) => ("batch/v1", job()),
        ("DaemonSet", _) => (
            "apps/v1",
            json!({"selector": selector, "template": template}),
        ),
        _ => {
            let replicas = service.replicas();
            let own = json!({"replicas": replicas, "selector": selector, "template": template});
            ("apps/v1", own)
        }
    };
    json!({
        "apiVersion": version,
        "kind": kind,
        "metadata": {"name": name, "labels": labels},
        "spec": own,
    })
}
