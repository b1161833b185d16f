//! Converts a job's tasks: container, ports, aliases and health checks.

use skep_proto::Result;

use super::Import;
use super::interpolate::GroupVariables;
use super::types::{Check, Config, Group, Resources, Service as NomadService, Task};
use crate::import::field_use::Field;
use crate::import::file::{self, Gpus, Service, Text};
use crate::import::read::ScalarString;
use crate::import::{probe, units};

/// Nomad's drivers that run containers.
const DRIVERS: &[&str] = &["docker", "podman", "containerd-driver"];
/// Default time between the stop signal and the kill in Nomad, nanoseconds.
const KILL_TIMEOUT_NS: i64 = 5_000_000_000;

impl Import {
    /// Converts a Nomad task to a service; `None` if its driver runs no containers.
    pub(super) fn convert_task(
        &mut self,
        group_who: &str,
        facts: &GroupVariables,
        group: &Group,
        task: &Field<Task>,
        mut service: Service,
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
            self.convert_constraint(&who, constraint, &mut service.deploy.placement);
        }
        service.user = (&task.user).into();
        service.stop_signal = (&task.kill_signal).into();
        let grace = task.kill_timeout.unwrap_or(KILL_TIMEOUT_NS);
        service.stop_grace_period = units::format_nanoseconds(grace).into();
        let drain = (*task.shutdown_delay).max(*group.shutdown_delay);
        if drain > 0 {
            service.skep.drain_period = units::format_nanoseconds(drain);
        }
        self.convert_config(&who, facts, &task.config, &mut service);
        for (name, value) in &task.env {
            let value = self.interpolate(&who, facts, value, true);
            service.environment.insert(name.clone(), value);
        }
        for label in facts.auto_assigned_ports() {
            let port = facts.port(label).unwrap_or_default().to_string();
            let name = format!("NOMAD_PORT_{label}");
            service.environment.insert(name, port.into());
        }
        self.convert_resources(&who, &task.resources, &mut service);
        self.convert_mounts(&who, facts, group, task, &mut service);
        let is_first = group
            .tasks
            .first()
            .is_some_and(|first| first.name == task.name);
        self.publish_ports(&who, facts, group, task, is_first, &mut service);
        let own = |known: &&NomadService| match &*known.task_name {
            "" => {
                let port = &known.port_label;
                let listed = |t: &Task| t.config.ports.contains(port);
                listed(task) || (is_first && !group.tasks.iter().any(|t| listed(t)))
            }
            name => *name == *task.name,
        };
        let known: Vec<&NomadService> = group
            .services
            .iter()
            .filter(own)
            .chain(&task.services)
            .collect();
        for known in &known {
            self.convert_registration(&who, facts, known, &mut service);
        }
        let name = match group.tasks.len() {
            1 => group.name.to_string(),
            _ => format!("{}-{}", group.name, task.name),
        };
        let name = units::unused_name(&self.file.services, &name);
        self.file.services.insert(name.clone(), service);
        for known in known {
            let (alias, _) = facts.interpolate(&known.name, false);
            self.add_alias(&name, alias.as_str());
        }
        Ok(Some(name))
    }

    /// Interpolates a text and reports the names that are unknown.
    pub(super) fn interpolate(
        &mut self,
        who: &str,
        facts: &GroupVariables,
        text: &str,
        templates: bool,
    ) -> Text {
        let (text, unknown) = facts.interpolate(text, templates);
        for name in unknown {
            let text = format!("${{{name}}} is left as it is: nobody here fills it in");
            self.remarks.add(who, text);
        }
        text
    }

    fn convert_config(
        &mut self,
        who: &str,
        facts: &GroupVariables,
        config: &Config,
        service: &mut Service,
    ) {
        let texts =
            |words: &[ScalarString]| -> Vec<Text> { words.iter().map(Text::from).collect() };
        service.image = self.interpolate(who, facts, &config.image, false);
        service.entrypoint = texts(&config.entrypoint);
        let command = Some(&config.command).filter(|command| !command.is_empty());
        let words = command.into_iter().chain(&config.args);
        let words: Vec<Text> = words
            .map(|word| self.interpolate(who, facts, word, false))
            .collect();
        service.command = words;
        service.working_dir = (&config.work_dir).into();
        service.hostname = self.interpolate(who, facts, &config.hostname, true);
        service.privileged = *config.privileged;
        service.cap_add = texts(&config.cap_add);
        service.cap_drop = texts(&config.cap_drop);
        service.extra_hosts = texts(&config.extra_hosts);
        service.dns = texts(&config.dns_servers);
        service.dns_search = texts(&config.dns_search_domains);
        service.dns_opt = texts(&config.dns_options);
        service.group_add = texts(&config.group_add);
        service.security_opt = texts(&config.security_opt);
        service.tty = *config.tty;
        service.stdin_open = *config.interactive;
        service.read_only = *config.readonly_rootfs;
        service.init = *config.init;
        service.pids_limit = config.pids_limit.filter(|n| *n > 0);
        service.shm_size = config
            .shm_size
            .map(|n| n.to_string().into())
            .unwrap_or_default();
        for (name, value) in config.labels.0.iter().flatten() {
            let value = self.interpolate(who, facts, value, false);
            service.labels.insert(name.clone(), value);
        }
        for (name, value) in config.sysctl.0.iter().flatten() {
            service.sysctls.insert(name.clone(), value.into());
        }
        if *config.privileged {
            let text = "runs only on nodes that allow privileged containers: skep node update --allow \
                 privileged NODE";
            self.remarks.add(who, text);
        }
    }

    fn convert_resources(&mut self, who: &str, of: &Resources, service: &mut Service) {
        let kept = &mut service.deploy.resources;
        let size = |mb: i64| units::format_bytes(mb.max(0) as f64 * 1_048_576.0);
        if *of.memory > 0 {
            kept.reservations.memory = size(*of.memory);
            kept.limits.memory = size((*of.memory).max(*of.memory_max));
        }
        if *of.cores > 0 {
            kept.reservations.cpus = units::format_cpus(*of.cores as f64);
        }
        for device in &of.devices {
            if device.name.ends_with("gpu") {
                kept.reservations.devices = vec![Gpus {
                    capabilities: vec!["gpu".into()],
                    count: device.count.unwrap_or(1).to_string(),
                }];
            } else {
                let text = format!(
                    "the device {} is left out: service devices are specified by path",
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
        facts: &GroupVariables,
        group: &Group,
        task: &Task,
        is_first: bool,
        service: &mut Service,
    ) {
        let old = &task.resources.networks;
        for network in group.networks.iter().chain(old) {
            for port in &network.reserved_ports {
                let listed = |t: &Task| t.config.ports.contains(&port.label);
                let is_own = listed(task)
                    || old.iter().any(|n| std::ptr::eq(n, network))
                    || (is_first && !group.tasks.iter().any(|t| listed(t)));
                if is_own && let Some(target) = facts.port(&port.label) {
                    // Nomad's ports are for both protocols.
                    for protocol in ["tcp", "udp"] {
                        service.publish(target, *port.value, protocol, "host");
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
    fn convert_registration(
        &mut self,
        who: &str,
        facts: &GroupVariables,
        known: &NomadService,
        service: &mut Service,
    ) {
        let mut others = Vec::new();
        for tag in &known.tags {
            match tag.split_once('=') {
                // Converts a `key=value` tag to a label, because proxies read both in the same way.
                Some((key, value)) => {
                    let value = self.interpolate(who, facts, value, false);
                    service.deploy.labels.insert(key.to_owned(), value);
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
            let test = health_check_test(facts, check, label);
            match test {
                Some(test) if service.healthcheck.is_none() => {
                    if probe::is_https(&check.protocol) {
                        self.remarks.add(who, probe::OF_HTTPS);
                    }
                    service.healthcheck = Some(file::Check {
                        test,
                        interval: units::format_nanoseconds((*check.interval).max(1_000_000_000)),
                        timeout: units::format_nanoseconds((*check.timeout).max(1_000_000_000)),
                        ..file::Check::default()
                    });
                }
                Some(_) => {
                    check.mark_handled();
                    let text = "only one healthcheck is supported: its other checks are left out";
                    self.remarks.add(who, text);
                }
                None => {
                    check.mark_handled();
                    let text = format!(
                        "its {} check is left out: write a healthcheck that the container can run",
                        check.kind
                    );
                    self.remarks.add(who, text);
                }
            }
        }
    }
}

fn health_check_test(facts: &GroupVariables, check: &Check, label: &str) -> Option<Vec<Text>> {
    match &*check.kind {
        "http" => {
            let scheme = match &*check.protocol {
                "" => "http",
                scheme => scheme,
            };
            facts
                .port(label)
                .map(|port| probe::http_check(scheme, port, &check.path))
        }
        "tcp" => facts.port(label).map(probe::tcp_check),
        "script" => Some(probe::exec_check(
            std::iter::once(&check.command).chain(&check.args),
        )),
        _ => None,
    }
}
