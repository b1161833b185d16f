//! Import of Kubernetes Services, autoscalers and disruption budgets.

use std::collections::BTreeMap;

use skep_compose::import::file::{Attachment, File, Scale};
use skep_compose::import::units;

use super::rollout::resolve_int_or_percent;
use super::types::{Autoscaler, Budget, Service, ServicePort, StringMap};
use super::{ConvertedWorkload, Import};

/// Beginning of an alias that leads to the tasks, also if the service has an address.
const TASKS: &str = "tasks.";
/// CPU target of an autoscaler without metrics.
const CPU_DEFAULT: &str = "80%";
/// Maximum workloads that a remark names: thousands of Services may select the same thousands.
const NAMED_MAX: usize = 10;

/// Services by the ports that they publish: number and protocol.
pub type PortOwners = BTreeMap<(String, String), String>;

/// Returns who publishes each port. If several do, it is the first by name.
fn port_owners(file: &File) -> PortOwners {
    let services = file.services.iter().rev();
    let ports = services.flat_map(|(name, service)| {
        let ports = service.ports.iter();
        ports.map(move |port| {
            let place = (
                port.published.clone(),
                normalize_protocol(port.protocol.as_str()),
            );
            (place, name.clone())
        })
    });
    ports.collect()
}

/// Returns a port's protocol in lower case; an empty one is TCP.
fn normalize_protocol(word: &str) -> String {
    match word {
        "" => "tcp".to_owned(),
        word => word.to_ascii_lowercase(),
    }
}

impl ConvertedWorkload {
    fn is_selected(&self, selector: &StringMap) -> bool {
        let has = |(key, value): (&String, _)| self.labels.get(key) == Some(value);
        !selector.is_empty() && selector.iter().all(has)
    }

    /// Returns the stack's service and the container port for each name and number of a port.
    fn port_map(&self) -> BTreeMap<String, (&str, u16)> {
        let mut places = BTreeMap::new();
        for (service, ports) in &self.services {
            for port in ports {
                let place = (service.as_str(), *port.container_port);
                for word in [port.name.to_string(), port.container_port.to_string()] {
                    places.entry(word).or_insert(place);
                }
            }
        }
        places
    }

    /// Returns the stack's service and the container port for a port of a Kubernetes Service. `known`
    /// are the ports of the containers.
    fn resolve_port<'a>(
        &'a self,
        known: &BTreeMap<String, (&'a str, u16)>,
        port: &ServicePort,
    ) -> Option<(&'a str, u16)> {
        let wanted = match port.target_port.as_deref() {
            None | Some("") => port.port.to_string(),
            Some(target) => target.to_owned(),
        };
        match known.get(&wanted) {
            Some(place) => Some(*place),
            // Kubernetes does not require containers to declare their ports.
            None => Some((self.services.first()?.0.as_str(), wanted.parse().ok()?)),
        }
    }
}

impl Import {
    /// Converts a Kubernetes Service to a network alias of its workload and to published ports.
    pub(super) fn convert_service(&mut self, who: &str, service: &Service) {
        let (name, spec) = (&*service.metadata.name, &service.spec);
        if *spec.kind == *"ExternalName" {
            spec.mark_handled();
            let text = format!("is left out: connect to {} directly", spec.external_name);
            return self.remarks.add(who, text);
        }
        let found = if spec.selector.is_empty() {
            Vec::new()
        } else {
            let is_selected = |m: &ConvertedWorkload| m.is_selected(&spec.selector);
            self.find_by_labels(&spec.selector, is_selected, NAMED_MAX + 2)
        };
        let Some((&index, others)) = found.split_first() else {
            spec.mark_handled();
            let text = "is left out: it selects no workload in the file";
            return self.remarks.add(who, text);
        };
        if !others.is_empty() {
            let named = others.iter().take(NAMED_MAX);
            let named = named.filter_map(|place| Some(self.made.get(*place)?.who.as_str()));
            let mut names = named.collect::<Vec<_>>().join(", ");
            if others.len() > NAMED_MAX {
                names.push_str(" and others");
            }
            let text = format!("routes to only one service, not to {names}");
            self.remarks.add(who, text);
        }
        let Some(made) = self.made.get_mut(index) else {
            return;
        };
        if *spec.cluster_ip == *"None" {
            // Without an address of its own, clients connect to the containers' own ports.
            made.headless.push((who.to_owned(), name.to_owned()));
            return spec.mark_handled();
        }
        made.has_address = true;
        let known = made.port_map();
        let mut targets: BTreeMap<String, Vec<(u16, &ServicePort)>> = BTreeMap::new();
        for port in &spec.ports {
            match made.resolve_port(&known, port) {
                Some((target, number)) => {
                    let ports = targets.entry(target.to_owned()).or_default();
                    ports.push((number, port));
                }
                None => {
                    let text = format!("port {} is left out: no container exposes it", port.port);
                    self.remarks.add(who, text);
                }
            }
        }
        if targets.is_empty() {
            let first = made.services.first().map(|(name, _)| name.clone());
            targets.extend(first.map(|name| (name, Vec::new())));
        }
        for (target, ports) in targets {
            self.add_alias(who, name, &target);
            for (number, port) in ports {
                self.map_port(who, &target, number, port);
                self.publish_port(who, &target, number, port, &spec.kind);
            }
        }
    }

