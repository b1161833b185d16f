//! Operators' verbs on volumes: move, recover, abandon, adopt and remove them.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{
    AdoptVolume, ChangeVolume, DiscardVolume, Kind, MoveVolumeRequest, Node, NodeState,
    SwarmVolume, Task, VolumeBackupFile, VolumeKind,
};
use skep_proto::volumes::NAME_BYTES_MAX;
use skep_proto::{Error, Result};

use super::{Context, ExecutedWrite, put_change, put_if_changed};
use crate::planner::volumes::target::{MoveBlocker, VolumeGroup};
use crate::resolve::{self, node_name};
use crate::state::volume::{
    change_copy_states, current_copy_node_id, has_task_started, is_single_copy, make_copy_current,
    new_volume, owning_service, set_copy_state, unavailable_reason,
};
use crate::state::volume_move::ActiveMove;
use crate::state::{World, check};

/// Maximum length of the id of a move.
const MOVE_ID_LEN_MAX: usize = 64;
/// Maximum length of the path of a backup and of its host's name together, in bytes.
const BACKUP_BYTES_MAX: usize = 4_400;

pub(super) fn change_volume(context: &Context<'_>, verb: &ChangeVolume) -> Result<ExecutedWrite> {
    apply_action(context, verb)
        .map_err(|error| error.with_default_object(format!("volume {}", verb.name)))
}

fn apply_action(context: &Context<'_>, verb: &ChangeVolume) -> Result<ExecutedWrite> {
    let (world, name) = (context.world, verb.name.as_str());
    let found = || resolve::volume(world, name);
    let mut related = Vec::new();
    let volume = match &verb.action {
        None => {
            let message = "is missing, or not supported by this version";
            return Err(Error::invalid("action", message));
        }
        Some(Action::Move(asked)) => return start_move(context, name, asked),
        Some(Action::Abandon(_)) => abandon_data(context, found()?)?,
        Some(Action::BeginRecovery(asked)) => {
            let (volume, node) = begin_restore_from_backup(context, found()?, &asked.node)?;
            related.push(node);
            volume
        }
        Some(Action::UseCopy(asked)) => with_current_copy(world, found()?, &asked.node)?,
        Some(Action::Adopt(asked)) => adopt_copy(world, name, asked)?,
        // A claim's volume has no record if no task has mounted it since an upgrade.
        Some(Action::Discard(asked))
            if asked.when_unused && world.nodes_reporting_volume(name).next().is_some() =>
        {
            discard_copies(context, &existing_or_new_volume(world, name)?, asked)?
        }
        Some(Action::Discard(asked)) => discard_copies(context, found()?, asked)?,
        Some(Action::NoteBackup(backup)) => with_backup_recorded(context, found()?, backup)?,
    };
    let changes = put_if_changed(world.volume(name), volume);
    let execution = context.respond(Kind::Volume, name, changes);
    Ok(execution.with_related_objects(related))
}

/// Iterates over the tasks that use, or are about to use, the volume on a node, unless it is down.
fn tasks_using_volume_on_node<'a>(
    world: &'a World,
    name: &str,
    node_id: &'a str,
) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
    let node = world.node(node_id);
    let is_up = node.is_some_and(|node| node.state() != NodeState::Down);
    let tasks = world.active_tasks_mounting_volume(name);
    tasks.filter(move |task| is_up && task.node_id == node_id)
}

/// Fails if a task runs with the current copy, or the volume is being copied.
fn ensure_volume_not_in_use(world: &World, volume: &SwarmVolume) -> Result<()> {
    let name = &volume.name;
    if !is_single_copy(volume) {
        return Err(Error::precondition(format!(
            "volume {name} is not a single-copy volume: its tasks may run on any node"
        ))
        .hint("skep volume restore replaces the content of one node's copy"));
    }
    if volume
        .active_move()
        .is_some_and(|moving| moving.stage() < Stage::Starting)
        && unavailable_reason(world, volume).is_none()
    {
        return Err(being_moved_error(name));
    }
    let Some(copy) = volume.current_copy() else {
        return Ok(());
    };
    match tasks_using_volume_on_node(world, name, &copy.node_id).find(|t| has_task_started(t)) {
        Some(task) => Err(Error::precondition(format!(
            "task {} is running on {}, the node that holds volume {name}",
            task.short_name(),
            copy.hostname
        ))
        .hint(format!(
            "stop it first: skep service stop {}",
            task.service_name
        ))),
        None => Ok(()),
    }
}

