//! Containers: command, environment, resources, security context and health check.

use skep_compose::import::file::{Check, Gpus, Service, Text};
use skep_compose::import::{probe, units};
use skep_proto::Result;

use super::Import;
use super::pod::PodContext;
use super::types::{Container, Probe, Resources, Security};

impl Import {
    /// Converts a container into `service`.
    pub(super) fn convert_container(
        &mut self,
        common: &PodContext<'_>,
        container: &Container,
        service: &mut Service,
    ) -> Result<()> {
        let who = common.who;
        let meta = &common.pod.metadata;
        service.image = (&container.image).into();
        let labels = meta.labels.iter();
        let length = labels.clone().map(|(k, v)| k.len() + v.len()).sum();
        common.allowance.take(length)?;
        service.labels = labels.map(|(k, v)| (k.clone(), v.into())).collect();
        let environment = self.convert_environment(common, container)?;
        let mut words = |words: &[skep_compose::import::read::ScalarString]| -> Result<Vec<Text>> {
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
        service.entrypoint = words(&container.command)?;
        service.command = words(&container.args)?;
        service.environment = environment.to_map();
        service.working_dir = (&container.working_dir).into();
        service.stdin_open = *container.stdin;
        service.tty = *container.tty;
        for port in &container.ports {
            if let Some(published) = *port.host_port
                && !*common.pod.spec.host_network
            {
                let (target, protocol) = (*port.container_port, &port.protocol);
                service.publish_at(&port.host_ip, target, published, protocol, "host");
            }
        }
        self.convert_resources(who, &container.resources, service);
        self.convert_security(common, &container.security_context, service);
        self.convert_mounts(common, container, service)?;
        self.convert_probes(who, container, service);
        Ok(())
    }

    fn convert_resources(&mut self, who: &str, of: &Resources, service: &mut Service) {
        let kept = &mut service.deploy.resources;
        // As in Kubernetes, a request defaults to its limit.
        let mut asked = of.limits.clone();
        asked.extend(of.requests.clone());
        for (amounts, words) in [
            (&mut kept.limits, &of.limits),
            (&mut kept.reservations, &asked),
        ] {
            for (kind, word) in words {
                let Some(amount) = units::parse_quantity(word) else {
                    self.remarks.add(
                        who,
                        format!("{kind}: {word} is left out: it is not a valid quantity"),
                    );
                    continue;
                };
                match kind.as_str() {
                    _ if amount <= 0.0 => {}
                    "cpu" => amounts.cpus = units::format_cpus(amount),
                    "memory" => amounts.memory = units::format_bytes(amount),
                    _ => {}
                }
            }
        }
        for (kind, word) in &asked {
            match kind.as_str() {
                "cpu" | "memory" => {}
                "nvidia.com/gpu" => {
                    kept.reservations.devices = vec![Gpus {
                        capabilities: vec!["gpu".into()],
                        count: units::parse_quantity(word)
                            .unwrap_or(1.0)
                            .ceil()
                            .to_string(),
                    }]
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
    }

    fn convert_security(&mut self, common: &PodContext<'_>, own: &Security, service: &mut Service) {
        let all = &common.pod.spec.security_context;
        let user = own.run_as_user.or(*all.run_as_user);
        let group = own.run_as_group.or(*all.run_as_group);
        if user.is_some_and(|user| user != 0) {
            // What this would check is certain.
            all.run_as_non_root.mark_handled();
            own.run_as_non_root.mark_handled();
        }
        service.user = match (user, group) {
            (Some(user), Some(group)) => format!("{user}:{group}").into(),
            (Some(user), None) => user.to_string().into(),
            (None, Some(group)) => {
                let text = format!(
                    "runAsGroup {group} is left out: a group requires a user; set user: \
                     \"UID:{group}\" with the image's UID"
                );
                self.remarks.add(common.who, text);
                Text::default()
            }
            (None, None) => Text::default(),
        };
        service.privileged = *own.privileged;
        if *own.privileged {
            let text = "runs only on nodes that allow privileged containers: skep node update --allow \
                 privileged NODE";
            self.remarks.add(common.who, text);
        }
        service.read_only = *own.read_only_root_filesystem;
        service.cap_add = own.capabilities.add.iter().map(Text::from).collect();
        service.cap_drop = own.capabilities.drop.iter().map(Text::from).collect();
        if *own.allow_privilege_escalation == Some(false) {
            service.security_opt.push("no-new-privileges=true".into());
        }
        let profile = match &*own.seccomp_profile.kind {
            "" => &*all.seccomp_profile.kind,
            kind => kind,
        };
        match profile {
            "Unconfined" => service.security_opt.push("seccomp=unconfined".into()),
            "Localhost" => {
                let text = "its seccomp profile is left out: set seccomp=FILE in security_opt";
                self.remarks.add(common.who, text);
            }
            _ => {}
        }
    }

    /// Converts a probe to the health check. The liveness probe is preferred, because it decides
    /// about restarts.
    fn convert_probes(&mut self, who: &str, container: &Container, service: &mut Service) {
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
            (Some(exec), ..) => Some(probe::exec_check(&exec.command)),
            (_, Some(get), _) => port(&get.port).map(|port| {
                let scheme = if get.scheme.is_empty() {
                    "http"
                } else {
                    &*get.scheme
                };
                probe::http_check(scheme, port, &get.path)
            }),
            (_, _, Some(socket)) => port(&socket.port).map(probe::tcp_check),
            _ => None,
        };
        let test = test_of(probe);
        let is_other = ready.is_some_and(|ready| test_of(ready) != test);
        // The other probes are covered by a remark, or only define how long a start may take.
        for other in [&container.readiness_probe, &container.startup_probe] {
            if other
                .as_ref()
                .is_some_and(|other| !std::ptr::eq(other, probe))
            {
                other.mark_handled();
            }
        }
        let Some(test) = test else {
            let text = "its probe is left out: write a healthcheck that the container can run";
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
                "its readinessProbe becomes its healthcheck: a task that fails it is replaced";
            self.remarks.add(who, text);
        }
        let starting = container.startup_probe.as_ref().map_or(0, |p: &Probe| {
            let times = p.failure_threshold.unwrap_or(3);
            times.saturating_mul(p.period_seconds.unwrap_or(10))
        });
        let wait = probe.initial_delay_seconds.max(starting);
        service.healthcheck = Some(Check {
            test,
            interval: units::format_seconds(probe.period_seconds.unwrap_or(10).max(1)),
            timeout: units::format_seconds(probe.timeout_seconds.unwrap_or(1).max(1)),
            retries: probe.failure_threshold.unwrap_or(3).clamp(1, 1000),
            start_period: match wait {
                ..=0 => String::new(),
                wait => units::format_seconds(wait),
            },
        });
    }
}
