//! Import of Marathon apps: each becomes a service, named after its path.

mod types;

use std::collections::BTreeMap;

use skep_proto::v1::{
    Dependency, HealthCheck, Mount, MountType, PortMode, RestartPolicy, UpdateConfig, UpdateOrder,
};
use skep_proto::{Error, Result};

use super::field_use::TrackedField;
use super::file::EscapedString;
use super::read::{self, ScalarString};
use super::remarks::ImportWarnings;
use super::specs::{self, ImportedService, ImportedStack};
use super::{ImportOutput, probe, units};
use crate::identity::clean_path;
pub use types::UNSUPPORTED_KEYS;
use types::{App, Port, Strategy, Value};

/// Maximum nesting depth of groups.
const DEPTH_MAX: usize = 32;
/// First port number that is assigned to ports without one.
const FREE_PORT: u16 = 20_000;

#[derive(Default)]
struct MarathonImporter {
    stack: ImportedStack,
    remarks: ImportWarnings,
    objects: read::KeyTrackingReader,
    /// Service names by app path.
    names: BTreeMap<String, String>,
    waits: Vec<(String, Vec<String>)>,
}

/// Converts an app, a list or a group of apps to a stack.
pub fn import(text: &str) -> Result<ImportOutput> {
    let mut import = MarathonImporter::default();
    for document in read::parse_documents(text)? {
        let apps = match document {
            serde_json::Value::Array(apps) => apps,
            app => vec![app],
        };
        for app in apps {
            let id = app.get("id").and_then(|id| id.as_str()).unwrap_or("/");
            let who = format!("app {id}");
            let app: TrackedField<App> = import.objects.read(&app, &who)?;
            import.convert_app("/", &app, 0)?;
        }
    }
    import.resolve_dependencies();
    import
        .objects
        .report_unused_keys(UNSUPPORTED_KEYS, &mut import.remarks);
    Ok(ImportOutput::new(&import.stack, import.remarks))
}

/// Resolves an app's path relative to its group.
fn absolute_app_id(group: &str, id: &str) -> String {
    let group = if id.starts_with('/') { "" } else { group };
    format!("/{}", clean_path(&format!("{group}/{id}")))
}

impl MarathonImporter {
    fn convert_app(&mut self, group: &str, app: &TrackedField<App>, depth: usize) -> Result<()> {
        let id = absolute_app_id(group, &app.id);
        units::check_name_length("app", &id)?;
        if depth > DEPTH_MAX {
            return Err(Error::invalid(id, "groups are nested too deeply"));
        }
        if !(app.apps.is_empty() && app.groups.is_empty()) {
            for inner in app.apps.iter().chain(&app.groups) {
                self.convert_app(&id, inner, depth + 1)?;
            }
            if !app.dependencies.is_empty() {
                let text = "group dependencies are ignored: depends_on only applies to services";
                self.remarks.add(&format!("group {id}"), text);
            }
            return Ok(());
        }
        let who = format!("app {id}");
        if app.container.docker.image.is_empty() {
            app.mark_handled();
            let text = "is left out: it runs no image; make one of it";
            self.remarks.add(&who, text);
            return Ok(());
        }
        let name = units::unique_sanitized_name(&self.stack.services, &id);
        let service = self.build_service(&who, &name, app);
        self.stack.services.insert(name.clone(), service);
        let waits = app.dependencies.iter().map(|id| absolute_app_id(group, id));
        self.waits.push((name.clone(), waits.collect()));
        self.names.insert(id, name);
        Ok(())
    }

    fn resolve_dependencies(&mut self) {
        for (name, others) in std::mem::take(&mut self.waits) {
            for other in others {
                let Some(target) = self.names.get(&other) else {
                    let text = format!("does not wait for {other}: it is no app of the file");
                    self.remarks.add(&name, text);
                    continue;
                };
                if let Some(service) = self.stack.services.get_mut(&name) {
                    service.spec.depends_on.push(Dependency {
                        service: target.clone(),
                        ..Dependency::default()
                    });
                }
            }
        }
    }

