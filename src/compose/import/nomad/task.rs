//! Converts a job's tasks: container, ports, aliases and health checks.

use skep_proto::Result;
use skep_proto::v1::{DnsConfig, HealthCheck, PortMode};

use super::NomadImporter;
use super::interpolate::GroupVariables;
use super::types::{Check, Config, Group, Service as NomadService, Task};
use crate::import::field_use::TrackedField;
use crate::import::read::ScalarString;
use crate::import::specs::{self, ImportedService};
use crate::import::{probe, units};

/// Nomad's drivers that run containers.
const DRIVERS: &[&str] = &["docker", "podman", "containerd-driver"];
/// Default time between the stop signal and the kill in Nomad, nanoseconds.
const KILL_TIMEOUT_NS: i64 = 5_000_000_000;

impl NomadImporter {
    /// Converts a Nomad task to a service; `None` if its driver runs no containers.
    pub(super) fn convert_task(
        &mut self,
        group_who: &str,
        vars: &GroupVariables,
        group: &Group,
        task: &TrackedField<Task>,
        mut service: ImportedService,
    ) -> Result<Option<String>> {
        let who = match group.tasks.len() {
            1 => group_who.to_owned(),
            _ => format!("task {}", task.name),
        };
        if !DRIVERS.contains(&&*task.driver) {
            task.mark_handled();
            let text = format!(
                "the task {} is left out: {} runs no container; make an image of it",
                task.name, task.driver
            );
            self.remarks.add(group_who, text);
            return Ok(None);
        }
        for constraint in &task.constraints {
            self.convert_constraint(&who, constraint, service.placement());
        }
        self.convert_driver_config(&who, vars, &task.config, &mut service);
        let container = service.container();
        container.user = task.user.to_string();
        container.stop_signal = task.kill_signal.to_string();
        container.stop_grace_period_ns = Some(task.kill_timeout.unwrap_or(KILL_TIMEOUT_NS));
        container.drain_period_ns = (*task.shutdown_delay).max(*group.shutdown_delay).max(0);
        for (name, value) in &task.env {
            let value = self.interpolate(&who, vars, value, true);
            container.env.push(format!("{name}={value}"));
        }
        for label in vars.auto_assigned_ports() {
            let port = vars.resolve_port(label).unwrap_or_default();
            container.env.push(format!("NOMAD_PORT_{label}={port}"));
        }
        self.convert_resources(&who, task, &mut service);
        self.convert_mounts(&who, vars, group, task, service.container());
        let is_first = group.tasks.first().is_some_and(|t| t.name == task.name);
        self.publish_ports(&who, vars, group, task, is_first, &mut service);
        let own = |known: &&NomadService| match &*known.task_name {
            "" => {
                let port = &known.port_label;
                let listed = |t: &Task| t.config.ports.contains(port);
                listed(task) || (is_first && !group.tasks.iter().any(|t| listed(t)))
            }
            name => *name == *task.name,
        };
        let known = group.services.iter().filter(own).chain(&task.services);
        let known: Vec<&NomadService> = known.collect();
        for known in &known {
            self.convert_consul_service(&who, vars, known, &mut service);
        }
        let name = match group.tasks.len() {
            1 => group.name.to_string(),
            _ => format!("{}-{}", group.name, task.name),
        };
        let name = units::unique_sanitized_name(&self.stack.services, &name);
        self.stack.services.insert(name.clone(), service);
        for known in known {
            let (alias, _) = vars.interpolate(&known.name, false);
            self.add_network_alias(&name, &alias);
        }
        Ok(Some(name))
    }

    /// Interpolates a text and reports the names that are unknown.
    pub(super) fn interpolate(
        &mut self,
        who: &str,
        vars: &GroupVariables,
        text: &str,
        templates: bool,
    ) -> String {
        let (text, unknown) = vars.interpolate(text, templates);
        for name in unknown {
            let text = format!("${{{name}}} is left as it is: nobody here fills it in");
            self.remarks.add(who, text);
        }
        text
    }

    fn convert_driver_config(
        &mut self,
        who: &str,
        vars: &GroupVariables,
        config: &Config,
        service: &mut ImportedService,
    ) {
        let texts = |words: &[ScalarString]| -> Vec<String> {
            words.iter().map(ToString::to_string).collect()
        };
        service.unparsed.extra_hosts = texts(&config.extra_hosts);
        service.unparsed.security_opt = texts(&config.security_opt);
        service.unparsed.shm_size = config.shm_size.map(|n| n.to_string()).unwrap_or_default();
        let spec = service.container();
        spec.image = self.interpolate(who, vars, &config.image, false);
        spec.command = texts(&config.entrypoint);
        let command = Some(&config.command).filter(|command| !command.is_empty());
        let words = command.into_iter().chain(&config.args);
        spec.args = words
            .map(|word| self.interpolate(who, vars, word, false))
            .collect();
        spec.dir = config.work_dir.to_string();
        spec.hostname = self.interpolate(who, vars, &config.hostname, true);
        spec.privileged = *config.privileged;
        spec.cap_add = texts(&config.cap_add);
        spec.cap_drop = texts(&config.cap_drop);
        spec.dns = Some(DnsConfig {
            nameservers: texts(&config.dns_servers),
            search: texts(&config.dns_search_domains),
            options: texts(&config.dns_options),
        });
        spec.groups = texts(&config.group_add);
        spec.tty = *config.tty;
        spec.open_stdin = *config.interactive;
        spec.read_only = *config.readonly_rootfs;
        spec.init = config.init.then_some(true);
        for (name, value) in config.labels.0.iter().flatten() {
            let value = self.interpolate(who, vars, value, false);
            spec.labels.insert(name.clone(), value);
        }
        for (name, value) in config.sysctl.0.iter().flatten() {
            spec.sysctls.insert(name.clone(), value.to_string());
        }
        if *config.privileged {
            let text = "runs only on nodes that allow privileged containers: skep node update --allow \
                 privileged NODE";
            self.remarks.add(who, text);
        }
    }

