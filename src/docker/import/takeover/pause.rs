//! Specs that pause a service of the Docker Swarm, and that bring it back on the hosts with its data.
//!
//! A replicated service is scaled to zero, and a global one gets a constraint that no node meets.
//! Docker then forgets where the tasks ran, so a label records that, along with the changed settings.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skep_proto::{Error, Result};

use super::old::is_running;
use super::{LABEL, array_at_pointer};
use crate::import::plan::str_at_pointer;

const REPLICAS: &[&str] = &["Mode", "Replicated", "Replicas"];
const CONSTRAINTS: &[&str] = &["TaskTemplate", "Placement", "Constraints"];
/// Constraint that no node meets.
const NOWHERE: &str = "node.id==taken-over-by-skep";

/// The node on which a slot last had a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SlotPlacement {
    /// 0 in a global service.
    pub slot: u64,
    /// Id in the Docker Swarm.
    pub node: String,
    pub running: bool,
}

/// State of a service before it was paused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseRecord {
    /// `None` unless the service is replicated.
    pub replicas: Option<u64>,
    pub constraints: Vec<String>,
    /// In the order of their slots.
    pub tasks: Vec<SlotPlacement>,
}

impl PauseRecord {
    /// Returns the record in the label of a paused service.
    pub fn from_label(spec: &Value) -> Result<Option<Self>> {
        let Some(label) = spec.get("Labels").and_then(|all| all.get(LABEL)?.as_str()) else {
            return Ok(None);
        };
        serde_json::from_str(label).map(Some).map_err(|error| {
            let name = str_at_pointer(spec, "/Name");
            Error::precondition(format!(
                "the label {LABEL} on service {name} in the Docker Swarm is corrupt: {error}"
            ))
            .hint("redeploy its stack to the Docker Swarm to replace the label")
        })
    }

    /// Records the settings of a service that is not paused, without its tasks.
    pub fn new(spec: &Value) -> Self {
        let constraints = array_at_pointer(spec, "/TaskTemplate/Placement/Constraints");
        Self {
            replicas: replica_count(spec),
            constraints: constraints
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
            tasks: Vec::new(),
        }
    }

    /// Records where these tasks of the service ran. Only a running one replaces an earlier entry.
    pub fn add_tasks(&mut self, tasks: &[&Value]) {
        let key = |task: &SlotPlacement| (task.slot, (task.slot == 0).then(|| task.node.clone()));
        let mut slots: BTreeMap<_, _> = self.tasks.drain(..).map(|t| (key(&t), t)).collect();
        let mut newest_first = tasks.to_vec();
        newest_first
            .retain(|task| !str_at_pointer(task, "/Status/ContainerStatus/ContainerID").is_empty());
        newest_first.sort_by_key(|task| std::cmp::Reverse(str_at_pointer(task, "/CreatedAt")));
        for task in newest_first {
            let placed = SlotPlacement {
                slot: task.get("Slot").and_then(Value::as_u64).unwrap_or(0),
                node: str_at_pointer(task, "/NodeID").to_owned(),
                running: is_running(task),
            };
            if placed.running || (placed.slot != 0 && !slots.contains_key(&key(&placed))) {
                slots.insert(key(&placed), placed);
            }
        }
        self.tasks = slots.into_values().collect();
    }

    /// Returns the number of tasks that were running.
    pub fn running_count(&self) -> usize {
        self.tasks.iter().filter(|task| task.running).count()
    }

    /// Returns the ids of the nodes that had the tasks.
    pub fn node_ids(&self) -> BTreeSet<&str> {
        self.tasks.iter().map(|task| task.node.as_str()).collect()
    }

    /// Returns `spec` as it was before the pause.
    pub fn original_spec(&self, spec: &Value) -> Value {
        let mut spec = self.spec_with_pause_label(spec, self.replicas, &[]);
        set_nested_key(&mut spec, &["Labels", LABEL], None);
        spec
    }

    /// Returns `spec` without tasks.
    pub fn paused_spec(&self, spec: &Value) -> Value {
        match self.replicas {
            Some(_) => self.spec_with_pause_label(spec, Some(0), &[]),
            None => self.spec_with_pause_label(spec, None, &[NOWHERE.to_owned()]),
        }
    }

    /// Returns specs that scale the service up again, slot by slot on the recorded nodes. Each allows
    /// the nodes of the one before, because Docker keeps a task whose node meets new constraints.
    pub fn scale_up_specs(&self, spec: &Value, nodes: &[Value]) -> Vec<Value> {
        let Some(replicas) = self.replicas else {
            return Vec::new();
        };
        let mut allowed = BTreeSet::new();
        let mut steps = Vec::new();
        let mut count = 0;
        for together in self.tasks.chunk_by(|a, b| a.node == b.node) {
            allowed.extend(together.iter().map(|task| task.node.as_str()));
            count = replicas.min(count + together.len() as u64);
            let ids = nodes.iter().map(|node| str_at_pointer(node, "/ID"));
            steps.push(self.spec_with_pause_label(
                spec,
                Some(count),
                &constraints_for_nodes(&allowed, ids),
            ));
        }
        steps
    }

    /// Returns `spec` with this record in its label, and with further constraints.
    fn spec_with_pause_label(
        &self,
        spec: &Value,
        replicas: Option<u64>,
        further: &[String],
    ) -> Value {
        let mut spec = spec.clone();
        let label = json!(self).to_string();
        set_nested_key(&mut spec, &["Labels", LABEL], Some(label.into()));
        if let Some(replicas) = replicas {
            set_nested_key(&mut spec, REPLICAS, Some(replicas.into()));
        }
        let constraints = [&self.constraints[..], further].concat();
        let constraints = (!constraints.is_empty()).then(|| constraints.into());
        set_nested_key(&mut spec, CONSTRAINTS, constraints);
        spec
    }
}

/// Returns the number of replicas in a spec of Docker's API, if the service is replicated.
pub fn replica_count(spec: &Value) -> Option<u64> {
    spec.pointer("/Mode/Replicated/Replicas")?.as_u64()
}

/// Returns constraints that allow only these of `all` nodes.
pub fn constraints_for_nodes<'a>(
    allowed: &BTreeSet<&str>,
    all: impl Iterator<Item = &'a str>,
) -> Vec<String> {
    match allowed.first() {
        Some(id) if allowed.len() == 1 => vec![format!("node.id=={id}")],
        _ => all
            .filter(|id| !allowed.contains(id))
            .map(|id| format!("node.id!={id}"))
            .collect(),
    }
}

/// Sets or removes a nested key, and creates the objects that lead to it.
fn set_nested_key(value: &mut Value, path: &[&str], new: Option<Value>) {
    if value.is_null() {
        *value = json!({});
    }
    match (value.as_object_mut(), path, new) {
        (Some(object), [key], Some(new)) => drop(object.insert((*key).to_owned(), new)),
        (Some(object), [key], None) => drop(object.remove(*key)),
        (Some(object), [key, rest @ ..], new) => {
            set_nested_key(object.entry(*key).or_insert(Value::Null), rest, new);
        }
        _ => {}
    }
}