    /// Gives services the names of headless Kubernetes Services, which lead to the tasks
    /// themselves.
    pub(super) fn apply_headless_names(&mut self) {
        for made in std::mem::take(&mut self.made) {
            let Some((target, _)) = made.services.first() else {
                continue;
            };
            for (who, name) in &made.headless {
                let service = self.file.services.get_mut(target);
                let service =
                    service.filter(|service| !made.has_address && service.ports.is_empty());
                match service {
                    Some(service) => {
                        service.deploy.endpoint_mode = "dnsrr".into();
                        self.add_alias(who, name, target);
                    }
                    // The service has an address for its other names.
                    None if name != target => {
                        self.add_alias(who, &format!("{TASKS}{name}"), target)
                    }
                    None => {}
                }
            }
        }
    }

    /// Has a port of the service's address lead to another port of the container.
    fn map_port(&mut self, who: &str, target: &str, number: u16, port: &ServicePort) {
        let wanted = *port.port;
        let Some(service) = self.file.services.get_mut(target) else {
            return;
        };
        let protocol = match port.protocol.to_ascii_lowercase().as_str() {
            "" | "tcp" => String::new(),
            protocol => format!("/{protocol}"),
        };
        let rule = format!("{wanted}:{number}{protocol}");
        // Also ports that lead to their own number, which need no rule: a later one would redirect them.
        let place = (target.to_owned(), format!("{wanted}{protocol}"));
        match self.leads.get(&place) {
            Some(known) if *known != rule => {
                let text = format!("port {wanted} keeps the mapping from another Service: {known}");
                self.remarks.add(who, text);
            }
            Some(_) => {}
            None => {
                if number != wanted {
                    service.skep.virtual_ports.push(rule.clone().into());
                }
                self.leads.insert(place, rule);
            }
        }
    }

    /// Adds a network alias to a service.
    fn add_alias(&mut self, who: &str, name: &str, target: &str) {
        if name == target {
            return;
        }
        if self.file.services.contains_key(name) {
            let text =
                format!("is named {target} here, because another service is already named {name}");
            return self.remarks.add(who, text);
        }
        if let Some(service) = self.file.services.get_mut(target) {
            let network: &mut Attachment = service.networks.entry("default".into()).or_default();
            network.aliases.push(name.into());
        }
    }

    fn publish_port(
        &mut self,
        who: &str,
        target: &str,
        number: u16,
        port: &ServicePort,
        kind: &str,
    ) {
        let published = match kind {
            "NodePort" => port.node_port.unwrap_or(0),
            "LoadBalancer" => *port.port,
            _ => return,
        };
        if kind == "LoadBalancer" {
            let text = "is published on every node: no external load balancer is created";
            self.remarks.add(who, text);
        }
        let taken = self
            .published
            .get_or_insert_with(|| port_owners(&self.file));
        let place = (published.to_string(), normalize_protocol(&port.protocol));
        if let Some(other) = taken.get(&place).filter(|_| published > 0) {
            let text = format!(
                "port {}/{} is not published again: it is in use by {other}",
                place.0, place.1
            );
            return self.remarks.add(who, text);
        }
        if let Some(service) = self.file.services.get_mut(target) {
            service.publish(number, published, &port.protocol, "");
            // Published ports need a virtual IP, the default mode.
            service.deploy.endpoint_mode = String::new();
            if number > 0 {
                taken.insert(place, target.to_owned());
            }
        }
    }

