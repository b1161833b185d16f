//! One run: a swarm forms, suffers faults, heals, and proves that it survives the loss of managers.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::io;

use serde::{Deserialize, Serialize};
use tracing_subscriber::filter::Targets;

use crate::check::{Checkers, convergence};
use crate::dice::Dice;
use crate::faults::Faults;
use crate::outline;
use crate::shared_state::Phase;
use crate::story::{self, FAULT, PHASE, Violation};
use crate::swarm::Swarm;
use crate::system::{self, Millis, SECOND, now};

/// Interval at which faults begin and end, and at which the whole swarm is checked.
const FAULT_INTERVAL: Millis = 10;
const CHECK_INTERVAL: Millis = 100;
/// Time within which a swarm must form, converge after the last fault, and write after the loss of
/// managers.
const FORMING_MAX: Millis = 30 * SECOND;
const HEALING_MAX: Millis = 120 * SECOND;
const FAILOVER_MAX: Millis = 15 * SECOND;

/// Result of a run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub simulated: Millis,
    /// Digest of every packet and every line of the story.
    pub trace: u64,
    pub counts: BTreeMap<String, u64>,
    pub violation: Option<Violation>,
    pub story: Vec<String>,
}

struct Run {
    swarm: Swarm,
    faults: Faults,
    checkers: Checkers,
    dice: Dice,
}

/// Simulates one seed in the current directory, on a thread that has done nothing else. Once per
/// process, because some libraries keep counters in statics.
pub fn run(seed: u64, log: Targets) -> io::Result<Report> {
    system::begin(seed);
    story::begin(log);
    let mut dice = Dice::new(!seed);
    let (managers, workers) = (
        dice.choose([3, 3, 3, 4, 5]),
        dice.choose([2, 3, 4, 6, 10, 20]),
    );
    story::record_line(PHASE, format!("{managers} managers and {workers} workers"));
    let mut run = Run {
        swarm: Swarm::new(managers, workers, dice.fork())?,
        faults: Faults::new(dice.fork()),
        checkers: Checkers::default(),
        dice,
    };
    run.run_phases()?;
    run.swarm.board.lock().history.check();
    if story::has_failed() {
        outline::log_state(&run.swarm.world());
    }
    let story = story::end();
    let mut trace = run.swarm.network.trace.clone();
    story.lines.hash(&mut trace);
    // Sockets can only be closed in their host's turn, and the process ends anyway.
    std::mem::forget(run);
    Ok(Report {
        simulated: now(),
        trace: trace.finish(),
        counts: story.counts,
        violation: story.violation,
        story: story.lines,
    })
}

impl Run {
    fn run_phases(&mut self) -> io::Result<()> {
        self.run_until("a swarm forms", FORMING_MAX, |run| {
            let is_founded = run.swarm.board.lock().credentials.is_some();
            let is_known = run.swarm.world().cluster().is_some();
            require(is_founded && is_known, "the first manager has not started")
        })?;
        for host in 2..self.swarm.spare_host() {
            self.swarm.boot(host)?;
        }
        self.run_until("a swarm forms", FORMING_MAX, |run| {
            convergence::check_nodes(&run.swarm, &run.checkers, &run.swarm.world())
        })?;

        self.enter_phase(Phase::Deploying);
        let services = self.dice.between(1, 3) as usize;
        self.run_until("a swarm forms", FORMING_MAX, |run| {
            let exist = run.swarm.world().service_count() >= services;
            require(exist, "failed to create a service")
        })?;

        self.enter_phase(Phase::Chaos);
        let end = now() + self.dice.choose([10, 20, 30, 50]) * SECOND;
        self.run_until("time passes", Millis::MAX, |_| require(now() >= end, ""))?;

        if story::has_failed() {
            return Ok(());
        }
        let (swarm, checkers) = (&mut self.swarm, &mut self.checkers);
        self.faults.end(swarm, checkers, Millis::MAX)?;
        self.enter_phase(Phase::Healing);
        self.run_until("the swarm converges", HEALING_MAX, |run| {
            convergence::check(&run.swarm, &run.checkers)
        })?;

        if story::has_failed() {
            return Ok(());
        }
        self.enter_phase(Phase::Proof);
        self.lose_managers()?;
        let lost_at = now();
        self.run_until("quorum survives as promised", FAILOVER_MAX, |run| {
            let is_written = run.swarm.board.lock().written_at > lost_at;
            require(is_written, "no write was acknowledged")
        })
    }

    fn enter_phase(&mut self, phase: Phase) {
        story::record_line(PHASE, format!("{phase:?}"));
        self.swarm.board.lock().phase = phase;
    }

    /// Takes away as many managers as a quorum can spare.
    fn lose_managers(&mut self) -> io::Result<()> {
        let mut managers = self.swarm.managers();
        for _ in 0..managers.len().saturating_sub(1) / 2 {
            let host = managers.remove(self.dice.roll(managers.len() as u64) as usize);
            story::record_line(FAULT, format!("{} is lost", story::host_name(host)));
            self.swarm.power_off(host, &mut self.checkers)?;
        }
        for host in &mut self.swarm.hosts {
            host.disturbed_at = Some(now());
        }
        Ok(())
    }

    /// Runs until a condition holds or something is violated. Exceeding `limit` violates `property`.
    fn run_until(
        &mut self,
        property: &str,
        limit: Millis,
        condition: impl Fn(&Self) -> Result<(), String>,
    ) -> io::Result<()> {
        let deadline = now().saturating_add(limit);
        while !story::has_failed() {
            self.step()?;
            if !now().is_multiple_of(CHECK_INTERVAL) {
                continue;
            }
            self.swarm.advance_engines();
            self.checkers.observe(&self.swarm);
            match condition(self) {
                Ok(()) => break,
                Err(why) if now() >= deadline => {
                    let said = convergence::last_explanation(&self.checkers);
                    let what = format!("after {} s, {why}; explain: {said}", limit / SECOND);
                    story::fail(property, what);
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn step(&mut self) -> io::Result<()> {
        let (swarm, checkers) = (&mut self.swarm, &mut self.checkers);
        for host in swarm.step(checkers) {
            self.faults.handle_process_exit(swarm, checkers, host)?;
        }
        swarm.transmit();
        if now().is_multiple_of(FAULT_INTERVAL) && swarm.board.lock().phase == Phase::Chaos {
            self.faults.advance(swarm, checkers)?;
        }
        Ok(())
    }
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}
