//! The faults of a run. Each run draws some kinds, so that rare combinations are not drowned by all the
//! others. Faults of different kinds overlap, on the same host too.

mod inject;
mod kinds;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use self::kinds::{AffectedPart, KINDS, Kind};
use crate::check::Checkers;
use crate::dice::Dice;
use crate::engine::Condition;
use crate::story::{self, FAULT, host_name};
use crate::swarm::Swarm;
use crate::system::{Millis, SECOND, disk, now};

struct Fault {
    kind: Kind,
    part: AffectedPart,
    name: &'static str,
    hosts: BTreeSet<usize>,
    until: Millis,
    /// How far a clock has jumped.
    jump_ms: i64,
}

pub struct Faults {
    dice: Dice,
    kinds: Vec<(Kind, AffectedPart, &'static str)>,
    longest_gap: Millis,
    next_at: Millis,
    /// No fault begins before this time.
    spared_until: Millis,
    /// By serial number.
    active: BTreeMap<u64, Fault>,
    serial: u64,
    /// When a fault last concerned a manager.
    managers_disturbed_at: Millis,
    /// Raft id of each manager whose store was copied.
    copies: BTreeMap<usize, Option<u64>>,
}

impl Faults {
    pub fn new(mut dice: Dice) -> Self {
        let share = dice.choose([15, 35, 70]);
        let mut kinds: Vec<_> = KINDS.into_iter().filter(|_| dice.percent(share)).collect();
        kinds.push(dice.choose(KINDS));
        if dice.percent(10) {
            // These wait for undisturbed managers, which the others would rarely leave them.
            let needs_calm = |kind| matches!(kind, Kind::OldDisk | Kind::LostTail | Kind::Clone);
            kinds.retain(|(_, part, _)| {
                matches!(part, AffectedPart::Engine | AffectedPart::Nothing)
            });
            kinds.extend(KINDS.into_iter().filter(|(kind, ..)| needs_calm(*kind)));
        }
        Self {
            longest_gap: dice.choose([1, 3, 8]) * SECOND,
            dice,
            kinds,
            next_at: 0,
            spared_until: 0,
            active: BTreeMap::new(),
            serial: 0,
            managers_disturbed_at: 0,
            copies: BTreeMap::new(),
        }
    }

    /// Ends the faults whose time is up, and begins another if one is due.
    pub fn advance(&mut self, swarm: &mut Swarm, checkers: &mut Checkers) -> io::Result<()> {
        // Recovery is the code that runs least, so a host is often struck again while it recovers.
        for host in self.end(swarm, checkers, now())? {
            let is_sudden = |(kind, ..): &(Kind, AffectedPart, &str)| {
                matches!(kind, Kind::KillAtWrite | Kind::PowerLossAtWrite)
            };
            if let Some(kind) = self.kinds.iter().copied().find(is_sudden)
                && self.spared_until <= now()
                && self.dice.percent(40)
            {
                self.begin(swarm, checkers, kind, [host].into())?;
            }
        }
        if now() >= self.next_at.max(self.spared_until)
            && let Some(&kind) = self.dice.pick(&self.kinds)
        {
            self.next_at = now() + self.dice.roll(self.longest_gap);
            let hosts = self.choose_victims(swarm, kind.0);
            self.begin(swarm, checkers, kind, hosts)?;
        }
        let managers = swarm.managers();
        for fault in self.active.values() {
            let is_local = matches!(fault.part, AffectedPart::Engine | AffectedPart::Nothing);
            let is_global = !is_local && fault.hosts.iter().any(|host| managers.contains(host));
            if is_global {
                self.managers_disturbed_at = now();
            }
            for host in &mut swarm.hosts {
                if is_global || fault.hosts.contains(&host.index) {
                    host.disturbed_at = Some(now());
                }
            }
        }
        Ok(())
    }

    /// Handles a process that has ended in its turn.
    pub fn handle_process_exit(
        &self,
        swarm: &mut Swarm,
        checkers: &mut Checkers,
        host: usize,
    ) -> io::Result<()> {
        story::record_line(FAULT, format!("the process on {} exits", host_name(host)));
        let mut own = self.active.values().filter(|f| f.hosts.contains(&host));
        if own.any(|fault| fault.kind == Kind::PowerLossAtWrite) {
            return swarm.power_off(host, checkers);
        }
        swarm.kill(host, checkers);
        Ok(())
    }