    fn convert_resources(&mut self, who: &str, task: &Task, service: &mut ImportedService) {
        let (wanted, spec) = (&task.resources, service.task());
        let kept = spec.resources.get_or_insert_default();
        let limits = kept.limits.get_or_insert_default();
        let reserved = kept.reservations.get_or_insert_default();
        limits.pids = task.config.pids_limit.unwrap_or(0).max(0);
        let size = |mb: i64| units::to_bytes(mb as f64 * 1_048_576.0);
        if *wanted.memory > 0 {
            reserved.memory_bytes = size(*wanted.memory);
            limits.memory_bytes = size((*wanted.memory).max(*wanted.memory_max));
        }
        if *wanted.cores > 0 {
            reserved.nano_cpus = units::to_nano_cpus(*wanted.cores as f64);
        }
        for device in &wanted.devices {
            if device.name.ends_with("gpu") {
                spec.gpus = Some(specs::gpu_request(device.count.unwrap_or(1)));
            } else {
                let text = format!(
                    "the device {} is ignored: service devices are specified by path",
                    device.name
                );
                self.remarks.add(who, text);
            }
        }
    }

    /// Publishes static host ports under their numbers.
    fn publish_ports(
        &mut self,
        who: &str,
        vars: &GroupVariables,
        group: &Group,
        task: &Task,
        is_first: bool,
        service: &mut ImportedService,
    ) {
        let old = &task.resources.networks;
        for network in group.networks.iter().chain(old) {
            for port in &network.reserved_ports {
                let listed = |t: &Task| t.config.ports.contains(&port.label);
                let is_own = listed(task)
                    || old.iter().any(|n| std::ptr::eq(n, network))
                    || (is_first && !group.tasks.iter().any(|t| listed(t)));
                if is_own && let Some(target) = vars.resolve_port(&port.label) {
                    // Nomad's ports are for both protocols.
                    for protocol in ["tcp", "udp"] {
                        // Only an unknown protocol fails.
                        let _ = service.publish("", *port.value, target, protocol, PortMode::Host);
                    }
                }
            }
            for port in &network.dynamic_ports {
                if task.config.ports.contains(&port.label) {
                    let text = "ports without a number on their node are not published: services \
                                of the stack reach them by name";
                    self.remarks.add(who, text);
                }
            }
        }
    }

    /// Converts a Consul registration: tags and health checks.
    fn convert_consul_service(
        &mut self,
        who: &str,
        vars: &GroupVariables,
        known: &NomadService,
        service: &mut ImportedService,
    ) {
        let mut others = Vec::new();
        for tag in &known.tags {
            match tag.split_once('=') {
                // Converts a `key=value` tag to a label, because proxies read both in the same way.
                Some((key, value)) => {
                    let value = self.interpolate(who, vars, value, false);
                    service.spec.labels.insert(key.to_owned(), value);
                }
                None => others.push(&**tag),
            }
        }
        if !others.is_empty() {
            let text = format!("tags without a value are left out: {}", others.join(", "));
            self.remarks.add(who, text);
        }
        for check in &known.checks {
            let label = match &*check.port_label {
                "" => &known.port_label,
                _ => &check.port_label,
            };
            let test = health_check_command(vars, check, label);
            match test {
                Some(test) if service.container().health.is_none() => {
                    if probe::is_https(&check.protocol) {
                        self.remarks.add(who, probe::OF_HTTPS);
                    }
                    service.container().health = Some(HealthCheck {
                        test,
                        interval_ns: (*check.interval).max(1_000_000_000),
                        timeout_ns: (*check.timeout).max(1_000_000_000),
                        ..HealthCheck::default()
                    });
                }
                Some(_) => {
                    check.mark_handled();
                    let text = "only one healthcheck is supported: the other checks are ignored";
                    self.remarks.add(who, text);
                }
                None => {
                    check.mark_handled();
                    let text = format!(
                        "the {} check is ignored: write a healthcheck that the container can run",
                        check.kind
                    );
                    self.remarks.add(who, text);
                }
            }
        }
    }
}

fn health_check_command(vars: &GroupVariables, check: &Check, label: &str) -> Option<Vec<String>> {
    match &*check.kind {
        "http" => {
            let scheme = match &*check.protocol {
                "" => "http",
                scheme => scheme,
            };
            Some(probe::http_health_check(
                scheme,
                vars.resolve_port(label)?,
                &check.path,
            ))
        }
        "tcp" => vars.resolve_port(label).map(probe::tcp_health_check),
        "script" => Some(probe::exec_health_check(
            std::iter::once(&check.command).chain(&check.args),
        )),
        _ => None,
    }
}
