//! The hosts of one run, and the loop that gives them their turns.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use skep_core::state::World;
use skep_proto::v1::Role;

use crate::daemon::{Daemon, Node};
use crate::dice::Dice;
use crate::engine::{Condition, Engine};
use crate::host::Host;
use crate::shared_state::SharedHandle;
use crate::system::network::Network;
use crate::system::sockets::Platform;
use crate::system::{self, Clock, Millis, SECOND, disk, now};
use crate::{story, workload};

/// Interval at which managers and clients look at their timers. Workers do so half as often.
const TIMER_INTERVAL: Millis = 10;
/// Largest error of a host's clock rate, in parts per million.
const DRIFT_PPM_MAX: u64 = 2_000;
/// Time that a host needs to stop a fenced task once it is able to.
const FENCE_TIME: Millis = 10 * SECOND;

pub struct Swarm {
    /// The first is the clients'; the last is off, unless it runs a clone of another.
    pub hosts: Vec<Host>,
    pub network: Network,
    pub platform: Rc<Platform>,
    pub board: SharedHandle,
    /// When each host was last unable to stop a container.
    unfenced_at: Vec<Option<Millis>>,
    next_packet: Option<Millis>,
    dice: Dice,
}

/// Hooks through which the checkers see the swarm at work.
pub trait Observer {
    /// Checks what a host has done in its turn.
    fn after_turn(&mut self, swarm: &Swarm, host: usize);

    /// Records the term of a manager that is about to be killed.
    fn before_kill(&mut self, swarm: &Swarm, host: usize);
}

impl Swarm {
    /// Creates the hosts, and starts the clients and the first manager.
    pub fn new(managers: usize, workers: usize, mut dice: Dice) -> io::Result<Self> {
        let platform = Rc::new(Platform::new(dice.fork()));
        skep_proto::host::install_simulation(platform.clone());
        let drift_max = dice.choose([0, 100, DRIFT_PPM_MAX]);
        let hosts = (0..managers + workers + 2).map(|index| {
            let clock = Clock {
                drift_ppm: dice.roll(2 * drift_max + 1).cast_signed() - drift_max.cast_signed(),
                skew_ms: dice.roll(500).cast_signed(),
            };
            let is_manager = index <= managers;
            let node = Node {
                joins_as: if is_manager {
                    Role::Manager
                } else {
                    Role::Worker
                },
                ..Node::default()
            };
            Host::new(index, clock, Engine::new(index, dice.fork()), node)
        });
        let hosts: Vec<Host> = hosts.collect();
        let mut swarm = Self {
            network: Network::new(hosts.len(), dice.fork()),
            unfenced_at: vec![None; hosts.len()],
            hosts,
            platform,
            board: SharedHandle::default(),
            next_packet: None,
            dice: dice.fork(),
        };
        let board = swarm.board.clone();
        swarm.hosts[0].start(|_| workload::run(board, dice))?;
        swarm.boot(1)?;
        Ok(swarm)
    }

    /// Returns the hosts of the swarm's nodes.
    pub fn nodes(&self) -> &[Host] {
        &self.hosts[1..self.spare_host()]
    }

    /// Returns the host for a clone.
    pub fn spare_host(&self) -> usize {
        self.hosts.len() - 1
    }

    /// Returns the newest state that a manager has applied.
    pub fn world(&self) -> Arc<World> {
        self.board.lock().world.clone()
    }

    /// Returns the hosts that belong to the Raft group, or are about to.
    pub fn managers(&self) -> Vec<usize> {
        let is_manager = |host: &&Host| host.node.lock().raft_id.is_some();
        self.hosts
            .iter()
            .filter(is_manager)
            .map(|h| h.index)
            .collect()
    }

    pub fn leader(&self) -> Option<usize> {
        let leads = |host: &&Host| host.manager().is_some_and(|manager| manager.is_leader());
        self.hosts.iter().find(leads).map(|host| host.index)
    }

    /// Whether a host has had the means to stop a fenced task: its daemon and its engine.
    pub fn can_fence(&self, host: usize) -> bool {
        self.unfenced_at[host].is_none_or(|at| at + FENCE_TIME < now())
    }

    /// Turns a host on if it is off, and starts its daemon unless that runs.
    pub fn boot(&mut self, index: usize) -> io::Result<()> {
        let host = &mut self.hosts[index];
        if self.network.powered_off.remove(&index) {
            host.engine.state().set_condition(Condition::Up);
        }
        if host.is_running() {
            return Ok(());
        }
        std::fs::create_dir_all(host.data_dir())?;
        let daemon = Daemon {
            host: index,
            folder: host.data_dir(),
            node: host.node.clone(),
            engine: host.engine.clone(),
            board: self.board.clone(),
        };
        host.start(|terminate| daemon.run(terminate))
    }

    pub fn kill(&mut self, index: usize, observer: &mut impl Observer) {
        if !disk::is_dead(index) {
            observer.before_kill(self, index);
        }
        self.hosts[index].kill(&mut self.network);
    }

    pub fn power_off(&mut self, index: usize, observer: &mut impl Observer) -> io::Result<()> {
        self.network.powered_off.insert(index);
        self.kill(index, observer);
        let engine = &self.hosts[index].engine;
        engine.state().set_condition(Condition::Stopped);
        for _ in 0..disk::lose_power(index, &mut self.dice)? {
            story::count("files that lost writes");
        }
        Ok(())
    }

    /// Advances to the next moment at which something happens, and gives the hosts their turns. Returns
    /// those whose process has ended; [`Self::transmit`] must follow.
    pub fn step(&mut self, observer: &mut impl Observer) -> Vec<usize> {
        let next_timer = (now() + 1).next_multiple_of(TIMER_INTERVAL);
        let events = [self.next_packet, self.platform.next_due()];
        let next = events.into_iter().flatten().fold(next_timer, Millis::min);
        system::advance_to(next.max(now() + 1));
        let hosts = &mut self.hosts;
        let mut wake = |host: usize| hosts[host].is_woken = true;
        self.platform.complete_due_work(&mut wake);
        self.next_packet = self.network.deliver(&mut wake);
        let mut ended = Vec::new();
        for index in 0..self.hosts.len() {
            let host = &mut self.hosts[index];
            let is_due = now() == next_timer
                && (now().is_multiple_of(2 * TIMER_INTERVAL)
                    || index == 0
                    || host.node.lock().raft_id.is_some());
            if host.is_woken || is_due {
                host.run_turn(&self.network);
                ended.extend(host.has_ended().then_some(index));
                observer.after_turn(self, index);
            }
        }
        ended
    }

    /// Sends what the hosts have written in their turns.
    pub fn transmit(&mut self) {
        if self.network.transmit() {
            self.next_packet = Some(now() + 1);
        }
    }

    /// Lets the engines catch up with the time, and notes which hosts exist and can stop containers.
    pub fn advance_engines(&mut self) {
        for host in &self.hosts {
            let mut engine = host.engine.state();
            engine.advance();
            let is_absent = !host.is_running() || host.is_paused;
            let has_power = !self.network.powered_off.contains(&host.index);
            if has_power && (is_absent || engine.condition == Condition::Hung) {
                self.unfenced_at[host.index] = Some(now());
            }
        }
        let engines = self.nodes().iter().map(|h| (h.node_id(), h.engine.clone()));
        self.board.lock().engines = engines.collect();
    }
}
