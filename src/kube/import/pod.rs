//! Pods: the first container becomes a service, and the others become containers of its tasks.

use std::iter::repeat;

use skep_compose::import::specs::ImportedService;
use skep_compose::import::units;
use skep_compose::parse;
use skep_proto::Result;
use skep_proto::v1::{Companion, CompanionKind, ContainerSpec, DnsConfig, PortMode};

use super::Importer;
use super::budget::ByteBudget;
use super::types::{Container, Pod};
use super::volume::PodVolumes;

/// Default termination grace period of Kubernetes, seconds.
const GRACE_PERIOD: i64 = 30;

/// Context that all containers of a pod share.
pub struct PodContext<'a> {
    /// Name of the workload in remarks.
    pub who: &'a str,
    /// Pod that the containers belong to.
    pub pod: &'a Pod,
    /// Volumes of the pod.
    pub volumes: PodVolumes<'a>,
    /// Bytes that the containers may have together.
    pub budget: ByteBudget<'a>,
}

impl Importer {
    /// Converts a pod to a service, which has the workload's name. Returns its key; an empty one
    /// if the pod has no container.
    pub(super) fn convert_pod(
        &mut self,
        who: &str,
        kind: &str,
        name: &str,
        pod: &Pod,
        mut service: ImportedService,
        claims: &[&str],
    ) -> Result<String> {
        let spec = &pod.spec;
        self.report_ignored_annotations(who, &pod.metadata);
        let main = units::unique_sanitized_name(&self.stack.containers, name);
        let mut base = self.pod_level_container_spec(who, pod);
        service.task().placement = Some(self.convert_placement(who, pod, &main));
        if *spec.host_network {
            let text = "is on the stack's network and not on the host's: its ports are published \
                        on its node";
            self.remarks.add(who, text);
        }
        if kind == "StatefulSet" && spec.hostname.is_empty() {
            // Pods of a StatefulSet are numbered from 0, and programs read their number there.
            base.hostname = format!("{}-{{{{.Task.Index}}}}", units::sanitize_name(name));
        }
        let context = PodContext {
            who,
            pod,
            volumes: PodVolumes::new(kind, name, spec, claims),
            budget: ByteBudget::new(who),
        };
        for (name, volume) in context.volumes.unmounted_volumes() {
            volume.mark_handled();
            let text = format!("the volume {name} is ignored: no container mounts it");
            self.remarks.add(who, text);
        }
        let Some((first, beside)) = spec.containers.split_first() else {
            let text = "containers is empty: a pod needs at least one";
            self.report_invalid_value(who, text.to_owned());
            return Ok(String::new());
        };
        let shared = ContainerSpec {
            stop_grace_period_ns: base.stop_grace_period_ns,
            groups: base.groups.clone(),
            ..ContainerSpec::default()
        };
        let own = self.convert_container(&context, first, &main, base)?;
        self.publish_host_ports(&context, first, &mut service);
        let task = service.task();
        (task.container, task.resources, task.gpus) = (own.container, own.resources, own.gpus);
        let (mut companions, mut inits) = (Vec::new(), 0_usize);
        let beside = beside.iter().zip(repeat(false));
        let before = spec.init_containers.iter().zip(repeat(true));
        for (container, is_first) in before.chain(beside) {
            context.budget.consume(shared.groups.len())?;
            // An init container that always restarts is a sidecar.
            let is_init = is_first && *container.restart_policy != *"Always";
            if is_first && !is_init {
                let text = format!(
                    "sidecar {} starts after container {} has started, not before it",
                    container.name, first.name
                );
                self.remarks.add(who, text);
            }
            let key = format!("{name}-{}", container.name);
            let key = units::unique_sanitized_name(&self.stack.containers, &key);
            let own = self.convert_container(&context, container, &key, shared.clone())?;
            self.publish_host_ports(&context, container, &mut service);
            if own.gpus.is_some() {
                let why =
                    "the nvidia.com/gpu resource can only be set on the pod's first container";
                self.report_invalid_value(who, format!("container {}: {why}", container.name));
            }
            let (kind, rank) = if is_init {
                inits += 1;
                (CompanionKind::Init, inits)
            } else {
                (CompanionKind::Sidecar, 1)
            };
            let companion = Companion {
                name: container.name.to_string(),
                kind: kind.into(),
                container: own.container,
                resources: own.resources,
            };
            companions.push((rank, key, companion));
        }
        // Deploying the stack file gives this order too. Another one would replace running tasks.
        companions.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        for (_, key, companion) in companions {
            service.companions.push(key);
            service.task().companions.push(companion);
        }
        self.stack.services.insert(main.clone(), service);
        Ok(main)
    }

    /// Converts the settings of the pod that its first container carries.
    fn pod_level_container_spec(&mut self, who: &str, pod: &Pod) -> ContainerSpec {
        let spec = &pod.spec;
        let (dns, security) = (&spec.dns_config, &spec.security_context);
        let grace = *spec.termination_grace_period_seconds;
        let groups = security.supplemental_groups.iter();
        let groups = groups.chain(&*security.fs_group);
        let options = dns.options.iter().map(|option| match &option.value {
            Some(value) => format!("{}:{value}", option.name),
            None => option.name.to_string(),
        });
        let mut base = ContainerSpec {
            stop_grace_period_ns: Some(units::seconds_to_ns(grace.unwrap_or(GRACE_PERIOD))),
            hostname: spec.hostname.to_string(),
            groups: groups.map(ToString::to_string).collect(),
            dns: Some(DnsConfig {
                nameservers: dns.nameservers.iter().map(ToString::to_string).collect(),
                search: dns.searches.iter().map(ToString::to_string).collect(),
                options: options.collect(),
            }),
            ..ContainerSpec::default()
        };
        for alias in &spec.host_aliases {
            for name in &alias.hostnames {
                match parse::parse_host_entry(&format!("{name}={}", alias.ip)) {
                    Ok(entry) => base.hosts.push(entry.0),
                    Err(_) => {
                        let why = "expected a host name and an IP address";
                        self.report_invalid_value(
                            who,
                            format!("hostAliases: {name} at {}: {why}", alias.ip),
                        );
                    }
                }
            }
        }
        for pair in &security.sysctls {
            let value = pair.value.as_deref().unwrap_or_default();
            base.sysctls.insert(pair.name.to_string(), value.to_owned());
        }
        base
    }

    /// Publishes a container's host ports on its node; for a pod on the host's network, all its ports.
    fn publish_host_ports(
        &mut self,
        context: &PodContext<'_>,
        container: &Container,
        service: &mut ImportedService,
    ) {
        for port in &container.ports {
            let own = context.pod.spec.host_network.then(|| *port.container_port);
            let Some(published) = port.host_port.or(own) else {
                continue;
            };
            let (bind, target) = (&port.host_ip, *port.container_port);
            if let Err(why) =
                service.publish(bind, published, target, &port.protocol, PortMode::Host)
            {
                self.report_invalid_value(context.who, format!("ports.protocol: {why}"));
            }
        }
    }
}
