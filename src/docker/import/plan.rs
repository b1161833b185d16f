//! Migration from a live Docker Swarm: compares the objects that its API lists with this swarm, and
//! plans what to create. Existing objects are left unchanged.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skep_compose::import::read::{
    self, UnsupportedKeyRule, ignore_key_silently, ignore_key_with_warning,
};
use skep_compose::import::remarks::ImportWarnings;
use skep_proto::v1::{FileReference, FileSpec, NetworkSpec, ServiceSpec, Subnet};
use skep_proto::{Error, Result, shell};

pub use crate::compat::import_plan::*;
use crate::json::{self, file};

/// Objects of the Docker Swarm, as `GET /services` and similar calls return them.
#[derive(Debug, Clone, Default)]
pub struct DockerObjects {
    pub services: Vec<Value>,
    pub configs: Vec<Value>,
    pub secrets: Vec<Value>,
    pub networks: Vec<Value>,
    pub nodes: Vec<Value>,
}

/// Names of this swarm's objects, in lower case.
#[derive(Debug, Clone, Default)]
pub struct ExistingNames {
    pub services: BTreeSet<String>,
    pub configs: BTreeSet<String>,
    pub secrets: BTreeSet<String>,
    pub networks: BTreeSet<String>,
    /// Node labels by hostname.
    pub nodes: BTreeMap<String, BTreeMap<String, String>>,
}

/// Planned changes of this swarm.
#[derive(Debug, Clone, Default)]
pub struct ImportPlan {
    /// Networks to create.
    pub networks: Vec<NetworkSpec>,
    /// Configs to create.
    pub configs: Vec<FileSpec>,
    /// Node labels to add, by hostname.
    pub labels: BTreeMap<String, BTreeMap<String, String>>,
    /// Secrets that the user has to create, since the API does not return their content.
    pub secrets: Vec<MissingSecret>,
    /// Services to create.
    pub services: Vec<ServiceSpec>,
    /// Objects that exist already, such as `service web`.
    pub present: Vec<String>,
    /// Objects that cannot be created, with the reason.
    pub refused: Vec<Error>,
    /// Differences from the original.
    pub remarks: ImportWarnings,
}

/// Secret that is missing in this swarm.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingSecret {
    /// Name of the secret.
    pub name: String,
    /// Shell command that creates it, reading its content from a container if possible.
    pub command: String,
    /// Service whose containers have the secret; empty if there is none.
    pub service: String,
}

const UNSUPPORTED_KEYS: &[UnsupportedKeyRule] = &[
    ignore_key_silently("Spec.TaskTemplate.Runtime", "container"),
    ignore_key_silently("ID", "*"),
    ignore_key_silently("Id", "*"),
    ignore_key_silently("Version", "*"),
    ignore_key_silently("CreatedAt", "*"),
    ignore_key_silently("UpdatedAt", "*"),
    ignore_key_silently("PreviousSpec", "*"),
    ignore_key_silently("Endpoint", "*"),
    ignore_key_silently("UpdateStatus", "*"),
    ignore_key_silently("ServiceStatus", "*"),
    ignore_key_silently("JobStatus", "*"),
    ignore_key_silently("Spec.Name", "*"),
    ignore_key_silently("Spec.Role", "*"),
    ignore_key_silently("Description", "*"),
    ignore_key_silently("Status", "*"),
    ignore_key_silently("ManagerStatus", "*"),
    ignore_key_silently("Created", "*"),
    ignore_key_silently("EnableIPv4", "*"),
    ignore_key_silently("IPAM.Driver", "default"),
    ignore_key_silently("ConfigFrom", "*"),
    ignore_key_silently("Containers", "*"),
    ignore_key_silently("Peers", "*"),
    ignore_key_silently("Services", "*"),
    ignore_key_with_warning("PluginSpec", "plugins must be installed on each engine"),
];

