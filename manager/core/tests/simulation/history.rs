//! One simulated history: a phase of random faults, then a phase of recovery.

use std::collections::BTreeMap;

use skep_core::state::{SlotKey, World};
use skep_core::testing::{self, SECOND, host, joiner};
use skep_proto::objects::Identified;
use skep_proto::v1::{
    Availability, CreateService, GenericResource, Node, NodeDescription, NodeLost, NodeSeen,
    NodeState, RaiseLevel, RegisterNode, RemoveNode, ReportStatuses, Role, Service, SetStopped,
    Task, TaskState, UpdateNode, UpdateService, write_request::Verb,
};

use crate::dice::Dice;
use crate::disks::Disks;
use crate::swarm::Swarm;
use crate::worker::Worker;
use crate::{operator, volumes};

const STEPS: u64 = 40;
const NODES: u64 = 4;
/// Maximum steps, of 250 ms each, for a swarm without faults to converge.
const HEAL_STEPS_MAX: u32 = 4_000;

pub fn run(seed: u64) {
    let mut history = History::new(seed);
    for _ in 0..STEPS {
        history.step();
    }
    history.heal();
}

/// Runs a history in which all services have volumes. Every fourth begins at a level without them.
/// Returns how many tasks started on acknowledged data.
pub fn run_with_volumes(seed: u64) -> u64 {
    let mut history = History::new(seed);
    history.has_volumes = true;
    let upgrade_at = if seed % 4 == 1 { STEPS } else { 0 };
    for step in 0..3 * STEPS {
        if step == upgrade_at {
            history.upgrade();
        }
        history.step();
    }
    history.heal();
    history.swarm.oracle.checked
}

struct History {
    dice: Dice,
    swarm: Swarm,
    workers: BTreeMap<String, Worker>,
    joined: u64,
    has_volumes: bool,
    /// Disks of hosts whose nodes were removed, and that may join again.
    retired: Vec<Disks>,
}

fn node_id(n: u64) -> String {
    format!("{n:0>25}")
}

impl History {
    fn new(seed: u64) -> Self {
        let mut history = Self {
            dice: Dice::new(seed),
            swarm: Swarm::new(seed),
            workers: BTreeMap::new(),
            joined: 0,
            has_volumes: false,
            retired: Vec::new(),
        };
        for _ in 0..NODES {
            history.join();
        }
        history
    }

    fn join(&mut self) {
        self.joined += 1;
        let id = node_id(self.joined);
        let description = NodeDescription {
            generic: vec![GenericResource {
                kind: "GPU".to_owned(),
                count: i64::from(self.joined.is_multiple_of(2)) * 2,
                names: (0..self.joined % 2 * 3).map(|n| n.to_string()).collect(),
            }],
            ..host(&format!("n{}", self.joined))
        };
        let node = Node {
            description: Some(description),
            ..joiner(&id, Role::Worker)
        };
        self.swarm.commit(
            vec![Verb::RegisterNode(RegisterNode { node: Some(node) })],
            false,
        );
        assert!(self.swarm.world.node(&id).is_some(), "a node may join");
        let mut worker = Worker::default();
        if self.has_volumes && self.dice.percent(70) {
            worker.disks = self.retired.pop().unwrap_or_default();
        }
        self.workers.insert(id.clone(), worker);
        let seen = self.seen(&id);
        self.swarm.commit(vec![seen], false);
    }

    /// Raises the level to the one with volumes, which replaces no task that runs.
    fn upgrade(&mut self) {
        self.swarm.commit(Vec::new(), false);
        let running = |world: &World| -> Vec<String> {
            let is_alone = |task: &Task| {
                world
                    .tasks_in_slot(&SlotKey::for_task(task))
                    .filter(|t| t.is_live())
                    .count()
                    == 1
            };
            let tasks = world
                .tasks()
                .filter(|t| t.is_live() && t.state() == TaskState::Running && is_alone(t));
            // Services that share a name by slot have had separate volumes, of which one remains.
            let tasks = tasks.filter(|task| {
                !world
                    .service(&task.service_id)
                    .is_some_and(|s| volumes::is_bound(s))
            });
            tasks.map(|task| task.id().to_owned()).collect()
        };
        let before = running(&self.swarm.world);
        self.swarm
            .commit(vec![Verb::RaiseLevel(RaiseLevel { level: 3 })], false);
        for id in before {
            assert!(
                self.swarm.task(&id).is_live(),
                "the upgrade replaces task {id}"
            );
        }
    }

