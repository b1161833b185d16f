//! Containers of a pod: their statuses, and which container of a task a name means. The first one
//! of a pod is the main container of its task, and the others are known by the same names.

use serde_json::{Value, json};
use skep_proto::companions;
use skep_proto::objects::Identified;
use skep_proto::v1::{CompanionStatus, ContainerStatus, Task, TaskState, TaskStatus};

use super::super::workload::Workload;
use super::format_time;
use crate::json::{items_at, object_without_nulls};
use crate::str_at;

/// Returns the reference to the container that is called `wanted` in the task's pod; empty: the
/// main one. `None` if there is none of this name.
pub(in crate::api) fn container_reference(
    workload: &Workload<'_>,
    task: &Task,
    wanted: &str,
) -> Option<String> {
    let template = workload.template();
    let named = |list: &str| items_at(template, list).any(|c| str_at(c, "/name") == wanted);
    if ["", str_at(template, "/spec/containers/0/name")].contains(&wanted) {
        return Some(task.id().to_owned());
    }
    let is_there = named("/spec/containers") || named("/spec/initContainers");
    is_there.then(|| companions::format_container_reference(task.id(), wanted))
}

/// Statuses of a pod's containers.
pub(super) struct ContainerStatuses {
    pub containers: Vec<Value>,
    pub init: Vec<Value>,
    /// Whether all init containers have done their part.
    pub is_initialized: bool,
    /// Whether all containers run and are healthy.
    pub are_ready: bool,
}

/// Returns the statuses of all containers of a task. `main` is the state of the main one.
pub(super) fn container_statuses(task: &Task, template: &Value, main: Value) -> ContainerStatuses {
    let none = TaskStatus::default();
    let status = task.status.as_ref().unwrap_or(&none);
    let restarts = task.restarts.as_ref().map_or(0, |r| r.count);
    let own = status.container.as_ref();
    let one = |container: &Value,
               is_ready: bool,
               state: Value,
               own: Option<&ContainerStatus>,
               restarts: u64| {
        object_without_nulls([
            ("name", json!(str_at(container, "/name"))),
            ("image", json!(str_at(container, "/image"))),
            ("imageID", json!("")),
            ("containerID", json!(container_id(own))),
            ("ready", json!(is_ready)),
            ("started", json!(is_ready)),
            ("restartCount", json!(restarts)),
            ("state", state),
        ])
    };
    let companion = |container: &Value, is_init: bool| {
        let own = status.companion(str_at(container, "/name"));
        let is_done = is_init && str_at(container, "/restartPolicy") != "Always";
        let is_ready = own.is_some_and(|own| match own.state() {
            TaskState::Running => !is_done,
            TaskState::Complete => is_done,
            _ => false,
        });
        let state = secondary_container_state(own, !task.is_terminal() && !is_done);
        let restarts = own.map_or(0, |own| own.restarts.into());
        let own = own.and_then(|own| own.container.as_ref());
        (is_ready, one(container, is_ready, state, own, restarts))
    };
    let (init_ready, init): (Vec<bool>, Vec<Value>) = items_at(template, "/spec/initContainers")
        .map(|container| companion(container, true))
        .unzip();
    let is_main_ready = match task.state() {
        TaskState::Running => !task.has_exited(),
        // It waits for the others.
        TaskState::Starting => own.is_some_and(|own| {
            !status.companions.is_empty()
                && own.pid > 0
                && ["", "healthy"].contains(&own.health.as_str())
        }),
        _ => false,
    };
    let mut all = items_at(template, "/spec/containers");
    let first = all.next().map(|container| {
        let status = one(container, is_main_ready, main, own, restarts);
        (is_main_ready, status)
    });
    let others = all.map(|container| companion(container, false));
    let (ready, containers): (Vec<bool>, Vec<Value>) = first.into_iter().chain(others).unzip();
    let has_started = task.state() >= TaskState::Starting && !task.is_terminal();
    ContainerStatuses {
        containers,
        is_initialized: has_started || init_ready.iter().all(|is_ready| *is_ready),
        are_ready: task.state() == TaskState::Running && ready.iter().all(|is_ready| *is_ready),
        init,
    }
}

fn container_id(container: Option<&ContainerStatus>) -> Option<String> {
    let id = &container?.container_id;
    (!id.is_empty()).then(|| format!("docker://{id}"))
}

