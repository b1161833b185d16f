//! Explains where the data of volumes is, what keeps tasks from it, and what can be done.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    Explanation, Node, NodeState, Problem, Service, SwarmVolume, Task, VolumeKind,
    volume_copy::State, volume_move::Stage,
};

use crate::planner::lookup::node_name_or;
use crate::planner::settings::ignores_volume_locality;
use crate::state::service::is_singleton;
use crate::state::volume::{
    current_copy_node_id, owning_service, unavailable_reason, volumes_with_current_copy_on,
};
use crate::state::{Nanos, World};
use crate::text::{format_duration, format_volume_names, node_display_name};

/// Maximum copies of one volume that get a note.
const COPIES_MAX: usize = 10;
/// Maximum volumes with notes in one explanation.
const EXPLAINED_MAX: usize = 20;

/// Returns what can be done about a volume whose current copy is lost.
fn recovery_options(world: &World, volume: &SwarmVolume, now: Nanos) -> Vec<String> {
    let name = &volume.name;
    let mut notes = match &volume.backup {
        Some(backup) => vec![
            format!(
                "the newest backup of {name} is {} old: {} on {}",
                format_duration(now.saturating_sub(backup.at_ns)),
                backup.path,
                backup.host
            ),
            format!("try: skep volume recover {name} to restore that backup on another node"),
        ],
        None => vec![
            format!("volume {name} has no known backup"),
            format!(
                "try: skep volume recover {name} FILE to restore your own backup on another node"
            ),
        ],
    };
    let is_usable = |node: &&Arc<Node>| {
        let copy = volume.copy_on_node(node.id());
        node.state() == NodeState::Ready
            && copy.is_none_or(|copy| !matches!(copy.state(), State::Incoming | State::Discarded))
    };
    let others = world.nodes_reporting_volume(name).filter(is_usable);
    notes.extend(others.take(COPIES_MAX).map(|node| {
        let node = node_display_name(node);
        format!("try: skep volume recover --from {node} {name} to use the other copy on {node}")
    }));
    notes.push(format!(
        "try: skep volume abandon {name} to start over with an empty volume"
    ));
    notes
}

/// Describes a move that is under way or did not succeed, with the advice if there is any.
fn describe_move(world: &World, volume: &SwarmVolume, now: Nanos) -> Option<(String, Vec<String>)> {
    let moving = volume.r#move.as_ref()?;
    let host = |id: &str| node_name_or(world, id, "a removed node");
    let (from, to) = (host(&moving.from_node_id), host(&moving.to_node_id));
    let (error, mib) = (&moving.error, moving.bytes >> 20);
    let under_way = |what: &str| format!("the data is moving from {from} to {to}: {what}");
    let what = match moving.stage() {
        Stage::Done => return None,
        Stage::Copying => under_way(&format!("{mib} MiB copied while its tasks run")),
        Stage::Stopping => under_way("its tasks are stopping"),
        Stage::Finishing => under_way("the last changes are being copied"),
        Stage::Starting if error.is_empty() => under_way("its tasks are starting on the new node"),
        Stage::Starting => error.clone(),
        Stage::Returning => format!("the data is moving back from {to} to {from}: {error}"),
        Stage::Failed
            if moving.automatic && current_copy_node_id(volume) == Some(&moving.from_node_id) =>
        {
            let wait = format_duration(moving.retry_at_ns.saturating_sub(now));
            format!("the move off {from} failed and will be retried in {wait}: {error}")
        }
        Stage::Failed => format!(
            "the move failed {} ago: {error}",
            format_duration(now.saturating_sub(moving.stage_at_ns))
        ),
        Stage::Blocked => {
            format!("the volume cannot leave {from} yet, so its tasks stay there: {error}")
        }
        Stage::Stranded => {
            format!("the volume stays on {from}, and its tasks wait for that node: {error}")
        }
    };
    let hint = Some(moving.hint.clone()).filter(|hint| !hint.is_empty());
    Some((what, hint.into_iter().collect()))
}