fn being_moved_error(name: &str) -> Error {
    Error::precondition(format!("volume {name} is being moved")).hint(format!(
        "wait for the move to finish; skep explain {name} shows its progress"
    ))
}

/// Returns the volume without a current copy, so that its next task starts with an empty one.
pub(super) fn abandon_data(context: &Context<'_>, found: &SwarmVolume) -> Result<SwarmVolume> {
    ensure_volume_not_in_use(context.world, found)?;
    let mut volume = found.clone();
    if volume.current_copy().is_none() {
        return Ok(volume);
    }
    change_copy_states(&mut volume, State::Current, State::Outdated);
    for node in context.world.nodes_reporting_volume(&found.name) {
        if found.copy_on_node(node.id()).is_none() {
            set_copy_state(&mut volume, node, State::Outdated);
        }
    }
    volume.emptied_at_ns = context.now;
    Ok(volume)
}

/// Returns the volume with an incoming copy for a backup, and the id of that copy's node.
fn begin_restore_from_backup(
    context: &Context<'_>,
    found: &Arc<SwarmVolume>,
    reference: &str,
) -> Result<(SwarmVolume, String)> {
    let (world, name) = (context.world, &found.name);
    let is_there = |node: &&Arc<Node>| !node.lacks_volume(name);
    let intact = current_copy_node_id(found)
        .and_then(|id| world.node(id))
        .filter(is_there);
    if let Some(node) = intact.filter(|_| unavailable_reason(world, found).is_none()) {
        let message = format!("volume {name} is not lost: it is on {}", node_name(node));
        return Err(Error::precondition(message).hint(format!(
            "to replace its content with a backup: skep volume restore --stop {name} FILE"
        )));
    }
    ensure_volume_not_in_use(world, found)?;
    let group = VolumeGroup::for_lost_volume(world, found);
    let refused = |node: &str, blocker: &MoveBlocker| {
        let (why, hint) = blocker.explain(node);
        Error::precondition(format!("cannot recover volume {name}: {why}")).hint(hint)
    };
    let begun = found
        .copy_in_state(State::Incoming)
        .and_then(|copy| world.node(&copy.node_id));
    let begun = begun.filter(|node| group.blocker_for_node(world, node, context.now).is_none());
    let node = if !reference.is_empty() {
        let node = resolve::node(world, reference)?;
        if let Some(blocker) = group.blocker_for_node(world, node, context.now) {
            return Err(refused(node_name(node), &blocker));
        }
        node
    } else if let Some(node) = begun {
        node
    } else {
        group
            .best_node(world, context.now)
            .map_err(|nearest| match nearest {
                Some((node, blocker)) => refused(&node, &blocker),
                None => {
                    Error::precondition(format!("cannot recover volume {name}: no suitable node"))
                }
            })?
    };
    let earlier = found.copy_on_node(node.id());
    if earlier.is_some_and(|copy| copy.state() == State::Discarded) {
        return Err(Error::precondition(format!(
            "an earlier copy of the volume on {} is still being deleted",
            node_name(node)
        ))
        .hint("try again in a moment"));
    }
    let mut volume = SwarmVolume::clone(found);
    match volume.copies.iter_mut().find(|c| c.node_id == node.id()) {
        // Keeps tasks off the volume that the restore creates, until that is complete.
        Some(copy) if copy.state() == State::Current => {
            copy.missing = true;
            if copy.id.is_empty() {
                "lost".clone_into(&mut copy.id);
            }
        }
        _ => set_copy_state(&mut volume, node, State::Incoming),
    }
    Ok((volume, node.id().to_owned()))
}

/// Returns the volume with the node's copy as the current one.
fn with_current_copy(world: &World, found: &SwarmVolume, reference: &str) -> Result<SwarmVolume> {
    let node = resolve::node(world, reference)?;
    let (name, host) = (&found.name, node_name(node));
    let copy = found.copy_on_node(node.id());
    let mut volume = found.clone();
    if copy.is_some_and(|copy| copy.state() == State::Current && !copy.missing) {
        return Ok(volume);
    }
    ensure_volume_not_in_use(world, found)?;
    let is_usable = match copy {
        Some(copy) => copy.state() != State::Discarded,
        None => node.volume(name).is_some(),
    };
    if !is_usable {
        let hint = format!("skep volume ls --filter name={name} lists the copies");
        return Err(
            Error::precondition(format!("node {host} has no copy of volume {name}")).hint(hint),
        );
    }
    if found.active_move().is_some() && copy.is_some_and(|copy| copy.state() == State::Incoming) {
        return Err(being_moved_error(name));
    }
    make_copy_current(&mut volume, node, State::Outdated);
    Ok(volume)
}

