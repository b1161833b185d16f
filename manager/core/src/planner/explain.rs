//! Explains in sentences what the swarm is waiting for. Reads the replicated state alone, so any
//! manager can answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_proto::names::Words;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    Explanation, Node, NodeState, RestartHistory, Service, Task, TaskState, Verdict,
    update_status::State,
};
use skep_proto::{Error, Result};

use super::backoff::delays_placement;
use super::explain_counts::ExplainCache;
use super::explain_hosts::{engine_fault, is_unconfirmed};
use super::orchestrate::is_eligible_node;
use super::schedule::display_name;
use super::slot::records;
use super::{
    depart, explain_crashes, explain_grants, explain_moves, follow_image, health_report, hold,
    jobs, order, restart, sleep, slot, update, volume_backups, volumes,
};
use crate::state::node::{LEADER_IN_DOUBT, newer_term};
use crate::state::service::sleep::is_asleep;
use crate::state::{Nanos, SlotKey, World};

/// Maximum tasks named in one note of an explanation; further ones are only counted.
const NAMED_MAX: usize = 3;

/// Explains why a service's tasks, or one task, are or are not where they should be;
/// the state of a node; or what is wrong in a stack or the whole swarm. `id` is the
/// full id of a service, task or node, the name of a stack or volume, or empty for the swarm.
///
/// # Errors
/// `CODE_NOT_FOUND` when nothing has this `id`.
pub fn explain(world: &World, id: &str, now: Nanos) -> Result<Explanation> {
    if id.is_empty() {
        return Ok(health_report::explain_swarm(world, now));
    }
    if let Some(service) = world.service(id) {
        return Ok(explain_service(world, service, now));
    }
    if let Some(task) = world.task(id) {
        return Ok(explain_task(world, task, now));
    }
    if let Some(node) = world.node(id) {
        return Ok(health_report::explain_node(world, node, now));
    }
    let found = health_report::explain_stack(world, id, now);
    let found = found.or_else(|| Some(volumes::explain(world, world.volume(id)?, now)));
    found.ok_or_else(|| Error::not_found("service", id))
}

/// Running and desired tasks of a service, as numbers and as a headline.
pub(super) struct ServiceSummary {
    pub desired: u64,
    pub running: u64,
    pub headline: String,
}

pub(super) fn summarise_service(
    world: &World,
    service: &Arc<Service>,
    live: &[Arc<Task>],
) -> ServiceSummary {
    let is_down = |id: &str| {
        let node = world.node(id);
        node.is_some_and(|n| n.state() == NodeState::Down)
    };
    let runs = |t: &&Arc<Task>| t.state() == TaskState::Running && !is_down(&t.node_id);
    let unconfirmed = count(live.iter().filter(|t| is_unconfirmed(world, t)));
    let running = count(live.iter().filter(runs)).saturating_sub(unconfirmed);
    let desired = if service.is_stopped() {
        0
    } else if let Some(spec) = service
        .spec
        .as_ref()
        .filter(|s| s.is_job() && !s.is_global())
    {
        spec.max_concurrent().min(spec.total_completions())
    } else if service.is_global() {
        count(
            world
                .nodes()
                .filter(|n| is_eligible_node(world, service, n)),
        )
    } else {
        service.replicas()
    };
    let mut headline = if service.is_job() {
        jobs::headline(world, service)
    } else {
        format!("{}: {running} of {desired} running", service.name())
    };
    if service.is_stopped() {
        headline.push_str("; stopped");
    }
    if unconfirmed > 0 {
        headline.push_str(&format!("; {unconfirmed} unconfirmed"));
    }
    let groups = [
        (waiting_for_dependencies(live), "for dependencies"),
        (waiting_for_node(live), "for a node"),
        (waiting_to_start(live), "to restart"),
        (starting_tasks(live), "for their node to start them"),
    ];
    for (tasks, what) in groups {
        if !tasks.is_empty() {
            let verb = if tasks.len() == 1 { "waits" } else { "wait" };
            headline.push_str(&format!("; {} {verb} {what}", tasks.len()));
        }
    }
    ServiceSummary {
        desired,
        running,
        headline,
    }
}

