//! Names of the tasks on this host, for its metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use skep_proto::id::TaskId;
use skep_proto::names::STACK_LABEL;
use skep_proto::v1::{Assignment, Assignments};

use crate::runtime::{container_name, container_spec};

/// Names of a task, its container and its service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskMetadata {
    /// Name of the task's container: `web.3.<task id>`.
    pub container: String,
    /// Image of the task's container.
    pub image: String,
    /// Id of the task's service.
    pub service_id: String,
    /// Name of the task's service.
    pub service_name: String,
    /// Name of the service's stack; empty: none.
    pub stack: String,
}

impl From<&Assignment> for TaskMetadata {
    fn from(assignment: &Assignment) -> Self {
        let container = container_spec(assignment);
        let stack = assignment.service_labels.get(STACK_LABEL);
        Self {
            container: container_name(assignment),
            image: container.map(|c| c.image.clone()).unwrap_or_default(),
            service_id: assignment.service_id.clone(),
            service_name: assignment.service_name.clone(),
            stack: stack.cloned().unwrap_or_default(),
        }
    }
}

/// Names of all tasks on this host, by task id.
#[derive(Debug, Default)]
pub struct TaskMetadataIndex(RwLock<BTreeMap<TaskId, Arc<TaskMetadata>>>);

impl TaskMetadataIndex {
    /// Adds the names of tasks that were restored after a restart.
    pub fn add_restored_tasks<'a>(&self, assignments: impl Iterator<Item = &'a Assignment>) {
        let mut held = self.0.write();
        held.extend(assignments.map(|a| (TaskId::from(&a.task_id), Arc::new(a.into()))));
    }

    /// Updates the tasks' names from changed assignments.
    pub fn apply_assignments(&self, change: &Assignments) {
        let mut held = self.0.write();
        if change.full {
            held.clear();
        }
        for task_id in &change.remove {
            held.remove(task_id.as_str());
        }
        held.extend((change.put.iter()).map(|a| (TaskId::from(&a.task_id), Arc::new(a.into()))));
    }

    /// Returns a task's names.
    pub fn metadata_for_task(&self, task_id: &str) -> Option<Arc<TaskMetadata>> {
        self.0.read().get(task_id).cloned()
    }
}
