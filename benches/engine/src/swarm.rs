//! Synthetic swarm of any size: nodes in zones and racks, services with constraints,
//! preferences, reservations, host ports and limits of replicas per node.

use std::time::Duration;

use skep_core::planner::{CHANGES_MAX, Planner};
use skep_core::state::{AppliedTransaction, Seed, invariants};
use skep_core::testing::{self, SECOND, cluster, host, put, remove, task, template};
use skep_proto::objects::Identified;
use skep_proto::v1::service_spec::Mode;
use skep_proto::v1::{
    Availability, Change, EndpointSpec, Kind, Node, NodeDescription, NodeState, Object, Placement,
    PortConfig, PortMode, Replicated, ResourceRequirements, Resources, RestartPolicy, ServiceSpec,
    Task, TaskSpec, TaskState, Template, Transaction, UpdateConfig,
};

use crate::timed;

/// Generator of ids, spread over the key space like real ones instead of consecutive.
const IDS: Seed = Seed(u64::MAX);

/// Swarm for tests whose changes and decisions are measured.
pub struct Swarm {
    swarm: testing::Swarm,
    nodes: usize,
    cost: Cost,
}

/// Cost of an event until the engine has nothing more to decide.
#[derive(Debug, Default, Clone, Copy)]
pub struct Cost {
    /// Time of the engine: observing changes, and deciding.
    pub deciding: Duration,
    /// Time of the state: applying the event and the decisions.
    pub applying: Duration,
    /// Number of changes that the engine decided on.
    pub changes: usize,
}

impl Swarm {
    pub fn new(nodes: usize) -> Self {
        let mut swarm = Self {
            swarm: testing::Swarm::default(),
            nodes,
            cost: Cost::default(),
        };
        swarm.put(cluster());
        for n in 0..nodes {
            swarm.put(node(n));
        }
        swarm
    }

    pub fn node_id(n: usize) -> String {
        IDS.id("node", &n.to_string())
    }

    pub fn service_id(n: u64) -> String {
        IDS.id("service", &n.to_string())
    }

    /// Creates a service whose number determines its [`placement`] and its [`spec`].
    pub fn service(&mut self, n: u64, replicas: u64) {
        self.put_service(&Self::service_id(n), spec(n, replicas));
    }

    /// Creates a service that cannot be placed, because no node has the label that it requires.
    pub fn waiting_service(&mut self, n: u64) {
        let mut spec = spec(n, 1);
        spec.name = format!("waiting-{n}");
        if let Some(task) = &mut spec.task {
            task.placement.get_or_insert_default().constraints =
                vec![format!("node.labels.wanted=={}", n % 10)];
        }
        self.put_service(&IDS.id("waiting", &n.to_string()), spec);
    }

    fn put_service(&mut self, id: &str, spec: ServiceSpec) {
        let version = self.swarm.world.version() + 1;
        self.put(testing::service(id, spec, version));
    }

    pub fn remove_service(&mut self, id: &str) {
        self.event(vec![remove(Kind::Service, id)]);
    }

    /// Changes a service's spec, and its template if tasks have to be replaced.
    pub fn change_service(&mut self, n: u64, how: impl FnOnce(&mut ServiceSpec)) {
        let mut service = (**self.swarm.world.service(&Self::service_id(n)).unwrap()).clone();
        let spec = service.spec.get_or_insert_default();
        how(spec);
        let new = template(spec, service.template_version);
        if !service.templates.contains(&new) {
            let version = self.swarm.world.version() + 1;
            service.template_version = version;
            service.templates.push(Template { version, ..new });
        }
        self.put(service);
    }

    /// Creates task records for all desired replicas, in the state in which a new leader may
    /// find them: waiting for a node.
    pub fn waiting_tasks(&mut self) {
        let services: Vec<_> = self.swarm.world.services().cloned().collect();
        for service in services {
            for slot in 1..=service.replicas() {
                let id = IDS.generate_task_id(self.swarm.world.version() + 1, slot);
                self.put(task(&id, &service, slot, TaskState::Pending));
            }
        }
    }

