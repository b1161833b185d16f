//! The managers' states: equal at equal versions, sound, and with terms that never go back.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use skep_core::state::{World, invariants};
use skep_proto::v1::InfoResponse;

use crate::host::Host;
use crate::story;
use crate::swarm::Swarm;
use crate::system::{Millis, SECOND, now};

/// A manager lags if it lacks what another had applied this long ago.
const LAG_MAX: Millis = 5 * SECOND;

#[derive(Default)]
pub struct ReplicaChecker {
    /// States by version, each with the hosts that are known to have had it.
    seen: BTreeMap<u64, (Arc<World>, Vec<usize>)>,
    /// Newest version at each observation within [`LAG_MAX`].
    progress: VecDeque<(Millis, u64)>,
    /// Raft id and highest term of each host's manager.
    terms: BTreeMap<usize, (Option<u64>, u64)>,
}

impl ReplicaChecker {
    pub fn observe(&mut self, swarm: &Swarm) {
        for host in &swarm.hosts {
            self.check_term(host);
            if let Some(manager) = host.manager() {
                self.compare(host, manager.world());
            }
        }
        let Some((version, (newest, _))) = self.seen.last_key_value() else {
            return;
        };
        swarm.board.lock().world = newest.clone();
        self.progress.push_back((now(), *version));
        self.progress.retain(|(at, _)| at + LAG_MAX >= now());
    }

    fn compare(&mut self, host: &Host, world: Arc<World>) {
        let version = world.version();
        let (first, hosts) = self.seen.entry(version).or_insert_with(|| {
            if let Some(violation) = invariants::check(&world).first() {
                let what = format!("at version {version}: {violation}");
                story::fail("the state's invariants hold", what);
            }
            (world.clone(), vec![host.index])
        });
        if hosts.contains(&host.index) {
            return;
        }
        if !first.records().eq(world.records()) {
            let mut pairs = first.records().zip(world.records());
            let difference = pairs.find(|(theirs, ours)| theirs != ours);
            let (theirs, ours) = (story::host_name(hosts[0]), host.name());
            let what = format!("{theirs} and {ours} differ at version {version}: {difference:?}");
            story::fail("Worlds are equal at equal versions", what);
        }
        story::count("states compared");
        hosts.push(host.index);
    }

    pub fn check_term(&mut self, host: &Host) {
        let Some(manager) = host.manager() else {
            return;
        };
        let mut info = InfoResponse::default();
        manager.fill_swarm_info(&mut info);
        // A manager that is starting or stopping reports none.
        if info.term == 0 {
            return;
        }
        let raft_id = host.node.lock().raft_id;
        let before = self.terms.insert(host.index, (raft_id, info.term));
        if let Some((_, term)) = before.filter(|(id, term)| *id == raft_id && *term > info.term) {
            let what = format!(
                "{} went back from term {term} to {}",
                host.name(),
                info.term
            );
            story::fail("a manager remembers its vote", what);
        }
    }

    pub fn forget_term(&mut self, host: usize) {
        self.terms.remove(&host);
    }

    /// Whether a host has no manager, or one that does not keep up with the others.
    pub fn is_lagging(&self, host: &Host) -> bool {
        let due = self.progress.front().map_or(0, |(_, version)| *version);
        host.manager().is_none_or(|m| m.world().version() < due)
    }
}
