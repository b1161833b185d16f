//! Pods: the first container becomes a service, and the others become containers of its tasks.

use std::collections::BTreeMap;

use skep_compose::import::file::{Dependency, Service, Text};
use skep_compose::import::units;
use skep_proto::Result;

use super::Import;
use super::budget::ByteBudget;
use super::types::{Container, ContainerPort, Pod};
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
    pub allowance: ByteBudget<'a>,
}

impl Import {
    /// Converts a pod to a service, which has the workload's name. Returns the name with the ports
    /// of all containers.
    pub(super) fn convert_pod(
        &mut self,
        who: &str,
        kind: &str,
        name: &str,
        pod: &Pod,
        workload: &Service,
        claims: &[&str],
    ) -> Result<Vec<(String, Vec<ContainerPort>)>> {
        let spec = &pod.spec;
        self.report_annotations(who, &pod.metadata);
        let mut base = self.base_service(who, pod, workload);
        if kind == "StatefulSet" && spec.hostname.is_empty() {
            // Pods of a StatefulSet are numbered from 0, and programs read their number there.
            base.hostname = format!("{}-{{{{.Task.Index}}}}", units::sanitize_name(name))
                .as_str()
                .into();
        }
        let common = PodContext {
            who,
            pod,
            volumes: PodVolumes::new(kind, name, spec, claims),
            allowance: ByteBudget::new(who),
        };
        for (name, volume) in common.volumes.unmounted_volumes() {
            volume.mark_handled();
            let text = format!("the volume {name} is left out: no container mounts it");
            self.remarks.add(who, text);
        }
        let Some((first, beside)) = spec.containers.split_first() else {
            return Ok(Vec::new());
        };
        let mut service = base.clone();
        self.convert_container(&common, first, &mut service)?;
        let main = units::unused_name(&self.file.services, name);
        for topology in &mut service.skep.anti_affinity {
            *topology = Text::from(&main).followed_by(topology);
        }
        let of_host = *spec.host_network;
        if of_host {
            publish_host_ports(&mut service, first);
        }
        self.file.services.insert(main.clone(), service);
        let mut ports = first.ports.clone();
        let mut waits = BTreeMap::new();
        let beside = beside.iter().map(|container| (container, false));
        let before = spec
            .init_containers
            .iter()
            .map(|container| (container, true));
        for (container, is_first) in before.chain(beside) {
            common.allowance.take(base.group_add.len())?;
            let mut service = Service {
                network_mode: format!("service:{main}"),
                stop_grace_period: base.stop_grace_period.clone(),
                group_add: base.group_add.clone(),
                ..Service::default()
            };
            service.skep.container = (&container.name).into();
            // An init container that always restarts is a sidecar.
            let is_init = is_first && *container.restart_policy != *"Always";
            if is_init {
                service.skep.role = "init".into();
                service.depends_on = std::mem::take(&mut waits);
            } else if is_first {
                let text = format!(
                    "{} starts after {} has started, not before it",
                    container.name, first.name
                );
                self.remarks.add(who, text);
            }
            self.convert_container(&common, container, &mut service)?;
            if of_host {
                publish_host_ports(&mut service, container);
            }
            let published = std::mem::take(&mut service.ports);
            if let Some(main) = self.file.services.get_mut(&main) {
                main.ports.extend(published);
            }
            ports.extend(container.ports.iter().cloned());
            let name = format!("{name}-{}", container.name);
            let name = units::unused_name(&self.file.services, &name);
            self.file.services.insert(name.clone(), service);
            if is_init {
                let condition = "service_completed_successfully".to_owned();
                waits = BTreeMap::from([(name, Dependency { condition })]);
            }
        }
        Ok(vec![(main, ports)])
    }

    /// Converts the settings of the pod that apply to all of its containers.
    fn base_service(&mut self, who: &str, pod: &Pod, workload: &Service) -> Service {
        let spec = &pod.spec;
        let mut base = workload.clone();
        let grace = *spec.termination_grace_period_seconds;
        base.stop_grace_period = units::format_seconds(grace.unwrap_or(GRACE_PERIOD))
            .as_str()
            .into();
        base.hostname = (&spec.hostname).into();
        for alias in &spec.host_aliases {
            let names = alias.hostnames.iter();
            base.extra_hosts
                .extend(names.map(|name| Text::from(format!("{name}={}", alias.ip))));
        }
        let dns = &spec.dns_config;
        base.dns = dns.nameservers.iter().map(Text::from).collect();
        base.dns_search = dns.searches.iter().map(Text::from).collect();
        base.dns_opt = dns
            .options
            .iter()
            .map(|option| match &option.value {
                Some(value) => format!("{}:{value}", option.name).into(),
                None => (&option.name).into(),
            })
            .collect();
        let security = &spec.security_context;
        for pair in &security.sysctls {
            let value = pair.value.clone().unwrap_or_default();
            base.sysctls.insert(pair.name.to_string(), value.into());
        }
        let groups = security
            .supplemental_groups
            .iter()
            .chain(&*security.fs_group);
        base.group_add = groups.map(|id| id.to_string().into()).collect();
        self.convert_placement(who, pod, &mut base);
        if *spec.host_network {
            let text = "is on the stack's network and not on the host's: its ports are published \
                        on its node";
            self.remarks.add(who, text);
        }
        base
    }
}

/// Publishes all ports of a container on its node, for a pod on the host's network.
fn publish_host_ports(service: &mut Service, container: &Container) {
    for port in &container.ports {
        let number = *port.container_port;
        let published = port.host_port.unwrap_or(number);
        service.publish_at(&port.host_ip, number, published, &port.protocol, "host");
    }
}