    /// Converts an autoscaler to scaling by load, with targets for CPU and memory use only.
    pub(super) fn convert_autoscaler(&mut self, who: &str, autoscaler: &Autoscaler) {
        let spec = &autoscaler.spec;
        // The autoscaler is not reported as ignored, because remarks cover all of it.
        spec.mark_handled();
        let target = &spec.scale_target_ref;
        let Some(made) = self.find_by_name(&target.kind, &target.name) else {
            let text = "is left out: its scale target is not in the file";
            return self.remarks.add(who, text);
        };
        let services: Vec<String> = made.services.iter().map(|(name, _)| name.clone()).collect();
        let least = spec.min_replicas.unwrap_or(1);
        let mut scale = Scale {
            min: Some(least),
            max: Some(*spec.max_replicas),
            ..Scale::default()
        };
        for metric in spec.metrics.iter() {
            let percent = metric.resource.target.average_utilization;
            let place = match (&*metric.resource.name, percent) {
                ("cpu", Some(_)) => &mut scale.cpu,
                ("memory", Some(_)) => &mut scale.memory,
                _ => {
                    let text = "one of its metrics is left out: only average CPU and memory usage are \
                         imported; use --scale-prometheus for a custom query";
                    self.remarks.add(who, text);
                    continue;
                }
            };
            *place = format!("{}%", percent.unwrap_or_default());
        }
        if scale.cpu.is_empty() && scale.memory.is_empty() {
            scale.cpu = CPU_DEFAULT.to_owned();
        }
        let (down, up) = (&spec.behavior.scale_down, &spec.behavior.scale_up);
        if let Some(seconds) = down.stabilization_window_seconds {
            scale.window = units::format_seconds(seconds);
        }
        let has_policies = !(down.policies.is_empty() && up.policies.is_empty());
        if has_policies
            || up
                .stabilization_window_seconds
                .is_some_and(|seconds| seconds > 0)
        {
            let text = "only the scale-down stabilisation window of its behavior is imported";
            self.remarks.add(who, text);
        }
        for name in &services {
            if let Some(service) = self.file.services.get_mut(name) {
                // The number of replicas stays unset, because scaling by load sets it.
                service.deploy.replicas = None;
                service.skep.scale = Some(scale.clone());
            }
        }
    }

    /// Converts a disruption budget to the number of tasks that may be unavailable while nodes are
    /// drained.
    pub(super) fn convert_disruption_budget(&mut self, who: &str, budget: &Budget) {
        let spec = &budget.spec;
        spec.mark_handled();
        let is_selected = |m: &ConvertedWorkload| spec.selector.selects(&m.labels);
        let found = self.find_by_labels(&spec.selector.match_labels, is_selected, 1);
        let Some(made) = found.first().and_then(|place| self.made.get(*place)) else {
            let text = "is left out: it selects no workload in the file";
            return self.remarks.add(who, text);
        };
        for (name, _) in &made.services {
            let Some(service) = self.file.services.get_mut(name) else {
                continue;
            };
            let scaled = service.skep.scale.as_ref().and_then(|scale| scale.min);
            let scaled = scaled.map(|min| min.max(1));
            let all = service.deploy.replicas.or(scaled).unwrap_or(1);
            let most = match (&spec.max_unavailable, &spec.min_available) {
                (Some(most), _) => resolve_int_or_percent(most, all, true),
                (None, Some(least)) => all.saturating_sub(resolve_int_or_percent(least, all, true)),
                (None, None) => continue,
            };
            if most == 0 {
                let text = "allows no disruptions, so a node drain would never finish: one is allowed \
                     instead";
                self.remarks.add(who, text);
            }
            service.skep.max_unavailable = Some(most.max(1));
        }
    }
}
