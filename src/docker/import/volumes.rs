//! Finds the hosts that have the volumes of a Docker Swarm's services, from where their tasks run or
//! last ran, and the nodes of this swarm that are the same hosts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::Value;
use skep_proto::names::STACK_LABEL;
use skep_proto::objects::Identified;
use skep_proto::template::{self, TemplateContext};
use skep_proto::transport::host_without_port;
use skep_proto::v1::{Mount, MountType, Node, NodeState, Service, ServiceSpec, SwarmVolume};
use skep_proto::volumes::is_shared_storage;
use skep_proto::{Error, Result};

use super::plan::{DockerObjects, find_by_pointer, str_at_pointer};

/// Label of an imported service that would start without its data, with the names of these volumes.
pub const MISSING_LABEL: &str = "io.skep.import.missing-volumes";

/// Refuses to start a service whose volumes the import could not adopt.
pub fn require_adopted_volumes(service: &Service) -> Result<()> {
    let missing = service.label(MISSING_LABEL);
    let Some(volumes) = missing.filter(|_| service.is_stopped()) else {
        return Ok(());
    };
    let name = service.name();
    Err(Error::precondition(format!(
        "service {name} would start without its data: the import could not adopt {volumes}"
    ))
    .hint(format!(
        "run skep import again to see why; to start it anyway: skep service update --label-rm \
         {MISSING_LABEL} {name}"
    )))
}

/// A volume that a service of the Docker Swarm has used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedVolume {
    pub name: String,
    pub service: String,
    pub stack: String,
    /// Whether a task of the Docker Swarm is running with it mounted for writing.
    pub is_written: bool,
    pub step: AdoptionStep,
}

/// Step of the import for a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdoptionStep {
    /// Records that this node has the data.
    Adopt { node_id: String, node: String },
    /// Nothing: this swarm knows the copy, or another service's step adopts it.
    Known,
    /// The service would not get its data, for this reason.
    Obstacle(String),
}

/// The task of the Docker Swarm that used a volume last.
struct LastVolumeUse<'a> {
    spec: &'a ServiceSpec,
    mount: &'a Mount,
    task: &'a Value,
    name: String,
}

/// Returns the volumes of `specs` that have a single copy, with the step for each.
pub fn locate_volumes(
    specs: &[&ServiceSpec],
    there: &DockerObjects,
    tasks: &[Value],
    nodes: &[Node],
    records: &[SwarmVolume],
) -> Vec<UsedVolume> {
    let uses = specs
        .iter()
        .flat_map(|spec| last_volume_uses(spec, there, tasks));
    let mut uses: Vec<LastVolumeUse<'_>> = uses.collect();
    // Where services have used one name on different hosts, a running writer has the data.
    uses.sort_by_key(|used| {
        let rank = (used.spec.is_job(), used.mount.read_only);
        (rank, Reverse(task_recency_key(used.task)))
    });
    let current = records.iter().filter_map(|record| {
        let copy = record.current_copy()?;
        let host = (copy.node_id.as_str(), copy.hostname.as_str());
        Some((record.name.clone(), host))
    });
    let mut current: BTreeMap<String, (&str, &str)> = current.collect();
    let mut found = Vec::new();
    for used in uses {
        let name = &used.name;
        let step = match find_volume_node(&used, there, nodes) {
            Err(why) => AdoptionStep::Obstacle(why),
            Ok(node) => match current.get(name) {
                Some((id, _)) if *id == node.id() => AdoptionStep::Known,
                Some((_, other)) => AdoptionStep::Obstacle(format!(
                    "volume {name} is on {host}, but this swarm uses the one on {other}; to \
                     switch, run skep volume recover --from {host} {name}",
                    host = node.hostname()
                )),
                None => {
                    current.insert(name.clone(), (node.id(), node.hostname()));
                    AdoptionStep::Adopt {
                        node_id: node.id().to_owned(),
                        node: node.hostname().to_owned(),
                    }
                }
            },
        };
        let stack = used.spec.labels.get(STACK_LABEL);
        found.push(UsedVolume {
            service: used.spec.name.clone(),
            stack: stack.cloned().unwrap_or_default(),
            is_written: is_running(used.task) && !used.mount.read_only,
            name: used.name,
            step,
        });
    }
    found.sort_by(|a, b| a.name.cmp(&b.name));
    found
}

/// Returns the last use of each single-copy volume of a service.
fn last_volume_uses<'a>(
    spec: &'a ServiceSpec,
    there: &DockerObjects,
    tasks: &'a [Value],
) -> Vec<LastVolumeUse<'a>> {
    let mut services = there.services.iter();
    let Some(old) =
        services.find(|s| str_at_pointer(s, "/Spec/Name").eq_ignore_ascii_case(&spec.name))
    else {
        return Vec::new();
    };
    let has_started = |task: &&Value| {
        str_at_pointer(task, "/ServiceID") == str_at_pointer(old, "/ID")
            && !str_at_pointer(task, "/Status/ContainerStatus/ContainerID").is_empty()
    };
    let mut tasks: Vec<&Value> = tasks.iter().filter(has_started).collect();
    tasks.sort_by_key(|task| task_recency_key(task));
    let mounts = spec.containers().flat_map(|container| &container.mounts);
    let mut uses = BTreeMap::new();
    for mount in mounts.filter(|mount| is_node_local_volume(spec, mount)) {
        for task in tasks.iter().filter(|task| has_mount(task, &mount.source)) {
            if let Ok(name) =
                template::expand_name(&mount.source, &template_context(spec, old, task))
            {
                let used = LastVolumeUse {
                    spec,
                    mount,
                    task,
                    name: name.clone(),
                };
                uses.insert(name, used);
            }
        }
    }
    uses.into_values().collect()
}

