//! Handles the page's reads and writes, with the same control calls as the command line.

use serde::Deserialize;
use serde_json::{Value, json};
use skep_client::{Client, build_node_update, group_unplaced_tasks};
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    Availability, Explanation, HostCheck, PlanResponse, RestartService, RunService, ScaleService,
    SetStopped, SteerUpdate, Task, UpdateService, Verdict, steer_update,
};
use skep_proto::{Error, Result};

use crate::ui::table::natural_cmp;

/// A change that the page offers.
#[derive(Debug, Deserialize)]
#[serde(tag = "verb", rename_all = "lowercase")]
pub(super) enum RequestedChange {
    Scale {
        service: String,
        replicas: u64,
    },
    Restart {
        service: String,
    },
    Run {
        service: String,
    },
    Stop {
        service: String,
    },
    Start {
        service: String,
    },
    Rollback {
        service: String,
        /// Service version that the dry run was made for; the change is refused for any other.
        version: Option<u64>,
    },
    Pause {
        service: String,
    },
    Resume {
        service: String,
    },
    Promote {
        service: String,
    },
    Abort {
        service: String,
    },
    Availability {
        node: String,
        availability: String,
    },
}

pub(super) async fn build_write_request(client: &Client, change: RequestedChange) -> Result<Verb> {
    use steer_update::Action;
    let steer = |service, action: Action| {
        Verb::SteerUpdate(SteerUpdate {
            service,
            action: action.into(),
        })
    };
    let set_stopped = |service, stopped| Verb::SetStopped(SetStopped { service, stopped });
    Ok(match change {
        RequestedChange::Scale { service, replicas } => {
            Verb::ScaleService(ScaleService { service, replicas })
        }
        RequestedChange::Restart { service } => Verb::RestartService(RestartService { service }),
        RequestedChange::Run { service } => Verb::RunService(RunService { service }),
        RequestedChange::Stop { service } => set_stopped(service, true),
        RequestedChange::Start { service } => set_stopped(service, false),
        RequestedChange::Rollback { service, version } => {
            let version = match version {
                Some(version) => version,
                None => client.service(&service).await?.meta().version,
            };
            Verb::UpdateService(UpdateService {
                service,
                version,
                rollback: true,
                ..UpdateService::default()
            })
        }
        RequestedChange::Pause { service } => steer(service, Action::Pause),
        RequestedChange::Resume { service } => steer(service, Action::Resume),
        RequestedChange::Promote { service } => steer(service, Action::Promote),
        RequestedChange::Abort { service } => steer(service, Action::Abort),
        RequestedChange::Availability { node, availability } => {
            let word = Availability::from_word(&availability).ok_or_else(|| {
                let words = Availability::all_words();
                Error::invalid("availability", format!("must be one of {words}"))
            })?;
            let node = client.node(&node).await?;
            let mut spec = node.spec.clone().unwrap_or_default();
            spec.set_availability(word);
            Verb::UpdateNode(build_node_update(&node, spec))
        }
    })
}

/// Names the fields in warnings by their flags.
fn rewrite_field_names_as_flags(warnings: &[String]) -> Vec<String> {
    let terms = skep_client::terms::Terminology::from_args([]);
    warnings
        .iter()
        .map(|w| terms.translate_warning("", w))
        .collect()
}

/// Applies a change.
pub(super) async fn apply_change(client: &Client, change: RequestedChange) -> Result<Value> {
    let verb = build_write_request(client, change).await?;
    let response = client.write(verb).await?;
    Ok(json!({ "warnings": rewrite_field_names_as_flags(&response.warnings) }))
}

/// Returns the dry run of a change.
pub(super) async fn plan_change(client: &Client, change: RequestedChange) -> Result<Value> {
    let verb = build_write_request(client, change).await?;
    Ok(plan_json(&client.dry_run_write(verb).await?))
}

fn plan_json(plan: &PlanResponse) -> Value {
    let tasks = plan.tasks.iter().map(|task| {
        json!({
            "action": task.action().word(),
            "name": task.name,
            "from": task.from_node,
            "to": task.to_node,
            "reason": task.reason,
        })
    });
    let fields = plan
        .fields
        .iter()
        .map(|field| json!({ "path": field.path, "before": field.before, "after": field.after }));
    let volumes = plan.volumes.iter().map(|volume| {
        json!({
            "name": volume.name,
            "task": volume.task,
            "size": volume.size_bytes,
            "to": volume.to_node,
            "reason": volume.reason,
        })
    });
    let verdicts = plan.verdicts.iter().map(|verdict| &verdict.summary);
    json!({
        "version": plan.service_version,
        "tasks": tasks.collect::<Vec<_>>(),
        "fields": fields.collect::<Vec<_>>(),
        "volumes": volumes.collect::<Vec<_>>(),
        "verdicts": verdicts.collect::<Vec<_>>(),
        "unplaced": plan.unplaced,
        "warnings": rewrite_field_names_as_flags(&plan.warnings),
        "rolling": plan.rolling,
    })
}

