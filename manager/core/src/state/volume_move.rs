//! Transitions of a move. Each changes all volumes of the move together, so that a task never finds
//! some of its data on the source and some on the target.
//!
//! Invariant: every volume has exactly one current copy before and after each transition.

use skep_proto::objects::Identified;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{Change, Node, SwarmVolume, VolumeMove};

use super::change::put_change;
use super::volume::{change_copy_states, current_copy_node_id, make_copy_current, set_copy_state};
use super::{Nanos, SECOND_NS, World};

/// Delay before a drain retries a failed move. Doubles with each further failure.
const RETRY_NS_MIN: Nanos = 10 * SECOND_NS;
/// Minimum delay if the tasks were stopped for the move, because each attempt is then an outage.
const RETRY_STOPPED_NS_MIN: Nanos = 600 * SECOND_NS;
const RETRY_NS_MAX: Nanos = 3_600 * SECOND_NS;
/// Maximum length of a stored error, in characters.
const ERROR_CHARS_MAX: usize = 1_000;

/// A move with its volumes.
#[derive(Debug, Clone)]
pub(crate) struct ActiveMove {
    pub state: VolumeMove,
    pub volumes: Vec<SwarmVolume>,
}

/// Whether no task may run with the volume, because its move is at a stage that needs it unchanged.
pub(crate) fn is_frozen_for_move(volume: &SwarmVolume) -> bool {
    let stage = volume.r#move.as_ref().map(VolumeMove::stage);
    matches!(
        stage,
        Some(Stage::Stopping | Stage::Finishing | Stage::Returning)
    )
}

impl ActiveMove {
    /// Loads the volumes that `state` names.
    pub fn load(world: &World, state: VolumeMove) -> Self {
        let volumes = state.volumes.iter().filter_map(|name| world.volume(name));
        Self {
            volumes: volumes.map(|volume| SwarmVolume::clone(volume)).collect(),
            state,
        }
    }

    /// Returns the changes that store the move, for the volumes that differ.
    pub fn into_changes(self, world: &World) -> Vec<Change> {
        let state = Some(self.state);
        let volumes = self.volumes.into_iter().map(|volume| SwarmVolume {
            r#move: state.clone(),
            ..volume
        });
        let differs = |new: &SwarmVolume| world.volume(&new.name).is_none_or(|old| **old != *new);
        volumes.filter(differs).map(put_change).collect()
    }

    pub fn enter_stage(&mut self, stage: Stage, now: Nanos) {
        self.state.set_stage(stage);
        self.state.stage_at_ns = now;
    }

    /// Sets the reason why the move fails or waits, and the advice.
    pub fn set_error_and_hint(&mut self, error: &str, hint: String) {
        self.state.error = error.chars().take(ERROR_CHARS_MAX).collect();
        self.state.hint = hint;
    }

    /// Whether all current copies are on this node.
    pub fn has_current_copies_on(&self, node_id: &str) -> bool {
        let is_there = |volume: &SwarmVolume| current_copy_node_id(volume) == Some(node_id);
        self.volumes.len() == self.state.volumes.len() && self.volumes.iter().all(is_there)
    }

    /// Whether the node has a copy of every volume in this state.
    pub fn has_copies_in_state(&self, node_id: &str, state: State) -> bool {
        let mut copies = self
            .volumes
            .iter()
            .map(|volume| volume.copy_on_node(node_id));
        copies.all(|copy| copy.is_some_and(|copy| copy.state() == state && !copy.missing))
    }

    /// Records that the target is about to get copies.
    pub fn add_target_copies(&mut self, target: &Node) {
        for volume in &mut self.volumes {
            set_copy_state(volume, target, State::Incoming);
        }
    }

    /// Makes the target's copies current. The source's stay until the tasks have proved them.
    pub fn switch_to_target(&mut self, target: &Node, now: Nanos) {
        for volume in &mut self.volumes {
            make_copy_current(volume, target, State::Previous);
        }
        self.set_error_and_hint("", String::new());
        self.enter_stage(Stage::Starting, now);
    }

    /// Ends the move and discards the source's copies.
    pub fn complete(&mut self, now: Nanos) {
        for volume in &mut self.volumes {
            change_copy_states(volume, State::Previous, State::Discarded);
        }
        self.set_error_and_hint("", String::new());
        self.state.failures = 0;
        self.enter_stage(Stage::Done, now);
    }

    /// Makes the source's copies current again. The target's get the state `target`.
    pub fn switch_back_to_source(&mut self, source: &Node, target: State) {
        debug_assert!(self.has_copies_in_state(source.id(), State::Previous));
        for volume in &mut self.volumes {
            make_copy_current(volume, source, target);
        }
    }

    /// Ends the move without success, and leaves the current copies where they are. Incomplete copies
    /// are discarded, complete ones kept.
    pub fn fail(&mut self, error: &str, hint: String, now: Nanos) {
        for volume in &mut self.volumes {
            change_copy_states(volume, State::Previous, State::Outdated);
            let is_target = |node_id: &str| node_id == self.state.to_node_id;
            for copy in &mut volume.copies {
                if copy.state() == State::Incoming && is_target(&copy.node_id) {
                    copy.set_state(State::Discarded);
                }
            }
        }
        let least = if self.state.stopped_at_ns == 0 {
            RETRY_NS_MIN
        } else {
            RETRY_STOPPED_NS_MIN
        };
        let delay = least.saturating_mul(1 << self.state.failures.min(16));
        self.state.retry_at_ns = now.saturating_add(delay.min(RETRY_NS_MAX));
        self.state.failures = self.state.failures.saturating_add(1);
        self.set_error_and_hint(error, hint);
        self.enter_stage(Stage::Failed, now);
    }
}