/// Returns the problem of a volume that a service needs: it is lost, or cannot leave a drained node.
pub(super) fn volume_problem(world: &World, volume: &SwarmVolume, now: Nanos) -> Option<Problem> {
    let is_needed = || {
        world
            .tasks_mounting_volume(&volume.name)
            .any(|t| t.is_live())
            || owning_service(world, volume).is_some()
    };
    let is_stuck = volume.r#move.as_ref().is_some_and(|moving| {
        moving.automatic && matches!(moving.stage(), Stage::Failed | Stage::Blocked)
    });
    let (what, notes) = match unavailable_reason(world, volume) {
        Some(loss) if is_needed() => (loss, recovery_options(world, volume, now)),
        None if is_stuck => describe_move(world, volume, now)?,
        _ => return None,
    };
    Some(Problem {
        about: format!("volume {}", volume.name),
        what,
        notes,
    })
}

/// Returns everything that is unusual about a volume.
pub(super) fn notes_for_volume(world: &World, volume: &SwarmVolume, now: Nanos) -> Vec<String> {
    let name = &volume.name;
    let mut notes = Vec::new();
    if let Some((what, advice)) = describe_move(world, volume, now) {
        notes.push(format!("volume {name}: {what}"));
        notes.extend(advice);
    }
    if let Some(loss) = unavailable_reason(world, volume) {
        notes.push(format!("volume {name}: {loss}"));
        notes.extend(recovery_options(world, volume, now));
    }
    let copies = volume.copies.iter();
    let outdated = copies.filter(|copy| copy.state() == State::Outdated);
    notes.extend(outdated.take(COPIES_MAX).map(|copy| {
        let host = &copy.hostname;
        format!("volume {name}: the copy on {host} is outdated and not used; skep volume rm {host}/{name} deletes it")
    }));
    notes
}

/// Returns notes on the volumes that a service owns or its `live` tasks mount.
pub(super) fn service_volume_notes(
    world: &World,
    service: &Service,
    live: &[Arc<Task>],
    now: Nanos,
) -> Vec<String> {
    let owned = world
        .volumes_of_service(service.id())
        .filter(|v| owning_service(world, v).is_some());
    let mounted = live.iter().flat_map(|task| &task.volumes);
    let names: BTreeSet<&String> = owned.map(|v| &v.name).chain(mounted).collect();
    let is_alone = service.spec.as_ref().is_some_and(is_singleton);
    let volumes = names.into_iter().filter_map(|name| world.volume(name));
    let each = volumes.map(|volume| {
        let mut notes = notes_for_volume(world, volume, now);
        if is_alone
            && volume.kind() == VolumeKind::PerNode
            && !volume.declared
            && !ignores_volume_locality(world)
        {
            notes.push(format!(
                "volume {} has a copy on each node, because other tasks mount it elsewhere: this \
                 service may start with a different copy",
                volume.name
            ));
        }
        notes
    });
    let unusual = each.filter(|notes| !notes.is_empty());
    unusual.take(EXPLAINED_MAX).flatten().collect()
}

/// Returns notes on the volumes whose data is on a node.
pub(super) fn node_volume_notes(world: &World, node: &Node, now: Nanos) -> Vec<String> {
    let volumes: Vec<&Arc<SwarmVolume>> = volumes_with_current_copy_on(world, node.id()).collect();
    let names: Vec<&str> = volumes.iter().map(|volume| volume.name.as_str()).collect();
    let held = (!names.is_empty()).then(|| {
        format!(
            "the node has the only copy of {}",
            format_volume_names(&names)
        )
    });
    let each = volumes
        .iter()
        .map(|volume| notes_for_volume(world, volume, now));
    let unusual = each.filter(|notes| !notes.is_empty());
    let unusual = unusual.take(EXPLAINED_MAX).flatten();
    held.into_iter().chain(unusual).collect()
}

/// Explains one volume.
pub(super) fn explain_volume(world: &World, volume: &SwarmVolume, now: Nanos) -> Explanation {
    let name = &volume.name;
    let headline = match (volume.kind(), volume.current_copy()) {
        (_, Some(copy)) => format!("volume {name} has a single copy, on {}", copy.hostname),
        (VolumeKind::Single | VolumeKind::Unspecified, None) => {
            format!("volume {name} has no data yet")
        }
        (kind, None) => format!("volume {name} is {}", kind.word()),
    };
    let mut problems = Vec::from_iter(volume_problem(world, volume, now));
    // The notes of the explanation include those of the problem.
    for problem in &mut problems {
        problem.notes.clear();
    }
    Explanation {
        headline,
        notes: notes_for_volume(world, volume, now),
        problems,
        ..Explanation::default()
    }
}