/// Returns the volume with the node as its holder, unless it has one.
fn adopt_copy(world: &World, name: &str, asked: &AdoptVolume) -> Result<SwarmVolume> {
    let node = resolve::node(world, &asked.node)?;
    let mut volume = existing_or_new_volume(world, name)?;
    check::check_text("stack", &asked.stack)?;
    if asked.stack.len() > NAME_BYTES_MAX {
        let message = format!("has more than {NAME_BYTES_MAX} bytes");
        return Err(Error::invalid("stack", message));
    }
    if volume.stack.is_empty() {
        volume.stack.clone_from(&asked.stack);
    }
    let is_free = match volume.current_copy() {
        Some(copy) => copy.missing && copy.node_id == node.id(),
        None => volume
            .copy_on_node(node.id())
            .is_none_or(|copy| copy.state() != State::Discarded),
    };
    if is_single_copy(&volume) && is_free && !volume.removing {
        set_copy_state(&mut volume, node, State::Current);
    }
    Ok(volume)
}

/// Returns the record of a volume. A new one has a single copy unless its first service needs more.
fn existing_or_new_volume(world: &World, name: &str) -> Result<SwarmVolume> {
    if let Some(volume) = world.volume(name) {
        return Ok(SwarmVolume::clone(volume));
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        let hint = format!("volume names have up to {NAME_BYTES_MAX} letters, digits, _ . and -");
        return Err(Error::invalid("name", "is not a valid volume name").hint(hint));
    }
    Ok(SwarmVolume {
        kind: VolumeKind::Single.into(),
        ..new_volume(name)
    })
}

/// Returns the volume with one copy, or all, marked for deletion.
fn discard_copies(
    context: &Context<'_>,
    found: &SwarmVolume,
    asked: &DiscardVolume,
) -> Result<SwarmVolume> {
    let (world, name) = (context.world, &found.name);
    let in_use = |task: &Arc<Task>| {
        Error::precondition(format!("volume {name} is in use by {}", task.short_name())).hint(
            format!(
                "remove the service first: skep service rm {}",
                task.service_name
            ),
        )
    };
    let waiting = world
        .tasks_mounting_volume(name)
        .find(|task| task.is_live());
    let mut volume = found.clone();
    if asked.node.is_empty() {
        if let Some(task) = waiting.filter(|_| !asked.when_unused) {
            return Err(in_use(task));
        }
        volume.removing = true;
        return Ok(volume);
    }
    // Of two nodes with one name, the one that is gone can be reached in no other way.
    let is_meant = |id: &str, hostname: &str| {
        id == asked.node || (hostname.eq_ignore_ascii_case(&asked.node) && world.node(id).is_none())
    };
    let mut copies = found.copies.iter();
    let node_id = match copies.find(|copy| is_meant(&copy.node_id, &copy.hostname)) {
        Some(copy) => copy.node_id.as_str(),
        None => resolve::node(world, &asked.node)?.id(),
    };
    let moving = found.active_move();
    if moving.is_some_and(|m| m.from_node_id == node_id || m.to_node_id == node_id) {
        return Err(being_moved_error(name));
    }
    let is_current = current_copy_node_id(found) == Some(node_id);
    let using = tasks_using_volume_on_node(world, name, node_id).find(|task| task.is_live());
    if let Some(task) = using.or(waiting.filter(|_| is_current)) {
        return Err(in_use(task));
    }
    if let Some(service) =
        owning_service(world, found).filter(|service| is_current && service.is_stopped())
    {
        return Err(Error::precondition(format!(
            "volume {name} belongs to the stopped service {}",
            service.name()
        ))
        .hint(format!(
            "remove the service, or abandon the data first: skep volume abandon {name}"
        )));
    }
    match world.node(node_id) {
        Some(node) => set_copy_state(&mut volume, node, State::Discarded),
        None => volume.copies.retain(|copy| copy.node_id != node_id),
    }
    if is_current {
        volume.emptied_at_ns = context.now;
        volume.backup = None;
    }
    Ok(volume)
}

