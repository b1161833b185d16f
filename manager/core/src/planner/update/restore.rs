//! Gives the previous template back to slots whose new task does not run, once an update is paused
//! because new tasks fail, so that the service is not short of tasks.

use skep_proto::objects::Identified;
use skep_proto::v1::{Service, Task, TaskState};

use crate::planner::draft::PlanDraft;
use crate::planner::task_records::NewTask;
use crate::planner::template_choice::startable_previous_template;
use crate::planner::{Planner, TaskActionCause};
use crate::state::SlotKey;

impl Planner {
    /// Restores the previous task template in the slots whose new task does not run. Returns
    /// `false` if the decision reaches its maximum size first.
    pub(super) fn restore_previous_template(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
    ) -> bool {
        let (Some(template), Some(index)) = (
            startable_previous_template(&draft.world, service),
            self.slot_indexes.get(&service.id().into()),
        ) else {
            return true;
        };
        let touched = index.in_flight.iter().chain(&index.done);
        let touched: Vec<SlotKey> = touched.map(|(_, key)| key.clone()).collect();
        for key in &touched {
            if draft.is_full() {
                return false;
            }
            let live = draft.live_tasks(key);
            let serves = |t: &std::sync::Arc<Task>| {
                t.template_version != service.template_version || t.state() == TaskState::Running
            };
            // A slot without tasks stays empty, because the restart policy allows no successor.
            if live.is_empty() || live.iter().any(serves) {
                continue;
            }
            for task in &live {
                self.shut_down_task(draft, task, TaskActionCause::UpdatePaused);
            }
            let new = NewTask::new(template, TaskState::Ready, TaskActionCause::UpdatePaused);
            self.create_task(draft, service, key, new);
        }
        true
    }
}
