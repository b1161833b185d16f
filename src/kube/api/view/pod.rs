//! Pods: the tasks of a workload. A task that has ended is shown for jobs only; the task that
//! replaced it counts as its restart.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Task, TaskState};

use super::super::request::RequestTarget;
use super::super::state::SwarmObjects;
use super::super::workload::Workload;
use super::super::{names, template};
use super::tasks::LastFailureBySlot;
use super::workload::JOB;
use super::{
    DetailLevel, ObjectFilter, claim, container, format_time, owner_references, replicaset, run,
    status_condition,
};
use crate::failure::StatusError;
use crate::json::{null_if_empty, object_without_nulls, set_field};

/// Length of the part of a pod's name that identifies its task.
const CODE_LEN: usize = 7;

/// Passes the wanted pods of some workloads on, ordered by namespace and name, until `take` has enough.
pub(super) fn visit_pods(
    workloads: &[Workload<'_>],
    state: &SwarmObjects,
    wanted: ObjectFilter<'_>,
    take: &mut dyn FnMut(Value) -> ControlFlow<()>,
) {
    let mut pods: Vec<(usize, &str, String, &Task)> = Vec::new();
    for (index, workload) in workloads.iter().enumerate() {
        let own = visible_tasks(workload, state).into_iter();
        pods.extend(own.map(|task| (index, workload.space, task_pod_name(workload, task), task)));
    }
    pods.retain(|(_, space, name, _)| wanted.includes(space, name));
    // Stable, so that the newest task of a name stays before the others.
    pods.sort_by(|a, b| (a.1, &a.2, a.0).cmp(&(b.1, &b.2, b.0)));
    // A new task of a StatefulSet's slot has the name of the one that it replaces.
    pods.dedup_by(|older, newest| (older.0, &older.2) == (newest.0, &newest.2));
    let builders = workloads.iter().map(|workload| PodBuilder {
        workload,
        state,
        detail: wanted.detail,
        templates: BTreeMap::new(),
        failures: LastFailureBySlot::from_tasks(workload.tasks(state)),
    });
    let mut builders: Vec<PodBuilder<'_>> = builders.collect();
    for (index, _, name, task) in pods {
        if let Some(builder) = builders.get_mut(index)
            && take(builder.build(task, name)).is_break()
        {
            return;
        }
    }
}

/// Returns the tasks that are shown, newest first.
fn visible_tasks<'s>(workload: &Workload<'_>, state: &'s SwarmObjects) -> Vec<&'s Task> {
    let all = workload.tasks(state).iter();
    let is_job = workload.service.is_job();
    let mut tasks: Vec<&Task> = all
        .filter(|task| !task.is_terminal() || (is_job && task.desired() != TaskState::Remove))
        .collect();
    tasks.sort_by_key(|task| std::cmp::Reverse((task.is_live(), task.meta().created_at_ns)));
    tasks
}

/// Returns the workload and the task of the pod that a request is about.
pub(in crate::api) fn find_pod<'s>(
    state: &'s SwarmObjects,
    target: &RequestTarget,
) -> Result<(Workload<'s>, &'s Task), StatusError> {
    let workloads = state.services.iter().map(Workload::from_service);
    for workload in workloads.filter(|workload| workload.space == target.space) {
        let mut tasks = visible_tasks(&workload, state).into_iter();
        if let Some(task) = tasks.find(|task| task_pod_name(&workload, task) == target.name) {
            return Ok((workload, task));
        }
    }
    Err(target.not_found_error())
}

/// Returns the name of a task's pod.
pub(super) fn task_pod_name(workload: &Workload<'_>, task: &Task) -> String {
    let code = names::name_suffix_from_id(task.id(), CODE_LEN);
    let owner = workload.name;
    match workload.kind {
        "Pod" => owner.to_owned(),
        "StatefulSet" => format!("{owner}-{}", task.slot.saturating_sub(1)),
        "Deployment" => {
            let hash = replicaset::template_hash(workload.service, task.template_version);
            format!("{owner}-{hash}-{code}")
        }
        "CronJob" => format!("{}-{code}", run::job_name(workload, task.job_iteration)),
        _ => format!("{owner}-{code}"),
    }
}