    fn build_service(&mut self, who: &str, key: &str, app: &App) -> ImportedService {
        let docker = &app.container.docker;
        let mut service = ImportedService::default();
        let container = service.container();
        container.image = docker.image.to_string();
        container.user = app.user.to_string();
        container.privileged = *docker.privileged;
        container.args = app.args.iter().map(ToString::to_string).collect();
        if !app.cmd.is_empty() {
            container.command = vec!["/bin/sh".into()];
            container.args = vec!["-c".into(), app.cmd.to_string()];
        }
        container.stop_grace_period_ns =
            app.task_kill_grace_period_seconds.map(units::seconds_to_ns);
        let mut deferred = BTreeMap::new();
        for (name, value) in &app.env {
            let value = match value {
                Value::Word(word) => units::escape_template(word),
                Value::Secret { secret } => {
                    let text = EscapedString::variable_reference(name);
                    let remark = format!(
                        "the secret {secret} is not in the file: give it as {} when you deploy",
                        text.as_str()
                    );
                    self.remarks.add(who, remark);
                    deferred.insert(name.clone(), text);
                    String::new()
                }
            };
            if value.contains(".marathon.") {
                let text = "variables name apps as NAME.marathon.mesos: here they are called as \
                            their services";
                self.remarks.add(who, text);
            }
            container.env.push(format!("{name}={value}"));
        }
        self.convert_deploy(who, app, &mut service);
        let ports = self.convert_ports(who, app, &mut service);
        self.convert_health_check(who, app, &ports, &mut service);
        self.convert_volumes(who, app, &mut service);
        for parameter in &docker.parameters {
            self.convert_docker_run_flag(who, &parameter.key, &parameter.value, &mut service);
        }
        // Ports and parameters override the app's own variables.
        for line in service.container().env.iter().skip(app.env.len()) {
            deferred.remove(line.split('=').next().unwrap_or_default());
        }
        self.stack.containers.insert(key.to_owned(), deferred);
        service
    }

    fn convert_deploy(&mut self, who: &str, app: &App, service: &mut ImportedService) {
        let instances = app.instances.unwrap_or(1);
        service.set_mode("replicated", Some(instances));
        let labels = app.labels.iter();
        service.spec.labels = labels.map(|(k, v)| (k.clone(), v.to_string())).collect();
        let strategy = app.upgrade_strategy.clone().unwrap_or_default();
        service.spec.update = Some(convert_upgrade_strategy(&strategy, instances));
        let task = service.task();
        task.restart = app.backoff_seconds.map(|seconds| RestartPolicy {
            delay_ns: Some(units::seconds_to_ns(seconds)),
            ..RestartPolicy::default()
        });
        task.gpus = (*app.gpus > 0).then(|| specs::gpu_request(*app.gpus));
        let resources = task.resources.get_or_insert_default();
        let reserved = resources.reservations.get_or_insert_default();
        if *app.cpus > 0.0 {
            reserved.nano_cpus = units::to_nano_cpus(*app.cpus);
        }
        reserved.memory_bytes = units::to_bytes(*app.mem * 1_048_576.0);
        resources.limits.get_or_insert_default().memory_bytes = reserved.memory_bytes;
        for constraint in &app.constraints {
            self.convert_constraint(who, constraint, service);
        }
    }

    fn convert_constraint(
        &mut self,
        who: &str,
        constraint: &[ScalarString],
        service: &mut ImportedService,
    ) {
        let words: Vec<&str> = constraint.iter().map(|word| &**word).collect();
        let placement = service.placement();
        let key = |field: &str| match field {
            "hostname" | "@hostname" => "node.hostname".to_owned(),
            field => format!("node.labels.{}", field.trim_start_matches('@')),
        };
        let is_plain =
            |value: &str| !value.contains(['*', '(', '[', '|', '+', '?', '\\', '^', '$']);
        let constraints = &mut placement.constraints;
        let mut compare = |field: &str, operator: &str, value: &str| {
            constraints.push(format!("{}{operator}{value}", key(field)));
        };
        match words.as_slice() {
            ["hostname" | "@hostname", "UNIQUE", ..] => placement.max_replicas = 1,
            ["hostname" | "@hostname", "MAX_PER", most] if most.parse::<u64>().is_ok() => {
                placement.max_replicas = most.parse().unwrap_or(0);
            }
            // The scheduler spreads tasks over nodes by default.
            ["hostname" | "@hostname", "GROUP_BY", ..] => return,
            [field, "GROUP_BY", ..] => placement.spread_over.push(key(field)),
            [field, "CLUSTER" | "IS", value] => compare(field, "==", value),
            [field, "LIKE", value] if is_plain(value) => compare(field, "==", value),
            [field, "UNLIKE", value] if is_plain(value) => compare(field, "!=", value),
            words => {
                let text = format!(
                    "the constraint {} is left out: one compares a node's label with a value",
                    words.join(" ")
                );
                return self.remarks.add(who, text);
            }
        }
        let label = words.first().map(|field| key(field)).unwrap_or_default();
        self.remarks.add_node_label_hint(who, &label);
    }

