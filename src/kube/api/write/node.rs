//! Writes nodes: labels, and whether new tasks may be placed on them (`kubectl cordon`).

use serde_json::{Value, json};
use skep_client::{Client, build_node_update};
use skep_proto::Result;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Availability, Node, NodeSpec};

use super::super::stored::ObjectRecord;
use super::{WriteResult, Writer};
use crate::json::fields_at;

/// Returns what was written of a node, as opposed to what it reports.
pub(super) fn writable_node_fields(node: &Node) -> ObjectRecord {
    let labels = node.spec.clone().unwrap_or_default().labels;
    let spec = match node.availability() {
        Availability::Active => json!({}),
        _ => json!({"unschedulable": true}),
    };
    ObjectRecord::new(json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": node.hostname(), "labels": labels},
        "spec": spec,
    }))
}

impl Writer<'_> {
    pub(super) async fn store_node(&mut self, object: &Value, node: &Node) -> Result<WriteResult> {
        let labels = fields_at(object, "/metadata/labels").filter_map(|(key, value)| {
            let derived =
                key.starts_with("kubernetes.io/") || key.starts_with("node-role.kubernetes.io/");
            (!derived).then(|| (key.clone(), value.as_str().unwrap_or_default().to_owned()))
        });
        let mut spec = node.spec.clone().unwrap_or_default();
        spec.labels = labels.collect();
        let is_closed = object.pointer("/spec/unschedulable") == Some(&json!(true));
        match (is_closed, node.availability()) {
            (true, Availability::Active) => spec.set_availability(Availability::Pause),
            (false, Availability::Pause | Availability::Drain) => {
                spec.set_availability(Availability::Active);
            }
            _ => {}
        }
        for (pointer, what) in [
            ("/metadata/annotations", "annotations"),
            ("/spec/taints", "taints"),
        ] {
            if object.pointer(pointer).is_some() {
                let text = format!("node {what} are ignored: use labels and constraints");
                self.warnings.push(text);
            }
        }
        if !self.is_dry_run && node.spec.as_ref() != Some(&spec) {
            update_node(self.client, node, spec).await?;
        }
        Ok(WriteResult::Written)
    }
}

/// Replaces the spec of a node, unless the node has changed since it was read.
pub(super) async fn update_node(client: &Client, node: &Node, spec: NodeSpec) -> Result<()> {
    let verb = build_node_update(node, spec);
    client.write(Verb::UpdateNode(verb)).await.map(drop)
}
