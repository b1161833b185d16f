//! Published ports of a service, and where they lead while an update changes them.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::v1::{EndpointSpec, PortConfig, PortMode, Service};

/// Returns the ports of a service that are published on every host.
pub fn ingress_ports(service: &Service) -> Vec<PortConfig> {
    let ports = service.ports.iter();
    ports
        .filter(|p| p.mode() == PortMode::Ingress && p.published_port != 0)
        .cloned()
        .collect()
}

/// Published ports as they lead to a service's tasks. Determined once for each version of the
/// template, because all its tasks listen on the same ports.
#[derive(Debug)]
pub struct PortRouting<'a> {
    service: &'a Service,
    published: &'a [PortConfig],
    by_version: BTreeMap<u64, Option<Vec<PortConfig>>>,
}

impl<'a> PortRouting<'a> {
    /// `published`: the service's ports that are published on every host.
    pub fn new(service: &'a Service, published: &'a [PortConfig]) -> Self {
        Self {
            service,
            published,
            by_version: BTreeMap::new(),
        }
    }

    /// Returns the published ports that lead to the tasks of a template, which listen on the ports
    /// of their own template. Empty: the same as the service's; `None`: no port leads to them.
    pub fn ports_for_template(&mut self, template_version: u64) -> Option<&[PortConfig]> {
        if template_version == self.service.template_version {
            return Some(&[]);
        }
        let determine = || {
            let template = self.service.template(template_version)?;
            remap_target_ports(self.published, template.endpoint.as_ref()?)
        };
        let ports = self.by_version.entry(template_version);
        ports.or_insert_with(determine).as_deref()
    }
}

/// Returns the published ports with the targets that they have in a template's endpoint; see
/// [`PortRouting::ports_for_template`].
fn remap_target_ports(
    published: &[PortConfig],
    endpoint: &EndpointSpec,
) -> Option<Vec<PortConfig>> {
    let mut target_of = BTreeMap::new();
    let mut targets = BTreeSet::new();
    let own = endpoint.ports.iter();
    for port in own.filter(|p| p.mode() == PortMode::Ingress) {
        let at = (port.protocol, port.published_port);
        target_of.entry(at).or_insert(port.target_port);
        targets.insert((port.protocol, port.target_port));
    }
    let leads = |port: &PortConfig| {
        let same = target_of.get(&(port.protocol, port.published_port));
        let listens = targets.contains(&(port.protocol, port.target_port));
        Some(PortConfig {
            target_port: same.copied().or(listens.then_some(port.target_port))?,
            ..port.clone()
        })
    };
    let ports: Vec<PortConfig> = published.iter().filter_map(leads).collect();
    match ports {
        same if same == published => Some(Vec::new()),
        none if none.is_empty() => None,
        other => Some(other),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{PortProtocol, Template};

    use super::*;

    fn port(published_port: u32, target_port: u32) -> PortConfig {
        PortConfig {
            published_port,
            target_port,
            ..PortConfig::default()
        }
    }

    fn udp(port: PortConfig) -> PortConfig {
        PortConfig {
            protocol: PortProtocol::Udp.into(),
            ..port
        }
    }

    /// Returns a service with the last of these templates; each is a list of ports.
    fn service(templates: &[&[PortConfig]]) -> Service {
        let template = |(version, ports): (u64, &&[PortConfig])| Template {
            version,
            endpoint: Some(EndpointSpec {
                ports: ports.to_vec(),
                ..EndpointSpec::default()
            }),
            ..Template::default()
        };
        Service {
            template_version: templates.len() as u64,
            templates: (1..).zip(templates).map(template).collect(),
            ports: templates.last().unwrap().to_vec(),
            ..Service::default()
        }
    }

    /// Returns the ports that lead to tasks of the first template, as (published, target).
    fn to_first(service: &Service) -> Option<Vec<(u32, u32)>> {
        let published = ingress_ports(service);
        let mut leading = PortRouting::new(service, &published);
        let ports = leading.ports_for_template(1)?.iter();
        Some(ports.map(|p| (p.published_port, p.target_port)).collect())
    }

    #[test]
    fn published_port_uses_target_from_the_task_template() {
        let old = [port(80, 8000), port(443, 8443)];
        let changed = service(&[&old, &[port(80, 9000), port(443, 8443)]]);
        assert_eq!(to_first(&changed), Some(vec![(80, 8000), (443, 8443)]));
        // Published elsewhere, but the tasks listen on the target.
        let moved = service(&[&old, &[port(81, 8000), port(443, 9443), port(90, 9090)]]);
        assert_eq!(to_first(&moved), Some(vec![(81, 8000), (443, 8443)]));
    }

    #[test]
    fn ports_common_to_all_tasks_are_not_repeated() {
        let ports = [port(80, 8000), udp(port(80, 53))];
        assert_eq!(to_first(&service(&[&ports])), Some(Vec::new()));
        assert_eq!(to_first(&service(&[&ports, &ports])), Some(Vec::new()));
        // The old template left the choice of the published port to the managers.
        let chosen = service(&[&[port(0, 8000)], &[port(30_000, 8000)]]);
        assert_eq!(to_first(&chosen), Some(Vec::new()));
    }

    #[test]
    fn tasks_without_target_ports_get_no_published_port() {
        let new = [port(80, 8000)];
        assert_eq!(to_first(&service(&[&[], &new])), None);
        assert_eq!(to_first(&service(&[&[udp(port(80, 8000))], &new])), None);
        let mut on_host = port(80, 8000);
        on_host.mode = PortMode::Host.into();
        assert_eq!(to_first(&service(&[&[on_host], &new])), None);
        let mut unknown = service(&[&new, &new]);
        unknown.templates.remove(0);
        assert_eq!(to_first(&unknown), None);
    }

    #[test]
    fn ports_are_determined_once_for_all_tasks_of_a_template() {
        let service = service(&[&[port(80, 8000)], &[port(80, 8001)], &[port(80, 9000)]]);
        let published = ingress_ports(&service);
        let mut leading = PortRouting::new(&service, &published);
        let mut at = |version| leading.ports_for_template(version).unwrap().as_ptr();
        let (first, second) = (at(1), at(2));
        assert_ne!(first, second);
        assert_eq!((at(1), at(2)), (first, second));
        at(3);
        assert_eq!(leading.by_version.len(), 2, "the newest needs none");
    }
}
