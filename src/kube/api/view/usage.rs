//! Resource use of nodes and pods, for `kubectl top`.

use std::collections::HashMap;

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::{Load, LoadPoint};

use super::super::state::SwarmObjects;
use super::super::workload::Workload;
use super::{format_time, pod};
use crate::str_at;

/// Interval that the figures are averages of.
const WINDOW: &str = "5s";

fn format_usage(point: &LoadPoint) -> Value {
    json!({
        "cpu": format!("{}n", point.nano_cpus),
        "memory": format!("{}Ki", point.memory_bytes / 1024),
    })
}

/// Newest figures by the id of their node or task.
pub(super) type UsageSamplesById<'a> = HashMap<&'a str, &'a LoadPoint>;

/// Returns the newest figures of all nodes or tasks that have been measured.
pub(super) fn latest_usage_samples(loads: &[Load]) -> UsageSamplesById<'_> {
    let newest = loads
        .iter()
        .filter_map(|load| Some((load.id.as_str(), load.points.last()?)));
    newest.collect()
}

/// Returns the usage of all nodes that report it.
pub(super) fn node_metrics(state: &SwarmObjects) -> Vec<Value> {
    let loads = latest_usage_samples(&state.load.nodes);
    let nodes = state.nodes.values().filter_map(|node| {
        let point = loads.get(node.id())?;
        Some(json!({
            "apiVersion": "metrics.k8s.io/v1beta1",
            "kind": "NodeMetrics",
            "metadata": {"name": node.hostname()},
            "timestamp": format_time(point.at_ns),
            "window": WINDOW,
            "usage": format_usage(point),
        }))
    });
    nodes.collect()
}

/// Returns the usage of a workload's pods.
pub(super) fn pod_metrics(
    workload: &Workload<'_>,
    state: &SwarmObjects,
    loads: &UsageSamplesById<'_>,
) -> Vec<Value> {
    let template = workload.template();
    let tasks = workload.tasks(state).iter().filter_map(|task| {
        let point = loads.get(task.id())?;
        Some(json!({
            "apiVersion": "metrics.k8s.io/v1beta1",
            "kind": "PodMetrics",
            "metadata": {
                "name": pod::task_pod_name(workload, task),
                "namespace": workload.space,
                "labels": template.pointer("/metadata/labels"),
            },
            "timestamp": format_time(point.at_ns),
            "window": WINDOW,
            "containers": [{
                "name": str_at(template, "/spec/containers/0/name"),
                "usage": format_usage(point),
            }],
        }))
    });
    tasks.collect()
}
