//! Orders for the state machine of a container that follow from the others of its task.

use skep_proto::v1::{TaskState, TaskStatus};

use super::{KnownContainerState, TaskMachine};
use crate::runtime::ContainerPhase;

impl TaskMachine {
    /// Holds the start of a container that others come before, or lets it go on.
    pub fn set_start_blocked(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Returns whether the container's process runs.
    pub fn is_process_running(&self) -> bool {
        matches!(&self.container, KnownContainerState::Present(view) if view.phase == ContainerPhase::Running)
    }

    /// Returns whether the container was running and healthy before it ended.
    pub fn was_running_and_healthy(&self) -> bool {
        self.has_run
    }

    /// Returns whether the container is known not to have been started yet.
    pub fn has_not_started(&self) -> bool {
        let is_new = match &self.container {
            KnownContainerState::Unknown => false,
            KnownContainerState::Absent => true,
            KnownContainerState::Present(view) => view.phase == ContainerPhase::Created,
        };
        is_new && self.status.state() < TaskState::Starting
    }

    /// Starts the ended container of a sidecar again.
    pub fn restart(&mut self, now_ns: i64) {
        self.status = TaskStatus {
            state: TaskState::Ready.into(),
            at_ns: now_ns,
            message: "restarting".to_owned(),
            ..TaskStatus::default()
        };
        self.failure = None;
        self.container = KnownContainerState::Unknown;
        self.not_before_ns = 0;
        self.starts_again = true;
    }

    /// Stops a companion, and removes it if its task is to be removed: the main container has
    /// ended.
    pub fn stop_with_main_container(&mut self, main: &Self) {
        let desired = main.desired.max(TaskState::Shutdown);
        if desired > self.desired || main.forget != self.forget {
            self.not_before_ns = 0;
        }
        self.desired = self.desired.max(desired);
        self.forget |= main.forget;
    }
}