fn explain_service(world: &World, service: &Arc<Service>, now: Nanos) -> Explanation {
    let live: Vec<Arc<Task>> = world
        .tasks_of_service(service.id())
        .filter(|t| t.is_live())
        .cloned()
        .collect();
    let sum = summarise_service(world, service, &live);
    let mut notes = update_notes(service, &live);
    notes.extend(stopped_note(service));
    notes.extend(standby_note(service));
    notes.extend(hold::notes(service, now).map(plain_note));
    notes.extend(
        follow_image::notes(service, now)
            .into_iter()
            .map(plain_note),
    );
    notes.extend(autoscaling_note(service, now));
    let backups = volume_backups::notes(world, service, now);
    notes.extend(backups.into_iter().map(plain_note));
    notes.extend(sleep::failure_note(service, now).map(plain_note));
    notes.extend(idle_note(service));
    notes.extend(explain_grants::exhausted_quota_notes(world, service).map(plain_note));
    if service.is_job() {
        notes.extend(jobs::notes(world, service, now).into_iter().map(plain_note));
    }
    let mut counts = ExplainCache::new(world, service, now);
    for task in &live {
        notes.extend(task_notes(&mut counts, task));
    }
    let of_volumes = volumes::notes_for_service(world, service, &live, now);
    notes.extend(of_volumes.into_iter().map(plain_note));
    notes = merge_notes(notes);
    notes.extend(finished_notes(world, service, now));
    notes.extend(node_notes(world, &live, now));
    Explanation {
        service: Some((**service).clone()),
        nodes: nodes_of_tasks(world, &live),
        tasks: live.iter().map(|t| (**t).clone()).collect(),
        desired: sum.desired,
        running: sum.running,
        notes: notes.into_iter().map(|n| n.text).collect(),
        headline: sum.headline,
        ..Explanation::default()
    }
}

fn explain_task(world: &World, task: &Arc<Task>, now: Nanos) -> Explanation {
    let service = world.service(&task.service_id);
    let tasks = vec![task.clone()];
    let error = task.status.as_ref().map_or("", |s| s.error.as_str());
    let mut headline = format!("{} is {}", task.short_name(), task.state().word());
    if let Some(node) = world.node(&task.node_id) {
        headline.push_str(&format!(" on {}", display_name(node)));
    }
    if !error.is_empty() {
        headline.push_str(&format!(": {error}"));
    }
    let mut notes = Vec::new();
    match service {
        Some(service) if task.is_live() => {
            notes.extend(task_notes(
                &mut ExplainCache::new(world, service, now),
                task,
            ));
            let mounted = world.volumes_of_task(task);
            notes.extend(
                mounted
                    .flat_map(|v| volumes::notes(world, v, now))
                    .map(plain_note),
            );
        }
        Some(service) => {
            let key = SlotKey::for_task(task);
            let next = records(world, &key).into_iter().rfind(|t| t.is_live());
            notes.push(match next {
                Some(next) => plain_note(format!(
                    "replaced by task {}, which is {}",
                    next.id(),
                    next.state().word()
                )),
                None => plain_note(format!("no task has replaced it in {}", service.name())),
            });
        }
        None => notes.push(plain_note("its service was removed".to_owned())),
    }
    notes.extend(node_notes(world, &tasks, now));
    Explanation {
        service: service.map(|s| (**s).clone()),
        nodes: nodes_of_tasks(world, &tasks),
        tasks: vec![(**task).clone()],
        desired: 1,
        running: u64::from(task.state() == TaskState::Running && !is_unconfirmed(world, task)),
        notes: notes.into_iter().map(|n| n.text).collect(),
        headline,
        ..Explanation::default()
    }
}

/// Sentence of an explanation, with its task if other tasks may share the sentence.
pub(super) struct Note {
    about: Option<String>,
    pub text: String,
}

impl From<String> for Note {
    fn from(text: String) -> Self {
        plain_note(text)
    }
}

fn plain_note(text: String) -> Note {
    Note { about: None, text }
}

pub(super) fn task_note(task: &Task, text: String) -> Note {
    Note {
        about: Some(task.short_name()),
        text,
    }
}

/// Merges notes with the same text into one that names the tasks.
pub(super) fn merge_notes(notes: Vec<Note>) -> Vec<Note> {
    let mut order: Vec<String> = Vec::new();
    let mut who: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for note in notes {
        if !who.contains_key(&note.text) {
            order.push(note.text.clone());
        }
        who.entry(note.text).or_default().extend(note.about);
    }
    let fold = |text: String| {
        let names = who.remove(&text).unwrap_or_default();
        let named: Vec<&str> = names.iter().take(NAMED_MAX).map(String::as_str).collect();
        let rest = names.len().saturating_sub(NAMED_MAX);
        plain_note(match (named.is_empty(), rest) {
            (true, _) => text,
            (false, 0) => format!("{}: {text}", named.join(", ")),
            (false, rest) => format!("{} and {rest} more: {text}", named.join(", ")),
        })
    };
    order.into_iter().map(fold).collect()
}

