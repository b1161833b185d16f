//! A container engine that can stop, hang and fill up. It knows what really runs, which the checkers
//! compare with what the swarm says.

mod runtime;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use skep_proto::companions;
use skep_proto::v1::{Assignment, ContainerSpec, NodeDescription};
use skep_worker::runtime::{ContainerDetails, ContainerPhase, Event, Health, container_name};
use tokio::sync::{broadcast, watch};

pub use self::volumes::{Volumes, Writes, mounted_names};
use crate::dice::Dice;
use crate::story;
use crate::system::{Millis, now};

/// Port of the service for other nodes.
pub const REGISTRY_PORT: u16 = 7946;
/// Containers of this image exit with an error soon after they start.
pub const CRASHING_IMAGE: &str = "crashing:1";
/// Name of the init container in specs that have one.
pub const INIT: &str = "init";
const EVENTS_MAX: usize = 256;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Condition {
    #[default]
    Up,
    /// Calls fail at once, and no container runs.
    Stopped,
    /// Calls time out, and containers run on.
    Hung,
    /// No container can be created.
    Full,
}

#[derive(Debug, Clone)]
pub struct Container {
    pub view: ContainerDetails,
    pub assignment: Arc<Assignment>,
    /// When it exits by itself, and with which code.
    exit: Option<(Millis, i32)>,
    healthy_at: Option<Millis>,
}

impl Container {
    pub fn is_running(&self) -> bool {
        self.view.phase == ContainerPhase::Running
    }

    pub fn is_main(&self) -> bool {
        companions::split_container_reference(&self.assignment.task_id)
            .1
            .is_empty()
    }

    pub fn spec(&self) -> Option<&ContainerSpec> {
        self.assignment.spec.as_ref()?.container.as_ref()
    }

    pub fn name(&self) -> String {
        container_name(&self.assignment)
    }
}

/// A container that has just started, and what it found in its volumes.
pub struct ContainerStart {
    pub container: Container,
    pub found: Vec<(String, Writes)>,
}

pub struct EngineState {
    host: usize,
    pub condition: Condition,
    /// By name.
    pub containers: BTreeMap<String, Container>,
    pub volumes: Volumes,
    /// Starts that the checkers have not seen yet.
    pub starts: Vec<ContainerStart>,
    created: u64,
    events: broadcast::Sender<Event>,
    /// Description of the node by the worker that runs at present.
    description: watch::Sender<NodeDescription>,
    dice: Dice,
}

/// Handle of one host's engine, which outlives its daemon.
#[derive(Clone)]
pub struct Engine(Arc<Mutex<EngineState>>);

impl Engine {
    pub fn new(host: usize, dice: Dice) -> Self {
        Self(Arc::new(Mutex::new(EngineState {
            host,
            condition: Condition::Up,
            containers: BTreeMap::new(),
            volumes: Volumes::default(),
            starts: Vec::new(),
            created: 0,
            events: broadcast::Sender::new(EVENTS_MAX),
            description: watch::Sender::default(),
            dice,
        })))
    }

    pub fn state(&self) -> MutexGuard<'_, EngineState> {
        self.0.lock()
    }

    /// Returns the description for a new worker, in which the engine keeps its volumes up to date.
    pub fn description(&self) -> watch::Sender<NodeDescription> {
        let mut state = self.state();
        state.description = watch::Sender::new(NodeDescription {
            peer_port: REGISTRY_PORT.into(),
            ..NodeDescription::default()
        });
        state.report_volumes();
        state.description.clone()
    }

    /// Returns the main containers that run.
    pub fn running_containers(&self) -> Vec<Container> {
        let state = self.state();
        let all = state.containers.values();
        let running = all.filter(|c| c.is_running() && c.is_main());
        running.cloned().collect()
    }
}

impl EngineState {
    pub fn set_condition(&mut self, condition: Condition) {
        self.condition = condition;
        if condition == Condition::Stopped {
            // Ends the streams of events.
            self.events = broadcast::Sender::new(EVENTS_MAX);
            for container in self.containers.values_mut().filter(|c| c.is_running()) {
                container.view.with_engine = true;
                exit_container(self.host, container, 137);
            }
        }
        self.report_volumes();
    }

    /// Lets containers become healthy and end by themselves, as far as they are due.
    pub fn advance(&mut self) {
        for container in self.containers.values_mut().filter(|c| c.is_running()) {
            if container.healthy_at.take_if(|at| *at <= now()).is_some() {
                container.view.health = Health::Healthy;
            } else if let Some((_, code)) = container.exit.take_if(|(at, _)| *at <= now()) {
                exit_container(self.host, container, code);
            } else {
                continue;
            }
            let touched = Event::Touched(container.view.task_id.clone());
            let _ = self.events.send(touched);
        }
    }

    /// Has a random container fail. Returns its name.
    pub fn crash_one(&mut self) -> Option<String> {
        let running = self.containers.values().filter(|c| c.is_running());
        let names: Vec<String> = running.map(Container::name).collect();
        let name = self.dice.pick(&names)?;
        self.containers.get_mut(name)?.exit = Some((now(), 1));
        Some(name.clone())
    }

    fn report_volumes(&self) {
        let report = (self.condition != Condition::Stopped).then(|| self.volumes.report());
        self.description.send_if_modified(|description| {
            let changed = description.volumes != report;
            description.volumes = report;
            changed
        });
    }
}

fn exit_container(host: usize, container: &mut Container, code: i32) {
    let view = &mut container.view;
    (view.phase, view.exit_code, view.pid) = (ContainerPhase::Exited, code, 0);
    let what = format!("container {} exits with {code}", container.name());
    story::record_line(&story::host_name(host), what);
}
