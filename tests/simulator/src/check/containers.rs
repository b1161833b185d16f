//! Checks the running containers: nothing runs twice that must run once, and nothing on outdated data.

use std::collections::{BTreeMap, BTreeSet};

use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::{Assignment, PortMode, TaskState, UpdateOrder, VolumeKind};

use crate::engine::{ContainerStart, Writes, mounted_names};
use crate::host::Host;
use crate::story;
use crate::swarm::Swarm;
use crate::system::{Millis, SECOND, now};

/// Time after a fault within which a host may still run tasks that the swarm has given up.
const AFTERMATH: Millis = 20 * SECOND;
/// Longest overlap of a task and its replacement on undisturbed hosts.
const OVERLAP_MAX: Millis = 20 * SECOND;

const ONE_PER_SLOT: &str = "no slot runs twice beyond its policy";

#[derive(Default)]
pub struct ContainerChecker {
    /// Writes to each volume with a single copy that the managers have seen.
    acknowledged: BTreeMap<String, Writes>,
    /// Tasks whose writes an operator has given up, by volume.
    waived: BTreeMap<String, Writes>,
    /// Since when each slot has had several containers, by service and slot.
    overlaps: BTreeMap<(String, u64), Millis>,
    /// Services that have ever been told to start new tasks first.
    start_first: BTreeSet<String>,
}

fn has_no_recent_fault(host: &Host) -> bool {
    host.disturbed_at.is_none_or(|at| at + AFTERMATH < now())
}

/// Returns what a task needs for itself on its host.
fn local_claims(task: &Assignment) -> BTreeSet<String> {
    let ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports = ports.filter(|port| port.mode() == PortMode::Host && port.published_port != 0);
    let ports = ports.map(|port| format!("port {}", port.published_port));
    let gpus = task.generic.iter().flat_map(|resource| &resource.names);
    ports.chain(gpus.map(|gpu| format!("GPU {gpu}"))).collect()
}

/// Returns what a task needs for itself in the whole swarm.
fn claimed_addresses(task: &Assignment) -> BTreeSet<String> {
    let all = task.addresses.iter().flat_map(|network| &network.addrs);
    all.map(|addr| format!("address {addr}")).collect()
}

/// Returns the volumes that a task must be the only writer of.
fn fenced_volumes(task: &Assignment) -> BTreeSet<String> {
    let volumes = mounted_names(task).filter(|_| task.fence_after_ns > 0);
    volumes.map(|name| format!("volume {name}")).collect()
}

/// Whether the newest state still wants one replica. A container knows only how it was created.
fn has_one_replica(swarm: &Swarm, service_id: &str) -> bool {
    let managers = swarm.hosts.iter().filter_map(Host::manager);
    let world = managers.map(|m| m.world()).max_by_key(|w| w.version());
    let service = world.as_ref().and_then(|world| world.service(service_id));
    service.is_none_or(|service| service.replicas() <= 1)
}

impl ContainerChecker {
    pub fn check_start(&self, swarm: &Swarm, host: usize, start: &ContainerStart) {
        if !start.container.is_main() {
            return;
        }
        story::count("containers started");
        let (host, task) = (&swarm.hosts[host], &*start.container.assignment);
        let name = format!("{} on {}", start.container.name(), host.name());
        for (volume, found) in &start.found {
            let waivers = &swarm.board.lock().waivers;
            let is_pending = waivers.values().any(|waiver| waiver.volume == *volume);
            if is_pending || self.is_waived(volume, &task.task_id) {
                continue;
            }
            let expected = self.acknowledged.get(volume).into_iter().flatten();
            if let Some(lost) = expected.clone().find(|write| !found.contains(*write)) {
                let what =
                    format!("{name} started on volume {volume}, which lacks the write by {lost}");
                story::fail("no task runs on an outdated volume", what);
            }
            if expected.count() > 0 {
                story::count("starts on existing data");
            }
        }
        for other_host in &swarm.hosts {
            let is_local = other_host.index == host.index;
            let are_calm = has_no_recent_fault(host) && has_no_recent_fault(other_host);
            for other in other_host.engine.running_containers() {
                let theirs = &*other.assignment;
                if is_local && theirs.task_id == task.task_id {
                    continue;
                }
                let both = || format!("{name} and {} on {}", other.name(), other_host.name());
                let shared = |claims: fn(&Assignment) -> BTreeSet<String>, applies: bool| {
                    let mut shared = claims(task).into_iter().filter(|_| applies);
                    shared.find(|claim| claims(theirs).contains(claim))
                };
                let claim = shared(local_claims, is_local && are_calm)
                    .or(shared(claimed_addresses, are_calm));
                if let Some(claim) = claim {
                    story::fail(
                        "nothing is allocated twice",
                        format!("{} have {claim}", both()),
                    );
                }
                if theirs.task_id == task.task_id {
                    story::fail("a task runs once", both());
                }
                let may_overlap = self.start_first.contains(&task.service_id);
                let is_same_slot = (&theirs.service_id, theirs.slot)
                    == (&task.service_id, task.slot)
                    && (task.slot != 0 || is_local);
                let is_moved = swarm.board.lock().rebalanced.contains(&task.service_name);
                if is_same_slot && are_calm && !may_overlap && !is_moved && !task.job {
                    story::fail(
                        ONE_PER_SLOT,
                        format!("{} overlap despite stop-first", both()),
                    );
                }
                let can_fence = swarm.can_fence(other_host.index) && swarm.can_fence(host.index);
                if let Some(volume) = shared(fenced_volumes, !may_overlap && can_fence)
                    && has_one_replica(swarm, &task.service_id)
                {
                    story::fail(
                        "a fence holds",
                        format!("{} both write to {volume}", both()),
                    );
                }
            }
        }
    }

