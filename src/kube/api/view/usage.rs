//! Resource use of nodes and pods, for `kubectl top`.

use std::collections::HashMap;

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::{Load, LoadPoint};

use crate::text;
use super::super::state::State;
use super::workload::Workload;
use super::{pod, time};

/// Interval that the figures are averages of.
const WINDOW: &str = "5s";

fn usage(point: &LoadPoint) -> Value {
    json!({
        "cpu": format!("{}n", point.nano_cpus),
        "memory": format!("{}Ki", point.memory_bytes / 1024),
    })
}

/// Newest figures by the id of their node or task.
pub(super) type Newest<'a> = HashMap<&'a str, &'a LoadPoint>;

/// Returns the newest figures of all nodes or tasks that have been measured.
pub(super) fn newest(loads: &[Load]) -> Newest<'_> {
    let newest = loads
        .iter()
        .filter_map(|load| Some((load.id.as_str(), load.points.last()?)));
    newest.collect()
}

/// Returns the usage of all nodes that report it.
pub(super) fn nodes(state: &State) -> Vec<Value> {
    let loads = newest(&state.load.nodes);
    let nodes = state.nodes.values().filter_map(|node| {
        let point = loads.get(node.id())?;
        Some(json!({
            "apiVersion": "metrics.k8s.io/v1beta1",
            "kind": "NodeMetrics",
            "metadata": {"name": node.hostname()},
            "timestamp": time(point.at_ns),
            "window": WINDOW,
            "usage": usage(point),
        }))
    });
    nodes.collect()
}

/// Returns the usage of a workload's pods.
pub(super) fn pods(workload: &Workload<'_>, state: &State, loads: &Newest<'_>) -> Vec<Value> {
    let template = workload.template();
    let tasks = workload.tasks(state).iter().filter_map(|task| {
        let point = loads.get(task.id())?;
        Some(json!({
            "apiVersion": "metrics.k8s.io/v1beta1",
            "kind": "PodMetrics",
            "metadata": {
                "name": pod::name(workload, task),
                "namespace": workload.space,
                "labels": template.pointer("/metadata/labels"),
            },
            "timestamp": time(point.at_ns),
            "window": WINDOW,
            "containers": [{
                "name": text(template, "/spec/containers/0/name"),
                "usage": usage(point),
            }],
        }))
    });
    tasks.collect()
}
