//! How each fault begins.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Role, UpdateNode};

use super::{Fault, Faults, Kind};
use crate::check::Checkers;
use crate::daemon::Node;
use crate::engine::Condition;
use crate::story::{self, FAULT, host_name};
use crate::swarm::Swarm;
use crate::system::network::{Effect, Impairment};
use crate::system::{Millis, SECOND, disk, now};

/// Time for which the managers must be undisturbed before and after a host comes back with an old disk or
/// as a clone. Only they can tell it so; see docs/reference/faults.md.
const WITNESS_TIME: Millis = 4 * SECOND;

impl Faults {
    /// Applies a fault. Returns a remark for the story, or `None` if the fault is not possible now.
    pub(super) fn inject(
        &mut self,
        swarm: &mut Swarm,
        checkers: &mut Checkers,
        fault: &mut Fault,
    ) -> io::Result<Option<String>> {
        let Some(&host) = fault.hosts.first() else {
            return Ok(None);
        };
        let has_power = !swarm.network.powered_off.contains(&host);
        let engine = swarm.hosts[host].engine.clone();
        let mut remark = String::new();
        match fault.kind {
            Kind::Kill => swarm.kill(host, checkers),
            Kind::KillAtWrite | Kind::PowerLossAtWrite => {
                let awaits_snapshot = self.dice.percent(40);
                let (most, syncs_only) = if awaits_snapshot {
                    self.dice.choose([(4, true), (8, false)])
                } else {
                    self.dice
                        .choose([(10, true), (30, true), (10, false), (80, false)])
                };
                disk::with_disk(host, |disk| {
                    disk.calls_left = Some(self.dice.roll(most));
                    disk.counts_syncs_only = syncs_only;
                    disk.awaits_snapshot = awaits_snapshot;
                });
            }
            Kind::Terminate => swarm.hosts[host].terminate(),
            Kind::PowerLoss | Kind::Blackout => {
                for host in &fault.hosts {
                    swarm.power_off(*host, checkers)?;
                }
            }
            Kind::Pause => swarm.hosts[host].is_paused = true,
            Kind::Partition | Kind::OneWayPartition | Kind::ClosedPorts | Kind::SlowNetwork => {
                remark = self.impair_network(swarm, fault);
            }
            Kind::ClockJump => {
                let seconds = self.dice.choose([1, 4, 30, 600]);
                fault.jump_ms = seconds * self.dice.choose([-1_000, 1_000]);
                swarm.hosts[host].clock.skew_ms += fault.jump_ms;
                remark = format!(" by {} s", fault.jump_ms / 1_000);
            }
            Kind::FullDisk => disk::with_disk(host, |disk| disk.is_full = true),
            Kind::SlowDisk => {
                let longest = self.dice.choose([100, SECOND, 100 * SECOND]);
                swarm.platform.slow.borrow_mut().insert(host, longest);
                remark = format!(", up to {longest} ms");
            }
            Kind::OldDisk => return self.roll_back_store(swarm, checkers, fault, host),
            Kind::RoleChange => {
                fault.hosts.clear();
                return Ok(self.change_role(swarm));
            }
            Kind::LostTail => return self.truncate_log(swarm, checkers, fault, host),
            Kind::Reinstall | Kind::Clone if !is_worker(swarm, host) => return Ok(None),
            Kind::Clone => {
                if !self.active.is_empty() || !self.are_managers_fault_free(swarm) {
                    return Ok(None);
                }
                let (original, spare) = (&swarm.hosts[host], &swarm.hosts[swarm.spare_host()]);
                disk::copy_folder(&original.data_dir(), &spare.data_dir())?;
                *spare.node.lock() = original.node.lock().clone();
                spare.engine.state().containers.clear();
                swarm.boot(swarm.spare_host())?;
                self.spared_until = now() + WITNESS_TIME;
            }
            Kind::Reinstall => {
                swarm.power_off(host, checkers)?;
                fs::remove_dir_all(swarm.hosts[host].data_dir())?;
                *swarm.hosts[host].node.lock() = Node::default();
                engine.state().containers.clear();
            }
            Kind::EngineStop | Kind::EngineHang | Kind::EngineFull if !has_power => {
                return Ok(None);
            }
            Kind::EngineStop => engine.state().set_condition(Condition::Stopped),
            Kind::EngineHang => engine.state().set_condition(Condition::Hung),
            Kind::EngineFull => engine.state().set_condition(Condition::Full),
            Kind::ContainerCrash => {
                fault.hosts.clear();
                return Ok(engine.state().crash_one());
            }
        }
        Ok(Some(remark))
    }

