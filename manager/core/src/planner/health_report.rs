//! Health report of the whole swarm, of one stack, or of one node. Reads only the replicated state
//! and the placement verdicts in it, so that the cost is one pass over the objects.

use std::sync::Arc;

use skep_proto::names::Words;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    Availability, Explanation, Node, NodeState, Problem, RestartHistory, Service, Task, TaskState,
    update_status::State,
};

use super::absent;
use super::backoff::PATIENT;
use super::explain::{
    Note, count, format_duration, merge_notes, node_note, not_running_note, summarise_service,
    update_notes,
};
use super::explain_backups;
use super::explain_crashes;
use super::explain_grants;
use super::explain_hosts;
use super::schedule::display_name;
use super::{sleep, volume_backups, volumes};
use crate::state::{Nanos, World};

/// Maximum problems listed; the others are counted.
const PROBLEMS_MAX: usize = 100;
/// Maximum causes listed per problem.
const CAUSES_MAX: usize = 5;

/// Returns all problems of the swarm's nodes and services. The headline is left to the caller,
/// because the replicated state does not tell whether the managers reach each other.
pub(super) fn explain_swarm(world: &World, now: Nanos) -> Explanation {
    let backups = explain_backups::problem(world, now).into_iter();
    let backups = backups.chain(volume_backups::problems(world, now));
    let volumes = world.volumes();
    let volumes = volumes.filter_map(|volume| volumes::problem(world, volume, now));
    let nodes = world
        .nodes()
        .filter_map(|n| Some((n, node_problem(n, now)?)));
    let nodes = (0..).zip(nodes).map(|(before, (node, mut problem))| {
        // Notes take a look at the whole swarm, so only problems that are listed get some.
        if before < PROBLEMS_MAX {
            problem.notes = absent::notes(world, node, now);
            problem.notes.extend(explain_hosts::notes(node));
        }
        problem
    });
    let services = world.services();
    let services = services.filter_map(|service| service_problem(world, service, now));
    let looked_at = format!(
        "checked {}, {}",
        pluralise(count(world.services()), "service"),
        pluralise(count(world.nodes()), "node")
    );
    Explanation {
        problems: truncate_problems(
            explain_hosts::outdated_state_problem(world)
                .into_iter()
                .chain(backups)
                .chain(nodes)
                .chain(volumes)
                .chain(services)
                .collect(),
        ),
        notes: vec![looked_at],
        ..Explanation::default()
    }
}

/// Formats a count: `1 node`, `2 nodes`.
pub(super) fn pluralise(number: u64, what: &str) -> String {
    let end = if number == 1 { "" } else { "s" };
    format!("{number} {what}{end}")
}

/// Returns the problems of a stack's services; `None` when there is no such stack.
pub(super) fn explain_stack(world: &World, name: &str, now: Nanos) -> Option<Explanation> {
    let services: Vec<_> = world.services_owned_by(name).collect();
    let notes = explain_grants::notes(world, name);
    if services.is_empty() && notes.is_empty() {
        return None;
    }
    let wrong = services
        .iter()
        .filter_map(|s| service_problem(world, s, now));
    let mut problems: Vec<Problem> = wrong.collect();
    let (well, all) = (services.len() - problems.len(), services.len());
    let its = world.volumes().filter(|volume| volume.stack == name);
    problems.extend(its.filter_map(|volume| volumes::problem(world, volume, now)));
    Some(Explanation {
        headline: format!("{name}: {well} of {all} services are healthy"),
        problems: truncate_problems(problems),
        notes,
        ..Explanation::default()
    })
}

/// Returns the state of a node and of the tasks on it.
pub(super) fn explain_node(world: &World, node: &Arc<Node>, now: Nanos) -> Explanation {
    let tasks: Vec<Task> = world
        .tasks_on_node(node.id())
        .filter(|task| task.is_live())
        .map(|task| (**task).clone())
        .collect();
    let name = display_name(node);
    let well = tasks.iter().filter(|task| {
        task.state() == task.target_state() && !explain_hosts::is_unconfirmed(world, task)
    });
    let (running, desired) = (count(well), count(tasks.iter()));
    let mut notes = Vec::new();
    if let Some(problem) = node_problem(node, now) {
        notes.push(problem.what);
        notes.extend(absent::notes(world, node, now));
        notes.extend(explain_hosts::notes(node));
    }
    notes.extend(volumes::notes_for_node(world, node, now));
    let availability = node
        .spec
        .as_ref()
        .map_or(Availability::Active, |s| s.availability());
    notes.extend(match availability {
        Availability::Active => None,
        Availability::Pause => Some("is paused: it gets no new tasks".to_owned()),
        Availability::Drain => Some("is drained: its tasks are moved to other nodes".to_owned()),
    });
    if availability != Availability::Active {
        notes.push(format!(
            "try: skep node update --availability active {name}"
        ));
    }
    Explanation {
        headline: format!(
            "{name} is {}: {running} of {desired} tasks running",
            node.state().word()
        ),
        nodes: vec![(**node).clone()],
        tasks,
        desired,
        running,
        notes,
        ..Explanation::default()
    }
}

