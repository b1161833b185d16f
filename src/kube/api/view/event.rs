//! Events of workloads and of their pods, as `kubectl describe` shows them: derived from the last update
//! and from the present tasks.

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::TaskState;
use skep_proto::v1::update_status::State as Update;

use super::super::names;
use super::super::state::SwarmObjects;
use super::super::workload::Workload;
use super::tasks::LastFailureBySlot;
use super::{format_time, pod};
use crate::str_at;

/// Returns the events of a workload and of its pods.
pub(super) fn list_events(workload: &Workload<'_>, state: &SwarmObjects) -> Vec<Value> {
    let mut events = Vec::from_iter(last_update_event(workload));
    let failures = LastFailureBySlot::from_tasks(workload.tasks(state));
    for task in workload.tasks(state).iter().filter(|task| task.is_live()) {
        let about = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "name": pod::task_pod_name(workload, task),
            "namespace": workload.space,
            "uid": task.id(),
        });
        let version = task.meta().status_version;
        let mut tell = |is_warning: bool, reason: &str, message: &str, at_ns: i64| {
            let event = event_object(&about, version, is_warning, reason, message, at_ns);
            events.push(event);
        };
        let created = task.meta().created_at_ns;
        if let Some(node) = state.nodes.get(task.node_id.as_str()) {
            let message = format!("assigned to node {}", node.hostname());
            tell(false, "Scheduled", &message, created);
        } else if let Some(verdict) = &task.verdict {
            tell(true, "FailedScheduling", &verdict.summary, verdict.at_ns);
        }
        if let Some(error) = failures.previous_error(task) {
            tell(true, "BackOff", error, created);
        }
        let status = task.status.clone().unwrap_or_default();
        if task.state() == TaskState::Running {
            let container = str_at(workload.template(), "/spec/containers/0/name");
            let message = format!("started container {container}");
            tell(false, "Started", &message, status.at_ns);
        }
    }
    events
}

/// Returns the event of the workload's last update.
fn last_update_event(workload: &Workload<'_>) -> Option<Value> {
    let service = workload.service;
    let update = service.update_status.as_ref()?;
    let has_failed = !update.first_failure.is_empty();
    let (reason, is_warning) = match update.state() {
        Update::Updating | Update::Canary => ("Updating", false),
        Update::Completed => ("Updated", false),
        Update::Paused => ("UpdatePaused", !update.by_operator),
        Update::RollbackPaused => ("RollbackPaused", has_failed || !update.by_operator),
        Update::RollbackStarted | Update::RollbackCompleted => ("RolledBack", has_failed),
    };
    let about = json!({
        "apiVersion": str_at(&workload.record.object, "/apiVersion"),
        "kind": workload.kind,
        "name": workload.name,
        "namespace": workload.space,
        "uid": service.id(),
    });
    let at_ns = update.state_since_ns.max(update.started_at_ns);
    let version = service.meta().status_version;
    let event = event_object(&about, version, is_warning, reason, &update.message, at_ns);
    Some(event)
}

/// Returns the event about an object at this version of the World.
fn event_object(
    about: &Value,
    version: u64,
    is_warning: bool,
    reason: &str,
    message: &str,
    at_ns: i64,
) -> Value {
    let get = |pointer| str_at(about, pointer);
    let at = format_time(at_ns);
    let code = names::name_suffix_from_id(&format!("{}{reason}", get("/uid")), 12);
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {
            "name": format!("{}.{code}", get("/name")),
            "namespace": get("/namespace"),
            "uid": code,
            "resourceVersion": version.to_string(),
            "creationTimestamp": at,
        },
        "involvedObject": about,
        "type": if is_warning { "Warning" } else { "Normal" },
        "reason": reason,
        "message": message,
        "source": {"component": "skep"},
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": 1,
    })
}