fn with_backup_recorded(
    context: &Context<'_>,
    found: &SwarmVolume,
    backup: &VolumeBackupFile,
) -> Result<SwarmVolume> {
    check::check_text("path", &backup.path)?;
    check::check_text("host", &backup.host)?;
    if backup.path.len() + backup.host.len() > BACKUP_BYTES_MAX {
        let message = format!("has more than {BACKUP_BYTES_MAX} bytes");
        return Err(Error::invalid("path", message));
    }
    Ok(SwarmVolume {
        backup: Some(VolumeBackupFile {
            at_ns: context.now,
            // Only files that a manager wrote itself are ever read from it.
            node_id: String::new(),
            ..backup.clone()
        }),
        ..found.clone()
    })
}

/// Starts a move, unless the one with this id has started already.
fn start_move(
    context: &Context<'_>,
    name: &str,
    asked: &MoveVolumeRequest,
) -> Result<ExecutedWrite> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if !(1..=MOVE_ID_LEN_MAX).contains(&asked.id.len()) || !asked.id.chars().all(is_allowed) {
        let message = "must be 1 to 64 letters, digits and hyphens";
        return Err(Error::invalid("id", message));
    }
    let mut volume = existing_or_new_volume(context.world, name)?;
    if volume.r#move.as_ref().is_some_and(|m| m.id == asked.id) {
        return Ok(context.respond(Kind::Volume, name, Vec::new()));
    }
    let from = resolve::node(context.world, &asked.from)?;
    let to = resolve::node(context.world, &asked.to)?;
    let (source, target) = (node_name(from), node_name(to));
    if from.id() == to.id() {
        let message = format!("volume {name} is already on {target}");
        return Err(Error::precondition(message));
    }
    if !is_single_copy(&volume) {
        let mut tasks = context.world.tasks_mounting_volume(name);
        if let Some(task) = tasks.find(|t| t.is_live()) {
            return Err(Error::precondition(format!(
                "volume {name} is not a single-copy volume, and task {} mounts it",
                task.short_name()
            ))
            .hint(format!(
                "to move one node's copy, stop the service first: skep service stop {}",
                task.service_name
            )));
        }
        // Its next tasks decide what it is afterwards.
        volume.set_kind(VolumeKind::Single);
        volume.was_per_node = true;
    }
    if volume.current_copy().is_none() && volume.copy_on_node(from.id()).is_none() {
        set_copy_state(&mut volume, from, State::Current);
    }
    if current_copy_node_id(&volume) != Some(from.id()) {
        let message = format!("the copy of volume {name} on {source} is not the current one");
        let hint = format!("skep volume ls --filter name={name} shows the current copy");
        return Err(Error::precondition(message).hint(hint));
    }
    if from.state() != NodeState::Ready {
        let message = format!("node {source}, which holds volume {name}, is not connected");
        let hint = format!("run skep explain {name} to see your options");
        return Err(Error::precondition(message).hint(hint));
    }
    let mut world = context.world.clone();
    world.apply_change(&put_change(volume), context.now);
    let group = VolumeGroup::for_volume(&world, resolve::volume(&world, name)?);
    if let Some(other) = group.volumes.values().find(|v| v.active_move().is_some()) {
        return Err(being_moved_error(&other.name));
    }
    if let Some(why) = group.immovable_reason() {
        let message = format!("volume {name} cannot be moved: {why}");
        return Err(Error::precondition(message));
    }
    if let Some(blocker) = group.blocker_for_node(&world, to, context.now) {
        let subject = if group.task.is_empty() {
            "its service"
        } else {
            &group.task
        };
        return Err(match &blocker {
            MoveBlocker::Copy(_) => {
                let (why, hint) = blocker.explain(target);
                Error::precondition(why).hint(hint)
            }
            MoveBlocker::Busy(why) | MoveBlocker::Unsuitable(why) => {
                Error::precondition(format!("{subject} cannot run on {target}: {why}"))
                    .hint("nothing was copied")
            }
        });
    }
    let state = group.start_move(asked.id.clone(), from.id(), to.id(), context.now);
    let changes = ActiveMove::load(&world, state).into_changes(&world);
    Ok(context.respond(Kind::Volume, name, changes))
}