/// Object of which only the spec is imported.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Object<S> {
    spec: S,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NodeSpec {
    labels: BTreeMap<String, String>,
    availability: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Network {
    name: String,
    scope: String,
    driver: String,
    #[serde(rename = "EnableIPv6")]
    ipv6: bool,
    #[serde(rename = "IPAM")]
    ipam: Ipam,
    internal: bool,
    attachable: bool,
    ingress: bool,
    options: BTreeMap<String, String>,
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Ipam {
    config: Vec<json::network::Subnet>,
}

/// Whether Docker may have chosen the subnet from its default address pool.
fn is_from_default_pool(subnet: &str) -> bool {
    subnet.starts_with("10.") && subnet.ends_with("/24")
}

/// Plans the creation of all objects that are missing here.
pub fn plan_import(there: &DockerObjects, here: &ExistingNames) -> ImportPlan {
    let mut plan = ImportPlan::default();
    for config in &there.configs {
        let who = format!("config {}", spec_name(config));
        if here.configs.contains(&spec_name(config).to_lowercase()) {
            plan.present.push(who);
            continue;
        }
        let file = plan.read::<Object<file::FileSpec>>(config, &who);
        let refused = |error: json::ConversionError| Error::invalid(&who, error.to_string());
        match file.and_then(|file| FileSpec::try_from(file.spec).map_err(refused)) {
            Ok(spec) => plan.configs.push(spec),
            Err(error) => plan.refused.push(error),
        }
    }
    for node in &there.nodes {
        plan.add_node_labels(node, here);
    }
    let mut networks = BTreeMap::new();
    for network in &there.networks {
        networks.insert(
            str_at_pointer(network, "/Id"),
            str_at_pointer(network, "/Name"),
        );
        plan.add_network(network, here);
    }
    for service in &there.services {
        let who = format!("service {}", spec_name(service));
        if here.services.contains(&spec_name(service).to_lowercase()) {
            plan.present.push(who);
            continue;
        }
        match plan.convert_service(&who, service, &networks) {
            Ok(spec) => plan.services.push(spec),
            Err(error) => plan.refused.push(error),
        }
    }
    for secret in &there.secrets {
        if here.secrets.contains(&spec_name(secret).to_lowercase()) {
            plan.present.push(format!("secret {}", spec_name(secret)))
        } else {
            plan.secrets
                .push(plan_missing_secret(secret, &there.services))
        }
    }
    plan
}

impl ImportPlan {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.configs.is_empty()
            && self.networks.is_empty()
            && self.labels.is_empty()
            && self.secrets.is_empty()
            && self.services.is_empty()
            && self.refused.is_empty()
    }

    /// Returns the secrets of a service that the user has to create first.
    pub fn missing_secrets(&self, service: &ServiceSpec) -> Vec<&str> {
        let has = |secret: &&MissingSecret| {
            let files = service.container().map(|c| c.secrets.as_slice());
            let mut files = files.unwrap_or_default().iter();
            files.any(|file| file.name.eq_ignore_ascii_case(&secret.name))
        };
        let missing = self.secrets.iter().filter(has);
        missing.map(|secret| secret.name.as_str()).collect()
    }

    /// Deserializes an object, and warns about the keys that are not imported.
    fn read<T: DeserializeOwned>(&mut self, value: &Value, who: &str) -> Result<T> {
        read::read_and_report_unused_keys(value, who, UNSUPPORTED_KEYS, &mut self.remarks)
    }

    fn add_node_labels(&mut self, node: &Value, here: &ExistingNames) {
        let hostname = str_at_pointer(node, "/Description/Hostname").to_owned();
        let who = format!("node {hostname}");
        let spec = match self.read::<Object<NodeSpec>>(node, &who) {
            Ok(node) => node.spec,
            Err(error) => return self.refused.push(error),
        };
        if !["", "active"].contains(&spec.availability.as_str()) {
            let text = format!(
                "has availability {} in the Docker Swarm; availability is not imported",
                spec.availability
            );
            self.remarks.add(&who, text);
        }
        if spec.labels.is_empty() {
            return;
        }
        let Some(present) = here.nodes.get(&hostname.to_lowercase()) else {
            let labels = spec.labels.iter().map(|(k, v)| format!("{k}={v}"));
            let labels: Vec<String> = labels.collect();
            let text = format!(
                "has not joined this swarm; after it joins, import again to copy its labels {}",
                labels.join(", ")
            );
            return self.remarks.add(&who, text);
        };
        for (key, value) in spec.labels {
            match present.get(&key) {
                None => {
                    let labels = self.labels.entry(hostname.clone()).or_default();
                    labels.insert(key, value);
                }
                Some(other) if *other == value => self.present.push(format!("{who} {key}={value}")),
                Some(other) => {
                    let text = format!(
                        "keeps its label {key}={other}; the value in the Docker Swarm is {value}"
                    );
                    self.remarks.add(&who, text);
                }
            }
        }
    }

    fn add_network(&mut self, network: &Value, here: &ExistingNames) {
        let who = format!("network {}", str_at_pointer(network, "/Name"));
        let network = match self.read::<Network>(network, &who) {
            Ok(network) => network,
            Err(error) => return self.refused.push(error),
        };
        // Every swarm has its own ingress network, and local networks belong to their engine.
        if network.ingress || network.scope != "swarm" || network.driver != "overlay" {
            return;
        }
        if here.networks.contains(&network.name.to_lowercase()) {
            return self.present.push(who);
        }
        let mut subnets = Vec::new();
        for subnet in network.ipam.config.into_iter().map(Subnet::from) {
            if is_from_default_pool(&subnet.subnet) {
                let text = "gets a new subnet from this swarm's address pool, because its old \
                     subnet was allocated from the Docker Swarm's pool";
                self.remarks.add(&who, text);
                continue;
            }
            subnets.push(subnet);
        }
        let mut options = network.options;
        // Removes the VXLAN ids that the other swarm assigned.
        options.remove("com.docker.network.driver.overlay.vxlanid_list");
        self.networks.push(NetworkSpec {
            name: network.name,
            labels: network.labels,
            driver: network.driver,
            options,
            internal: network.internal,
            attachable: network.attachable,
            ipv6: network.ipv6,
            subnets,
            ..NetworkSpec::default()
        });
    }

    fn convert_service(
        &mut self,
        who: &str,
        service: &Value,
        networks: &BTreeMap<&str, &str>,
    ) -> Result<ServiceSpec> {
        let mut service = service.clone();
        let mut attached = Vec::new();
        for place in ["/Spec", "/Spec/TaskTemplate"] {
            let spec = service.pointer_mut(place).and_then(Value::as_object_mut);
            let found = spec.and_then(|spec| spec.remove("Networks"));
            let found: Vec<json::network::AttachmentConfig> = match found {
                Some(found) => self.read(&found, who)?,
                None => Vec::new(),
            };
            for network in found {
                let mut attachment = network.merge_onto(&[]);
                if let Some(name) = networks.get(attachment.network.as_str()) {
                    attachment.network = (*name).to_owned();
                }
                attached.push(attachment);
            }
        }
        let read: Object<json::ServiceSpec> = self.read(&service, who)?;
        let spec = read.spec.merge_onto(ServiceSpec::default());
        let mut spec = spec.map_err(|error| Error::invalid(who, error.to_string()))?;
        spec.task.get_or_insert_default().networks = attached;
        if let Some(container) = spec.task.as_mut().and_then(|t| t.container.as_mut()) {
            // Ids of another swarm are meaningless here; references resolve by name.
            let without_id = |file: &mut FileReference| file.id = String::new();
            container.secrets.iter_mut().for_each(without_id);
            container.configs.iter_mut().for_each(without_id);
        }
        Ok(spec)
    }
}

pub fn str_at_pointer<'a>(value: &'a Value, pointer: &str) -> &'a str {
    let found = value.pointer(pointer).and_then(Value::as_str);
    found.unwrap_or_default()
}