fn truncate_problems(mut problems: Vec<Problem>) -> Vec<Problem> {
    let more = problems.len().saturating_sub(PROBLEMS_MAX);
    if more > 0 {
        problems.truncate(PROBLEMS_MAX);
        problems.push(Problem {
            about: "others".to_owned(),
            what: format!("{more} more nodes and services have problems"),
            notes: Vec::new(),
        });
    }
    problems
}

/// Returns a node's problem, without notes; `None` if it has none.
fn node_problem(node: &Node, now: Nanos) -> Option<Problem> {
    let since = node.status.as_ref().map_or(now, |s| s.since_ns);
    let what = match node.state() {
        NodeState::Down => {
            let ago = format_duration(now.saturating_sub(since));
            format!("has been down for {ago}: it is not responding to the managers")
        }
        NodeState::Ready => explain_hosts::describe_faults(node)?,
        NodeState::Suspect | NodeState::Unknown => node_note(node, now)?,
    };
    Some(Problem {
        about: format!("node {}", display_name(node)),
        what,
        notes: Vec::new(),
    })
}

/// Returns a service's problem: missing tasks, a crash loop, or a failed update, run or start from zero. `None` if it
/// has none.
fn service_problem(world: &World, service: &Arc<Service>, now: Nanos) -> Option<Problem> {
    let live: Vec<Arc<Task>> = world
        .tasks_of_service(service.id())
        .filter(|t| t.is_live())
        .cloned()
        .collect();
    let status = service.update_status.as_ref();
    let has_failed = status.is_some_and(|status| match status.state() {
        State::Paused | State::RollbackPaused => !status.by_operator,
        State::RollbackStarted | State::RollbackCompleted => !status.first_failure.is_empty(),
        State::Updating | State::Completed | State::Canary => false,
    });
    let sum = summarise_service(world, service, &live);
    let (lacks, failure) = if service.is_job() {
        let mut runs = service.schedule_status.iter().flat_map(|s| &s.runs);
        let last = runs.rfind(|run| run.ended_at_ns != 0);
        let failed = last.filter(|run| !run.succeeded && run.failed > 0);
        let keeps_failing = |task: &Task| {
            let failures = task
                .restarts
                .as_ref()
                .map_or(0, RestartHistory::consecutive_failures);
            failures >= PATIENT && task.state() != TaskState::Running
        };
        let waits = live.iter().any(|t| t.verdict.is_some() || keeps_failing(t));
        let failed = failed.map(|run| {
            let (number, tasks) = (run.iteration, run.failed);
            format!("run {number} failed, with {tasks} of its tasks failing")
        });
        (waits, failed)
    } else {
        let failed = sleep::failure_note(service, now);
        (sum.running < sum.desired, failed)
    };
    let in_loop = |task: &Arc<Task>| explain_crashes::crash_loop_note(world, service, task, now);
    let crashes: Vec<Note> = live.iter().filter_map(in_loop).collect();
    if !has_failed && !lacks && failure.is_none() && crashes.is_empty() {
        return None;
    }
    let mut notes: Vec<Note> = Vec::new();
    if has_failed {
        notes.extend(update_notes(service, &live));
    }
    notes.extend(failure.map(Note::from));
    if lacks {
        notes.extend(live.iter().filter_map(|task| not_running_note(world, task)));
        notes.extend(super::explain::finished_notes(world, service, now));
    }
    notes.extend(crashes);
    let name = service.name();
    let mut notes: Vec<String> = merge_notes(notes).into_iter().map(|n| n.text).collect();
    notes.truncate(CAUSES_MAX);
    if lacks {
        notes.push(format!("skep explain {name} shows more"));
    }
    Some(Problem {
        about: format!("service {name}"),
        what: match sum.headline.strip_prefix(&format!("{name}: ")) {
            Some(rest) => rest.to_owned(),
            None => sum.headline,
        },
        notes,
    })
}
