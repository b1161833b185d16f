//! JSON of the swarm's objects for the dashboard: only fields that it shows, because a swarm may
//! have many thousand tasks. Times are in milliseconds, CPUs in whole ones.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use skep_client::CurrentTask;
use skep_docker::json::action_name;
use skep_proto::grants::StackOwned;
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{self, MountType, TaskState};

/// Nanoseconds per millisecond.
pub(super) const MS: i64 = 1_000_000;

fn nano_to_cpus(nano: i64) -> f64 {
    nano as f64 / 1e9
}

/// Node, as the dashboard shows it.
#[derive(Debug, Serialize)]
pub(super) struct Node<'a> {
    id: &'a str,
    name: &'a str,
    role: &'static str,
    leader: bool,
    reach: &'static str,
    state: &'static str,
    availability: &'static str,
    cpus: f64,
    memory: i64,
    addr: &'a str,
    engine: &'a str,
    skep: &'a str,
    os: &'a str,
    arch: &'a str,
    message: &'a str,
    labels: BTreeMap<&'a str, &'a str>,
}

impl<'a> From<&'a v1::Node> for Node<'a> {
    fn from(node: &'a v1::Node) -> Self {
        let description = node.description.as_ref();
        let engine = description.and_then(|d| d.engine.as_ref());
        let platform = description.and_then(|d| d.platform.as_ref());
        let (status, manager) = (node.status.as_ref(), node.manager.as_ref());
        let own_name = node.spec.as_ref().map_or("", |s| s.name.as_str());
        let error = match manager {
            Some(manager) if !manager.problem.is_empty() => manager.problem.as_str(),
            _ => node.engine_error().unwrap_or_default(),
        };
        Self {
            id: node.id(),
            name: match (own_name, node.hostname()) {
                ("", "") => node.id(),
                ("", hostname) => hostname,
                (name, _) => name,
            },
            role: manager.map_or("worker", |_| "manager"),
            leader: manager.is_some_and(|m| m.leader),
            reach: manager.map_or("", |m| m.reachability().word()),
            state: node.state().word(),
            availability: node.availability().word(),
            cpus: nano_to_cpus(node.capacity().nano_cpus),
            memory: node.capacity().memory_bytes,
            addr: status.map_or("", |s| s.addr.as_str()),
            engine: engine.map_or("", |e| e.version.as_str()),
            skep: description.map_or("", |d| d.skep_version.as_str()),
            os: platform.map_or("", |p| p.os.as_str()),
            arch: platform.map_or("", |p| p.architecture.as_str()),
            message: match error {
                "" => status.map_or("", |s| s.message.as_str()),
                error => error,
            },
            labels: node
                .spec
                .iter()
                .flat_map(|s| &s.labels)
                .map(|(key, value)| (key.as_str(), value.as_str()))
                .collect(),
        }
    }
}

/// Service, as the dashboard shows it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Service<'a> {
    id: &'a str,
    name: &'a str,
    stack: &'a str,
    image: &'a str,
    mode: &'static str,
    replicas: u64,
    stopped: bool,
    ports: Vec<Port>,
    networks: Vec<&'a str>,
    /// Names of the volumes that it mounts, which may be templates.
    volumes: BTreeSet<&'a str>,
    limits: ResourceLimits,
    update: Option<UpdateStatusView<'a>>,
    version: u64,
    updated: i64,
    /// Whether the service has a previous spec to roll back to.
    previous: bool,
    schedule: &'a str,
    /// Outcome of a job's newest run: running, succeeded, failed or empty.
    last_run: &'static str,
}

#[derive(Debug, Serialize)]
struct Port {
    published: u32,
    target: u32,
    protocol: &'static str,
    /// Whether it is published through the ingress network, and not only on its task's host.
    ingress: bool,
}

#[derive(Debug, Default, Serialize)]
struct ResourceLimits {
    cpus: f64,
    memory: i64,
}

#[derive(Debug, Serialize)]
struct UpdateStatusView<'a> {
    state: &'static str,
    done: u64,
    slots: u64,
    failures: u64,
    since: i64,
    message: &'a str,
}

impl<'a> From<&'a v1::Service> for Service<'a> {
    fn from(service: &'a v1::Service) -> Self {
        let spec = service.spec.as_ref();
        let task = spec.and_then(|s| s.task.as_ref());
        let limits = task
            .and_then(|t| t.resources.as_ref()?.limits.as_ref())
            .map(|l| ResourceLimits {
                cpus: nano_to_cpus(l.nano_cpus),
                memory: l.memory_bytes,
            });
        let runs = service.schedule_status.as_ref().map(|s| s.runs.as_slice());
        Self {
            id: service.id(),
            name: service.name(),
            stack: service.owner_stack(),
            image: spec
                .and_then(|s| s.container())
                .map_or("", |c| c.image.as_str()),
            mode: spec.map_or("", |s| s.mode_name()),
            replicas: service.replicas(),
            stopped: service.is_stopped(),
            ports: service
                .published_ports()
                .iter()
                .map(|port| Port {
                    published: port.published_port,
                    target: port.target_port,
                    protocol: port.protocol().word(),
                    ingress: port.mode() == v1::PortMode::Ingress,
                })
                .collect(),
            networks: task
                .into_iter()
                .flat_map(|t| &t.networks)
                .map(|n| n.network.as_str())
                .collect(),
            volumes: spec
                .into_iter()
                .flat_map(|s| s.containers())
                .flat_map(|c| &c.mounts)
                .filter(|m| m.r#type() == MountType::Volume && !m.source.is_empty())
                .map(|m| m.source.as_str())
                .collect(),
            limits: limits.unwrap_or_default(),
            update: service
                .update_status
                .as_ref()
                .map(|status| UpdateStatusView {
                    state: status.state().word(),
                    done: status.done,
                    slots: status.slots,
                    failures: status.failures,
                    since: status.started_at_ns / MS,
                    message: &status.message,
                }),
            version: service.meta().version,
            updated: service.meta().updated_at_ns / MS,
            previous: service.previous_spec.is_some(),
            schedule: spec
                .and_then(|s| s.schedule.as_ref())
                .map_or("", |s| s.cron.as_str()),
            last_run: match runs.and_then(<[v1::JobRun]>::last) {
                None => "",
                Some(run) if run.ended_at_ns == 0 => "running",
                Some(run) if run.succeeded => "succeeded",
                Some(_) => "failed",
            },
        }
    }
}