/// Returns the first object that has this text at `pointer`.
pub(super) fn find_by_pointer<'a>(
    objects: &'a [Value],
    pointer: &str,
    text: &str,
) -> Option<&'a Value> {
    objects.iter().find(|o| str_at_pointer(o, pointer) == text)
}

fn spec_name(object: &Value) -> &str {
    str_at_pointer(object, "/Spec/Name")
}

/// Builds the shell command that creates a secret here, with the content read from a container that
/// has it.
fn plan_missing_secret(secret: &Value, services: &[Value]) -> MissingSecret {
    let own = spec_name(secret);
    let labels = secret.pointer("/Spec/Labels").and_then(Value::as_object);
    let flag = |(key, value): (&String, &Value)| {
        let pair = format!("{key}={}", value.as_str()?);
        Some(format!("--label {} ", shell::quote_if_needed(&pair)))
    };
    let labels: String = labels.into_iter().flatten().filter_map(flag).collect();
    let holder = services.iter().find_map(|service| {
        let files = service.pointer("/Spec/TaskTemplate/ContainerSpec/Secrets");
        let file = find_by_pointer(files?.as_array()?, "/SecretName", own)?;
        Some((spec_name(service), str_at_pointer(file, "/File/Name")))
    });
    let create = format!("skep secret create {labels}{}", shell::quote_if_needed(own));
    let command = match holder {
        Some((service, target)) => {
            let folder = if target.starts_with('/') {
                ""
            } else {
                "/run/secrets/"
            };
            let path = shell::quote_if_needed(&format!("{folder}{target}"));
            let filter = format!("label=com.docker.swarm.service.name={service}");
            format!("docker exec $(docker ps -q -f {filter} | head -n 1) cat {path} | {create} -")
        }
        None => format!("{create} FILE"),
    };
    MissingSecret {
        name: own.to_owned(),
        command,
        service: holder.map_or("", |(service, _)| service).to_owned(),
    }
}
