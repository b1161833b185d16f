//! Records of ended tasks stay within the cluster's history limit.

use std::collections::BTreeMap;

use skep_proto::v1::TaskState;

use crate::state::{SlotKey, World};

pub(super) fn find_violations(world: &World) -> Vec<String> {
    let spec = world.cluster_spec();
    let limit = spec.and_then(|s| s.task_history_limit).unwrap_or(5);
    let Ok(limit) = usize::try_from(limit) else {
        return Vec::new();
    };
    let mut slots: BTreeMap<(SlotKey, u64), (usize, usize)> = BTreeMap::new();
    for task in world.tasks() {
        let (all, over) = slots
            .entry((SlotKey::for_task(task), task.job_iteration))
            .or_default();
        *all += 1;
        // The record of a job's completed task keeps it from running again, even if the task
        // completed while being stopped.
        let needed = task.job_iteration > 0 && task.state() == TaskState::Complete;
        *over += usize::from(task.is_terminal() && !task.should_run() && !needed);
    }
    // A held slot keeps one more, which says where its next task goes on.
    let is_held = |key: &SlotKey| {
        let service = world.service(&key.service_id);
        service.is_some_and(|s| s.holds.iter().any(|hold| hold.slot == key.slot))
    };
    let bad = |((key, _), (all, over)): ((SlotKey, u64), (usize, usize))| {
        let most = limit.max(1).saturating_add(usize::from(is_held(&key)));
        let more = all > most && over > 0;
        more.then(|| {
            format!(
                "slot {key:?} has {all} task records, {over} of them finished; the history limit \
                 is {limit}"
            )
        })
    };
    slots.into_iter().filter_map(bad).collect()
}