/// Reference to an object.
#[derive(Debug, Deserialize)]
pub(super) struct ObjectRef {
    pub of: String,
}

/// Explains why a service's tasks are, or are not, where they should be.
pub(super) async fn explain_service(client: &Client, of: &ObjectRef) -> Result<Value> {
    if of.of.is_empty() {
        return Err(Error::invalid("of", "must not be empty"));
    }
    let explanation = client.explain(&of.of).await?;
    Ok(explanation_json(&explanation))
}

fn explanation_json(explanation: &Explanation) -> Value {
    let mut tasks: Vec<&Task> = explanation.tasks.iter().collect();
    tasks.sort_by(|a, b| natural_cmp(&a.short_name(), &b.short_name()));
    let groups = group_unplaced_tasks(&tasks).into_iter();
    let verdicts = groups.map(|(verdict, tasks)| unplaced_tasks_json(verdict, &tasks));
    json!({
        "headline": explanation.headline,
        "notes": explanation.notes,
        "verdicts": verdicts.collect::<Vec<_>>(),
    })
}

/// Describes tasks that wait for a node for the same reasons.
fn unplaced_tasks_json(verdict: &Verdict, tasks: &[String]) -> Value {
    let refusals = verdict.refusals.iter().map(|refusal| {
        json!({
            "nodes": refusal.nodes,
            "reason": refusal.reason,
            "nearest": refusal.nearest,
            "missing": refusal.missing,
            "remedy": refusal.remedy,
        })
    });
    json!({ "tasks": tasks, "summary": verdict.summary, "refusals": refusals.collect::<Vec<_>>() })
}

/// Returns the hosts' reports on the state of their networks.
pub(super) async fn check_networks(client: &Client) -> Result<Value> {
    let mut hosts = client.check_networks().await?;
    hosts.sort_by(|a, b| natural_cmp(&a.hostname, &b.hostname));
    Ok(json!({ "hosts": hosts.iter().map(host_network_report_json).collect::<Vec<_>>() }))
}

fn host_network_report_json(host: &HostCheck) -> Value {
    let report = host.report.clone().unwrap_or_default();
    json!({
        "name": host.hostname,
        "connected": host.connected,
        "behind": report.revision < host.told_revision,
        "faults": report.faults,
    })
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::TaskState;
    use skep_proto::v1::{Meta, Refusal, TaskStatus};

    use super::*;

    #[test]
    fn change_request_is_parsed_by_its_verb() {
        let read = |text| serde_json::from_str::<RequestedChange>(text);
        let scale = read(r#"{"verb":"scale","service":"web","replicas":5,"version":7}"#);
        assert!(matches!(
            scale,
            Ok(RequestedChange::Scale { replicas: 5, .. })
        ));
        assert!(read(r#"{"verb":"scale","service":"web","replicas":-1}"#).is_err());
        assert!(read(r#"{"verb":"remove","service":"web"}"#).is_err());
        assert!(read("[]").is_err());
    }

    #[test]
    fn pending_tasks_are_grouped_by_reason() {
        let task = |slot, state: TaskState, missing: &str| Task {
            meta: Some(Meta::default()),
            service_name: "web".into(),
            slot,
            status: Some(TaskStatus {
                state: state.into(),
                ..TaskStatus::default()
            }),
            verdict: Some(Verdict {
                summary: "no suitable node".into(),
                refusals: vec![Refusal {
                    nodes: 3,
                    missing: missing.into(),
                    ..Refusal::default()
                }],
                ..Verdict::default()
            }),
            ..Task::default()
        };
        let explanation = Explanation {
            tasks: vec![
                task(10, TaskState::Pending, "1 GiB"),
                task(2, TaskState::Pending, "1 GiB"),
                task(3, TaskState::Pending, "2 GiB"),
                task(1, TaskState::Running, "1 GiB"),
            ],
            ..Explanation::default()
        };
        let why = explanation_json(&explanation);
        let verdicts = why["verdicts"].as_array().unwrap();
        let names: Value = verdicts.iter().map(|v| v["tasks"].clone()).collect();
        assert_eq!(names, json!([["web.2", "web.10"], ["web.3"]]));
    }
}
