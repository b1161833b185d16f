//! Draft of a decision: the state after it, and the changes that lead there, at most one per
//! object.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use skep_proto::id::ServiceId;
use skep_proto::objects::Identified;
use skep_proto::v1::{Change, Kind, Service, Task, TaskPatch, change};

use super::read_cache::ReadCache;
use super::task_records;
use super::{CHANGES_MAX, DecisionReason};
use crate::state::change::{assign_unless_empty, put_change, remove};
use crate::state::{
    AppliedTransaction, Id, IdMap, Nanos, ObjectChange, SERVICE_BYTES_MAX, Seed, SlotKey, World,
};

/// Planned changes, and the replicated state with them applied.
pub(super) struct PlanDraft {
    pub world: World,
    pub now: Nanos,
    pub seed: Seed,
    /// State version that the decision will have; new task templates are numbered by it.
    pub version: u64,
    pub reasons: Vec<DecisionReason>,
    /// Failed tasks of updates that are not in the services' statuses yet, by service id.
    pub failures: BTreeMap<ServiceId, UpdateFailures>,
    /// Changes in the order made; `None` where a later one undid an earlier one.
    changes: Vec<Option<PlannedChange>>,
    /// Index in `changes` of each object's change.
    at: ChangePositions,
    /// Number of tasks created so far; the next task's id derives from it.
    tasks_made: u64,
    recent: RefCell<ReadCache>,
}

/// Index of each object's change, by id. Tasks have their own map, because most changes are theirs.
#[derive(Default)]
struct ChangePositions {
    tasks: IdMap<usize>,
    others: BTreeMap<(Kind, Id), usize>,
}

impl ChangePositions {
    fn get(&self, (kind, id): &(Kind, Id)) -> Option<usize> {
        match kind {
            Kind::Task => self.tasks.get(id).copied(),
            _ => self.others.get(&(*kind, id.clone())).copied(),
        }
    }

    fn insert(&mut self, (kind, id): (Kind, Id), at: usize) {
        match kind {
            Kind::Task => drop(self.tasks.insert(id, at)),
            _ => drop(self.others.insert((kind, id), at)),
        }
    }

    fn remove(&mut self, key: &(Kind, Id)) -> Option<usize> {
        match key.0 {
            Kind::Task => self.tasks.remove(&key.1),
            _ => self.others.remove(key),
        }
    }
}

/// One change of the decision.
enum PlannedChange {
    Change(Change),
    Patch(Box<TaskPatch>),
    /// Task to write in its final state at the end of the decision,
    /// because most new tasks are changed again when they get their node.
    Task(Id),
}

impl PlanDraft {
    pub fn new(world: &World, now: Nanos, seed: Seed) -> Self {
        Self {
            version: world.version() + 1,
            world: world.clone(),
            now,
            seed,
            reasons: Vec::new(),
            failures: BTreeMap::new(),
            changes: Vec::new(),
            at: ChangePositions::default(),
            tasks_made: 0,
            recent: RefCell::default(),
        }
    }

    /// Returns the slot's current task records, oldest first.
    pub fn slot_tasks(&self, key: &SlotKey) -> Vec<Arc<Task>> {
        let records = self.recent.borrow_mut().slot_tasks(&self.world, key);
        debug_assert_eq!(
            records,
            task_records::slot_tasks_oldest_first(&self.world, key)
        );
        records
    }

    /// Returns the slot's tasks that are meant to run, oldest first.
    pub fn live_tasks(&self, key: &SlotKey) -> Vec<Arc<Task>> {
        let mut tasks = self.slot_tasks(key);
        tasks.retain(|task| task.is_live());
        tasks
    }

    /// Returns an unused id for a new task.
    pub fn new_task_id(&mut self) -> String {
        loop {
            self.tasks_made += 1;
            let id = self.seed.generate_task_id(self.version, self.tasks_made);
            if self.world.task(&id).is_none() {
                return id;
            }
        }
    }

    pub fn put_task(&mut self, task: Task) -> AppliedTransaction {
        let id = Id::from(task.id());
        let key = (Kind::Task, id.clone());
        let applied = self.world.apply_task(task, self.now);
        self.recent.get_mut().observe(&applied);
        self.record_change(key, PlannedChange::Task(id));
        applied
    }

    /// Changes a service. One that would fit into no log entry stays as it is: it could never be
    /// committed, and the leader would decide the same again and again.
    pub fn put_service(&mut self, service: Service) -> AppliedTransaction {
        let bytes = service.encoded_len();
        if bytes > SERVICE_BYTES_MAX {
            let service = service.name().to_owned();
            let reason = DecisionReason::TooLarge { service, bytes };
            if !self.reasons.contains(&reason) {
                self.reasons.push(reason);
            }
            return AppliedTransaction::default();
        }
        let key = (Kind::Service, Id::from(service.id()));
        let put = put_change(service);
        let applied = self.apply_to_world(&put);
        self.record_change(key, PlannedChange::Change(put));
        applied
    }

    /// Applies a patch to a task, merged into an earlier patch of the same task.
    pub fn patch_task(&mut self, patch: TaskPatch) -> AppliedTransaction {
        let key = (Kind::Task, Id::from(patch.id.as_str()));
        let applied = self.world.apply_patch(&patch, self.now);
        self.recent.get_mut().observe(&applied);
        let place = self.at.get(&key).and_then(|i| self.changes.get_mut(i));
        match place.and_then(Option::as_mut) {
            Some(PlannedChange::Patch(earlier)) => merge_patches(earlier, patch),
            // No patch is needed: the whole task is written at the end, or it was removed.
            Some(PlannedChange::Task(_) | PlannedChange::Change(_)) => {}
            None => self.push_change(key, PlannedChange::Patch(Box::new(patch))),
        }
        applied
    }