/// Whether the mount is of a named volume whose data is on one host.
fn is_node_local_volume(spec: &ServiceSpec, mount: &Mount) -> bool {
    let has = |words: &[&str]| has_placeholder(mount, words);
    let is_alone = spec.replicas() <= 1 && spec.max_concurrent() <= 1;
    mount.r#type() == MountType::Volume
        && !mount.source.is_empty()
        && !is_shared_storage(&mount.volume_driver, &mount.volume_options)
        && !spec.is_global()
        && !has(&[".Task.ID", ".Task.Name", ".Node"])
        && (is_alone || has(&[".Task.Slot"]))
}

fn has_placeholder(mount: &Mount, words: &[&str]) -> bool {
    template::has_placeholder(&mount.source) && words.iter().any(|word| mount.source.contains(word))
}

fn has_mount(task: &Value, source: &str) -> bool {
    let mounts = task.pointer("/Spec/ContainerSpec/Mounts");
    let mut mounts = mounts.and_then(Value::as_array).into_iter().flatten();
    mounts.any(|mount| str_at_pointer(mount, "/Source") == source)
}

fn template_context(spec: &ServiceSpec, old: &Value, task: &Value) -> TemplateContext {
    TemplateContext {
        service_id: str_at_pointer(old, "/ID").to_owned(),
        service_name: spec.name.clone(),
        service_labels: spec.labels.clone(),
        slot: task_slot(task).to_string(),
        ..TemplateContext::default()
    }
}

fn task_slot(task: &Value) -> u64 {
    task.get("Slot").and_then(Value::as_u64).unwrap_or(0)
}

/// Whether the task runs. One that was replaced because its node is down does not count.
fn is_running(task: &Value) -> bool {
    str_at_pointer(task, "/Status/State") == "running"
        && str_at_pointer(task, "/DesiredState") != "shutdown"
}

fn task_recency_key(task: &Value) -> (bool, &str) {
    (is_running(task), str_at_pointer(task, "/CreatedAt"))
}

/// Returns the node that is the host of the task, or why the service cannot use the volume there.
fn find_volume_node<'a>(
    used: &LastVolumeUse<'_>,
    there: &DockerObjects,
    nodes: &'a [Node],
) -> Result<&'a Node, String> {
    let (name, id) = (&used.name, str_at_pointer(used.task, "/NodeID"));
    let Some(old) = find_by_pointer(&there.nodes, "/ID", id) else {
        return Err(format!(
            "volume {name} is on a host that has left the Docker Swarm"
        ));
    };
    let host = str_at_pointer(old, "/Description/Hostname");
    if has_placeholder(used.mount, &[".Service.ID"]) {
        return Err(format!(
            "volume {name} on {host} is named after the service id, which will change; put the \
             volume's current name in the mount instead of the template"
        ));
    }
    let (slot, replicas) = (task_slot(used.task), used.spec.replicas());
    if has_placeholder(used.mount, &[".Task.Slot"])
        && is_running(used.task)
        && (1..slot).contains(&replicas)
    {
        return Err(format!(
            "volume {name} on {host} belongs to slot {slot}, but the service only has slots 1 to \
             {replicas} in this swarm"
        ));
    }
    node_on_same_host(old, nodes).ok_or_else(|| {
        format!(
            "volume {name} is on {host}, which has not joined this swarm; import again once it has"
        )
    })
}

