//! Containers: command, environment, resources, security context and health check.

use skep_compose::import::read::ScalarString;
use skep_compose::import::{probe, specs, units};
use skep_proto::Result;
use skep_proto::v1::{
    self, ContainerSpec, HealthCheck, ResourceLimits, Seccomp, TaskSpec, seccomp,
};

use super::Importer;
use super::pod::PodContext;
use super::types::{Container, Probe, Resources, Security};
use crate::json::non_empty_or;

impl Importer {
    /// Converts a container to a task that has only this one. `spec` has the settings of its pod.
    pub(super) fn convert_container(
        &mut self,
        context: &PodContext<'_>,
        container: &Container,
        key: &str,
        mut spec: ContainerSpec,
    ) -> Result<TaskSpec> {
        let who = context.who;
        let meta = &context.pod.metadata;
        spec.image = container.image.to_string();
        if spec.image.trim().is_empty() {
            let text = format!("container {}: image is missing", container.name);
            self.report_invalid_value(who, text);
        }
        let labels = meta.labels.iter();
        let length = labels.clone().map(|(k, v)| k.len() + v.len()).sum();
        context.budget.consume(length)?;
        spec.labels = labels.map(|(k, v)| (k.clone(), v.to_string())).collect();
        let environment = self.convert_environment(context, container)?;
        let mut words = |words: &[ScalarString]| -> Result<Vec<String>> {
            let mut texts = Vec::new();
            for word in words {
                let (text, unknown) = environment.expand_argument(word)?;
                texts.push(text);
                for name in unknown {
                    let text = format!(
                        "$({name}) in a command is not filled in: let a shell read the variable"
                    );
                    self.remarks.add(who, text);
                }
            }
            Ok(texts)
        };
        spec.command = words(&container.command)?;
        spec.args = words(&container.args)?;
        spec.env = environment.to_env_entries();
        self.stack
            .containers
            .insert(key.to_owned(), environment.deploy_time_variables());
        spec.dir = container.working_dir.to_string();
        spec.open_stdin = *container.stdin;
        spec.tty = *container.tty;
        let mut task = self.convert_resources(who, &container.resources);
        self.convert_security(context, &container.security_context, &mut spec);
        self.convert_mounts(context, container, &mut spec)?;
        if spec.mounts.iter().any(|mount| mount.target.is_empty()) {
            let why = "volumeMounts.mountPath is missing";
            self.report_invalid_value(who, format!("container {}: {why}", container.name));
        }
        self.convert_probes(who, container, &mut spec);
        task.container = Some(spec);
        Ok(task)
    }

    fn convert_resources(&mut self, who: &str, of: &Resources) -> TaskSpec {
        let mut task = TaskSpec::default();
        let (mut limits, mut reservations) = (None::<v1::Resources>, None);
        // As in Kubernetes, a request defaults to its limit.
        let mut asked = of.limits.clone();
        asked.extend(of.requests.clone());
        for (amounts, words) in [(&mut limits, &of.limits), (&mut reservations, &asked)] {
            for (kind, word) in words {
                let Some(amount) = units::parse_quantity(word) else {
                    let text = format!("{kind}: {word} is ignored: it is not a valid quantity");
                    self.remarks.add(who, text);
                    continue;
                };
                match kind.as_str() {
                    _ if amount <= 0.0 => {}
                    "cpu" => {
                        amounts.get_or_insert_default().nano_cpus = units::to_nano_cpus(amount)
                    }
                    "memory" => {
                        amounts.get_or_insert_default().memory_bytes = units::to_bytes(amount)
                    }
                    _ => {}
                }
            }
        }
        for (kind, word) in &asked {
            match kind.as_str() {
                "cpu" | "memory" => {}
                "nvidia.com/gpu" => {
                    let count = units::parse_quantity(word).unwrap_or(1.0).ceil();
                    task.gpus = Some(specs::gpu_request(count as u64));
                }
                kind => {
                    let text = format!(
                        "resources {kind} are left out: there are CPUs, memory and \
                                        GPUs, and generic_resources that nodes are said to have"
                    );
                    self.remarks.add(who, text);
                }
            }
        }
        if limits.is_some() || reservations.is_some() {
            let limits = limits.map(|limits| ResourceLimits {
                nano_cpus: limits.nano_cpus,
                memory_bytes: limits.memory_bytes,
                ..ResourceLimits::default()
            });
            task.resources = Some(v1::ResourceRequirements {
                limits,
                reservations,
            });
        }
        task
    }

