//! Starts moves that nobody asked for by name: off a drained node, and off a node on which the
//! constraints allow none of the volume's tasks.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{
    Availability, Change, Node, NodeState, SwarmVolume, VolumeMove, volume_move::Stage,
};

use super::target::{MoveBlocker, VolumeGroup, VolumeGroupRequirements};
use crate::planner::Planner;
use crate::planner::dirty::TimerTarget;
use crate::planner::draft::PlanDraft;
use crate::planner::fit::filter::{TaskRequirements, meets_placement};
use crate::state::change::put_change;
use crate::state::volume::{current_copy_node_id, owning_service};
use crate::state::volume_move::ActiveMove;
use crate::state::{Nanos, SECOND_NS, World};

/// How long the failure of a move that is not retried stays on record.
const FAILURE_KEPT_NS: Nanos = 600 * SECOND_NS;

/// Whether the volume has to leave the node that holds it. That of a removed service stays, and so
/// does that of a service on standby, because another swarm may be writing to it.
pub(super) fn must_leave_node(world: &World, volume: &SwarmVolume, node: &Node) -> bool {
    let live = world
        .tasks_mounting_volume(&volume.name)
        .filter(|t| t.is_live());
    let services: Vec<_> = live.filter_map(|t| world.service(&t.service_id)).collect();
    let owner = owning_service(world, volume).filter(|service| service.id() == volume.service_id);
    let all = || services.iter().copied().chain(owner);
    if all().any(|s| s.is_on_standby()) {
        return false;
    }
    if node.availability() == Availability::Drain {
        return all().next().is_some();
    }
    // An owner that does not run now keeps its data where it may run.
    !services.is_empty() && !all().any(|service| meets_placement(service, node))
}

fn changes_for_move_state(volume: &SwarmVolume, state: Option<VolumeMove>) -> Vec<Change> {
    if volume.r#move == state {
        return Vec::new();
    }
    vec![put_change(SwarmVolume {
        r#move: state,
        ..volume.clone()
    })]
}

impl Planner {
    /// Starts a move of a volume that has to leave its node, or records why there is none.
    pub(super) fn evacuate_volume(
        &mut self,
        draft: &PlanDraft,
        volume: &Arc<SwarmVolume>,
    ) -> Vec<Change> {
        let (world, now) = (&draft.world, draft.now);
        let source = current_copy_node_id(volume).and_then(|id| world.node(id));
        let Some(source) = source.filter(|node| must_leave_node(world, volume, node)) else {
            return self.expire_failed_move(volume, now);
        };
        let last = volume.r#move.as_ref();
        let last =
            last.filter(|last| last.from_node_id == source.id() && last.stage() != Stage::Done);
        if let Some(last) =
            last.filter(|last| last.stage() == Stage::Failed && last.retry_at_ns > now)
        {
            self.dirty
                .set_timer(last.retry_at_ns, TimerTarget::Volume(volume.name.clone()));
            return Vec::new();
        }
        let group = VolumeGroup::for_volume(world, volume);
        if source.state() != NodeState::Ready {
            return Vec::new();
        }
        // Tried again whenever a node, a service or the use of a node changes.
        self.misplaced.insert(volume.name.clone());
        if group.volumes.values().any(|v| v.active_move().is_some()) {
            return Vec::new();
        }
        let failures = last.map_or(0, |last| last.failures);
        let (stage, error, hint) = if let Some(why) = group.immovable_reason() {
            (Stage::Stranded, why, String::new())
        } else {
            let wants = group.requirements(|service| {
                let wants = self.current_requirements(draft, service, service.template_version);
                TaskRequirements::clone(&wants)
            });
            let last_resort = last.map_or("", |last| last.to_node_id.as_str());
            let usage = &self.usage;
            let demand = VolumeGroupRequirements { wants, usage };
            match demand.best_node(world, &group, source.id(), last_resort) {
                Ok(target) => {
                    let subject = format!("{}.{}", volume.name, world.version());
                    let id = draft.seed.id("move", &subject);
                    let state = VolumeMove {
                        automatic: true,
                        failures,
                        ..group.start_move(id, source.id(), target.id(), now)
                    };
                    return ActiveMove::load(world, state).into_changes(world);
                }
                Err(None | Some((_, MoveBlocker::Unsuitable(_)))) => (
                    Stage::Stranded,
                    "no other node can run its tasks".to_owned(),
                    String::new(),
                ),
                Err(Some((node, obstacle))) => {
                    let (error, hint) = obstacle.explain(&node);
                    (Stage::Blocked, error, hint)
                }
            }
        };
        if source.availability() != Availability::Drain {
            // The verdicts of the waiting tasks tell why.
            return self.expire_failed_move(volume, now);
        }
        let unchanged = last.filter(|last| last.stage() == stage);
        let state = VolumeMove {
            volumes: vec![volume.name.clone()],
            from_node_id: source.id().to_owned(),
            stage: stage.into(),
            stage_at_ns: unchanged.map_or(now, |last| last.stage_at_ns),
            automatic: true,
            task: group.task,
            error,
            hint,
            failures,
            ..VolumeMove::default()
        };
        changes_for_move_state(volume, Some(state))
    }

    /// Drops the outcome of a move that did not succeed, once it no longer matters.
    fn expire_failed_move(&mut self, volume: &SwarmVolume, now: Nanos) -> Vec<Change> {
        let last = volume.r#move.as_ref();
        let Some(last) = last.filter(|last| last.stage() != Stage::Done) else {
            return Vec::new();
        };
        let is_moot = last.automatic && current_copy_node_id(volume) == Some(&last.from_node_id);
        let until = last.stage_at_ns.saturating_add(FAILURE_KEPT_NS);
        if last.stage() == Stage::Failed && !is_moot && until > now {
            self.dirty
                .set_timer(until, TimerTarget::Volume(volume.name.clone()));
            return Vec::new();
        }
        changes_for_move_state(volume, None)
    }
}
