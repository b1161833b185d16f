//! Once the faults are over, the swarm runs exactly what is specified, and knows it.

use std::collections::{BTreeMap, BTreeSet};

use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::{NodeState, Role, Service, TaskState};

use super::{Checkers, explain};
use crate::engine::Container;
use crate::swarm::Swarm;

/// Fails with the first difference between the hosts and the specs.
pub fn check(swarm: &Swarm, checkers: &Checkers) -> Result<(), String> {
    let world = swarm.world();
    check_nodes(swarm, checkers, &world)?;
    let root = world
        .cluster()
        .and_then(|c| c.root_ca.clone())
        .unwrap_or_default();
    if !root.previous_pem.is_empty() || root.digest != swarm.board.lock().root_digest {
        return Err("the root CA rotation has not finished".to_owned());
    }
    let mut by_service = BTreeMap::<String, Vec<(usize, Container)>>::new();
    let mut running = BTreeSet::new();
    for host in &swarm.hosts {
        for container in host.engine.running_containers() {
            running.insert(container.assignment.task_id.clone());
            let all = by_service.entry(container.assignment.service_id.clone());
            all.or_default().push((host.index, container));
        }
    }
    for service in world.services() {
        let containers = by_service.remove(service.id()).unwrap_or_default();
        check_matches_spec(service, &containers, world.node_count())
            .map_err(|what| format!("service {} {what}", service.name()))?;
    }
    if let Some((_, container)) = by_service.values().flatten().next() {
        return Err(format!("{} has outlived its service", container.name()));
    }
    for task in world.tasks() {
        let is_running = running.remove(task.id());
        if is_running != (task.state() == TaskState::Running) || (!is_running && task.is_live()) {
            let (name, state) = (task.name(), task.state());
            return Err(format!(
                "task {name} is {state:?}; container running: {is_running}"
            ));
        }
    }
    match running.first() {
        Some(task) => Err(format!("task {task} is running but unknown to the swarm")),
        None => Ok(()),
    }
}

/// Checks that every node is ready in the role that it should have.
pub fn check_nodes(swarm: &Swarm, checkers: &Checkers, world: &World) -> Result<(), String> {
    for host in swarm.nodes() {
        let name = host.name();
        let node = world.node(&host.node_id());
        let node = node.ok_or_else(|| format!("{name} has not joined"))?;
        if node.state() != NodeState::Ready {
            return Err(format!("{name} is {:?}", node.state()));
        }
        let is_wanted = node
            .spec
            .as_ref()
            .is_some_and(|s| s.role() == Role::Manager);
        let own = host.node.lock().clone();
        let signs = [node.manager.is_some(), own.raft_id.is_some(), own.is_member];
        if signs != [is_wanted; 3] || (is_wanted && checkers.replicas.is_lagging(host)) {
            return Err(format!(
                "{name} has not settled into its role (should be a manager: {is_wanted})"
            ));
        }
    }
    let said = &checkers.explain.last;
    let is_alarmed = said.problems.iter().any(|p| {
        let about = &p.about;
        about.starts_with("node") || about.starts_with("manager")
    });
    if is_alarmed || said.headline.is_empty() {
        Err("explain does not report all nodes as healthy".to_owned())
    } else {
        Ok(())
    }
}

pub fn last_explanation(checkers: &Checkers) -> String {
    explain::format_explanation(&checkers.explain.last)
}

fn check_matches_spec(
    service: &Service,
    containers: &[(usize, Container)],
    hosts: usize,
) -> Result<(), String> {
    let spec = service.spec.clone().unwrap_or_default();
    if spec.stopped || !spec.labels.contains_key("modest") {
        return Err("is waiting for its operator".to_owned());
    }
    let task = spec.task.clone().unwrap_or_default();
    let wanted = task.container.unwrap_or_default();
    for (_, container) in containers {
        let given = container.assignment.spec.clone().unwrap_or_default();
        let own = given.container.unwrap_or_default();
        if (own.image, given.force_update) != (wanted.image.clone(), task.force_update) {
            return Err(format!("has outdated container {}", container.name()));
        }
    }
    let place = |(host, container): &(usize, Container)| match container.assignment.slot {
        0 => *host as u64,
        slot => slot,
    };
    let places: BTreeSet<u64> = containers.iter().map(place).collect();
    let expected = match () {
        () if spec.is_job() => 0..=0,
        // A volume with a single copy confines it to one node.
        () if spec.is_global() && !wanted.mounts.is_empty() => 1..=hosts,
        () if spec.is_global() => hosts..=hosts,
        () => spec.replicas() as usize..=spec.replicas() as usize,
    };
    if places.len() != containers.len() || !expected.contains(&places.len()) {
        let (running, slots) = (containers.len(), places.len());
        return Err(format!(
            "has {running} containers in {slots} slots, expected {expected:?}"
        ));
    }
    Ok(())
}
