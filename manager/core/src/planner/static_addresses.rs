//! User-chosen addresses for the tasks of a service. Each slot has its own,
//! so a new task waits for it until the slot's previous task has ended.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Service, Task, Verdict};

use super::draft::PlanDraft;
use super::fit::filter::TaskRequirements;
use super::fit::networks::{address_in_use_verdict, exhausted_networks, find_address_in_use};
use super::schedule::TaskGroup;
use super::{Planner, addresses};

impl Planner {
    /// Returns those tasks of a group whose chosen addresses are
    /// free. The others are retried when addresses are released.
    pub(super) fn filter_by_free_static_addresses(
        &mut self,
        draft: &PlanDraft,
        group: &TaskGroup,
        wants: &TaskRequirements,
        mut tasks: Vec<Arc<Task>>,
    ) -> Vec<Arc<Task>> {
        if wants.chosen.is_empty() {
            return tasks;
        }
        let before = tasks.len();
        tasks.retain(|task| find_address_in_use(&draft.world, wants, task.slot).is_none());
        if tasks.len() < before {
            self.addresses.waiting_groups.insert(group.clone());
            self.queue.unplaced.insert(group.clone());
        }
        tasks
    }

    /// Records on tasks why they wait for chosen addresses. Returns the tasks that need not wait.
    pub(super) fn mark_tasks_waiting_for_address(
        &mut self,
        draft: &mut PlanDraft,
        wants: &TaskRequirements,
        tasks: Vec<Arc<Task>>,
    ) -> Vec<Arc<Task>> {
        if wants.chosen.is_empty() {
            return tasks;
        }
        let mut others = Vec::new();
        for task in tasks {
            match address_in_use_verdict(&draft.world, wants, &task, draft.now) {
                Some(verdict) => self.record_scheduling_failure(draft, &[task], &verdict),
                None => others.push(task),
            }
        }
        others
    }

    /// Calls [`Planner::address_shortage`], after releasing virtual
    /// addresses of the service on full networks where it has no tasks yet.
    pub(super) fn release_vips_and_check_shortage(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        wants: &TaskRequirements,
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
    fn release_unused_vips(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        wants: &TaskRequirements,
    ) {
        let full = exhausted_networks(&draft.world, wants);
        let mut makes_way: Vec<String> = full.map(str::to_owned).collect();
        makes_way.retain(|id| {
            addresses::static_vip_on(service, id).is_none()
                && !addresses::has_task_on_network(&draft.world, service.id(), id)
                && addresses::has_address_on(&service.virtual_addresses, id)
        });
        if makes_way.is_empty() {
            return;
        }
        let mut service = service.clone();
        let addresses = &mut service.virtual_addresses;
        addresses.retain(|address| !makes_way.contains(&address.network_id));
        self.addresses.waiting_services.insert(service.id().into());
        self.observe(&draft.put_service(service));
    }
}