/// Task, as the dashboard shows it.
#[derive(Debug, Serialize)]
pub(super) struct Task<'a> {
    id: &'a str,
    service: &'a str,
    slot: u64,
    node: &'a str,
    state: i32,
    desired: i32,
    since: i64,
    /// The task's own error, or that of the task that it replaces after a failure.
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
    /// Scheduler's reason why the task has no node.
    #[serde(skip_serializing_if = "str::is_empty")]
    waits: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    health: &'a str,
    /// Number of consecutive failed tasks in the slot before this one.
    #[serde(skip_serializing_if = "is_zero")]
    failures: u64,
    cpus: f64,
    memory: i64,
}

impl<'a> Task<'a> {
    pub fn id(&self) -> &'a str {
        self.id
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Returns the current tasks of one service.
pub(super) fn current_tasks(all: &[v1::Task]) -> Vec<Task<'_>> {
    let tasks = skep_client::current_tasks(all);
    tasks.iter().map(task_view).collect()
}

fn task_view<'a>(shown: &CurrentTask<'a>) -> Task<'a> {
    let task = shown.task;
    let status = task.status.as_ref();
    Task {
        id: task.id(),
        service: &task.service_id,
        slot: task.slot,
        node: &task.node_id,
        state: task.state().into(),
        // For the page, a job's task that should complete counts as one that should run.
        desired: if task.should_run() {
            TaskState::Running.into()
        } else {
            task.desired().into()
        },
        since: status.map_or(0, |s| s.at_ns / MS),
        error: shown.error,
        waits: task.verdict.as_ref().map_or("", |v| v.summary.as_str()),
        health: status
            .and_then(|s| s.container.as_ref())
            .map_or("", |c| c.health.as_str()),
        failures: shown.failures,
        cpus: nano_to_cpus(task.reserved_resources().nano_cpus),
        memory: task.reserved_resources().memory_bytes,
    }
}

/// Network, as the dashboard shows it.
#[derive(Debug, Serialize)]
pub(super) struct Network<'a> {
    id: &'a str,
    name: &'a str,
    stack: &'a str,
    subnets: Vec<&'a str>,
    ingress: bool,
    internal: bool,
    attachable: bool,
    encrypted: bool,
    ipv6: bool,
}

impl<'a> From<&'a v1::Network> for Network<'a> {
    fn from(network: &'a v1::Network) -> Self {
        let spec = network.spec.as_ref();
        Self {
            id: network.id(),
            name: network.name(),
            stack: network.owner_stack(),
            subnets: network.subnets.iter().map(|s| s.subnet.as_str()).collect(),
            ingress: network.is_ingress(),
            internal: spec.is_some_and(|s| s.internal),
            attachable: spec.is_some_and(|s| s.attachable),
            encrypted: spec.is_some_and(|s| {
                let option = s.options.get("encrypted");
                option.is_some_and(|value| value != "false")
            }),
            ipv6: spec.is_some_and(|s| s.ipv6),
        }
    }
}

/// Event, as the dashboard shows it.
#[derive(Debug, Serialize)]
pub(super) struct Event<'a> {
    at: i64,
    action: &'static str,
    kind: &'static str,
    id: &'a str,
    version: u64,
    attributes: &'a BTreeMap<String, String>,
}

impl<'a> From<&'a v1::Event> for Event<'a> {
    fn from(event: &'a v1::Event) -> Self {
        Self {
            at: event.at_ns / MS,
            action: action_name(event.action()),
            kind: event.kind().word(),
            id: &event.id,
            version: event.version,
            attributes: &event.attributes,
        }
    }
}

/// Problem of the swarm: a deviation from its desired state.
#[derive(Debug, Serialize)]
pub(super) struct Problem<'a> {
    about: &'a str,
    what: &'a str,
    notes: &'a [String],
}

impl<'a> From<&'a v1::Problem> for Problem<'a> {
    fn from(problem: &'a v1::Problem) -> Self {
        Self {
            about: &problem.about,
            what: &problem.what,
            notes: &problem.notes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_the_json() {
        let event = v1::Event {
            attributes: [("name".to_owned(), "</script>\n\"".to_owned())].into(),
            ..v1::Event::default()
        };
        let text = serde_json::to_string(&Event::from(&event)).unwrap();
        assert!(text.contains(r#""name":"</script>\n\"""#), "{text}");
        assert!(!text.contains('\n'), "a line of the stream: {text}");
    }
}