    /// Sets the availability of all nodes.
    pub fn open_nodes(&mut self, availability: Availability) {
        let nodes: Vec<_> = self.swarm.world.nodes().cloned().collect();
        for some in nodes.chunks(CHANGES_MAX) {
            let changed = some.iter().map(|node| {
                let mut node = (**node).clone();
                node.spec.get_or_insert_default().availability = availability.into();
                put(node)
            });
            let changed = changed.collect();
            self.event(changed);
        }
    }

    pub fn node_state(&mut self, id: &str, state: NodeState) {
        self.event(vec![testing::node_state(id, state, self.swarm.now)]);
    }

    pub fn label(&mut self, node: &str, name: &str, value: &str) {
        if let Some(node) = self.swarm.world.node(node) {
            let mut node = (**node).clone();
            let labels = &mut node.spec.get_or_insert_default().labels;
            labels.insert(name.to_owned(), value.to_owned());
            self.put(node);
        }
    }

    /// Reports all placed tasks as running.
    pub fn run_all(&mut self) -> Cost {
        let placed = |t: &Task| t.is_live() && t.state() == TaskState::Assigned;
        let tasks: Vec<_> = self.swarm.world.tasks().cloned().collect();
        let tasks: Vec<_> = tasks.into_iter().filter(|t| placed(t)).collect();
        let mut cost = Cost::default();
        for some in tasks.chunks(CHANGES_MAX) {
            let statuses = some
                .iter()
                .map(|t| testing::report(t, TaskState::Running, self.swarm.now));
            let statuses = statuses.collect();
            self.event(statuses);
            cost.add(self.until_quiet());
        }
        cost
    }

    /// Reports the final state of every task of a node: running, or `TaskState::Shutdown` for
    /// those that are to stop.
    pub fn settle_node(&mut self, node: &str) {
        let tasks: Vec<_> = self.swarm.world.tasks_on_node(node).cloned().collect();
        let statuses = tasks.iter().filter(|t| !t.is_terminal()).map(|t| {
            let state = if t.is_live() {
                TaskState::Running
            } else {
                TaskState::Shutdown
            };
            testing::report(t, state, self.swarm.now)
        });
        let statuses = statuses.collect();
        self.event(statuses);
        self.until_quiet();
    }

    pub fn live_on(&self, node: &str) -> usize {
        let tasks = self.swarm.world.tasks_on_node(node);
        tasks.filter(|t| t.is_live()).count()
    }

    /// Returns a running task, a different one for each `n`.
    pub fn some_task(&self, n: usize) -> Option<Task> {
        let node = Self::node_id(n * 7919 % self.nodes);
        let tasks = self.swarm.world.tasks_on_node(&node);
        let mut running = tasks.filter(|t| t.is_live() && t.state() == TaskState::Running);
        running.next().map(|t| (**t).clone())
    }

    pub fn report(&mut self, task: &Task, state: TaskState) {
        self.event(vec![testing::report(task, state, self.swarm.now)]);
    }

    pub fn placed(&self) -> u64 {
        let placed = self
            .swarm
            .world
            .tasks()
            .filter(|t| t.is_live() && t.is_placed());
        u64::try_from(placed.count()).unwrap_or(u64::MAX)
    }

    /// Panics unless this many tasks are placed and all invariants hold.
    pub fn check(&self, tasks: u64) {
        assert_eq!(self.placed(), tasks, "everything has room");
        let wrong = invariants::check(&self.swarm.world);
        assert!(wrong.is_empty(), "{:?}", wrong.first());
    }

    /// Decides and applies until the engine has nothing more to decide. Returns the cost
    /// since the last call.
    pub fn until_quiet(&mut self) -> Cost {
        self.swarm.now += SECOND;
        loop {
            let swarm = &mut self.swarm;
            let seed = Seed(swarm.seed);
            swarm.seed += 1;
            let (decision, took) = timed(|| swarm.planner.decide(&swarm.world, swarm.now, seed));
            self.cost.deciding += took;
            // One decision is limited in the number of slots that it evaluates. With a
            // million slots it may end without changes, and asks to continue at once.
            let goes_on = decision.wake_at.is_some_and(|at| at <= swarm.now);
            if decision.changes.is_empty() && !goes_on {
                return std::mem::take(&mut self.cost);
            }
            self.cost.changes += decision.changes.len();
            // The engine has already observed its own decisions.
            drop(self.apply(decision.changes));
        }
    }