/// Makes the pods of a workload. They share their templates, which may be large.
struct PodBuilder<'a> {
    workload: &'a Workload<'a>,
    state: &'a SwarmObjects,
    detail: DetailLevel,
    /// By the version that a task was created from.
    templates: BTreeMap<u64, Value>,
    failures: LastFailureBySlot<'a>,
}

impl PodBuilder<'_> {
    fn build(&mut self, task: &Task, name: String) -> Value {
        let (workload, detail) = (self.workload, self.detail);
        let template = self.templates.entry(task.template_version);
        let template = template.or_insert_with(|| {
            let mut template = template_for_task(workload, task);
            if detail == DetailLevel::Row {
                keep_only_table_fields(&mut template);
            }
            template
        });
        let mut template = template.clone();
        let service = workload.service;
        let mut part = |pointer| template.pointer_mut(pointer).map(Value::take);
        let mut labels = part("/metadata/labels").unwrap_or_default();
        let annotations = part("/metadata/annotations").unwrap_or_default();
        let job = match workload.kind {
            "Job" => Some(workload.name.to_owned()),
            "CronJob" => Some(run::job_name(workload, task.job_iteration)),
            _ => None,
        };
        if let Some(job) = &job {
            crate::patch::json_merge_patch(&mut labels, &json!({JOB: job, "job-name": job}));
        }
        let owner = match workload.kind {
            "Pod" => Value::Null,
            "Deployment" => {
                let hash = replicaset::template_hash(service, task.template_version);
                replicaset::add_template_hash_label(&mut labels, &hash);
                let name = format!("{}-{hash}", workload.name);
                let id = format!("{}-{}", service.id(), task.template_version);
                owner_references("apps/v1", "ReplicaSet", &name, &id)
            }
            "CronJob" => {
                let run = task.job_iteration;
                let (name, uid) = (run::job_name(workload, run), run::job_uid(workload, run));
                owner_references("batch/v1", "Job", &name, &uid)
            }
            kind if service.is_job() => {
                owner_references("batch/v1", kind, workload.name, service.id())
            }
            kind => owner_references("apps/v1", kind, workload.name, service.id()),
        };
        let node = self.state.nodes.get(task.node_id.as_str());
        let status = self.status(task, node, &template);
        let spec = template.get_mut("spec").map(Value::take);
        let mut spec = spec.unwrap_or_default();
        if let Some(node) = node {
            set_field(&mut spec, "nodeName", node.hostname());
        }
        if self.detail == DetailLevel::Whole {
            claim::add_claims_to_pod(&mut spec, workload, &name);
        }
        let going = (!task.should_run() && !task.is_terminal())
            .then(|| format_time(task.meta().updated_at_ns));
        let version = task.meta().status_version.to_string();
        let metadata = object_without_nulls([
            ("name", Value::String(name)),
            ("namespace", json!(workload.space)),
            ("uid", json!(task.id())),
            ("resourceVersion", Value::String(version)),
            ("creationTimestamp", format_time(task.meta().created_at_ns)),
            ("deletionTimestamp", json!(going)),
            ("labels", labels),
            ("annotations", annotations),
            ("ownerReferences", owner),
        ]);
        // The macro would copy the parts, and there are thousands of pods.
        object_without_nulls([
            ("apiVersion", json!("v1")),
            ("kind", json!("Pod")),
            ("metadata", metadata),
            ("spec", spec),
            ("status", status),
        ])
    }

    fn status(&self, task: &Task, node: Option<&Node>, template: &Value) -> Value {
        let now = task.state();
        let created = task.meta().created_at_ns;
        let since = task.status.as_ref().map_or(created, |status| status.at_ns);
        let main = self.main_container_state(task, since);
        let all = container::container_statuses(task, template, main);
        let phase = match now {
            TaskState::Complete | TaskState::Shutdown => "Succeeded",
            _ if task.is_terminal() => "Failed",
            TaskState::Starting | TaskState::Running => "Running",
            _ => "Pending",
        };
        let is_placed = !task.node_id.is_empty();
        let verdict = task.verdict.as_ref();
        let waits = verdict.map_or("", |verdict| verdict.summary.as_str());
        let reason = if is_placed { "" } else { "Unschedulable" };
        let is_initialized = is_placed && all.is_initialized;
        let conditions = match self.detail {
            DetailLevel::Row => Value::Null,
            DetailLevel::Whole => json!([
                status_condition("PodScheduled", is_placed, reason, waits, since),
                status_condition("Initialized", is_initialized, "", "", since),
                status_condition("ContainersReady", all.are_ready, "", "", since),
                status_condition("Ready", all.are_ready, "", "", since),
            ]),
        };
        let addr = task.addresses.iter().find_map(|own| own.addrs.first());
        let host = node.and_then(|node| Some(node.status.as_ref()?.addr.as_str()));
        let if_placed = |value: Value| if is_placed { value } else { Value::Null };
        object_without_nulls([
            ("phase", json!(phase)),
            ("conditions", conditions),
            ("podIP", json!(addr)),
            ("podIPs", json!(addr.map(|ip| json!([{ "ip": ip }])))),
            ("hostIP", json!(host.map(strip_port))),
            ("startTime", if_placed(format_time(created))),
            ("containerStatuses", if_placed(Value::Array(all.containers))),
            ("initContainerStatuses", if_placed(null_if_empty(all.init))),
        ])
    }

    /// Returns the state of the task's main container, with the reason why it does not run.
    fn main_container_state(&self, task: &Task, since: i64) -> Value {
        if [TaskState::Starting, TaskState::Running].contains(&task.state()) {
            return json!({"running": {"startedAt": format_time(since)}});
        }
        let status = task.status.clone().unwrap_or_default();
        if task.is_terminal() {
            let (code, reason) =
                container::exit_code_and_reason(task.state(), status.container.as_ref());
            return json!({"terminated": {
                "exitCode": code,
                "reason": reason,
                "message": status.error,
                "startedAt": format_time(task.meta().created_at_ns),
                "finishedAt": format_time(since),
            }});
        }
        // The task that this one replaces knows what went wrong.
        let (reason, message) = match self.failures.previous_error(task) {
            Some(error) if error.to_lowercase().contains("image") => ("ImagePullBackOff", error),
            Some(error) => ("CrashLoopBackOff", error),
            None => ("ContainerCreating", status.message.as_str()),
        };
        json!({"waiting": {"reason": reason, "message": message}})
    }
}

