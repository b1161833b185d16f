//! Services of the Docker Swarm as they were before any takeover paused them, and the volumes, paths
//! and ports that their containers cannot share with new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use skep_proto::names::STACK_LABEL;
use skep_proto::volumes::is_shared_storage;
use skep_proto::{Code, Error, Result};

use super::pause::PauseRecord;
use super::{READER, array_at_pointer};
use crate::import::plan::{DockerObjects, find_by_pointer, str_at_pointer};

/// The Docker Swarm.
#[derive(Debug, Clone, Default)]
pub struct SourceSwarm {
    /// Objects as they were listed.
    pub objects: DockerObjects,
    pub tasks: Vec<Value>,
    pub services: Vec<SourceService>,
    /// Answer to `GET /swarm`.
    pub settings: Value,
    /// Tasks that stand for standalone containers on attachable networks.
    pub attachments: Vec<Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceActivity {
    /// Has tasks that should run.
    Active,
    /// Paused by a takeover.
    Paused,
    /// A job, or a service without a task that should run. It is never changed, because Docker would
    /// run it again.
    Dormant,
}

/// A resource that an old and a new container must not use at the same time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExclusiveResource {
    Volume {
        name: String,
        is_local: bool,
    },
    /// Path of the host that is mounted for writing.
    Path(String),
    /// Port that is published in host mode.
    Port(u64),
    HostNetwork,
}

impl ExclusiveResource {
    pub fn collides_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Volume { name: a, .. }, Self::Volume { name: b, .. }) => a == b,
            (Self::Path(a), Self::Path(b)) => {
                Path::new(a).starts_with(b) || Path::new(b).starts_with(a)
            }
            _ => self == other,
        }
    }
}

impl std::fmt::Display for ExclusiveResource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Volume { name, .. } => write!(f, "volume {name}"),
            Self::Path(path) => write!(f, "path {path}"),
            Self::Port(port) => write!(f, "host port {port}"),
            Self::HostNetwork => write!(f, "the host's network"),
        }
    }
}

#[derive(Debug, Clone)]
pub struct SourceService {
    pub id: String,
    pub name: String,
    /// Name of its stack, or its own if it has none.
    pub group: String,
    /// Spec in Docker's API, without the changes of a pause.
    pub spec: Value,
    pub record: PauseRecord,
    pub activity: ServiceActivity,
    /// Ids of its networks.
    pub networks: BTreeSet<String>,
    pub claims: Vec<ExclusiveResource>,
    /// Whether it mounts Docker's socket, as proxies do that look up services there.
    pub reads_swarm: bool,
}

impl SourceService {
    fn new(service: &Value, objects: &DockerObjects, tasks: &[Value]) -> Result<Self> {
        let id = str_at_pointer(service, "/ID");
        let spec = service.get("Spec").unwrap_or(&Value::Null);
        let tasks: Vec<&Value> = service_tasks(id, tasks).collect();
        let stored = PauseRecord::from_label(spec)?;
        let activity = match stored {
            Some(_) => ServiceActivity::Paused,
            None if !is_job(spec) && tasks.iter().any(|task| should_run(task)) => {
                ServiceActivity::Active
            }
            None => ServiceActivity::Dormant,
        };
        let mut record = stored.unwrap_or_else(|| PauseRecord::new(spec));
        record.add_tasks(&tasks);
        let attached = array_at_pointer(spec, "/TaskTemplate/Networks")
            .chain(array_at_pointer(spec, "/Networks"));
        let networks: BTreeSet<String> = attached
            .map(|n| str_at_pointer(n, "/Target").to_owned())
            .collect();
        let mounts = array_at_pointer(spec, "/TaskTemplate/ContainerSpec/Mounts");
        let mut claims: Vec<ExclusiveResource> = mounts
            .clone()
            .filter_map(exclusive_resource_for_mount)
            .collect();
        let ports = array_at_pointer(spec, "/EndpointSpec/Ports")
            .filter(|p| str_at_pointer(p, "/PublishMode") == "host");
        let numbers = ports.filter_map(|port| port.get("PublishedPort")?.as_u64());
        claims.extend(numbers.map(ExclusiveResource::Port));
        let is_host = |n: &Value| {
            str_at_pointer(n, "/Name") == "host" && networks.contains(str_at_pointer(n, "/Id"))
        };
        if objects.networks.iter().any(is_host) {
            claims.push(ExclusiveResource::HostNetwork);
        }
        let name = str_at_pointer(spec, "/Name");
        let stack = spec
            .get("Labels")
            .and_then(|l| l.get(STACK_LABEL)?.as_str());
        Ok(Self {
            id: id.to_owned(),
            name: name.to_owned(),
            group: stack.unwrap_or(name).to_owned(),
            spec: record.original_spec(spec),
            record,
            activity,
            networks,
            claims,
            reads_swarm: mounts.clone().any(is_docker_socket),
        })
    }

