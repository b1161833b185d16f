//! Details of one service that are too large for the stream: its settings and their revisions, its
//! past tasks, and a job's runs.

use std::cmp::Reverse;

use serde_json::{Value, json};
use skep_client::{Client, filter_term};
use skep_docker::json::ServiceSpec as SpecJson;
use skep_proto::Result;
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{JobRun, Service, ServiceSpec, Task};

use super::calls::ObjectRef;
use super::view::MS;

/// Maximum past tasks returned; the oldest are left out.
const PAST_TASKS_MAX: usize = 500;

/// Returns a service's revisions, newest first, each in the form of `skep service inspect`.
pub(super) async fn fetch_revisions(client: &Client, of: &ObjectRef) -> Result<Value> {
    let service = client.service(&of.of).await?;
    let revisions = list_revisions(&service).into_iter();
    let revisions =
        revisions.map(|(kind, spec)| json!({ "kind": kind, "spec": SpecJson::from(&spec) }));
    Ok(revisions.collect())
}

/// Returns the current spec, the previous one, and then the older task templates that are still
/// kept. A template gets its other settings from the next newer revision, so that they never differ.
fn list_revisions(service: &Service) -> Vec<(&'static str, ServiceSpec)> {
    let mut newer = service.spec.clone().unwrap_or_default();
    let mut revisions = vec![("current", newer.clone())];
    let mut templates = service.templates.iter().rev().peekable();
    while templates.next_if(|t| t.task == newer.task).is_some() {}
    if let Some(previous) = &service.previous_spec {
        newer = previous.clone();
        revisions.push(("previous", newer.clone()));
    }
    for template in templates {
        if template.task != newer.task {
            newer.task.clone_from(&template.task);
            revisions.push(("template", newer.clone()));
        }
    }
    revisions
}

/// Returns a service's tasks that have ended and a job's runs, both newest first.
pub(super) async fn fetch_task_and_job_history(client: &Client, of: &ObjectRef) -> Result<Value> {
    let service = client.service(&of.of).await?;
    let mut tasks = client
        .tasks(vec![filter_term("service", service.id())])
        .await?;
    tasks.retain(Task::is_terminal);
    tasks.sort_by_key(|task| Reverse(task.status.as_ref().map(|status| status.at_ns)));
    let shown = tasks.iter().take(PAST_TASKS_MAX);
    let schedule = service.schedule_status.as_ref();
    let runs = schedule.iter().flat_map(|status| status.runs.iter().rev());
    Ok(json!({
        "tasks": shown.map(|task| past_task_json(&service, task)).collect::<Vec<_>>(),
        "ended": tasks.len(),
        "runs": runs.map(job_run_json).collect::<Vec<_>>(),
        "next": schedule.map_or(0, |status| status.next_at_ns / MS),
        "missed": schedule.map_or(0, |status| status.missed),
        "skipped": schedule.map_or(0, |status| status.skipped),
    }))
}

fn past_task_json(service: &Service, task: &Task) -> Value {
    let status = task.status.clone().unwrap_or_default();
    let template = service.template(task.template_version);
    let container = template.and_then(|t| t.task.as_ref()?.container.as_ref());
    json!({
        "id": task.id(),
        "service": task.service_id,
        "slot": task.slot,
        "node": task.node_id,
        "state": task.state().word(),
        "ended": status.at_ns / MS,
        "error": status.error,
        "exit": status.container.and_then(|c| c.exit_code),
        "image": container.map_or("", |c| c.image.as_str()),
    })
}

fn job_run_json(run: &JobRun) -> Value {
    json!({
        "number": run.iteration,
        "scheduled": run.planned_at_ns != 0,
        "started": run.started_at_ns / MS,
        "ended": run.ended_at_ns / MS,
        "succeeded": run.succeeded,
        "completed": run.completed,
        "failed": run.failed,
    })
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{TaskSpec, Template};

    use super::*;

    #[test]
    fn each_task_template_is_one_revision() {
        let task = |force_update| {
            Some(TaskSpec {
                force_update,
                ..TaskSpec::default()
            })
        };
        let spec = |number| ServiceSpec {
            task: task(number),
            ..ServiceSpec::default()
        };
        let template = |number| Template {
            task: task(number),
            ..Template::default()
        };
        let list = |previous: Option<u64>| {
            let service = Service {
                spec: Some(spec(3)),
                previous_spec: previous.map(spec),
                templates: [1, 2, 3].map(template).into(),
                ..Service::default()
            };
            let revisions = list_revisions(&service).into_iter();
            Vec::from_iter(revisions.map(|(kind, spec)| (kind, spec.task.unwrap().force_update)))
        };
        let (current, oldest) = (("current", 3), ("template", 1));
        assert_eq!(list(Some(2)), [current, ("previous", 2), oldest]);
        assert_eq!(list(None), [current, ("template", 2), oldest]);
        let scaled = [current, ("previous", 3), ("template", 2), oldest];
        assert_eq!(list(Some(3)), scaled);
    }
}
