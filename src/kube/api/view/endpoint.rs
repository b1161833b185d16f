//! Addresses of the tasks behind each Service: as EndpointSlices, and as the older Endpoints.
//! `kubectl describe service` reads the first since 1.31, and the second before.

use serde_json::{Map, Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::{Task, TaskState};

use super::super::state::SwarmObjects;
use super::super::workload::Workload;
use super::pod;
use super::selection::WorkloadIndex;
use super::service::{self, pod_selector, resolve_target_port};
use crate::json::{items_at, null_if_empty, object_without_nulls};
use crate::patch::json_merge_patch;
use crate::str_at;

/// Label of a slice with the name of the Service.
const SERVICE: &str = "kubernetes.io/service-name";

/// A Service with the workload that it leads to.
struct ServiceBackend<'a> {
    service: &'a Value,
    workload: Option<&'a Workload<'a>>,
    state: &'a SwarmObjects,
}

/// Returns the EndpointSlices or the Endpoints, as `kind` says, of all Services in a namespace, or in all.
pub(super) fn list_endpoints(kind: &str, state: &SwarmObjects, space: &str) -> Vec<Value> {
    let workloads: Vec<Workload<'_>> = state.services.iter().map(Workload::from_service).collect();
    let selection = WorkloadIndex::new(&workloads);
    let services = service::list_services(state, space);
    // Kubernetes leaves the addresses of a Service without a selector to its author.
    let has_selector = |service: &&Value| !pod_selector(service).is_empty();
    let services = services.iter().filter(has_selector);
    let objects = services.map(|service| {
        let space = str_at(service, "/metadata/namespace");
        let backend = ServiceBackend {
            service,
            workload: selection.select(space, &pod_selector(service)).next(),
            state,
        };
        match kind {
            "EndpointSlice" => backend.to_endpoint_slice(),
            _ => backend.to_endpoints(),
        }
    });
    objects.collect()
}

impl ServiceBackend<'_> {
    /// Returns the tasks that have an address, with their pod's reference and all their addresses.
    fn tasks_with_addresses(&self) -> impl Iterator<Item = (&Task, Value, &[String])> {
        let workload = self.workload.into_iter();
        workload.flat_map(|workload| {
            let live = workload.tasks(self.state).iter().filter(|t| t.is_live());
            live.filter_map(|task| {
                let mut networks = task.addresses.iter();
                let network = networks.find(|addr| addr.network_id != self.state.ingress)?;
                let pod = json!({
                    "kind": "Pod",
                    "namespace": workload.space,
                    "name": pod::task_pod_name(workload, task),
                    "uid": task.id(),
                });
                Some((task, pod, network.addrs.as_slice())).filter(|(.., addrs)| !addrs.is_empty())
            })
        })
    }

    fn node_name(&self, task: &Task) -> Value {
        let node = self.state.nodes.get(task.node_id.as_str());
        node.map_or(Value::Null, |node| json!(node.hostname()))
    }

    /// Returns the ports of the containers, by the names that the Service gives them.
    fn ports(&self) -> Vec<Value> {
        let template = self.workload.map(Workload::template);
        let ports = items_at(self.service, "/spec/ports").map(|port| {
            let number = template.and_then(|template| resolve_target_port(port, template));
            object_without_nulls([
                // kubectl needs one, though it may be empty.
                ("name", json!(str_at(port, "/name"))),
                ("port", json!(number)),
                ("protocol", json!(port.get("protocol"))),
                ("appProtocol", json!(port.get("appProtocol"))),
            ])
        });
        ports.collect()
    }

    /// Returns the metadata of an object that belongs to the Service and has its labels.
    fn metadata(&self, name: &str, what: &str, more: &Value) -> Value {
        let get = |pointer| str_at(self.service, pointer);
        let labels = self.service.pointer("/metadata/labels");
        let mut labels = labels.cloned().unwrap_or_else(|| Map::new().into());
        json_merge_patch(&mut labels, more);
        json!({
            "name": name,
            "namespace": get("/metadata/namespace"),
            "uid": format!("{}-{what}", get("/metadata/uid")),
            "resourceVersion": self.state.version.to_string(),
            "creationTimestamp": get("/metadata/creationTimestamp"),
            "labels": labels,
        })
    }

    fn to_endpoint_slice(&self) -> Value {
        let endpoints = self.tasks_with_addresses().map(|(task, pod, addrs)| {
            let is_ready = is_ready(task);
            let conditions = json!({"ready": is_ready, "serving": is_ready, "terminating": false});
            object_without_nulls([
                ("addresses", json!(addrs)),
                ("conditions", conditions),
                ("nodeName", self.node_name(task)),
                ("targetRef", pod),
            ])
        });
        let name = str_at(self.service, "/metadata/name");
        json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": self.metadata(&format!("{name}-tasks"), "slice", &json!({SERVICE: name})),
            "addressType": "IPv4",
            "endpoints": endpoints.collect::<Vec<_>>(),
            "ports": self.ports(),
        })
    }

    fn to_endpoints(&self) -> Value {
        let (mut ready, mut others) = (Vec::new(), Vec::new());
        for (task, pod, addrs) in self.tasks_with_addresses() {
            let address = object_without_nulls([
                ("ip", json!(addrs.first())),
                ("nodeName", self.node_name(task)),
                ("targetRef", pod),
            ]);
            if is_ready(task) {
                ready.push(address)
            } else {
                others.push(address)
            }
        }
        let subset = (ready.len() + others.len() > 0).then(|| {
            object_without_nulls([
                ("addresses", null_if_empty(ready)),
                ("notReadyAddresses", null_if_empty(others)),
                ("ports", null_if_empty(self.ports())),
            ])
        });
        let name = str_at(self.service, "/metadata/name");
        object_without_nulls([
            ("apiVersion", json!("v1")),
            ("kind", json!("Endpoints")),
            ("metadata", self.metadata(name, "endpoints", &json!({}))),
            ("subsets", null_if_empty(Vec::from_iter(subset))),
        ])
    }
}

fn is_ready(task: &Task) -> bool {
    task.state() == TaskState::Running
}