    /// Returns the claim that ties the tasks to their hosts, where their data or their clients are.
    pub fn node_local_resource(&self) -> Option<&ExclusiveResource> {
        let mut claims = self.claims.iter();
        claims
            .find(|claim| !matches!(claim, ExclusiveResource::Volume { is_local, .. } if !is_local))
    }

    /// Whether the new tasks have to wait until the old ones of `other`, which may be the same
    /// service, have ended. Services that hold data all count as dependencies, because an application
    /// that starts long before its database may give up. Proxies start last, and hold up nobody.
    pub fn must_wait_for(&self, other: &Self) -> bool {
        let collides =
            |own: &ExclusiveResource| other.claims.iter().any(|claim| own.collides_with(claim));
        let is_data = |claim: &ExclusiveResource| {
            matches!(
                claim,
                ExclusiveResource::Volume { .. } | ExclusiveResource::Path(_)
            )
        };
        self.claims.iter().any(collides) || (!other.reads_swarm && other.claims.iter().any(is_data))
    }
}

impl SourceSwarm {
    pub fn new(objects: DockerObjects, tasks: Vec<Value>) -> Result<Self> {
        let services = objects
            .services
            .iter()
            .filter(|s| str_at_pointer(s, "/Spec/Name") != READER);
        let services = services.map(|service| SourceService::new(service, &objects, &tasks));
        let mut services = services.collect::<Result<Vec<_>>>()?;
        services.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Self {
            objects,
            tasks,
            services,
            ..Self::default()
        })
    }

    /// Returns the services of these stacks, and those with these names; all if there is no name.
    pub fn select_services(&self, names: &[String]) -> Result<Vec<&SourceService>> {
        let is_named = |s: &SourceService, name: &String| s.group == *name || s.name == *name;
        let is_unknown = |name: &&String| !self.services.iter().any(|s| is_named(s, name));
        if let Some(name) = names.iter().find(is_unknown) {
            let groups = self.services.iter().map(|service| service.group.as_str());
            let groups = Vec::from_iter(groups.collect::<BTreeSet<_>>());
            let message = format!("the Docker Swarm has no stack or service {name}");
            let hint = if groups.is_empty() {
                "the Docker Swarm has no services".to_owned()
            } else {
                format!("available: {}", groups.join(", "))
            };
            return Err(Error::new(Code::NotFound, message).hint(hint));
        }
        let is_selected =
            |s: &&SourceService| names.is_empty() || names.iter().any(|n| is_named(s, n));
        Ok(self.services.iter().filter(is_selected).collect())
    }

    /// Returns the service as it was listed.
    pub fn service_json(&self, service: &SourceService) -> &Value {
        find_by_pointer(&self.objects.services, "/ID", &service.id).unwrap_or(&Value::Null)
    }

    pub fn node(&self, id: &str) -> &Value {
        find_by_pointer(&self.objects.nodes, "/ID", id).unwrap_or(&Value::Null)
    }

    /// Returns the name of a node, or its id if it has left.
    pub fn hostname<'a>(&'a self, id: &'a str) -> &'a str {
        match str_at_pointer(self.node(id), "/Description/Hostname") {
            "" => id,
            name => name,
        }
    }

    pub fn is_node_up(&self, node_id: &str) -> bool {
        str_at_pointer(self.node(node_id), "/Status/State") == "ready"
    }

    /// Returns the objects that these services use, and all nodes. The
    /// services have their original specs.
    pub fn objects_used_by(&self, services: &[&SourceService]) -> DockerObjects {
        let mut ids = BTreeSet::new();
        for service in services {
            let secrets = array_at_pointer(&service.spec, "/TaskTemplate/ContainerSpec/Secrets");
            ids.extend(secrets.map(|file| str_at_pointer(file, "/SecretID")));
            let configs = array_at_pointer(&service.spec, "/TaskTemplate/ContainerSpec/Configs");
            ids.extend(configs.map(|file| str_at_pointer(file, "/ConfigID")));
            ids.extend(service.networks.iter().map(String::as_str));
        }
        let used = |objects: &[Value], id: &str| -> Vec<Value> {
            let used = objects
                .iter()
                .filter(|o| ids.contains(str_at_pointer(o, id)));
            used.cloned().collect()
        };
        let original = |s: &&SourceService| json!({"ID": s.id, "Spec": s.spec});
        DockerObjects {
            services: services.iter().map(original).collect(),
            configs: used(&self.objects.configs, "/ID"),
            secrets: used(&self.objects.secrets, "/ID"),
            networks: used(&self.objects.networks, "/Id"),
            nodes: self.objects.nodes.clone(),
        }
    }
}