fn standby_note(service: &Service) -> Option<Note> {
    service.is_on_standby().then(|| {
        plain_note(
            "it is on standby, so its tasks do not start: skep import takeover starts them".into(),
        )
    })
}

fn stopped_note(service: &Service) -> Option<Note> {
    let what = if service.is_job() {
        "it has no running tasks"
    } else {
        "its tasks have stopped, but its spec and replica count are kept"
    };
    let name = service.name();
    service
        .is_stopped()
        .then(|| plain_note(format!("{what}: skep service start {name} starts it again")))
}

/// Returns a note on the last scaling by load: when, and why.
fn autoscaling_note(service: &Service, now: Nanos) -> Option<Note> {
    let scaled = service.scaled.as_ref()?;
    let is_current = service.replicas() == scaled.to && !service.is_stopped();
    let ago = format_duration(now.saturating_sub(scaled.at_ns));
    if scaled.from == scaled.to {
        return is_current
            .then(|| plain_note(format!("a load metric is unavailable: {}", scaled.cause)));
    }
    let mut text = format!(
        "autoscaling changed it from {} to {} replicas {ago} ago: {}",
        scaled.from, scaled.to, scaled.cause
    );
    if scaled.waited_ns > 0 {
        let waited = format_duration(scaled.waited_ns);
        text.push_str(&format!(", and was held for {waited}"));
    }
    is_current.then(|| plain_note(text))
}

/// Returns a note on what starts the first task of a service that has scaled to zero.
fn idle_note(service: &Service) -> Option<Note> {
    is_asleep(service).then(|| plain_note("the next connection to it starts a task".to_owned()))
}

fn waiting_for_dependencies(live: &[Arc<Task>]) -> Vec<&Arc<Task>> {
    live.iter()
        .filter(|t| order::dependency_wait_message(t).is_some())
        .collect()
}

fn waiting_for_node(live: &[Arc<Task>]) -> Vec<&Arc<Task>> {
    live.iter()
        .filter(|t| t.state() < TaskState::Assigned && order::dependency_wait_message(t).is_none())
        .filter(|t| !delays_placement(t))
        .collect()
}

fn waiting_to_start(live: &[Arc<Task>]) -> Vec<&Arc<Task>> {
    let placed = |t: &&Arc<Task>| t.state() >= TaskState::Assigned || delays_placement(t);
    live.iter()
        .filter(placed)
        .filter(|t| t.desired() == TaskState::Ready)
        .collect()
}

fn starting_tasks(live: &[Arc<Task>]) -> Vec<&Arc<Task>> {
    let between = |t: &&Arc<Task>| {
        (TaskState::Assigned..TaskState::Running).contains(&t.state())
            && t.desired() == t.target_state()
    };
    live.iter().filter(between).collect()
}

fn task_notes(counts: &mut ExplainCache<'_>, task: &Task) -> Vec<Note> {
    let (world, service, now) = (counts.world, counts.service, counts.now);
    let mut notes = Vec::new();
    if let Some(message) = order::dependency_wait_message(task) {
        notes.push(task_note(task, message.to_owned()));
    } else if task.state() < TaskState::Assigned && !delays_placement(task) {
        match counts.verdict(task) {
            Some(verdict) => notes.extend(verdict_notes(task, &verdict)),
            None => notes.push(task_note(task, "is about to be scheduled".to_owned())),
        }
    }
    let moves = explain_moves::move_note(counts, task);
    notes.extend(moves.map(|text| task_note(task, text)));
    if let Some(text) = volumes::fence_note(world, service, task, now) {
        notes.push(task_note(task, text));
    } else if task.desired() == TaskState::Ready {
        let mut records = records(world, &SlotKey::for_task(task));
        if records
            .iter()
            .any(|t| depart::stops_first(world, service, t))
        {
            // The old task has to stop first, which its own note explains.
            records.clear();
        }
        let before = records
            .iter()
            .rfind(|t| t.id() != task.id() && !t.is_live());
        if let Some(before) = before {
            notes.push(task_note(
                task,
                describe_wait(world, service, task, before, now),
            ));
        }
    }
    let said = |of: fn(&skep_proto::v1::TaskStatus) -> &str| task.status.as_ref().map_or("", of);
    match (said(|s| &s.error), said(|s| &s.message)) {
        ("", message) if task.state() == TaskState::Starting && !message.is_empty() => {
            notes.push(task_note(task, format!("is {message}")));
        }
        ("", _) => {}
        (error, _) => notes.push(task_note(task, error.to_owned())),
    }
    if task.state() == TaskState::Running {
        notes.extend(explain_crashes::crash_loop_note(world, service, task, now));
        notes.extend(companion_notes(task));
    }
    notes
}