    /// Publishes host ports and returns the container port of each mapping.
    fn convert_ports(&mut self, who: &str, app: &App, service: &mut ImportedService) -> Vec<u16> {
        let mut numbers = Vec::new();
        let balanced = app.labels.contains_key("HAPROXY_GROUP");
        // An app on its host's network reads its ports from `$PORT…` variables.
        let by_host = host_network_ports(app);
        let container = &app.container;
        let mappings = container.port_mappings.iter();
        let mappings = mappings.chain(&container.docker.port_mappings);
        for (index, port) in mappings.chain(&by_host).enumerate() {
            let free = u16::try_from(index).unwrap_or(0).saturating_add(FREE_PORT);
            let is_assigned = *port.container_port == 0 || !by_host.is_empty();
            let number = match *port.container_port {
                0 => free,
                number => number,
            };
            numbers.push(number);
            if *port.container_port == 0 {
                let text =
                    format!("a port without a number of its own is {number}: see $PORT{index}");
                self.remarks.add(who, text);
            }
            let names = [format!("PORT{index}"), format!("PORT_{}", port.name)];
            let asked = |name: &&String| {
                !name.ends_with('_') && (is_assigned || app.cmd.contains(name.as_str()))
            };
            for name in names.iter().filter(asked) {
                service.container().env.push(format!("{name}={number}"));
            }
            let published = match (balanced, *port.service_port, *port.host_port) {
                (true, number, _) if number > 0 => Some((number, PortMode::Ingress)),
                (_, _, number) if number > 0 => Some((number, PortMode::Host)),
                _ => None,
            };
            for protocol in port.protocol.split(',') {
                if let Some((published, mode)) = published
                    && let Err(why) = service.publish("", published, number, protocol, mode)
                {
                    let text =
                        format!("port {published} is ignored because of its protocol: {why}");
                    self.remarks.add(who, text);
                }
            }
            if published.is_none() {
                let text = "ports without a number on their node are not published: services of \
                            the stack reach them by name";
                self.remarks.add(who, text);
            }
        }
        numbers
    }

    fn convert_health_check(
        &mut self,
        who: &str,
        app: &App,
        ports: &[u16],
        service: &mut ImportedService,
    ) {
        let Some(check) = app.health_checks.first() else {
            return;
        };
        for other in app.health_checks.iter().skip(1) {
            other.mark_handled();
            let text = "only one healthcheck is supported: the other checks are ignored";
            self.remarks.add(who, text);
        }
        let port = check.port.or(ports.get(*check.port_index).copied());
        let kind = match &*check.protocol {
            "" => "HTTP",
            kind => kind.trim_start_matches("MESOS_"),
        };
        let test = match (kind, port) {
            ("COMMAND", _) => Some(probe::shell_health_check(&check.command.value)),
            ("HTTP" | "HTTPS", Some(port)) => {
                Some(probe::http_health_check(kind, port, &check.path))
            }
            ("TCP", Some(port)) => Some(probe::tcp_health_check(port)),
            _ => None,
        };
        let Some(test) = test else {
            let text = "the health check is ignored: its port is not defined in the file";
            return self.remarks.add(who, text);
        };
        if probe::is_https(kind) {
            self.remarks.add(who, probe::OF_HTTPS);
        }
        service.container().health = Some(HealthCheck {
            test,
            interval_ns: units::seconds_to_ns(check.interval_seconds.unwrap_or(60).max(1)),
            timeout_ns: units::seconds_to_ns(check.timeout_seconds.unwrap_or(20).max(1)),
            retries: check.max_consecutive_failures.unwrap_or(3).clamp(1, 1000),
            start_period_ns: units::seconds_to_ns(check.grace_period_seconds.unwrap_or(300)),
            start_interval_ns: 0,
        });
    }

