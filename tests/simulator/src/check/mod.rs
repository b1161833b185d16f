//! The checkers. They compare what clients were told and what the managers record with what the
//! simulated hosts really do, and call none of the code that decides.

mod backups;
mod containers;
pub mod convergence;
mod explain;
mod replicas;

use crate::swarm::{Observer, Swarm};

#[derive(Default)]
pub struct Checkers {
    containers: containers::ContainerChecker,
    explain: explain::ExplainChecker,
    replicas: replicas::ReplicaChecker,
}

impl Checkers {
    /// Checks the whole swarm.
    pub fn observe(&mut self, swarm: &Swarm) {
        self.replicas.observe(swarm);
        self.containers.observe(swarm);
        backups::observe(swarm);
        self.explain.observe(swarm, &self.replicas);
    }

    /// Excuses a manager whose disk was made to forget.
    pub fn forget_term(&mut self, host: usize) {
        self.replicas.forget_term(host);
    }
}

impl Observer for Checkers {
    fn after_turn(&mut self, swarm: &Swarm, host: usize) {
        let starts = std::mem::take(&mut swarm.hosts[host].engine.state().starts);
        for start in starts {
            self.containers.check_start(swarm, host, &start);
        }
    }

    fn before_kill(&mut self, swarm: &Swarm, host: usize) {
        self.replicas.check_term(&swarm.hosts[host]);
    }
}
