//! Changes of the World, as a transaction has them.

use skep_proto::objects::Identified;
use skep_proto::v1::{
    Change, Kind, Meta, NodePatch, Object, Removal, Task, TaskPatch, TaskState, TaskStatus, change,
};

use super::Nanos;

/// Returns the metadata of a new object. The rest is filled in when the object is stored.
pub(crate) fn new_meta(id: String) -> Meta {
    Meta {
        id,
        ..Meta::default()
    }
}

pub(crate) fn put_change(object: impl Into<Object>) -> Change {
    Change {
        change: Some(change::Change::Put(Box::new(object.into()))),
    }
}

pub(crate) fn remove(kind: Kind, id: &str) -> Change {
    Change {
        change: Some(change::Change::Remove(Removal {
            kind: kind.into(),
            id: id.to_owned(),
        })),
    }
}

pub(crate) fn patch_node(patch: NodePatch) -> Change {
    Change {
        change: Some(change::Change::Node(Box::new(patch))),
    }
}

pub(crate) fn patch_task(patch: TaskPatch) -> Change {
    Change {
        change: Some(change::Change::Task(Box::new(patch))),
    }
}

/// Sets a task's desired state to `Remove`.
pub(crate) fn request_task_removal(id: &str) -> Change {
    patch_task(TaskPatch {
        id: id.to_owned(),
        desired: Some(TaskState::Remove.into()),
        ..TaskPatch::default()
    })
}

/// Returns the patch that gives a task a final state which its node will never report.
pub(crate) fn terminal_status_patch(
    task: &Task,
    state: TaskState,
    message: &str,
    now: Nanos,
) -> TaskPatch {
    TaskPatch {
        id: task.id().to_owned(),
        status: Some(TaskStatus {
            state: state.into(),
            message: message.to_owned(),
            at_ns: now,
            applied_at_ns: now,
            ..task.status.clone().unwrap_or_default()
        }),
        ..TaskPatch::default()
    }
}

/// Sets a repeated field, if a patch has values for it.
pub(crate) fn assign_unless_empty<T: Clone>(field: &mut Vec<T>, values: &[T]) {
    if !values.is_empty() {
        *field = values.to_vec();
    }
}