    /// Removes an object that is no task: a secret or config revision, or a network, that nothing uses
    /// any more, or a node.
    pub fn remove_object(&mut self, kind: Kind, id: &str) -> AppliedTransaction {
        let key = (kind, Id::from(id));
        let change = remove(kind, id);
        let applied = self.apply_to_world(&change);
        self.push_change(key, PlannedChange::Change(change));
        applied
    }

    /// Applies a change as a verb makes it.
    pub fn apply_change(&mut self, change: Change) -> AppliedTransaction {
        match change.change {
            Some(change::Change::Task(patch)) => self.patch_task(*patch),
            Some(change::Change::Remove(removal)) => {
                self.remove_object(removal.kind(), &removal.id)
            }
            other => {
                let change = Change { change: other };
                let applied = self.apply_to_world(&change);
                let key = applied.changed.first().map(ObjectChange::key);
                if let Some((kind, id)) = key {
                    self.record_change((kind, id.into()), PlannedChange::Change(change));
                }
                applied
            }
        }
    }

    pub fn remove_task(&mut self, id: &str) -> AppliedTransaction {
        let removal = remove(Kind::Task, id);
        let applied = self.apply_to_world(&removal);
        let key = (Kind::Task, Id::from(id));
        let place = self.at.remove(&key).and_then(|i| self.changes.get_mut(i));
        let created_here = matches!(place.and_then(Option::take), Some(PlannedChange::Task(_)));
        if !created_here {
            self.push_change(key, PlannedChange::Change(removal));
        }
        applied
    }

    pub fn finish(self) -> (Vec<Change>, Vec<DecisionReason>) {
        let Self { world, changes, .. } = self;
        let made = |planned: &Option<PlannedChange>| match planned {
            Some(PlannedChange::Task(id)) => world.task(id).cloned(),
            _ => None,
        };
        let made: Vec<_> = changes.iter().map(made).collect();
        // Drops the other references to new tasks, so that they need not be copied below.
        drop(world);
        let change = |(planned, made): (Option<PlannedChange>, Option<Arc<Task>>)| match planned? {
            PlannedChange::Change(change) => Some(change),
            PlannedChange::Patch(patch) => Some(Change {
                change: Some(change::Change::Task(patch)),
            }),
            PlannedChange::Task(_) => Some(put_change(Arc::unwrap_or_clone(made?))),
        };
        let changes = changes.into_iter().zip(made).filter_map(change);
        (changes.collect(), self.reasons)
    }

    /// Whether the planned changes are as many as one log entry may hold.
    pub fn is_full(&self) -> bool {
        self.changes.len() >= CHANGES_MAX
    }

    /// Records a change, replacing the one planned for that object before.
    fn record_change(&mut self, key: (Kind, Id), planned: PlannedChange) {
        match self.at.get(&key).and_then(|i| self.changes.get_mut(i)) {
            Some(place) => *place = Some(planned),
            None => self.push_change(key, planned),
        }
    }

    fn push_change(&mut self, key: (Kind, Id), planned: PlannedChange) {
        self.at.insert(key, self.changes.len());
        self.changes.push(Some(planned));
    }

    fn apply_to_world(&mut self, change: &Change) -> AppliedTransaction {
        let applied = self.world.apply_change(change, self.now);
        self.recent.get_mut().observe(&applied);
        applied
    }

    /// Returns the service with the planned changes.
    pub fn service(&self, id: &str) -> Option<Arc<Service>> {
        self.world.service(id).cloned()
    }
}

/// Merges `later` into `earlier`; where both set a value, the later one wins.
fn merge_patches(earlier: &mut TaskPatch, later: TaskPatch) {
    let TaskPatch {
        id: _,
        status,
        desired,
        node_id,
        verdict,
        clear_verdict,
        start_at_ns,
        reservations,
        host_ports,
        generic,
        priority,
        addresses,
        volumes,
        fence_after_ns,
    } = later;
    earlier.status = status.or(earlier.status.take());
    earlier.desired = desired.or(earlier.desired);
    earlier.node_id = node_id.or(earlier.node_id.take());
    if clear_verdict {
        earlier.verdict = None;
        earlier.clear_verdict = true;
    }
    if verdict.is_some() {
        earlier.verdict = verdict;
        earlier.clear_verdict = false;
    }
    earlier.start_at_ns = start_at_ns.or(earlier.start_at_ns);
    earlier.reservations = reservations.or(earlier.reservations);
    assign_unless_empty(&mut earlier.host_ports, &host_ports);
    assign_unless_empty(&mut earlier.generic, &generic);
    earlier.priority = priority.or(earlier.priority);
    assign_unless_empty(&mut earlier.addresses, &addresses);
    assign_unless_empty(&mut earlier.volumes, &volumes);
    earlier.fence_after_ns = fence_after_ns.or(earlier.fence_after_ns);
}

/// Failures of one service's update that were counted in a decision.
#[derive(Debug)]
pub(super) struct UpdateFailures {
    pub count: u64,
    /// How the first task ended.
    pub first: String,
    /// Id of the last task.
    pub last_task: String,
}