    /// Resets the cost, to exclude the setup from the measurement.
    pub fn forget_cost(&mut self) {
        self.cost = Cost::default();
    }

    pub fn new_leader(&self) -> Duration {
        let (mut engine, reads) = timed(|| Planner::new(&self.swarm.world));
        reads + timed(|| engine.decide(&self.swarm.world, self.swarm.now, Seed(1))).1
    }

    fn put(&mut self, object: impl Into<Object>) {
        self.event(vec![put(object)]);
    }

    /// Applies an external event, as one log entry.
    fn event(&mut self, changes: Vec<Change>) {
        let applied = self.apply(changes);
        self.cost.deciding += timed(|| self.swarm.planner.observe(&applied)).1;
    }

    fn apply(&mut self, changes: Vec<Change>) -> AppliedTransaction {
        let transaction = Transaction {
            at_ns: self.swarm.now,
            changes,
            outcomes: Vec::new(),
        };
        let (applied, took) = timed(|| self.swarm.world.apply(&transaction));
        self.cost.applying += took;
        applied
    }
}

impl Cost {
    pub fn add(&mut self, other: Self) {
        self.deciding += other.deciding;
        self.applying += other.applying;
        self.changes += other.changes;
    }
}

/// Returns placement rules: every second service wants fast disks, one in four is spread over
/// zones and racks, one in eight has a limit of replicas per node.
fn placement(n: u64) -> Placement {
    let mut placement = Placement::default();
    match n % 4 {
        0 | 2 => placement.constraints = vec!["node.labels.disk==fast".into()],
        1 => placement.spread_over = vec!["node.labels.zone".into(), "node.labels.rack".into()],
        _ => {}
    }
    if n % 8 == 2 {
        placement.constraints.push("node.platform.os==linux".into());
        placement.max_replicas = 200;
    }
    placement
}

/// Returns a spec with one of 7 sizes of reservations; few services have a host port.
fn spec(n: u64, replicas: u64) -> ServiceSpec {
    let step = i64::try_from(n % 7).unwrap_or(0);
    let ports = (n % 64 == 3 && replicas <= 20).then(|| PortConfig {
        target_port: 80,
        published_port: 10_000 + u32::try_from(n % 20_000).unwrap_or(0),
        mode: PortMode::Host.into(),
        ..PortConfig::default()
    });
    ServiceSpec {
        name: format!("service-{n:0>6}"),
        task: Some(TaskSpec {
            placement: Some(placement(n)),
            resources: Some(ResourceRequirements {
                reservations: Some(Resources {
                    nano_cpus: 10_000_000 + step * 1_000_000,
                    memory_bytes: (16 + step) << 20,
                }),
                ..ResourceRequirements::default()
            }),
            restart: Some(RestartPolicy {
                delay_ns: Some(0),
                ..RestartPolicy::default()
            }),
            ..TaskSpec::default()
        }),
        endpoint: ports.map(|port| EndpointSpec {
            ports: vec![port],
            ..EndpointSpec::default()
        }),
        update: Some(UpdateConfig {
            parallelism: 1,
            ..UpdateConfig::default()
        }),
        mode: Some(Mode::Replicated(Replicated { replicas })),
        ..ServiceSpec::default()
    }
}

fn node(n: usize) -> Node {
    let disk = if n.is_multiple_of(3) { "slow" } else { "fast" };
    let mut node = testing::node(&Swarm::node_id(n));
    node.spec.get_or_insert_default().labels = [
        ("zone".to_owned(), format!("z{}", n % 3)),
        ("rack".to_owned(), format!("r{}", n % 30)),
        ("disk".to_owned(), disk.to_owned()),
    ]
    .into();
    node.description = Some(NodeDescription {
        resources: Some(Resources {
            nano_cpus: 64_000_000_000,
            memory_bytes: 256 << 30,
        }),
        ..host(&format!("host{n}"))
    });
    node
}
