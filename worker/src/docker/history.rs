//! Containers of ended tasks. They are kept for their logs, and the engine refuses to remove a volume
//! that one of them mounts.

use std::collections::HashMap;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as State};
use futures_util::future::try_join_all;
use skep_proto::v1::TaskState;

use super::{DockerRuntime, ephemeral};
use crate::engine::{ASK_TIMEOUT, LABEL_CLUSTER, LABEL_TASK, all_containers_options};
use crate::runtime::{Result, Runtime};
use crate::task::TaskStatusTracker;

impl DockerRuntime {
    /// Removes the containers that mount a volume, provided that all belong to ended tasks.
    pub(super) async fn remove_ended_containers(&self, volume: &str) -> Result<()> {
        let Some(board) = &self.board else {
            return Ok(());
        };
        let options = all_containers_options(&HashMap::from([("volume", vec![volume])]));
        let mut users = self.client.list_containers(ASK_TIMEOUT, options).await?;
        // The engine's filter also matches the targets of mounts.
        users.retain(|container| {
            let mut mounts = container.mounts.iter().flatten();
            mounts.any(|mount| mount.name.as_deref() == Some(volume))
        });
        if !users.is_empty()
            && users
                .iter()
                .all(|user| is_ended_task_container(user, board))
        {
            let ids = users.iter().filter_map(|user| user.id.as_deref());
            let removals: Vec<_> = ids.map(|id| self.remove(id)).collect();
            try_join_all(removals).await?;
            ephemeral::remove_unused_ephemeral_volumes(&self.client).await?;
        }
        self.pins.unmount_orphaned(&self.client).await;
        Ok(())
    }
}

/// Whether the container is a stopped one of Skep that no task is going to start. A task that the
/// board lacks was removed, or belonged to this host as an earlier node.
fn is_ended_task_container(container: &ContainerSummary, board: &TaskStatusTracker) -> bool {
    let is_stopped = matches!(
        container.state,
        Some(State::CREATED | State::EXITED | State::DEAD)
    );
    let labels = container.labels.as_ref();
    let labels = labels.filter(|labels| labels.contains_key(LABEL_CLUSTER));
    let Some(task_id) = labels.and_then(|labels| labels.get(LABEL_TASK)) else {
        return false;
    };
    let task = board.container_and_state(task_id);
    is_stopped && task.is_none_or(|(_, state)| state > TaskState::Running)
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::TaskStatus;

    use super::*;

    #[test]
    fn only_stopped_containers_of_ended_tasks_are_history() {
        let board = TaskStatusTracker::default();
        for (id, state) in [("ready", TaskState::Ready), ("ended", TaskState::Failed)] {
            let mut status = TaskStatus::default();
            status.set_state(state);
            board.publish_status(id, &status, "");
        }
        let is = |state, task: &str, label: &str| {
            let labels = [(LABEL_TASK, task), (label, "c")];
            let container = ContainerSummary {
                state: Some(state),
                labels: Some(labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into()),
                ..ContainerSummary::default()
            };
            is_ended_task_container(&container, &board)
        };
        assert!(is(State::EXITED, "ended", LABEL_CLUSTER));
        assert!(is(State::CREATED, "ended", LABEL_CLUSTER));
        assert!(is(State::EXITED, "unknown", LABEL_CLUSTER));
        assert!(!is(State::RUNNING, "ended", LABEL_CLUSTER));
        assert!(!is(State::CREATED, "ready", LABEL_CLUSTER));
        assert!(!is(State::EXITED, "of-docker-swarm", "other"));
    }
}