    /// Returns the node's description with its volumes, if these have changed.
    fn described(&self, id: &str) -> Option<NodeDescription> {
        let known = self.swarm.world.node(id)?.description.clone()?;
        let volumes = Some(self.workers.get(id)?.disks.report());
        (self.swarm.world.supports_volumes() && known.volumes != volumes)
            .then_some(NodeDescription { volumes, ..known })
    }

    fn seen(&mut self, id: &str) -> Verb {
        let now = self.swarm.now;
        let description = self.described(id);
        let worker = self.workers.entry(id.to_owned()).or_default();
        worker.connected = true;
        Verb::NodeSeen(NodeSeen {
            node_id: id.to_owned(),
            addr: "10.0.0.1".to_owned(),
            description,
            running: worker.reports(now, true),
            ..NodeSeen::default()
        })
    }

    fn lost(&mut self, id: &str, state: NodeState) -> Verb {
        if let Some(worker) = self.workers.get_mut(id) {
            worker.connected = false;
        }
        Verb::NodeLost(NodeLost {
            node_ids: vec![id.to_owned()],
            state: state.into(),
            message: "simulated".to_owned(),
            ..NodeLost::default()
        })
    }

    fn step(&mut self) {
        self.swarm.now += SECOND / 4 * i64::try_from(1 + self.dice.roll(8)).unwrap();
        let mut verbs = Vec::new();
        if self.dice.percent(40) {
            verbs.extend(operator::act(&self.swarm.world, &mut self.dice));
        }
        if self.has_volumes {
            self.use_volumes(&mut verbs);
        }
        if self.dice.percent(25) {
            verbs.extend(self.trouble());
        }
        self.work(5);
        verbs.extend(self.reports());
        let lost = self.dice.percent(4);
        self.swarm.commit(verbs, lost);
        let removed = self
            .workers
            .extract_if(.., |id, _| self.swarm.world.node(id).is_none());
        self.retired.extend(removed.map(|(_, worker)| worker.disks));
        if lost {
            self.workers.values_mut().for_each(Worker::forget_said);
        } else if self.dice.percent(8) {
            self.swarm.elect();
        }
    }

    /// Gives the services in `verbs` volumes, and adds requests about these and the leader's reports.
    fn use_volumes(&mut self, verbs: &mut Vec<Verb>) {
        let (world, dice) = (&self.swarm.world, &mut self.dice);
        for verb in verbs.iter_mut() {
            match verb {
                Verb::CreateService(CreateService { spec: Some(spec) }) => {
                    if dice.percent(50) {
                        *spec = testing::spec(&spec.name);
                    }
                    volumes::mount(dice, spec, world.supports_volumes());
                }
                Verb::UpdateService(UpdateService {
                    spec: Some(spec),
                    reset_homes,
                    ..
                }) if reset_homes.is_empty() && dice.percent(15) => {
                    volumes::mount(dice, spec, world.supports_volumes());
                }
                Verb::ScaleService(scale) if dice.percent(60) => scale.replicas %= 2,
                _ => {}
            }
        }
        verbs.extend(volumes::lead(world, &mut self.workers, dice, 8));
        if dice.percent(20) {
            verbs.extend(volumes::act(world, &mut self.workers, dice));
        }
    }