/// Names the sidecars of a running task that have failed and may start again.
fn companion_notes(task: &Task) -> impl Iterator<Item = Note> {
    let companions = task.status.iter().flat_map(|s| &s.companions);
    let failed = companions.filter(|c| c.state() > TaskState::Running && !c.error.is_empty());
    failed.map(move |companion| {
        let error = companion.error.as_str();
        let error = error.strip_prefix("task: ").unwrap_or(error);
        task_note(task, format!("container {} ended: {error}", companion.name))
    })
}

/// Returns a task's state, with its error if it has one.
pub(super) fn describe_outcome(task: &Task) -> String {
    match task.status.as_ref().map_or("", |s| s.error.as_str()) {
        "" => task.state().word().to_owned(),
        error => format!("{} ({error})", task.state().word()),
    }
}

fn describe_wait(
    world: &World,
    service: &Service,
    task: &Task,
    before: &Task,
    now: Nanos,
) -> String {
    let was = describe_outcome(before);
    if task.start_at_ns > now {
        let wait = format_duration(task.start_at_ns - now);
        return match task
            .restarts
            .as_ref()
            .map_or(0, RestartHistory::consecutive_failures)
        {
            _ if !before.is_terminal() => {
                format!("starts in {wait}: the previous task was lost with its node")
            }
            0 => format!("starts in {wait}: the previous task is {was}"),
            1 => format!("restarts in {wait}: {was}"),
            times => format!("restarts in {wait}: failed {times} times in a row, last: {was}"),
        };
    }
    let node = world
        .node(&before.node_id)
        .map_or_else(|| before.node_id.clone(), |n| display_name(n));
    let latest = restart::predecessor_deadline(service, task, before);
    format!(
        "starts when the previous task has stopped on {node}, in {} at the latest",
        format_duration(latest.saturating_sub(now))
    )
}

fn verdict_notes(task: &Task, verdict: &Verdict) -> Vec<Note> {
    let mut notes = vec![task_note(task, verdict.summary.clone())];
    let remedies: BTreeSet<&str> = verdict.refusals.iter().map(|r| r.remedy.as_str()).collect();
    notes.extend(
        remedies
            .into_iter()
            .filter(|r| !r.is_empty())
            .map(|r| plain_note(format!("try: {r}"))),
    );
    notes
}

pub(super) fn update_notes(service: &Service, live: &[Arc<Task>]) -> Vec<Note> {
    let Some(status) = &service.update_status else {
        return Vec::new();
    };
    let name = service.name();
    if update::is_paused(service) {
        return vec![
            plain_note(status.message.clone()),
            plain_note(format!(
                "try: skep service resume {name} to continue, or skep service rollback {name} to \
                 revert"
            )),
        ];
    }
    if update::is_canary(service) {
        return vec![plain_note(status.message.clone())];
    }
    if status.state() == State::RollbackCompleted && !status.first_failure.is_empty() {
        return vec![plain_note(format!(
            "its last update was rolled back: {}",
            status.first_failure
        ))];
    }
    if update::started_at(service).is_none() {
        return Vec::new();
    }
    let new = live
        .iter()
        .filter(|t| t.template_version == service.template_version)
        .count();
    let failed = match status.failures {
        0 => String::new(),
        failures => format!(", {failures} failed"),
    };
    vec![plain_note(format!(
        "{}: {new} of {} tasks are new, {} of {} slots are done{failed}",
        status.message,
        live.len(),
        status.done,
        status.slots
    ))]
}