    fn convert_volumes(&mut self, who: &str, app: &App, service: &mut ImportedService) {
        for volume in &app.container.volumes {
            let mut mount = Mount {
                r#type: MountType::Volume.into(),
                target: if volume.container_path.starts_with('/') {
                    volume.container_path.to_string()
                } else {
                    format!("/mnt/mesos/sandbox/{}", volume.container_path)
                },
                read_only: *volume.mode == *"RO",
                ..Mount::default()
            };
            if let Some(external) = &volume.external {
                let key = units::sanitize_name(&external.name);
                let driver = external.options.get("dvdi/driver");
                let shared = Mount {
                    source: external.name.to_string(),
                    volume_driver: driver.map(ToString::to_string).unwrap_or_default(),
                    ..Mount::default()
                };
                self.stack.volumes.insert(key.clone(), shared);
                mount.source = key;
            } else if volume.persistent.is_some() {
                let key = format!("{} {}", app.id, volume.container_path);
                let key = units::sanitize_name(&key);
                // Each task has a volume of its own.
                let shared = Mount {
                    source: format!("{key}-{{{{.Task.Slot}}}}"),
                    ..Mount::default()
                };
                self.stack.volumes.insert(key.clone(), shared);
                mount.source = key;
            } else if volume.host_path.starts_with('/') {
                mount.set_type(MountType::Bind);
                mount.source = volume.host_path.to_string();
            } else {
                let text = format!(
                    "the volume at {} is ignored: {:?} is not a host path",
                    volume.container_path, &*volume.host_path
                );
                self.remarks.add(who, text);
                continue;
            }
            service.container().mounts.push(mount);
        }
    }

    /// Converts a flag of `docker run`.
    fn convert_docker_run_flag(
        &mut self,
        who: &str,
        key: &str,
        value: &str,
        service: &mut ImportedService,
    ) {
        let text = value.to_owned();
        let (name, rest) = value.split_once('=').unwrap_or((value, ""));
        let pair = [(name.to_owned(), rest.to_owned())];
        let container = service.container();
        match key {
            "hostname" => container.hostname = text,
            "add-host" => service.unparsed.extra_hosts.push(text),
            "cap-add" => container.cap_add.push(text),
            "cap-drop" => container.cap_drop.push(text),
            "dns" => container.dns.get_or_insert_default().nameservers.push(text),
            "dns-search" => container.dns.get_or_insert_default().search.push(text),
            "user" => container.user = text,
            "workdir" => container.dir = text,
            "entrypoint" => container.command = vec![text],
            "security-opt" => service.unparsed.security_opt.push(text),
            "shm-size" => service.unparsed.shm_size = text,
            "label" => container.labels.extend(pair),
            "sysctl" => container.sysctls.extend(pair),
            "env" => container.env.push(format!("{name}={rest}")),
            _ => {
                let text = format!("the parameter {key}={value} is left out: look for its key");
                self.remarks.add(who, text);
            }
        }
    }
}

/// Returns the ports of an app on its host's network. With `requirePorts` they keep their numbers;
/// otherwise free ones are assigned.
fn host_network_ports(app: &App) -> Vec<Port> {
    let is_hosts = |mode: &str| mode.is_empty() || mode.eq_ignore_ascii_case("host");
    let is_mapped =
        !app.container.port_mappings.is_empty() || !app.container.docker.port_mappings.is_empty();
    let modes = app.networks.iter().map(|network| &network.mode);
    let mut modes = modes.chain([&app.container.docker.network]);
    if is_mapped || !modes.all(|mode| is_hosts(mode)) {
        // Omits `ports` from the report, because it only repeats the port mappings.
        app.ports.mark_handled();
        return Vec::new();
    }
    let numbers = app.ports.iter().map(|number| Port {
        service_port: (*number).into(),
        ..Port::default()
    });
    let defined = app.port_definitions.iter().map(|port| Port {
        service_port: (*port.port).into(),
        protocol: port.protocol.clone(),
        name: port.name.clone(),
        ..Port::default()
    });
    let ports = numbers.chain(defined).map(|mut port| {
        if *app.require_ports {
            port.container_port = port.service_port.clone();
            port.host_port = port.service_port.clone();
        }
        port
    });
    ports.collect()
}

/// Converts the upgrade strategy: the shares of tasks that may be missing or surplus during a
/// rollout.
fn convert_upgrade_strategy(strategy: &Strategy, instances: u64) -> UpdateConfig {
    let least = strategy.minimum_health_capacity.unwrap_or(1.0);
    let more = strategy.maximum_over_capacity.unwrap_or(1.0);
    let count = |share: f64| (share.clamp(0.0, 1.0) * instances as f64).ceil() as u64;
    let (most, order) = if more > 0.0 || least >= 1.0 {
        (count(more), UpdateOrder::StartFirst)
    } else {
        (count(1.0 - least), UpdateOrder::StopFirst)
    };
    UpdateConfig {
        order: order.into(),
        ..specs::batched_update_config(most.max(1))
    }
}
