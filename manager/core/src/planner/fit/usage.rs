//! Resource usage of each node, recorded per task, so that updates are idempotent.
//! Nodes have permanent numbers here, so that scanning ten thousand of them is cheap.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::id::{NodeId, ServiceId, TaskId};
use skep_proto::objects::Identified;
use skep_proto::v1::{GenericResource, Node, PortConfig, PortMode, Task, TaskState};

use super::filter::TaskRequirements;
use super::generic::{AllocationsByKind, adjust_allocated_resources};
use crate::planner::collections::{adjust_count, adjust_count_for_key, remove_member};
use crate::state::{Id, IdMap, Nanos, SECOND_NS};

/// How long a task's failure counts against its node.
const FAILURES_WINDOW_NS: Nanos = 5 * 60 * SECOND_NS;
/// Minimum number of recent failures before they count against a node.
const FAILURES_MIN: usize = 5;
/// Maximum failures remembered per task template and node.
const FAILURES_MAX: usize = 20;

/// Protocol and published port.
pub(crate) type HostPort = (i32, u32);

/// Resources taken by the tasks on one node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeUsage {
    /// Number of tasks on the node that are meant to run.
    pub live: u32,
    /// Live tasks by service.
    pub live_of: BTreeMap<Id, u32>,
    pub nano_cpus: i64,
    pub memory_bytes: i64,
    pub ports: BTreeMap<HostPort, u32>,
    pub generic: AllocationsByKind,
    /// Number of tasks that were told to stop and have not yet.
    stopping: u32,
}

#[derive(Debug, Clone, PartialEq)]
struct ResourceClaim {
    node: Id,
    service: Id,
    live: bool,
    nano_cpus: i64,
    memory_bytes: i64,
    ports: BTreeSet<HostPort>,
    generic: Vec<GenericResource>,
}

/// Distribution of one service's live tasks over the nodes.
#[derive(Debug, Default)]
pub(crate) struct ServiceSpread {
    /// Number of tasks per node.
    pub here: BTreeMap<usize, u32>,
    /// Nodes by number of tasks; nodes without any are not listed.
    pub levels: BTreeMap<u32, BTreeSet<usize>>,
}

/// Failure times of one template's tasks, by node and task.
pub(crate) type FailureTimesByNode = BTreeMap<NodeId, BTreeMap<TaskId, Nanos>>;

/// Resource usage of all nodes, and recent failures.
#[derive(Debug, Default)]
pub(crate) struct ClusterUsage {
    numbers: IdMap<usize>,
    /// Node numbers in the order of the node ids.
    by_id: BTreeMap<Id, usize>,
    names: Vec<Id>,
    nodes: Vec<NodeUsage>,
    services: IdMap<ServiceSpread>,
    claims: IdMap<ResourceClaim>,
    /// Failures by (service, task template version).
    failures: BTreeMap<(Id, u64), FailureTimesByNode>,
    /// Nodes where resources were freed since the scheduler last took this set.
    pub freed: BTreeSet<usize>,
    /// Nodes whose number of live tasks changed since the last `NodeIndex::sort_by_task_count`.
    pub(crate) touched: Vec<usize>,
    /// Services whose tasks came or went since the scheduler last
    /// took this set; recorded only while `watch_services` is set.
    pub(crate) moved: BTreeSet<ServiceId>,
    /// Nodes with tasks that were told to stop and have not yet.
    pub(crate) stopping: BTreeSet<usize>,
    pub(crate) watch_services: bool,
}

static NOTHING: NodeUsage = NodeUsage {
    live: 0,
    live_of: BTreeMap::new(),
    nano_cpus: 0,
    memory_bytes: 0,
    ports: BTreeMap::new(),
    generic: BTreeMap::new(),
    stopping: 0,
};

impl NodeUsage {
    fn apply_claim(&mut self, claim: &ResourceClaim, sign: i64) {
        self.nano_cpus = self.nano_cpus.saturating_add(sign * claim.nano_cpus);
        self.memory_bytes = self.memory_bytes.saturating_add(sign * claim.memory_bytes);
        if claim.live {
            self.live = adjust_count(self.live, sign);
            adjust_count_for_key(&mut self.live_of, &claim.service, sign);
        } else {
            self.stopping = adjust_count(self.stopping, sign);
        }
        for port in &claim.ports {
            adjust_count_for_key(&mut self.ports, port, sign);
        }
        adjust_allocated_resources(&mut self.generic, &claim.generic, sign);
    }