    /// Injects a random node fault.
    fn trouble(&mut self) -> Option<Verb> {
        let ids: Vec<String> = self.workers.keys().cloned().collect();
        let id = self.dice.pick(&ids)?.clone();
        let state = self.swarm.world.node(&id)?.state();
        match (self.dice.roll(8), state) {
            (0 | 1, NodeState::Ready) => Some(self.lost(&id, NodeState::Suspect)),
            (2, NodeState::Ready | NodeState::Suspect | NodeState::Unknown) => {
                Some(self.lost(&id, NodeState::Down))
            }
            (3, NodeState::Ready) => Some(self.lost(&id, NodeState::Unknown)),
            (4, _) => {
                self.workers.get_mut(&id)?.reboot();
                None
            }
            (5, NodeState::Down) if ids.len() as u64 > NODES - 1 => {
                Some(Verb::RemoveNode(RemoveNode {
                    node: id,
                    force: true,
                }))
            }
            (6, _) if (ids.len() as u64) < NODES + 1 => {
                self.join();
                None
            }
            (_, NodeState::Suspect | NodeState::Unknown | NodeState::Down) => Some(self.seen(&id)),
            _ => None,
        }
    }

    fn work(&mut self, failing: u32) {
        for (id, worker) in &mut self.workers {
            if worker.connected {
                worker.assign(&self.swarm.world, id);
            }
            worker.work(&mut self.dice, failing, &mut self.swarm.oracle);
        }
    }

    fn reports(&mut self) -> Vec<Verb> {
        let now = self.swarm.now;
        let mut verbs = Vec::new();
        for (id, worker) in self.workers.iter_mut().filter(|(_, w)| w.connected) {
            let reports = worker.reports(now, false);
            if !reports.is_empty() {
                verbs.push(Verb::ReportStatuses(ReportStatuses {
                    node_id: id.clone(),
                    reports,
                }));
            }
        }
        let connected = self.workers.iter().filter(|(_, worker)| worker.connected);
        verbs.extend(connected.filter_map(|(id, _)| {
            Some(Verb::NodeSeen(NodeSeen {
                node_id: id.clone(),
                description: Some(self.described(id)?),
                ..NodeSeen::default()
            }))
        }));
        verbs
    }

    /// Ends all faults and waits for convergence.
    fn heal(&mut self) {
        let ids: Vec<String> = self.workers.keys().cloned().collect();
        let mut verbs = Vec::new();
        for id in ids {
            verbs.push(self.seen(&id));
        }
        for node in self.swarm.world.nodes() {
            let mut spec = node.spec.clone().unwrap_or_default();
            spec.availability = Availability::Active.into();
            let (node, version) = (node.id().to_owned(), node.meta().version);
            verbs.push(Verb::UpdateNode(UpdateNode {
                node,
                version,
                spec: Some(spec),
            }));
        }
        for service in self.swarm.world.services() {
            let mut spec = operator::modest(&service.spec.clone().unwrap_or_default());
            // Two volumes may be on different nodes.
            let container = spec.task.as_mut().and_then(|task| task.container.as_mut());
            container
                .into_iter()
                .for_each(|container| container.mounts.truncate(1));
            verbs.push(operator::update(service, Some(spec)));
            verbs.push(Verb::SetStopped(SetStopped {
                service: service.id().to_owned(),
                stopped: false,
            }));
        }
        self.swarm.commit(verbs, false);
        // Status reports that arrive only now may have paused an update.
        let paused = self
            .swarm
            .world
            .services()
            .filter_map(|s| operator::resume(s));
        let verbs = paused.collect();
        self.swarm.commit(verbs, false);
        // A single worker may idle for a step or two, but not all workers for this many steps.
        let (mut quiet, mut idle) = (0, 0);
        for _ in 0..HEAL_STEPS_MAX {
            self.swarm.now += SECOND / 4;
            let world = &self.swarm.world;
            let mut verbs = volumes::lead(world, &mut self.workers, &mut self.dice, 0);
            verbs.extend(volumes::tidy(world));
            verbs.extend(
                world
                    .services()
                    .filter(|_| self.has_volumes)
                    .filter_map(|s| operator::resume(s)),
            );
            self.work(0);
            verbs.extend(self.reports());
            let said = !verbs.is_empty();
            let decided = self.swarm.commit(verbs, false);
            // Skips the minutes for which a move that failed stays on record.
            let later = self
                .swarm
                .last
                .wake_at
                .filter(|at| *at > self.swarm.now + 60 * SECOND);
            idle = if said || decided { 0 } else { idle + 1 };
            if let Some(at) = later.filter(|_| self.has_volumes && idle > 20) {
                self.swarm.now = at;
            }
            // A job's task takes any number of steps, without a report.
            let mut tasks = self.swarm.world.tasks();
            let works = tasks.any(|task| task.desired() == TaskState::Complete && task.is_live());
            let rests = !said && !decided && !works && self.swarm.last.wake_at.is_none();
            quiet = if rests { quiet + 1 } else { 0 };
            if quiet > 20 {
                break;
            }
        }
        self.well();
        self.swarm.now += 3_600 * SECOND;
        assert!(
            !self.swarm.commit(Vec::new(), false),
            "it is quiet for an hour"
        );
        self.swarm.elect();
    }