    fn impair_network(&mut self, swarm: &mut Swarm, fault: &Fault) -> String {
        let inside = fault.hosts.clone();
        // The clients stay in touch with both sides.
        let others = (1..swarm.hosts.len()).filter(|host| !inside.contains(host));
        let outside: BTreeSet<usize> = others.collect();
        let effect = match fault.kind {
            Kind::ClosedPorts => Effect::ClosedPorts,
            Kind::SlowNetwork => Effect::Slow(self.dice.choose([20, 150, 600]), 5),
            _ => Effect::Cut,
        };
        let (inbound, outbound, remark) = match fault.kind {
            Kind::ClosedPorts => (true, false, String::new()),
            Kind::OneWayPartition if self.dice.percent(50) => (true, false, ", deaf".to_owned()),
            Kind::OneWayPartition => (false, true, ", mute".to_owned()),
            _ => (true, true, format!(", {effect:?}")),
        };
        let directions = [(inbound, &outside, &inside), (outbound, &inside, &outside)];
        let directions = directions.into_iter().filter(|(applies, ..)| *applies);
        let impairments = directions.map(|(_, from, to)| Impairment {
            from: from.clone(),
            to: to.clone(),
            effect,
        });
        let all = &mut swarm.network.impairments;
        all.insert(self.serial, impairments.collect());
        remark
    }

    /// Copies a manager's store the first time, and puts the copy back the next.
    fn roll_back_store(
        &mut self,
        swarm: &mut Swarm,
        checkers: &mut Checkers,
        fault: &mut Fault,
        host: usize,
    ) -> io::Result<Option<String>> {
        let node = swarm.hosts[host].node.lock().clone();
        let (store, copy) = (
            swarm.hosts[host].data_dir().join("raft"),
            PathBuf::from("copy"),
        );
        if self.copies.get(&host) != Some(&node.raft_id) {
            self.copies.clear();
            if node.is_member {
                story::record_line(
                    FAULT,
                    format!(
                        "{} restarts so that its store can be copied",
                        host_name(host)
                    ),
                );
                swarm.kill(host, checkers);
                disk::copy_folder(&store, &copy)?;
                swarm.boot(host)?;
                self.copies.insert(host, node.raft_id);
                self.managers_disturbed_at = now();
            }
            return Ok(None);
        }
        if !self.are_managers_fault_free(swarm) {
            return Ok(None);
        }
        self.copies.clear();
        swarm.kill(host, checkers);
        disk::copy_folder(&copy, &store)?;
        checkers.forget_term(host);
        fault.until = fault.until.min(now() + SECOND);
        self.spared_until = fault.until + WITNESS_TIME;
        Ok(Some(String::new()))
    }

    /// Cuts off a random part of a manager's write-ahead log, synced or not.
    fn truncate_log(
        &mut self,
        swarm: &mut Swarm,
        checkers: &mut Checkers,
        fault: &mut Fault,
        host: usize,
    ) -> io::Result<Option<String>> {
        // Cut back to when it was the only manager, the first one rightly refuses to start.
        if host == 1
            || !swarm.hosts[host].node.lock().is_member
            || !self.are_managers_fault_free(swarm)
        {
            return Ok(None);
        }
        swarm.power_off(host, checkers)?;
        let files = fs::read_dir(swarm.hosts[host].data_dir().join("raft/db"))?;
        let paths = files.filter_map(|entry| Some(entry.ok()?.path()));
        let logs = paths.filter(|path| path.extension().is_some_and(|e| e == "log"));
        let log = File::options()
            .write(true)
            .open(logs.max().unwrap_or_default())?;
        let kept = self.dice.between(30, 99);
        log.set_len(log.metadata()?.len() * kept / 100)?;
        checkers.forget_term(host);
        fault.until = fault.until.min(now() + SECOND);
        self.spared_until = fault.until + WITNESS_TIME;
        Ok(Some(format!(", {kept}% kept")))
    }

    fn are_managers_fault_free(&self, swarm: &Swarm) -> bool {
        let is_member = |host: &usize| swarm.hosts[*host].node.lock().is_member;
        let managers = swarm.managers();
        self.managers_disturbed_at + WITNESS_TIME <= now()
            && managers.len() >= 3
            && managers.iter().all(is_member)
    }

    /// Has an operator promote or demote a node, so that three to five managers are wanted.
    fn change_role(&mut self, swarm: &Swarm) -> Option<String> {
        let world = swarm.world();
        let host = self.dice.pick(swarm.nodes())?;
        let specs = world.nodes().filter_map(|node| node.spec.as_ref());
        let wanted = specs.filter(|spec| spec.role() == Role::Manager).count();
        let host = if wanted == 5 || (wanted == 4 && self.dice.percent(60)) {
            &swarm.hosts[*self.dice.pick(&swarm.managers())?]
        } else {
            host
        };
        let node = world.node(&host.node_id())?;
        let mut spec = node.spec.clone()?;
        let role = match spec.role() {
            Role::Manager if wanted > 3 => Role::Worker,
            Role::Worker if wanted < 5 => Role::Manager,
            _ => return None,
        };
        spec.set_role(role);
        swarm
            .board
            .lock()
            .errands
            .push_back(Verb::UpdateNode(UpdateNode {
                node: node.id().to_owned(),
                version: node.meta().version,
                spec: Some(spec),
            }));
        Some(format!("{} to {role:?}", host.name()))
    }
}

fn is_worker(swarm: &Swarm, host: usize) -> bool {
    let world = swarm.world();
    let node = world.node(&swarm.hosts[host].node_id());
    let wanted = node.and_then(|node| node.spec.as_ref().map(|spec| spec.role()));
    wanted == Some(Role::Worker) && !swarm.managers().contains(&host)
}