    /// Adds the usage of an existing task, to try out a placement.
    pub fn add_task(&mut self, task: &Task) {
        if let Some(claim) = task_resource_claim(task) {
            self.apply_claim(&claim, 1);
        }
    }

    pub fn remove_task(&mut self, task: &Task) {
        if let Some(claim) = task_resource_claim(task) {
            self.apply_claim(&claim, -1);
        }
    }

    /// Adds the usage of one more task with these requirements, to try out a placement.
    pub fn add_hypothetical_task(&mut self, wants: &TaskRequirements, node: &Node) {
        let generic = wants
            .allocate_generic_resources(node, self)
            .unwrap_or_default();
        let claim = ResourceClaim {
            node: Id::from(node.id()),
            service: Id::from(wants.service_id.as_str()),
            live: true,
            nano_cpus: wants.reserved.nano_cpus,
            memory_bytes: wants.reserved.memory_bytes,
            ports: wants.host_ports.iter().map(host_port_key).collect(),
            generic,
        };
        self.apply_claim(&claim, 1);
    }

    /// Returns the total usage of these tasks, which are all on one node.
    pub fn from_tasks<'a>(tasks: impl Iterator<Item = &'a Task>) -> Self {
        let mut used = Self::default();
        tasks.for_each(|task| used.add_task(task));
        used
    }
}

impl ClusterUsage {
    pub(crate) fn for_node(&self, node_id: &str) -> &NodeUsage {
        self.for_node_index(self.lookup_node_index(node_id))
    }

    /// Returns the usage of the task's node without the task itself.
    pub(crate) fn node_usage_without_task(&self, task: &Task) -> NodeUsage {
        let mut alone = self.for_node(&task.node_id).clone();
        if let Some(claim) = self.claims.get(&Id::from(task.id())) {
            alone.apply_claim(claim, -1);
        }
        alone
    }

    pub(crate) fn for_node_index(&self, number: usize) -> &NodeUsage {
        self.nodes.get(number).unwrap_or(&NOTHING)
    }

    /// Returns the permanent number of a node, assigned on first use.
    pub(crate) fn assign_node_index(&mut self, node_id: &str) -> usize {
        self.intern_node_id(&Id::from(node_id))
    }

    /// Returns the number of a node, or one that no node has if it has none yet.
    pub(crate) fn lookup_node_index(&self, node_id: &str) -> usize {
        let number = self.numbers.get(&Id::from(node_id));
        number.copied().unwrap_or(usize::MAX)
    }

    fn intern_node_id(&mut self, node: &Id) -> usize {
        if let Some(number) = self.numbers.get(node) {
            return *number;
        }
        let number = self.names.len();
        self.numbers.insert(node.clone(), number);
        self.by_id.insert(node.clone(), number);
        self.names.push(node.clone());
        self.nodes.push(NodeUsage::default());
        number
    }

    /// Returns the numbers of all nodes that ever existed, sorted by node id.
    pub(crate) fn node_indexes_sorted_by_id(&self) -> impl Iterator<Item = usize> {
        self.by_id.values().copied()
    }

    pub(crate) fn node_id(&self, number: usize) -> &str {
        self.names.get(number).map_or("", |id| id)
    }

    /// Returns the distribution of a service's live tasks.
    pub(crate) fn service_spread(&self, service_id: &str) -> Option<&ServiceSpread> {
        self.services.get(&Id::from(service_id))
    }

    /// Returns the number of live tasks of a service on one node.
    pub(crate) fn service_task_count_on_node(&self, service_id: &str, number: usize) -> u32 {
        let here = self
            .service_spread(service_id)
            .and_then(|s| s.here.get(&number));
        here.copied().unwrap_or(0)
    }