    /// Asserts that all runs of the job have ended, and that an unscheduled job succeeded.
    fn job_is_well(&self, service: &Service) {
        let tasks: Vec<_> = self
            .swarm
            .world
            .tasks_of_service(service.id())
            .map(|t| {
                let run = t.job_iteration;
                format!("{run}: {} {:?}/{:?}", t.name(), t.desired(), t.state())
            })
            .collect();
        let show = || format!("{}\n{:#?}", tasks.join("\n"), service.schedule_status);
        let mut live = self.swarm.world.tasks_of_service(service.id());
        assert!(
            live.all(|t| !t.is_live()),
            "{} is over\n{}",
            service.name(),
            show()
        );
        let runs = service.schedule_status.iter().flat_map(|s| &s.runs);
        assert!(runs.clone().all(|r| r.ended_at_ns > 0), "{}", show());
        let scheduled = service.spec.as_ref().is_some_and(|s| s.schedule.is_some());
        assert!(
            scheduled || runs.last().is_some_and(|r| r.succeeded),
            "{}",
            show()
        );
    }

    /// Asserts that every desired task runs exactly once.
    fn well(&self) {
        let world = &self.swarm.world;
        let mut expected = 0;
        for service in world.services() {
            if service.is_job() {
                self.job_is_well(service);
                continue;
            }
            let wanted = if service.is_global() && volumes::confine(world, service) {
                1
            } else if service.is_global() {
                u64::try_from(world.node_count()).unwrap()
            } else {
                service.replicas()
            };
            expected += wanted;
            let live: Vec<_> = world
                .tasks_of_service(service.id())
                .filter(|t| t.is_live())
                .collect();
            let running = live
                .iter()
                .filter(|t| t.state() == TaskState::Running)
                .count() as u64;
            let show = || {
                world
                    .tasks_of_service(service.id())
                    .map(|t| {
                        format!(
                            "{} {:?}/{:?} {:?}",
                            t.name(),
                            t.desired(),
                            t.state(),
                            t.verdict
                        )
                    })
                    .collect::<Vec<_>>()
                    .join("\n")
            };
            assert_eq!(
                running,
                wanted,
                "{} runs\n{}\n{:?}",
                service.name(),
                show(),
                service.update_status
            );
            assert_eq!(live.len() as u64, wanted, "{}", show());
            assert!(
                live.iter()
                    .all(|t| t.template_version == service.template_version),
                "{}\n{:?}\n{:#?}",
                show(),
                service.update_status,
                service.spec
            );
        }
        let containers: usize = self.workers.values().map(|w| w.running().count()).sum();
        assert_eq!(containers as u64, expected, "containers that run");
        assert_eq!(self.swarm.last.wake_at, None, "nothing is waited for");
    }
}