/// Returns notes on slots whose task has ended and is not restarted.
pub(super) fn finished_notes(world: &World, service: &Service, now: Nanos) -> Vec<Note> {
    let policy = restart::policy(service);
    let mut notes = Vec::new();
    // Jobs have notes per run instead.
    if service.is_job() {
        return notes;
    }
    let counts = |t: &&Arc<Task>| slot::occupies_slot(service, t);
    for key in world.slots_of_service(service.id()) {
        let records = records(world, key);
        let Some(last) = records
            .last()
            .filter(counts)
            .filter(|_| !records.iter().any(|t| t.is_live()))
        else {
            continue;
        };
        if last.desired() != TaskState::Shutdown || restart::may_restart(&policy, last, now) {
            continue;
        }
        let why = if policy.max_attempts > 0 && last.state() != TaskState::Complete {
            format!("it reached its limit of {} restarts", policy.max_attempts)
        } else {
            format!("restart condition {}", policy.condition().word())
        };
        notes.push(task_note(
            last,
            format!(
                "is {} and will not be restarted: {why}",
                last.state().word()
            ),
        ));
    }
    merge_notes(notes)
}

/// Returns why a task does not run, as of the last attempt.
pub(super) fn not_running_note(world: &World, task: &Task) -> Option<Note> {
    if task.state() == TaskState::Running {
        let text = "may still be running, but its engine is not responding";
        return is_unconfirmed(world, task).then(|| task_note(task, text.to_owned()));
    }
    if let Some(message) = order::dependency_wait_message(task) {
        return Some(task_note(task, message.to_owned()));
    }
    let error = |of: &Task| {
        let error = of.status.as_ref().map(|s| s.error.clone());
        error.filter(|error| !error.is_empty())
    };
    let verdict = task.verdict.as_ref().map(|v| v.summary.clone());
    let before = || {
        let records = records(world, &SlotKey::for_task(task));
        let last = records.into_iter().rfind(|t| !t.is_live())?;
        Some(format!("{}: {}", last.state().word(), error(&last)?))
    };
    let text = verdict.or_else(|| error(task)).or_else(before)?;
    Some(task_note(task, text))
}

fn node_notes(world: &World, live: &[Arc<Task>], now: Nanos) -> Vec<Note> {
    let nodes = nodes_of_tasks(world, live);
    let notes = nodes.iter().filter_map(|node| {
        let name = display_name(node);
        Some(plain_note(match node.state() {
            NodeState::Ready => format!("{name}: {}", engine_fault(node)?),
            _ => format!("{name} {}", node_note(node, now)?),
        }))
    });
    notes.collect()
}

/// Returns a note on a node whose state is uncertain.
pub(super) fn node_note(node: &Node, now: Nanos) -> Option<String> {
    let since = node.status.as_ref().map_or(now, |s| s.since_ns);
    let ago = format_duration(now.saturating_sub(since));
    match node.state() {
        NodeState::Suspect if node.status.iter().any(|s| s.message == LEADER_IN_DOUBT) => Some(
            "is not responding, but not marked down yet: most nodes went silent at once or the \
             leader stalled, so the leader may be at fault"
                .to_owned(),
        ),
        NodeState::Unknown if newer_term(node).is_some() => {
            Some("rejects the managers' state as outdated: its tasks are left alone".to_owned())
        }
        NodeState::Suspect => Some(format!(
            "lost its connection {ago} ago: its tasks are left alone until it is back or down"
        )),
        NodeState::Unknown if node.is_awaited() => Some(format!(
            "has not connected since the swarm was restored {ago} ago: its tasks are left alone. \
             Run `skep swarm rejoin ADDRESS` on that host to point it at a manager, or `skep node \
             rm --force` here if it is gone for good"
        )),
        NodeState::Unknown => Some("has not connected to this leader yet".to_owned()),
        NodeState::Down | NodeState::Ready => None,
    }
}

fn nodes_of_tasks(world: &World, tasks: &[Arc<Task>]) -> Vec<Node> {
    let ids: BTreeSet<&str> = tasks.iter().map(|t| t.node_id.as_str()).collect();
    ids.into_iter()
        .filter_map(|id| world.node(id))
        .map(|n| (**n).clone())
        .collect()
}

pub(super) fn count<T>(of: impl Iterator<Item = T>) -> u64 {
    u64::try_from(of.count()).unwrap_or(u64::MAX)
}

/// Formats a duration: `4.2 s`, `3 min`.
pub(super) fn format_duration(ns: Nanos) -> String {
    let tenths = ns.max(0) / 100_000_000;
    match tenths / 10 {
        0..=9 => format!("{}.{} s", tenths / 10, tenths % 10),
        seconds @ 10..=119 => format!("{seconds} s"),
        seconds @ 120..=7_199 => format!("{} min", seconds / 60),
        seconds @ 7_200..=172_799 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