    /// Chooses hosts for a fault: the leader more often than other managers, and those more often than
    /// workers.
    fn choose_victims(&mut self, swarm: &Swarm, kind: Kind) -> BTreeSet<usize> {
        let (all, managers) = (1..swarm.spare_host(), swarm.managers());
        let any = self.dice.between(1, all.end as u64 - 1) as usize;
        let manager = self.dice.pick(&managers).copied().unwrap_or(any);
        let one = match self.dice.roll(10) {
            0..4 => swarm.leader().unwrap_or(manager),
            4..7 => manager,
            _ => any,
        };
        match kind {
            Kind::Blackout => managers.into_iter().collect(),
            Kind::Partition | Kind::OneWayPartition | Kind::SlowNetwork => {
                let share = self.dice.choose([0, 0, 20, 50]);
                let others = all.filter(|_| self.dice.percent(share));
                others.chain([one]).collect()
            }
            Kind::OldDisk => [self.copies.keys().next().copied().unwrap_or(manager)].into(),
            Kind::Reinstall
            | Kind::Clone
            | Kind::EngineStop
            | Kind::EngineHang
            | Kind::EngineFull => {
                let busy =
                    all.filter(|host| !swarm.hosts[*host].engine.running_containers().is_empty());
                let busy: Vec<usize> = busy.collect();
                [self.dice.pick(&busy).copied().unwrap_or(any)].into()
            }
            Kind::ContainerCrash => [any].into(),
            _ => [one].into(),
        }
    }

    fn begin(
        &mut self,
        swarm: &mut Swarm,
        checkers: &mut Checkers,
        (kind, part, name): (Kind, AffectedPart, &'static str),
        hosts: BTreeSet<usize>,
    ) -> io::Result<()> {
        let is_taken = |f: &Fault| f.part == part && !f.hosts.is_disjoint(&hosts);
        if self.active.values().any(is_taken) {
            return Ok(());
        }
        let duration = match self.dice.roll(10) {
            0..4 => self.dice.between(50, SECOND),
            4..8 => self.dice.between(SECOND, 8 * SECOND),
            _ if kind == Kind::Blackout => 2 * SECOND,
            _ => self.dice.between(15 * SECOND, 40 * SECOND),
        };
        let mut fault = Fault {
            kind,
            part,
            name,
            hosts,
            until: now() + duration,
            jump_ms: 0,
        };
        self.serial += 1;
        let Some(detail) = self.inject(swarm, checkers, &mut fault)? else {
            return Ok(());
        };
        story::count(&format!("fault: {name}"));
        story::record_line(
            FAULT,
            format!("{name}: {}{detail}", format_host_names(&fault.hosts)),
        );
        self.active.insert(self.serial, fault);
        Ok(())
    }

    /// Ends the faults that last no longer than until `time`. Returns a host of each.
    pub fn end(
        &mut self,
        swarm: &mut Swarm,
        checkers: &mut Checkers,
        time: Millis,
    ) -> io::Result<Vec<usize>> {
        let mut relieved = Vec::new();
        for (serial, fault) in self.active.extract_if(.., |_, fault| fault.until <= time) {
            if fault.part != AffectedPart::Nothing {
                let what = format!("end of {}: {}", fault.name, format_host_names(&fault.hosts));
                story::record_line(FAULT, what);
            }
            relieved.extend(fault.hosts.first());
            swarm.network.impairments.remove(&serial);
            if fault.kind == Kind::Clone {
                swarm.power_off(swarm.spare_host(), checkers)?;
            }
            for &index in &fault.hosts {
                if fault.kind == Kind::Terminate && swarm.hosts[index].is_running() {
                    swarm.kill(index, checkers);
                }
                let host = &mut swarm.hosts[index];
                match fault.part {
                    AffectedPart::Process => {
                        host.is_paused = false;
                        disk::with_disk(index, |disk| {
                            (disk.calls_left, disk.awaits_snapshot) = (None, false);
                        });
                        swarm.boot(index)?;
                    }
                    AffectedPart::Clock => host.clock.skew_ms -= fault.jump_ms,
                    AffectedPart::Disk => {
                        disk::with_disk(index, |disk| disk.is_full = false);
                        swarm.platform.end_slow_disk(index);
                    }
                    AffectedPart::Engine if !swarm.network.powered_off.contains(&index) => {
                        host.engine.state().set_condition(Condition::Up);
                    }
                    AffectedPart::Engine | AffectedPart::Network | AffectedPart::Nothing => {}
                }
            }
        }
        Ok(relieved)
    }
}

fn format_host_names(hosts: &BTreeSet<usize>) -> String {
    let names: Vec<String> = hosts.iter().copied().map(host_name).collect();
    names.join(" ")
}