    pub fn observe(&mut self, swarm: &Swarm) {
        let world = swarm.world();
        self.acknowledge_writes(&world);
        self.apply_waivers(swarm, &world);
        for service in world.services() {
            let specs = service.spec.iter();
            let mut configs = specs.flat_map(|spec| spec.update.iter().chain(&spec.rollback));
            if configs.any(|config| config.order() == UpdateOrder::StartFirst) {
                self.start_first.insert(service.id().to_owned());
            }
        }
        let mut slots = BTreeMap::<_, Vec<String>>::new();
        for host in swarm.hosts.iter().filter(|host| has_no_recent_fault(host)) {
            for container in host.engine.running_containers() {
                let task = &container.assignment;
                let slot = match task.slot {
                    0 => u64::MAX - host.index as u64,
                    slot => slot,
                };
                let key = (task.service_id.clone(), slot);
                let name = || format!("{} on {}", container.name(), host.name());
                slots.entry(key).or_default().extend((!task.job).then(name));
            }
        }
        slots.retain(|_, containers| containers.len() > 1);
        self.overlaps.retain(|slot, _| slots.contains_key(slot));
        for (slot, containers) in slots {
            let since = *self.overlaps.entry(slot).or_insert(now());
            if since + OVERLAP_MAX < now() {
                let what = format!("since {since} ms: {}", containers.join(", "));
                story::fail(ONE_PER_SLOT, what);
            }
        }
    }

    /// Counts the write of a task as acknowledged once the managers have seen it run.
    fn acknowledge_writes(&mut self, world: &World) {
        let is_single = |name: &str| {
            let volume = world.volume(name);
            volume.is_some_and(|volume| volume.kind() == VolumeKind::Single)
        };
        self.acknowledged.retain(|name, _| is_single(name));
        let running = |task: &&_| skep_proto::v1::Task::state(task) == TaskState::Running;
        for task in world.tasks().map(|task| &**task).filter(running) {
            let volumes = task.volumes.iter();
            for name in volumes.filter(|name| task.is_live() && is_single(name)) {
                if !self.is_waived(name, task.id()) {
                    let writes = self.acknowledged.entry(name.clone()).or_default();
                    writes.insert(task.id().to_owned());
                }
            }
        }
    }

    fn is_waived(&self, volume: &str, task_id: &str) -> bool {
        self.waived.get(volume).is_some_and(|w| w.contains(task_id))
    }

    /// Stops expecting the writes that operators have given up by now.
    fn apply_waivers(&mut self, swarm: &Swarm, world: &World) {
        let waivers = &mut swarm.board.lock().waivers;
        let is_applied = |version| version <= world.version();
        for (_, waiver) in waivers.extract_if(.., |_, w| w.version.is_some_and(is_applied)) {
            let mut writes = self.acknowledged.remove(&waiver.volume).unwrap_or_default();
            // A host that has not heard of it may still start a task on the copy that was given up.
            let current = world.volume(&waiver.volume).and_then(|v| v.current_copy());
            let left_behind = world.tasks().filter(|task| {
                task.volumes.contains(&waiver.volume)
                    && !task.node_id.is_empty()
                    && current.is_none_or(|copy| copy.node_id != task.node_id)
            });
            writes.extend(left_behind.map(|task| task.id().to_owned()));
            self.waived.entry(waiver.volume).or_default().extend(writes);
            story::count("volumes abandoned");
        }
    }
}