/// Returns the state of a further container. `will_restart`: it starts again after a failure.
fn secondary_container_state(own: Option<&CompanionStatus>, will_restart: bool) -> Value {
    let Some(own) = own else {
        return json!({"waiting": {"reason": "PodInitializing"}});
    };
    let state = own.state();
    let since = format_time(own.at_ns);
    if [TaskState::Starting, TaskState::Running].contains(&state) {
        return json!({"running": {"startedAt": since}});
    }
    if state < TaskState::Starting {
        return json!({"waiting": {"reason": "PodInitializing", "message": own.message}});
    }
    if will_restart && !own.error.is_empty() {
        return json!({"waiting": {"reason": "CrashLoopBackOff", "message": own.error}});
    }
    let (code, reason) = exit_code_and_reason(state, own.container.as_ref());
    json!({"terminated": {
        "exitCode": code,
        "reason": reason,
        "message": own.error,
        "finishedAt": since,
    }})
}

/// Returns the exit code of a container that has ended in this state, and the reason.
pub(super) fn exit_code_and_reason(
    state: TaskState,
    status: Option<&ContainerStatus>,
) -> (i32, &'static str) {
    let code = status.and_then(|status| status.exit_code);
    match state {
        TaskState::Complete | TaskState::Shutdown => (code.unwrap_or(0), "Completed"),
        _ if status.is_some_and(|status| status.oom_killed) => (code.unwrap_or(1), "OOMKilled"),
        _ => (code.unwrap_or(1), "Error"),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::Service;

    use super::*;

    fn companion(name: &str, state: TaskState, error: &str) -> CompanionStatus {
        CompanionStatus {
            name: name.to_owned(),
            state: state.into(),
            error: error.to_owned(),
            ..CompanionStatus::default()
        }
    }

    fn task(state: TaskState, companions: Vec<CompanionStatus>) -> Task {
        Task {
            status: Some(TaskStatus {
                state: state.into(),
                companions,
                ..TaskStatus::default()
            }),
            ..Task::default()
        }
    }

    fn template() -> Value {
        json!({"spec": {
            "initContainers": [{"name": "prepare"}],
            "containers": [{"name": "web"}, {"name": "proxy"}],
        }})
    }

    #[test]
    fn each_container_reports_its_own_readiness() {
        let done = || companion("prepare", TaskState::Complete, "");
        let running = companion("proxy", TaskState::Running, "");
        let pod = task(TaskState::Running, vec![done(), running]);
        let all = container_statuses(&pod, &template(), json!({}));
        assert!(all.are_ready && all.is_initialized);
        assert_eq!(all.init[0]["state"]["terminated"]["reason"], "Completed");

        // The main container has crashed, and the others still stop.
        let mut crashed = pod;
        let status = crashed.status.get_or_insert_default();
        status.container.get_or_insert_default().exit_code = Some(1);
        assert!(!container_statuses(&crashed, &template(), json!({})).are_ready);

        let failed = companion("proxy", TaskState::Failed, "non-zero exit (1)");
        let pod = task(TaskState::Running, vec![done(), failed]);
        let all = container_statuses(&pod, &template(), json!({}));
        assert_eq!(
            (all.are_ready, &all.containers[0]["ready"]),
            (false, &json!(true))
        );
        let state = &all.containers[1]["state"];
        assert_eq!(state["waiting"]["reason"], "CrashLoopBackOff");

        let busy = companion("prepare", TaskState::Running, "");
        let pod = task(TaskState::Ready, vec![busy]);
        let all = container_statuses(&pod, &template(), json!({}));
        assert!(!all.is_initialized && !all.are_ready);
        assert!(all.init[0]["state"]["running"].is_object());
        let state = &all.containers[1]["state"];
        assert_eq!(state["waiting"]["reason"], "PodInitializing");
    }

    #[test]
    fn the_first_container_is_the_main_one() {
        let service = Service::default();
        let mut workload = Workload::from_service(&service);
        workload.record.object = json!({"kind": "Deployment", "spec": {"template": template()}});
        let find = |name: &str| container_reference(&workload, &Task::default(), name);
        assert_eq!(find("").as_deref(), Some(""));
        assert_eq!(find("web").as_deref(), Some(""));
        assert_eq!(find("proxy").as_deref(), Some("/proxy"));
        assert_eq!(find("prepare").as_deref(), Some("/prepare"));
        assert_eq!(find("other"), None);
    }
}
