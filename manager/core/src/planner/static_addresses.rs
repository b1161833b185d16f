//! User-chosen addresses for the tasks of a service. Each slot has its own,
//! so a new task waits for it until the slot's previous task has ended.

use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{NodeState, Service, Task, Verdict};

use super::draft::Draft;
use super::schedule::TaskGroup;
use super::schedule::display_name;
use super::schedule::filter::Requirements;
use super::{Planner, addresses};
use crate::state::{Nanos, World};

/// Returns the slot's user-chosen address; the error is that address if it is still in use. Because
/// slot numbers may have gaps, a slot beyond the last address gets any free one.
pub(super) fn slot_address(world: &World, chosen: &[String], slot: u64) -> Result<String, String> {
    let is_free = |text: &&String| {
        let addr = text.parse::<Ipv4Addr>();
        addr.is_ok_and(|addr| !world.addresses().is_allocated(addr.into()))
    };
    let place = usize::try_from(slot.saturating_sub(1)).unwrap_or(usize::MAX);
    let own = chosen.get(place);
    let found = match own {
        Some(own) => Some(own).filter(is_free),
        None => chosen.iter().find(is_free),
    };
    let taken = own.or(chosen.last()).cloned().unwrap_or_default();
    found.cloned().ok_or(taken)
}

/// Returns the first chosen address of a slot that is still in use, and its network.
fn address_in_use<'a>(
    world: &World,
    wants: &'a Requirements,
    slot: u64,
) -> Option<(&'a str, String)> {
    wants.chosen.iter().find_map(|(id, all)| {
        let taken = slot_address(world, all, slot).err()?;
        Some((id.as_str(), taken))
    })
}

/// Returns the placement verdict for a task whose chosen address is still in use.
pub(super) fn address_in_use_verdict(
    world: &World,
    wants: &Requirements,
    task: &Task,
    now: Nanos,
) -> Option<Verdict> {
    let (id, addr) = address_in_use(world, wants, task.slot)?;
    let network = world.network(id).map_or(id, |n| n.name());
    let holder = addr.parse().ok().and_then(|addr| world.task_at(addr));
    let holder = holder.filter(|task| task.service_id == wants.service_id);
    let node = holder.and_then(|task| world.node(&task.node_id));
    let lost = node.filter(|node| node.state() == NodeState::Down);
    let (reason, remedy) = match (holder, lost) {
        (Some(holder), Some(node)) => (
            format!(
                "address {addr} on network {network} is still held by {} on {}, which is down",
                holder.short_name(),
                display_name(node)
            ),
            format!(
                "bring the node back, or remove it if it is gone for good: skep node rm --force {}",
                display_name(node)
            ),
        ),
        (Some(holder), None) => (
            format!(
                "address {addr} on network {network} is held by {} until that task ends",
                holder.short_name()
            ),
            format!("skep service ps {} shows its progress", wants.service_name),
        ),
        (None, _) => (
            format!("address {addr} on network {network} is in use"),
            format!("skep network inspect --verbose {network}"),
        ),
    };
    Some(addresses::no_address_verdict(reason, remedy, now))
}

impl Planner {
    /// Returns those tasks of a group whose chosen addresses are
    /// free. The others are retried when addresses are released.
    pub(super) fn tasks_with_free_addresses(
        &mut self,
        draft: &Draft,
        group: &TaskGroup,
        wants: &Requirements,
        mut tasks: Vec<Arc<Task>>,
    ) -> Vec<Arc<Task>> {
        if wants.chosen.is_empty() {
            return tasks;
        }
        let before = tasks.len();
        tasks.retain(|task| address_in_use(&draft.world, wants, task.slot).is_none());
        if tasks.len() < before {
            self.await_addresses(group);
            self.queue.unplaced.insert(group.clone());
        }
        tasks
    }

    /// Records on tasks why they wait for chosen addresses. Returns the tasks that need not wait.
    pub(super) fn record_address_waits(
        &mut self,
        draft: &mut Draft,
        wants: &Requirements,
        tasks: Vec<Arc<Task>>,
    ) -> Vec<Arc<Task>> {
        if wants.chosen.is_empty() {
            return tasks;
        }
        let mut others = Vec::new();
        for task in tasks {
            match address_in_use_verdict(&draft.world, wants, &task, draft.now) {
                Some(verdict) => self.record_verdict(draft, &[task], &verdict),
                None => others.push(task),
            }
        }
        others
    }

    /// Calls [`Planner::address_shortage`], after releasing virtual
    /// addresses of the service on full networks where it has no tasks yet.
    pub(super) fn shortage_after_vip_release(
        &mut self,
        draft: &mut Draft,
        service: &Service,
        wants: &Requirements,
        tasks: usize,
    ) -> Option<(usize, Verdict)> {
        let short = self.address_shortage(&draft.world, wants, tasks, draft.now)?;
        if short.0 > 0 || service.virtual_addresses.is_empty() {
            return Some(short);
        }
        self.release_unused_vips(draft, service, wants);
        self.address_shortage(&draft.world, wants, tasks, draft.now)
    }

    /// Releases the service's virtual address on a full network where none
    /// of its tasks has an address, so that its first task can take it.
    fn release_unused_vips(&mut self, draft: &mut Draft, service: &Service, wants: &Requirements) {
        let full = addresses::full_networks(&draft.world, wants);
        let mut makes_way: Vec<String> = full.map(str::to_owned).collect();
        makes_way.retain(|id| {
            !addresses::has_static_vip(service, id)
                && !addresses::has_task_on(&draft.world, service.id(), id)
                && service
                    .virtual_addresses
                    .iter()
                    .any(|a| a.network_id == *id)
        });
        if makes_way.is_empty() {
            return;
        }
        let mut service = service.clone();
        let addresses = &mut service.virtual_addresses;
        addresses.retain(|address| !makes_way.contains(&address.network_id));
        self.await_vip(service.id());
        let applied = draft.put_service(service);
        self.observe(&applied);
    }
}
