//! Kubernetes' Services. Those that were written are answered with the address and ports that the
//! selected workload has; published ports of other services are shown as Services of their own.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::{PortConfig, PortMode, PortProtocol};

use super::super::state::SwarmObjects;
use super::super::workload::Workload;
use super::format_time;
use super::selection::WorkloadIndex;
use super::stored::render_stored_object;
use crate::json::items_at;
use crate::selector::LabelSelector;
use crate::str_at;

/// Returns the labels that a Service asks for.
pub(super) fn pod_selector(service: &Value) -> LabelSelector {
    LabelSelector::from_service_selector(service.pointer("/spec/selector"))
}

/// Whether a Service selects a workload's pods.
pub(in crate::api) fn selects_pod_template(service: &Value, template: &Value) -> bool {
    let wanted = pod_selector(service);
    !wanted.is_empty() && wanted.matches(template.pointer("/metadata/labels"))
}

/// Returns the container's port that a Service's port leads to. It may be named in the template.
pub(super) fn resolve_target_port(port: &Value, template: &Value) -> Option<u32> {
    let wanted = port.get("targetPort").or(port.get("port"))?;
    if let Some(number) = wanted.as_u64().filter(|number| *number > 0) {
        return u32::try_from(number).ok();
    }
    let name = match wanted.as_str() {
        None | Some("") => return u32::try_from(port.get("port")?.as_u64()?).ok(),
        Some(name) => name,
    };
    let containers = template.pointer("/spec/containers")?.as_array()?;
    let mut ports = containers.iter().flat_map(|own| items_at(own, "/ports"));
    let found = ports.find(|port| str_at(port, "/name") == name);
    match found {
        Some(port) => u32::try_from(port.get("containerPort")?.as_u64()?).ok(),
        None => name.parse().ok(),
    }
}

fn protocol_name(port: &PortConfig) -> &'static str {
    match port.protocol() {
        PortProtocol::Tcp => "TCP",
        PortProtocol::Udp => "UDP",
        PortProtocol::Sctp => "SCTP",
    }
}

/// Returns the workload's address on its networks.
fn cluster_ip(workload: &Workload<'_>, state: &SwarmObjects) -> String {
    let all = workload.service.virtual_addresses.iter();
    let mut own = all.filter(|addr| addr.network_id != state.ingress);
    let addr = own.find_map(|network| network.addrs.first());
    addr.cloned().unwrap_or_default()
}

/// Returns the Services of a namespace.
pub(super) fn list_services(state: &SwarmObjects, space: &str) -> Vec<Value> {
    let workloads: Vec<Workload<'_>> = state.services.iter().map(Workload::from_service).collect();
    let selection = WorkloadIndex::new(&workloads);
    let mut all = Vec::new();
    // Namespaces and names of the workloads that a Service selects, or is named after.
    let mut served = BTreeSet::new();
    // Namespaces and selectors whose workloads are among them already.
    let mut known = BTreeSet::new();
    for kept in &state.stored {
        let mut object = render_stored_object(kept);
        let own = str_at(&object, "/metadata/namespace").to_owned();
        if !space.is_empty() && own != space {
            continue;
        }
        let selector = pod_selector(&object);
        let found = selection.select(&own, &selector).next();
        fill_cluster_ip_and_ports(&mut object, found, state);
        served.insert((own.clone(), str_at(&object, "/metadata/name").to_owned()));
        let place = (own, selector);
        if !known.contains(&place) {
            let selected = selection.select(&place.0, &place.1);
            served.extend(selected.map(|w| (w.space.to_owned(), w.name.to_owned())));
            known.insert(place);
        }
        all.push(object);
    }
    let is_served = |workload: &Workload<'_>| {
        served.contains(&(workload.space.to_owned(), workload.name.to_owned()))
    };
    let others = workloads
        .iter()
        .filter(|workload| (space.is_empty() || workload.space == space) && !is_served(workload));
    all.extend(others.filter_map(|workload| service_for_published_ports(workload, state)));
    all
}

/// Sets the address, the ports that the swarm has assigned, and defaults.
fn fill_cluster_ip_and_ports(
    object: &mut Value,
    workload: Option<&Workload<'_>>,
    state: &SwarmObjects,
) {
    let Some(Value::Object(spec)) = object.get_mut("spec") else {
        return;
    };
    spec.entry("type").or_insert_with(|| json!("ClusterIP"));
    spec.entry("sessionAffinity")
        .or_insert_with(|| json!("None"));
    if let Some(workload) = workload
        && spec.get("clusterIP") != Some(&json!("None"))
    {
        let address = cluster_ip(workload, state);
        if !address.is_empty() {
            spec.insert("clusterIPs".to_owned(), json!([address]));
            spec.insert("clusterIP".to_owned(), json!(address));
        }
    }
    let is_published = matches!(
        spec.get("type").and_then(Value::as_str),
        Some("NodePort" | "LoadBalancer")
    );
    let ports = spec.get_mut("ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten() {
        let target = workload.and_then(|workload| resolve_target_port(port, workload.template()));
        let Value::Object(port) = port else {
            continue;
        };
        let number = port.get("port").cloned().unwrap_or_default();
        port.entry("targetPort").or_insert(number);
        let protocol_of = port.entry("protocol").or_insert(json!("TCP")).clone();
        let published = workload
            .into_iter()
            .flat_map(|w| w.service.published_ports());
        let mut published = published.filter(|p| {
            Some(p.target_port) == target && protocol_of == protocol_name(p) && p.published_port > 0
        });
        if is_published && let Some(found) = published.next() {
            port.insert("nodePort".to_owned(), json!(found.published_port));
        }
    }
}

/// Returns the Service for a workload's published ports; `None` if it has none.
fn service_for_published_ports(workload: &Workload<'_>, state: &SwarmObjects) -> Option<Value> {
    let published = workload.service.published_ports().iter();
    let published = published.filter(|port| port.mode() == PortMode::Ingress);
    let ports: Vec<Value> = published
        .map(|port| {
            let protocol = protocol_name(port);
            json!({
                "name": format!("{}-{}", port.target_port, protocol.to_lowercase()),
                "protocol": protocol,
                "port": port.target_port,
                "targetPort": port.target_port,
                "nodePort": port.published_port,
            })
        })
        .collect();
    if ports.is_empty() {
        return None;
    }
    let meta = workload.service.meta();
    let address = cluster_ip(workload, state);
    Some(json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": workload.name,
            "namespace": workload.space,
            "uid": format!("{}-ports", meta.id),
            "resourceVersion": meta.version.to_string(),
            "creationTimestamp": format_time(meta.created_at_ns),
        },
        "spec": {
            "type": "NodePort",
            "clusterIP": address,
            "selector": workload.template().pointer("/metadata/labels"),
            "ports": ports,
            "sessionAffinity": "None",
        },
        "status": {"loadBalancer": {}},
    }))
}