    /// Returns the ids of the nodes with live tasks of a service.
    pub(crate) fn nodes_running_service<'a>(
        &'a self,
        service_id: &str,
    ) -> impl Iterator<Item = &'a str> {
        let here = self.service_spread(service_id).map(|s| &s.here);
        here.into_iter().flatten().map(|(n, _)| self.node_id(*n))
    }

    /// Returns the recorded failures of a template's tasks.
    pub(crate) fn template_failures(
        &self,
        wants: &TaskRequirements,
    ) -> Option<&FailureTimesByNode> {
        if self.failures.is_empty() {
            return None;
        }
        let key = (Id::from(wants.service_id.as_str()), wants.template);
        self.failures.get(&key)
    }

    /// Returns how many recent failures count against a node; 0 below `FAILURES_MIN`.
    pub(crate) fn recent_failure_count(
        &self,
        failures: Option<&FailureTimesByNode>,
        number: usize,
        now: Nanos,
    ) -> usize {
        let since = now.saturating_sub(FAILURES_WINDOW_NS);
        let times = failures.and_then(|nodes| nodes.get(self.node_id(number)));
        let count = times.map_or(0, |t| t.values().filter(|at| **at > since).count());
        if count < FAILURES_MIN { 0 } else { count }
    }

    /// Updates the usage of a task; `None` when its record was deleted.
    pub(crate) fn sync_task(&mut self, id: &Id, task: Option<&Task>, now: Nanos) {
        if let Some(task) = task {
            self.record_failure(task, now);
        }
        let after = task.and_then(task_resource_claim);
        let before = match &after {
            Some(after) => self.claims.insert(id.clone(), after.clone()),
            None => self.claims.remove(id),
        };
        if before == after {
            return;
        }
        if let Some(before) = &before {
            let number = self.apply_claim(before, -1);
            self.freed.insert(number);
        }
        if let Some(after) = &after {
            self.apply_claim(after, 1);
        }
    }

    /// Drops the recorded failures of a service's tasks.
    pub(crate) fn forget_service(&mut self, service_id: &str) {
        self.failures
            .retain(|(service, _), _| **service != *service_id);
    }

    fn record_failure(&mut self, task: &Task, now: Nanos) {
        if !matches!(task.state(), TaskState::Failed | TaskState::Rejected) || task.slot == 0 {
            return;
        }
        let since = now.saturating_sub(FAILURES_WINDOW_NS);
        let at = task.status_applied_at_ns();
        if at <= since || task.node_id.is_empty() {
            return;
        }
        let key = (task.service_id.as_str().into(), task.template_version);
        let by_node = self.failures.entry(key).or_default();
        let times = by_node.entry(NodeId::from(&task.node_id)).or_default();
        times.retain(|_, at| *at > since);
        if times.len() < FAILURES_MAX {
            times.insert(task.id().into(), at);
        }
    }

    fn apply_claim(&mut self, claim: &ResourceClaim, sign: i64) -> usize {
        let number = self.intern_node_id(&claim.node);
        if let Some(node) = self.nodes.get_mut(number) {
            node.apply_claim(claim, sign);
            if node.stopping == 0 {
                self.stopping.remove(&number);
            } else {
                self.stopping.insert(number);
            }
        }
        if claim.live {
            self.touched.push(number);
            self.adjust_spread(&claim.service, number, sign);
            if self.watch_services {
                self.moved.insert(ServiceId::from(&*claim.service));
            }
        }
        number
    }

    fn adjust_spread(&mut self, service: &Id, number: usize, sign: i64) {
        let spread = self.services.get_or_default(service);
        let before = spread.here.get(&number).copied().unwrap_or(0);
        let after = adjust_count(before, sign);
        remove_member(&mut spread.levels, &before, &number);
        if after == 0 {
            spread.here.remove(&number);
        } else {
            spread.here.insert(number, after);
            spread.levels.entry(after).or_default().insert(number);
        }
        if spread.here.is_empty() {
            self.services.remove(service);
        }
    }
}

/// Returns the resources that a task takes on its node; `None` once it has ended.
fn task_resource_claim(task: &Task) -> Option<ResourceClaim> {
    if !task.holds_resources() {
        return None;
    }
    let bound = task.status.iter().flat_map(|s| &s.ports);
    let bound = bound.filter(|p| p.mode() == PortMode::Host && p.published_port != 0);
    let ports = task.host_ports.iter().chain(bound);
    Some(ResourceClaim {
        node: task.node_id.as_str().into(),
        service: task.service_id.as_str().into(),
        live: task.is_live(),
        nano_cpus: task.reserved_resources().nano_cpus,
        memory_bytes: task.reserved_resources().memory_bytes,
        ports: ports.map(host_port_key).collect(),
        generic: task.generic.clone(),
    })
}

/// Returns what a host port occupies on its node: protocol and published port.
pub(crate) fn host_port_key(port: &PortConfig) -> HostPort {
    (port.protocol, port.published_port)
}
