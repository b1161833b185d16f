//! `explain` is honest: what is really broken does not go unmentioned for longer than it takes to notice.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::objects::Identified;
use skep_proto::v1::Explanation;

use super::replicas::ReplicaChecker;
use crate::engine::Condition;
use crate::story;
use crate::swarm::Swarm;
use crate::system::{Millis, SECOND, disk, now};

/// Time that the swarm has to notice that a manager is of no use, and that tasks do not run.
const MANAGER_GRACE: Millis = 10 * SECOND;
const SERVICE_GRACE: Millis = 20 * SECOND;
/// After a longer time without an answer, the leader may be a new one that has yet to notice.
const GAP_MAX: Millis = 4 * SECOND;

#[derive(Default)]
pub struct ExplainChecker {
    /// Faults that every answer has been silent about, and since when.
    concealed: BTreeMap<String, Millis>,
    answered_at: Millis,
    pub last: Explanation,
}

impl ExplainChecker {
    pub fn observe(&mut self, swarm: &Swarm, replicas: &ReplicaChecker) {
        let Some(said) = std::mem::take(&mut swarm.board.lock().explanations).pop() else {
            return;
        };
        if said.problems.is_empty() {
            story::count("explain responses without problems");
        }
        if self.answered_at + GAP_MAX < now() {
            self.concealed.clear();
        }
        let concealed = unreported_faults(swarm, replicas, &said);
        self.concealed
            .retain(|what, _| concealed.contains_key(what));
        for (what, grace) in concealed {
            let since = *self.concealed.entry(what.clone()).or_insert(now());
            if since + grace < now() {
                let what = format!(
                    "since {since} ms {what}, but explain reports: {}",
                    format_explanation(&said)
                );
                story::fail("explain is honest", what);
            }
        }
        (self.answered_at, self.last) = (now(), said);
    }
}

pub fn format_explanation(said: &Explanation) -> String {
    let problems = said.problems.iter();
    let problems = problems.map(|p| format!("\n    {}: {} {:?}", p.about, p.what, p.notes));
    format!("{}{}", said.headline, problems.collect::<String>())
}

/// Returns what is broken and not mentioned, each with the time that it may take to notice.
fn unreported_faults(
    swarm: &Swarm,
    replicas: &ReplicaChecker,
    said: &Explanation,
) -> BTreeMap<String, Millis> {
    let mentions = |about: &str| said.problems.iter().any(|p| p.about.starts_with(about));
    let names = |about: String| said.problems.iter().any(|p| p.about == about);
    let (world, mut concealed) = (swarm.world(), BTreeMap::new());
    let mut slots = BTreeMap::<String, BTreeSet<u64>>::new();
    for host in swarm.nodes() {
        for container in host.engine.running_containers() {
            let task = &container.assignment;
            slots
                .entry(task.service_id.clone())
                .or_default()
                .insert(task.slot);
        }
        let Some(node) = world.node(&host.node_id()) else {
            continue;
        };
        let (name, is_absent) = (host.name(), !host.is_running() || host.is_paused);
        let is_useless = is_absent || disk::is_full(host.index) || replicas.is_lagging(host);
        if node.manager.is_some() && is_useless && !mentions("manager") {
            concealed.insert(format!("manager {name} cannot replicate"), MANAGER_GRACE);
        }
        let is_broken = is_absent || host.engine.state().condition != Condition::Up;
        if is_broken && !names(format!("node {name}")) && !mentions("nodes") {
            concealed.insert(format!("node {name} cannot run tasks"), SERVICE_GRACE);
        }
    }
    let clone = &swarm.hosts[swarm.spare_host()];
    let original = swarm
        .nodes()
        .iter()
        .find(|h| h.node_id() == clone.node_id());
    let is_heard = clone.is_running() && swarm.network.impairments.is_empty();
    if let Some(name) = original.filter(|_| is_heard).map(|host| host.name())
        && !names(format!("node {name}"))
    {
        concealed.insert(format!("node {name} has a clone"), SERVICE_GRACE);
    }
    // A problem of a node says that the state of its tasks is uncertain.
    let services = world.services().filter(|_| !mentions("node"));
    for service in services.filter(|service| !service.is_job() && !service.is_stopped()) {
        let running = slots.get(service.id()).map_or(0, BTreeSet::len) as u64;
        let is_short = !service.is_global() && running < service.replicas();
        if is_short && !names(format!("service {}", service.name())) {
            let what = format!("service {} lacks replicas", service.name());
            concealed.insert(what, SERVICE_GRACE);
        }
    }
    concealed
}