/// Returns the template that the task was created from.
fn template_for_task(workload: &Workload<'_>, task: &Task) -> Value {
    let mut template = workload.template().clone();
    if task.template_version != workload.service.template_version {
        let of_task = workload.service.template(task.template_version);
        if let Some(spec) = of_task.and_then(|template| template.task.as_ref()) {
            template::copy_images_from_task(&mut template, spec);
        }
    }
    template
}

/// Removes from a template what no column shows.
fn keep_only_table_fields(template: &mut Value) {
    let Some(Value::Object(spec)) = template.get_mut("spec") else {
        return;
    };
    spec.retain(|name, value| match (name.as_str(), value) {
        ("containers" | "initContainers", Value::Array(containers)) => {
            for fields in containers.iter_mut().filter_map(Value::as_object_mut) {
                fields
                    .retain(|name, _| ["name", "image", "restartPolicy"].contains(&name.as_str()));
            }
            true
        }
        _ => false,
    });
}

/// Returns an address without its port, if it has one.
pub(super) fn strip_port(addr: &str) -> &str {
    match addr.parse::<std::net::SocketAddr>() {
        Ok(_) => addr
            .rsplit_once(':')
            .map_or(addr, |(ip, _)| ip.trim_matches(['[', ']'])),
        Err(_) => addr,
    }
}