/// Returns the node of this swarm that is the same host as `old`, a node of the Docker Swarm.
pub fn node_on_same_host<'a>(old: &Value, nodes: &'a [Node]) -> Option<&'a Node> {
    let host = str_at_pointer(old, "/Description/Hostname");
    let manager = host_without_port(str_at_pointer(old, "/ManagerStatus/Addr"));
    let addresses = [str_at_pointer(old, "/Status/Addr"), manager];
    let likeness = |node: &Node| {
        let address = node.addr();
        let is_specific = !["", "0.0.0.0", "127.0.0.1"].contains(&address);
        (
            node.hostname().eq_ignore_ascii_case(host),
            is_specific && addresses.contains(&address),
        )
    };
    let same = nodes.iter().filter(|node| likeness(node) != (false, false));
    same.max_by_key(|node| (likeness(node), node.state() != NodeState::Down))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skep_proto::v1::service_spec::Mode;
    use skep_proto::v1::{
        ContainerSpec, Meta, NodeDescription, NodeStatus, Replicated, TaskSpec, VolumeCopy,
    };

    use super::*;

    fn spec(name: &str, replicas: u64, mount: &str) -> ServiceSpec {
        let container = ContainerSpec {
            mounts: vec![
                skep_compose::parse::parse_mount(&format!("target=/d,source={mount}")).unwrap(),
            ],
            ..ContainerSpec::default()
        };
        ServiceSpec {
            name: name.into(),
            mode: Some(Mode::Replicated(Replicated { replicas })),
            task: Some(TaskSpec {
                container: Some(container),
                ..TaskSpec::default()
            }),
            ..ServiceSpec::default()
        }
    }

    fn task(spec: &ServiceSpec, slot: u64, host: &str, state: &str, day: u8) -> Value {
        let source = &spec.container().unwrap().mounts[0].source;
        let container = if state == "rejected" { "" } else { "c1" };
        json!({
            "ServiceID": spec.name, "Slot": slot, "NodeID": host, "DesiredState": state,
            "CreatedAt": format!("2026-01-0{day}T00:00:00Z"),
            "Spec": {"ContainerSpec": {"Mounts": [{"Source": source}]}},
            "Status": {"State": state, "ContainerStatus": {"ContainerID": container}},
        })
    }

    /// Returns the steps as text. Host `a` has joined under its name, `b` as `bee`, `c` not at all.
    fn steps(specs: &[&ServiceSpec], tasks: &[Value], records: &[SwarmVolume]) -> Vec<String> {
        let old = |(name, addr)| json!({"ID": name, "Description": {"Hostname": name}, "Status": {"Addr": addr}});
        let service = |spec: &&ServiceSpec| json!({"ID": spec.name, "Spec": {"Name": spec.name}});
        let there = DockerObjects {
            services: specs.iter().map(service).collect(),
            nodes: [("a", "10.0.0.1"), ("b", "10.0.0.2"), ("c", "10.0.0.3")]
                .map(old)
                .into(),
            ..DockerObjects::default()
        };
        let nodes = [("A", "10.9.0.1"), ("bee", "10.0.0.2")].map(|(name, addr)| Node {
            meta: Some(Meta {
                id: name.into(),
                ..Meta::default()
            }),
            description: Some(NodeDescription {
                hostname: name.into(),
                ..NodeDescription::default()
            }),
            status: Some(NodeStatus {
                addr: addr.into(),
                ..NodeStatus::default()
            }),
            ..Node::default()
        });
        let found = locate_volumes(specs, &there, tasks, &nodes, records).into_iter();
        let line = |used: UsedVolume| match used.step {
            AdoptionStep::Adopt { node, .. } => format!("{} on {node}", used.name),
            AdoptionStep::Known => format!("{} known", used.name),
            AdoptionStep::Obstacle(why) => format!("{}: {why}", used.service),
        };
        found.map(line).collect()
    }

    #[test]
    fn volume_is_adopted_where_its_slot_last_ran() {
        let db = spec("db", 3, "db-{{.Task.Slot}}");
        let tasks = [
            task(&db, 1, "a", "running", 1),
            task(&db, 1, "b", "failed", 2),
            task(&db, 2, "a", "shutdown", 1),
            task(&db, 2, "b", "shutdown", 2),
            task(&db, 2, "a", "rejected", 3),
            task(&db, 3, "c", "running", 1),
            task(&db, 5, "a", "running", 1),
        ];
        let steps = steps(&[&db], &tasks, &[]);
        assert_eq!(steps[..2], ["db-1 on A", "db-2 on bee"]);
        assert!(
            steps[2].contains("db-3 is on c, which has not joined"),
            "{steps:?}"
        );
        assert!(steps[3].contains("belongs to slot 5"), "{steps:?}");
    }

    #[test]
    fn volumes_without_a_single_copy_are_not_adopted() {
        for spec in [
            spec("web", 2, "cache"),
            spec("nfs", 1, "share,volume-opt=device=:/export"),
            spec("far", 1, "disk,volume-driver=rbd"),
            spec("tmp", 1, "tmp-{{.Task.ID}}"),
        ] {
            let steps = steps(&[&spec], &[task(&spec, 1, "a", "running", 1)], &[]);
            assert!(steps.is_empty(), "{steps:?}");
        }
    }

    #[test]
    fn a_service_is_not_given_the_copy_of_another_host() {
        let (db, dump) = (spec("db", 1, "data"), spec("dump", 1, "data,ro"));
        let tasks = [
            task(&db, 1, "a", "running", 1),
            task(&dump, 1, "b", "running", 2),
        ];
        let both = steps(&[&dump, &db], &tasks, &[]);
        assert_eq!(both[0], "data on A");
        assert!(
            both[1].starts_with("dump: volume data is on bee, but"),
            "{both:?}"
        );
        let record = SwarmVolume {
            name: "data".into(),
            copies: vec![VolumeCopy {
                node_id: "A".into(),
                ..VolumeCopy::default()
            }],
            ..SwarmVolume::default()
        };
        assert_eq!(steps(&[&db], &tasks, &[record]), ["data known"]);
    }
}
