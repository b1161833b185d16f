//! Simulated leader: commits log entries of verbs and the planner's decision, some of which are
//! lost, and checks that followers and new leaders agree.

use std::ops::{Deref, DerefMut};

use skep_core::planner::Planner;
use skep_core::state::{Nanos, World};
use skep_core::testing::{self, SECOND, cluster};
use skep_proto::v1::{
    Boundary, Change, Cluster, ClusterSpec, Rebalance, Transaction, change, write_request::Verb,
};

use crate::disks::Oracle;
use crate::volumes;

/// Time at which a history begins.
const START: Nanos = 1_000_000 * SECOND;

pub struct Swarm {
    swarm: testing::Swarm,
    /// Number of the last log entry, which its seeds are derived from.
    entry: u64,
    trace: bool,
    pub oracle: Oracle,
}

impl Deref for Swarm {
    type Target = testing::Swarm;

    fn deref(&self) -> &testing::Swarm {
        &self.swarm
    }
}

impl DerefMut for Swarm {
    fn deref_mut(&mut self) -> &mut testing::Swarm {
        &mut self.swarm
    }
}

impl Swarm {
    pub fn new(seed: u64) -> Self {
        let mut swarm = testing::Swarm::from_world(World::default(), START);
        swarm.put(Cluster {
            spec: Some(ClusterSpec {
                name: "default".to_owned(),
                task_history_limit: [None, Some(0), Some(2)][(seed % 3) as usize],
                rebalance: seed.is_multiple_of(4).then_some(Rebalance {
                    enabled: true,
                    cool_down_ns: Some(10 * SECOND),
                    max_moves: seed / 4 % 3,
                }),
                ..ClusterSpec::default()
            }),
            ..cluster()
        });
        Self {
            swarm,
            entry: seed << 20,
            trace: std::env::var("SKEP_TRACE").is_ok(),
            oracle: Oracle::default(),
        }
    }

    /// Commits one log entry, with the accepted ones of `verbs` and the planner's decision.
    /// With `lost`, the entry is never committed. Returns whether the planner decided anything.
    pub fn commit(&mut self, verbs: Vec<Verb>, lost: bool) -> bool {
        let before = self.world.clone();
        let mut entry: Vec<Change> = Vec::new();
        self.entry += 1;
        for (i, verb) in verbs.into_iter().enumerate() {
            let said = self.trace.then(|| format!("{verb:?}"));
            self.seed = self.entry.wrapping_mul(1_000_003).wrapping_add(i as u64);
            let given_up = volumes::given_up(&self.world, &verb);
            let done = self.execute(verb);
            for name in given_up.iter().filter(|_| done.is_ok() && !lost) {
                self.oracle.give_up(name);
            }
            if let Some(mut said) = said {
                said.truncate(300);
                let refused = done.as_ref().err();
                let how = refused.map_or(String::new(), |e| format!("  REFUSED: {e}"));
                self.tell(format_args!("{said}{how}"));
            }
            if let Ok(execution) = done {
                extend(&mut entry, execution.changes);
            }
        }
        self.seed = self.entry;
        let decision = self.step().clone();
        for reason in &decision.reasons {
            self.tell(format_args!("  {reason}"));
        }
        if self.trace {
            let volumes = decision
                .changes
                .iter()
                .chain(&entry)
                .filter_map(|c| match &c.change {
                    Some(change::Change::Put(object)) => self.world.volume(object.id()),
                    _ => None,
                });
            volumes.for_each(|volume| self.tell(format_args!("  {volume:?}")));
        }
        self.check();
        let decided = !decision.changes.is_empty();
        extend(&mut entry, decision.changes);
        if lost {
            self.planner = Planner::new(&before);
            self.world = before;
        } else if self.entry.is_multiple_of(16) {
            let mut replica = before;
            replica.apply(&Transaction {
                at_ns: self.now,
                changes: entry,
                outcomes: Vec::new(),
            });
            let objects = |w: &World| w.objects().collect::<Vec<_>>();
            assert_eq!(
                objects(&replica),
                objects(&self.world),
                "a follower has another world"
            );
        }
        self.oracle.observe(&self.swarm.world);
        decided
    }

    /// Replaces the leader: a new planner starts on the same world.
    pub fn elect(&mut self) {
        self.tell(format_args!("a new leader"));
        let decision = self.new_leader();
        // A new planner may change the verdicts of waiting tasks,
        // because another node may now be the nearest miss.
        let words_only = decision.changes.iter().all(|c| {
            matches!(&c.change, Some(change::Change::Task(p))
                if p.verdict.is_some() && p.status.is_none() && p.desired.is_none())
        });
        assert!(
            words_only,
            "a new leader decides otherwise: {:?} {:?}",
            decision.reasons, decision.changes
        );
        self.planner = Planner::new(&self.world);
    }

    /// Prints an event of the history with its time, if `SKEP_TRACE` is set.
    fn tell(&self, event: std::fmt::Arguments<'_>) {
        if self.trace {
            let seconds = (self.now - START) as f64 / SECOND as f64;
            eprintln!("{seconds:>8.1} s  {event}");
        }
    }
}

/// Adds a verb's or the planner's changes to a log entry, as the next version of the world.
fn extend(entry: &mut Vec<Change>, changes: Vec<Change>) {
    if !entry.is_empty() && !changes.is_empty() {
        entry.push(Change {
            change: Some(change::Change::Boundary(Boundary {})),
        });
    }
    entry.extend(changes);
}
