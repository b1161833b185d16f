//! Shorthand of the planner's unit tests on the test swarm: services are stored without verbs,
//! and their ids are their names.

use std::ops::{Deref, DerefMut};

use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    Availability, Global, Kind, NodeSpec, NodeState, Placement, Replicated, RestartPolicy, Service,
    ServiceSpec, Task, TaskState, service_spec::Mode,
};

use crate::state::Nanos;
use crate::state::service::job;
use crate::testing::{self, Swarm, cluster, spec, template};

pub(super) use crate::testing::{SECOND, meta, node};

pub(super) struct Lab(Swarm);

impl Deref for Lab {
    type Target = Swarm;

    fn deref(&self) -> &Swarm {
        &self.0
    }
}

impl DerefMut for Lab {
    fn deref_mut(&mut self) -> &mut Swarm {
        &mut self.0
    }
}

impl Lab {
    /// Nodes `n1` to `n<nodes>`, ready, 4 CPUs and 4 GiB each.
    pub fn new(nodes: usize) -> Self {
        let mut lab = Self(Swarm::default());
        lab.put(cluster());
        for n in 1..=nodes {
            lab.put(node(&format!("n{n}")));
        }
        lab
    }

    /// Applies one decision, with which a new leader has to agree. Returns its reasons.
    pub fn decide(&mut self) -> String {
        let decision = self.0.decide();
        let lines: Vec<String> = decision.reasons.iter().map(ToString::to_string).collect();
        let fresh = self.new_leader();
        assert_eq!(
            fresh.changes,
            Vec::new(),
            "a new leader must agree: {:?}",
            fresh.reasons
        );
        lines.join("\n")
    }

    pub fn advance_time(&mut self, ns: Nanos) -> String {
        self.now += ns;
        self.decide()
    }

    pub fn add_service(&mut self, name: &str, replicas: u64, with: impl FnOnce(&mut ServiceSpec)) {
        let mut spec = spec(name);
        spec.mode = Some(Mode::Replicated(Replicated { replicas }));
        with(&mut spec);
        let mut service = testing::service(name, spec, self.world.version() + 1);
        job::start(&mut service, self.now);
        self.put(service);
    }

    /// Edits a service like a command that does not change its template.
    pub fn edit_service(&mut self, name: &str, with: impl FnOnce(&mut Service, Nanos)) {
        let mut service = self.0.service(name);
        with(&mut service, self.now);
        self.put(service);
    }

    /// Changes a service's spec like an operator's
    /// update; with a new template if `replace` is set.
    pub fn update_spec(&mut self, name: &str, replace: bool, with: impl FnOnce(&mut ServiceSpec)) {
        self.now += SECOND;
        let mut service = self.0.service(name);
        let mut spec = service.spec.clone().unwrap();
        with(&mut spec);
        service.previous_spec = service.spec.replace(spec.clone());
        if replace {
            service.template_version = self.world.version() + 1;
        } else {
            service
                .templates
                .retain(|t| t.version != service.template_version);
        }
        let template = template(&spec, service.template_version);
        service.templates.push(template);
        service.update_status = None;
        self.put(service);
    }

    /// Stops or starts a service as the operator's command does. Not for jobs.
    pub fn set_stopped(&mut self, name: &str, stopped: bool) {
        self.now += SECOND;
        self.edit_service(name, |service, now| {
            service.spec.get_or_insert_default().stopped = stopped;
            if !stopped {
                service.resumed_at_ns = now;
            }
        });
    }

    pub fn scale(&mut self, name: &str, replicas: u64) {
        self.update_spec(name, false, |s| {
            s.mode = Some(Mode::Replicated(Replicated { replicas }))
        });
    }

    pub fn remove(&mut self, kind: Kind, id: &str) {
        self.apply(vec![testing::remove(kind, id)]);
    }

    pub fn tasks(&self, service: &str) -> Vec<Task> {
        let mut tasks: Vec<Task> = self
            .world
            .tasks_of_service(service)
            .map(|t| (**t).clone())
            .collect();
        let order = |t: &Task| {
            let node = if t.slot == 0 {
                t.node_id.clone()
            } else {
                String::new()
            };
            (t.slot, node, t.meta().created_at_ns, t.meta().version)
        };
        tasks.sort_by_key(order);
        tasks
    }

    pub fn live_tasks(&self, service: &str) -> Vec<Task> {
        self.tasks(service)
            .into_iter()
            .filter(Task::is_live)
            .collect()
    }

    /// Returns the only live task of a slot.
    pub fn task(&self, service: &str, slot: u64) -> Task {
        let live: Vec<Task> = self
            .live_tasks(service)
            .into_iter()
            .filter(|t| t.slot == slot)
            .collect();
        assert_eq!(
            live.len(),
            1,
            "expected one live task in {service}.{slot}: {live:?}"
        );
        live[0].clone()
    }

    pub fn report(&mut self, task: &Task, state: TaskState) {
        let report = testing::report(task, state, self.now);
        self.apply(vec![report]);
    }

    /// Lets every worker carry out its assignments until nothing changes: tasks
    /// that should run do, and those that were told to stop have stopped.
    pub fn run_workers(&mut self) -> String {
        let mut lines = String::new();
        for _ in 0..20 {
            let tasks: Vec<Task> = self.world.tasks().map(|t| (**t).clone()).collect();
            let mut moved = false;
            for task in tasks {
                if let Some(state) = self.next_report(&task) {
                    self.report(&task, state);
                    moved = true;
                }
            }
            let said = self.decide();
            lines.push_str(&said);
            if !moved && said.is_empty() {
                return lines;
            }
        }
        panic!("the swarm did not converge:\n{lines}");
    }

    pub fn set_node_state(&mut self, id: &str, state: NodeState) {
        let change = testing::node_state(id, state, self.now);
        self.apply(vec![change]);
    }

    pub fn edit_node_spec(&mut self, id: &str, with: impl FnOnce(&mut NodeSpec)) {
        let mut node = self.node(id);
        with(node.spec.get_or_insert_default());
        self.put(node);
    }

    pub fn set_availability(&mut self, id: &str, availability: Availability) {
        self.edit_node_spec(id, |s| s.availability = availability.into());
    }

    /// Formats the records of a service, one per line: `1 n2 running/running`.
    pub fn format_records(&self, service: &str) -> String {
        let line = |t: &Task| {
            format!(
                "{} {} {}/{}",
                t.slot,
                t.node_id,
                t.desired().word(),
                t.state().word()
            )
        };
        self.tasks(service)
            .iter()
            .map(line)
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Returns the number of live tasks per node, sorted: `[2, 2, 1]`.
    pub fn tasks_per_node(&self, service: &str) -> Vec<usize> {
        let live = self.live_tasks(service);
        let mut counts: Vec<usize> = self
            .world
            .nodes()
            .map(|n| live.iter().filter(|t| t.node_id == n.id()).count())
            .collect();
        counts.sort_by(|a, b| b.cmp(a));
        counts
    }
}

pub(super) fn make_global(spec: &mut ServiceSpec) {
    spec.mode = Some(Mode::Global(Global {}));
}

pub(super) fn placement_mut(spec: &mut ServiceSpec) -> &mut Placement {
    spec.task
        .get_or_insert_default()
        .placement
        .get_or_insert_default()
}

pub(super) fn restart_policy_mut(spec: &mut ServiceSpec) -> &mut RestartPolicy {
    spec.task
        .get_or_insert_default()
        .restart
        .get_or_insert_default()
}