    fn convert_security(
        &mut self,
        context: &PodContext<'_>,
        own: &Security,
        spec: &mut ContainerSpec,
    ) {
        let all = &context.pod.spec.security_context;
        let user = own.run_as_user.or(*all.run_as_user);
        let group = own.run_as_group.or(*all.run_as_group);
        if user.is_some_and(|user| user != 0) {
            // What this would check is certain.
            all.run_as_non_root.mark_handled();
            own.run_as_non_root.mark_handled();
        }
        spec.user = match (user, group) {
            (Some(user), Some(group)) => format!("{user}:{group}"),
            (Some(user), None) => user.to_string(),
            (None, Some(group)) => {
                let text = format!(
                    "runAsGroup {group} is ignored: a group requires a user; set user: \
                     \"UID:{group}\" with the image's UID"
                );
                self.remarks.add(context.who, text);
                String::new()
            }
            (None, None) => String::new(),
        };
        spec.privileged = *own.privileged;
        if *own.privileged {
            let text = "runs only on nodes that allow privileged containers: skep node update --allow \
                 privileged NODE";
            self.remarks.add(context.who, text);
        }
        spec.read_only = *own.read_only_root_filesystem;
        let texts = |words: &[ScalarString]| -> Vec<String> {
            words.iter().map(ToString::to_string).collect()
        };
        spec.cap_add = texts(&own.capabilities.add);
        spec.cap_drop = texts(&own.capabilities.drop);
        if *own.allow_privilege_escalation == Some(false) {
            spec.privileges.get_or_insert_default().no_new_privileges = true;
        }
        let profile = match &*own.seccomp_profile.kind {
            "" => &*all.seccomp_profile.kind,
            kind => kind,
        };
        match profile {
            "Unconfined" => {
                spec.privileges.get_or_insert_default().seccomp = Some(Seccomp {
                    mode: seccomp::Mode::Unconfined.into(),
                    profile: Vec::new(),
                });
            }
            "Localhost" => {
                let text = "the seccomp profile is ignored: set seccomp=FILE in security_opt";
                self.remarks.add(context.who, text);
            }
            _ => {}
        }
    }

    /// Converts a probe to the health check. The liveness probe is preferred, because it decides
    /// about restarts.
    fn convert_probes(&mut self, who: &str, container: &Container, spec: &mut ContainerSpec) {
        let alive = container.liveness_probe.as_ref();
        let ready = container.readiness_probe.as_ref();
        let Some(probe) = alive.or(ready).or(container.startup_probe.as_ref()) else {
            return;
        };
        let port = |word: &str| {
            let named = container.ports.iter().find(|p| *p.name == *word);
            named.map_or_else(|| word.parse().ok(), |p| Some(*p.container_port))
        };
        let test_of = |probe: &Probe| match (&probe.exec, &probe.http_get, &probe.tcp_socket) {
            (Some(exec), ..) => Some(probe::exec_health_check(&exec.command)),
            (_, Some(get), _) => port(&get.port).map(|port| {
                probe::http_health_check(non_empty_or(&get.scheme, "http"), port, &get.path)
            }),
            (_, _, Some(socket)) => port(&socket.port).map(probe::tcp_health_check),
            _ => None,
        };
        let test = test_of(probe);
        let is_other = ready.is_some_and(|ready| test_of(ready) != test);
        // The other probes are covered by a remark, or only define how long a start may take.
        for other in [&container.readiness_probe, &container.startup_probe] {
            let is_unused = |other: &Probe| !std::ptr::eq(other, probe);
            if other.as_ref().is_some_and(is_unused) {
                other.mark_handled();
            }
        }
        let Some(test) = test else {
            let text = "the probe is ignored: define a healthcheck command that runs inside the \
                        container";
            return self.remarks.add(who, text);
        };
        let get = probe.http_get.as_ref();
        if get.is_some_and(|get| probe::is_https(&get.scheme)) {
            self.remarks.add(who, probe::OF_HTTPS);
        }
        if alive.is_some() && is_other {
            let text = "its readinessProbe is left out: by one healthcheck, the livenessProbe, a \
                        task is given connections and found to be alive";
            self.remarks.add(who, text);
        } else if alive.is_none() {
            let text =
                "the readinessProbe becomes the healthcheck: a task that fails it is replaced";
            self.remarks.add(who, text);
        }
        let starting = container.startup_probe.as_ref().map_or(0, |p: &Probe| {
            let times = p.failure_threshold.unwrap_or(3);
            times.saturating_mul(p.period_seconds.unwrap_or(10))
        });
        let wait = probe.initial_delay_seconds.max(starting);
        spec.health = Some(HealthCheck {
            test,
            interval_ns: units::seconds_to_ns(probe.period_seconds.unwrap_or(10).max(1)),
            timeout_ns: units::seconds_to_ns(probe.timeout_seconds.unwrap_or(1).max(1)),
            retries: probe.failure_threshold.unwrap_or(3).clamp(1, 1000),
            start_period_ns: units::seconds_to_ns(wait),
            start_interval_ns: 0,
        });
    }
}