/// Returns tasks in the form of Docker's API for those that the service's record has.
pub fn tasks_from_pause_record(service: &SourceService) -> impl Iterator<Item = Value> {
    service.record.tasks.iter().map(|task| {
        let state = if task.running { "running" } else { "shutdown" };
        json!({
            "ServiceID": service.id, "Slot": task.slot, "NodeID": task.node, "DesiredState": state,
            "Spec": service.spec.get("TaskTemplate"),
            "Status": {"State": state, "ContainerStatus": {"ContainerID": "recorded"}},
        })
    })
}

fn exclusive_resource_for_mount(mount: &Value) -> Option<ExclusiveResource> {
    let source = str_at_pointer(mount, "/Source").to_owned();
    let is_read_only = mount.get("ReadOnly") == Some(&Value::Bool(true));
    match str_at_pointer(mount, "/Type") {
        "volume" if !source.is_empty() => {
            let options = mount.pointer("/VolumeOptions/DriverConfig/Options");
            let options = options.and_then(|options| serde_json::from_value(options.clone()).ok());
            let options: BTreeMap<String, String> = options.unwrap_or_default();
            let driver = str_at_pointer(mount, "/VolumeOptions/DriverConfig/Name");
            // A volume that binds a directory is as local as that directory.
            let is_bind = options.get("o").is_some_and(|o| o.contains("bind"));
            Some(ExclusiveResource::Volume {
                name: source,
                is_local: is_bind || !is_shared_storage(driver, &options),
            })
        }
        "bind" | "" if !is_read_only && !is_docker_socket(mount) => {
            Some(ExclusiveResource::Path(source))
        }
        _ => None,
    }
}

fn is_docker_socket(mount: &Value) -> bool {
    str_at_pointer(mount, "/Source").ends_with("/docker.sock")
}

pub fn is_job(spec: &Value) -> bool {
    let modes = ["/Mode/ReplicatedJob", "/Mode/GlobalJob"];
    modes.iter().any(|mode| spec.pointer(mode).is_some())
}

/// Iterates over the tasks of the service with this id.
pub fn service_tasks<'a>(id: &'a str, tasks: &'a [Value]) -> impl Iterator<Item = &'a Value> {
    tasks
        .iter()
        .filter(move |t| str_at_pointer(t, "/ServiceID") == id)
}

/// Whether the task should run, now or after its restart delay.
pub fn should_run(task: &Value) -> bool {
    matches!(str_at_pointer(task, "/DesiredState"), "running" | "ready")
}

pub fn is_running(task: &Value) -> bool {
    should_run(task) && str_at_pointer(task, "/Status/State") == "running"
}

/// Whether the task has no running container, and will not get one.
pub fn has_ended(task: &Value) -> bool {
    match str_at_pointer(task, "/Status/State") {
        "complete" | "shutdown" | "failed" | "rejected" | "orphaned" | "remove" => true,
        "new" | "allocated" | "pending" => {
            matches!(str_at_pointer(task, "/DesiredState"), "shutdown" | "remove")
        }
        _ => false,
    }
}
