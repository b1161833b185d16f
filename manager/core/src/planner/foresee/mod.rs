//! Simulates a change: the planner decides on a copy of the replicated state, with a simulated
//! clock and workers that carry out their assignments at once.
//!
//! Pure, like the planner's decisions. A simulation stops after
//! [`STEPS_MAX`] decisions, and returns the state that it has reached.

use skep_proto::objects::Identified;
use skep_proto::v1::{
    Change, NodeState, Task, TaskPatch, TaskState, Transaction, update_status::State,
};

use super::Planner;
use super::task_records::new_task_status;
use crate::state::change::patch_task;
use crate::state::{Nanos, Seed, World, update_phase};

/// Maximum decisions per forecast. A rolling update of
/// ten thousand slots, one by one, takes three for each.
pub const STEPS_MAX: usize = 40_000;

/// Simulated time between two steps, because log entries have strictly increasing times.
const TICK_NS: Nanos = 1_000_000;

/// Outcome of a simulated change.
#[derive(Debug, Clone)]
pub struct SimulationResult {
    /// Replicated state right after the change, with the decisions committed together with it.
    pub first: World,
    /// Replicated state once everything that follows from the change has happened.
    pub last: World,
    /// Whether the step limit was reached, so that `last` is incomplete.
    pub cut_short: bool,
}

/// Simulates `changes`, which concern the service with this id, to their
/// end. Assumes that no task of it fails, and no node comes or goes.
pub fn simulate_changes(
    world: &World,
    changes: &[Change],
    service_id: &str,
    now: Nanos,
    seed: Seed,
) -> SimulationResult {
    let mut simulation = Simulation {
        planner: Planner::new(world),
        world: world.clone(),
        now,
        seed,
        steps: 0,
    };
    // Changes that are due anyway come first, so that they are not taken for effects of `changes`.
    simulation.run_planner();
    simulation.commit(changes.to_vec());
    simulation.run_planner();
    let first = simulation.world.clone();
    let mut before: Option<World> = None;
    let cut_short = loop {
        let wake_at = simulation.run_planner();
        if let Some(before) = before.take()
            && has_update_failed(&before, &simulation.world, service_id)
        {
            // In a simulation an update fails only because a task fits on no node.
            // The forecast is to show that state, and not the rollback that follows.
            simulation.world = before;
            break false;
        }
        let reports = simulation.next_status_reports(service_id);
        if simulation.steps >= STEPS_MAX {
            break true;
        }
        if !reports.is_empty() {
            simulation.commit(reports);
        } else if let (true, Some(at)) = (simulation.is_waiting_on_timer(service_id), wake_at) {
            before = Some(simulation.world.clone());
            simulation.now = simulation.now.max(at);
            simulation.steps += 1;
        } else {
            break false;
        }
    };
    SimulationResult {
        first,
        last: simulation.world,
        cut_short,
    }
}

struct Simulation {
    planner: Planner,
    world: World,
    now: Nanos,
    seed: Seed,
    steps: usize,
}

impl Simulation {
    fn commit(&mut self, changes: Vec<Change>) {
        self.now = self.now.saturating_add(TICK_NS);
        let applied = self.world.apply(&Transaction {
            at_ns: self.now,
            changes,
            outcomes: Vec::new(),
        });
        self.planner.observe(&applied);
    }

    /// Decides until no more changes follow at this time. Returns when the next timer is due.
    fn run_planner(&mut self) -> Option<Nanos> {
        loop {
            self.steps += 1;
            let seed = Seed(self.seed.0.wrapping_add(self.steps as u64));
            let decision = self.planner.decide(&self.world, self.now, seed);
            let done = decision.changes.is_empty();
            if !done {
                self.commit(decision.changes);
            }
            if done || self.steps >= STEPS_MAX {
                return decision.wake_at;
            }
        }
    }

    /// Returns the status reports that workers would send next for this service's tasks.
    fn next_status_reports(&self, service_id: &str) -> Vec<Change> {
        let job = self.world.service(service_id).is_some_and(|s| s.is_job());
        self.world
            .tasks_of_service(service_id)
            .filter_map(|task| {
                let node = self.world.node(&task.node_id)?;
                if node.state() != NodeState::Ready {
                    return None;
                }
                let state = next_task_state(task, job)?;
                Some(patch_task(TaskPatch {
                    id: task.id().to_owned(),
                    status: Some(new_task_status(state, "", self.now)),
                    ..TaskPatch::default()
                }))
            })
            .collect()
    }

    /// Whether an update or a delayed start of the service only waits for time to pass.
    fn is_waiting_on_timer(&self, service_id: &str) -> bool {
        let Some(service) = self.world.service(service_id) else {
            return false;
        };
        let state = update_phase::update_state(service);
        let mut tasks = self.world.tasks_of_service(service_id);
        matches!(state, Some(State::Updating | State::RollbackStarted))
            || tasks
                .any(|t| t.is_live() && t.desired() == TaskState::Ready && !t.node_id.is_empty())
    }
}

/// Whether the service's update failed between these two states.
fn has_update_failed(before: &World, after: &World, service_id: &str) -> bool {
    let state = |world: &World| update_phase::update_state(world.service(service_id)?);
    let failed = [State::Paused, State::RollbackStarted, State::RollbackPaused];
    let after = state(after);
    state(before) != after && after.is_some_and(|state| failed.contains(&state))
}

/// Returns the state that a task's worker reports next; `None` when it stays the same.
fn next_task_state(task: &Task, job: bool) -> Option<TaskState> {
    if !task.is_placed() || task.is_terminal() {
        return None;
    }
    let goal = match task.desired() {
        TaskState::Ready => TaskState::Ready,
        desired if desired > TaskState::Complete => TaskState::Shutdown,
        _ if job && task.state() == TaskState::Running => TaskState::Complete,
        _ => TaskState::Running,
    };
    (task.state() < goal).then_some(goal)
}

#[cfg(test)]
mod tests;
