//! Placement verdict on a task that fits on no node: refusals per reason, the nearest miss, and a
//! remedy.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use prost::Message;
use skep_proto::names::GPU_KIND;
use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, Filter, Node, NodeState, Refusal, Task, Verdict};

use super::filter::{Refused, Wants, bytes, cpus};
use super::generic::Short;
use super::name_of;
use crate::planner::explain::count;
use crate::planner::explain_hosts::{free_disk, restart_engine};
use crate::planner::home::pinned_to;
use crate::planner::survey::counted;
use crate::state::volume::holder;
use crate::state::{Nanos, World};

/// Maximum reasons in a verdict that is stored with each waiting task: those of the most nodes.
const REASONS_MAX: usize = 10;
/// Size of the reasons in such a verdict, in bytes, after which no further one is added.
const REASONS_BYTES_MAX: usize = 2 << 10;

/// Nodes' refusals of a task, grouped by reason as shown to users.
#[derive(Debug, Default)]
pub(in crate::planner) struct Tally {
    /// Whether a node would take the task.
    pub fits: bool,
    nodes: u32,
    by_reason: BTreeMap<(FilterRank, Refused), Count>,
}

/// Protobuf number of a node filter, by which refusal reasons are sorted.
type FilterRank = i32;

#[derive(Debug)]
struct Count {
    filter: Filter,
    nodes: u32,
    /// Refusal of the node that is closest to having enough.
    nearest: Refused,
    hostname: String,
    id: String,
}

impl Tally {
    /// Collects the answers of nodes: whether each would take the task.
    pub fn of<'a>(answers: impl Iterator<Item = (&'a Node, Result<(), Refused>)>) -> Self {
        let mut tally = Self::default();
        for (node, answer) in answers {
            match answer {
                Ok(()) => tally.fits = true,
                Err(refused) => tally.add(node, refused),
            }
        }
        tally
    }

    pub fn add(&mut self, node: &Node, refused: Refused) {
        self.add_alike(node, refused, 1);
    }

    /// Counts all nodes but `home`, which has the task's data, as refusals.
    pub fn add_away_from_home(&mut self, world: &World, task: &Task, home: &Node) {
        let Some(other) = world.nodes().find(|node| node.id() != home.id()) else {
            return;
        };
        if task.slot == 0 {
            return;
        }
        let mut volumes = world.volumes_of_task(task);
        let remedy = match volumes.find(|volume| holder(volume) == Some(home.id())) {
            // The notes on the volume name the ways on.
            Some(_) if home.state() != NodeState::Ready || home.is_engine_unavailable() => {
                String::new()
            }
            Some(volume) => format!("skep volume move {} NODE", volume.name),
            None if pinned_to(world, task).is_none() => String::new(),
            None => format!(
                "skep service update --reset-home {} {} (abandons the volume)",
                task.slot, task.service_name
            ),
        };
        let refused = Refused::Volume {
            home: name_of(home),
            remedy,
        };
        let others = world.node_count().saturating_sub(1);
        self.add_alike(other, refused, u32::try_from(others).unwrap_or(u32::MAX));
    }

    /// Adds the refusal of `node`, which `nodes` nodes in all have in common.
    fn add_alike(&mut self, node: &Node, refused: Refused, nodes: u32) {
        self.nodes = self.nodes.saturating_add(nodes);
        let key = (refused.filter() as i32, reason(&refused));
        match self.by_reason.get_mut(&key) {
            Some(count) => {
                count.nodes = count.nodes.saturating_add(nodes);
                if shortness(&refused) < shortness(&count.nearest) {
                    count.nearest = refused;
                    count.hostname = node.hostname().to_owned();
                    count.id = node.id().to_owned();
                }
            }
            None => {
                let count = Count {
                    filter: refused.filter(),
                    nodes,
                    nearest: refused,
                    hostname: node.hostname().to_owned(),
                    id: node.id().to_owned(),
                };
                self.by_reason.insert(key, count);
            }
        }
    }

    /// Returns why tasks of `wants` fit on no node, with every reason. `pinned`: each may run on one
    /// node only.
    pub fn verdict(self, wants: &Wants, now: Nanos, pinned: bool) -> Verdict {
        self.told(wants, now, pinned, usize::MAX, usize::MAX)
    }

    /// Returns the verdict to store with each waiting task: nodes beyond the most frequent reasons are
    /// only counted.
    pub fn brief(self, wants: &Wants, now: Nanos, pinned: bool) -> Verdict {
        self.told(wants, now, pinned, REASONS_MAX, REASONS_BYTES_MAX)
    }

    /// Returns the verdict with at most `reasons_max` reasons, and none after the first `bytes_max` bytes.
    fn told(
        self,
        wants: &Wants,
        now: Nanos,
        pinned: bool,
        reasons_max: usize,
        bytes_max: usize,
    ) -> Verdict {
        let mut refusals: Vec<Refusal> = self
            .by_reason
            .into_values()
            .map(|count| refusal(wants, count))
            .collect();
        refusals.sort_by_key(|r| Reverse(r.nodes));
        let mut bytes = 0;
        let is_told = |refusal: &&Refusal| {
            let is_told = bytes <= bytes_max;
            bytes += refusal.encoded_len();
            is_told
        };
        let told = refusals
            .iter()
            .take(reasons_max)
            .take_while(is_told)
            .count();
        let others = refusals.split_off(told.min(refusals.len()));
        let mut lines: Vec<String> = refusals.iter().map(line).collect();
        if !others.is_empty() {
            let nodes = others.iter().map(|r| r.nodes).fold(0, u32::saturating_add);
            lines.push(format!(
                "{} for {}",
                counted(nodes.into(), "node"),
                counted(count(others.iter()), "other reason")
            ));
        }
        let summary = match (lines.is_empty(), pinned) {
            (true, _) => "no suitable node: the swarm has no nodes".to_owned(),
            (false, true) => lines.join("; "),
            (false, false) => format!("no suitable node: {}", lines.join("; ")),
        };
        Verdict {
            at_ns: now,
            nodes: self.nodes,
            refusals,
            summary,
        }
    }
}

/// Whether two placement verdicts are equal, except for their times.
pub(super) fn same(a: Option<&Verdict>, b: &Verdict) -> bool {
    a.is_some_and(|a| a.nodes == b.nodes && a.refusals == b.refusals && a.summary == b.summary)
}

/// Removes the missing amounts, so that nodes that lack the same resource count as one reason.
fn reason(refused: &Refused) -> Refused {
    match refused {
        Refused::Resources { .. } => Refused::Resources {
            nano_cpus_short: 0,
            memory_bytes_short: 0,
        },
        Refused::Generic(short) => Refused::Generic(Short {
            missing: 0,
            ..short.clone()
        }),
        other => other.clone(),
    }
}

/// Returns how much is missing, if that can be measured; the smallest is the nearest miss.
fn shortness(refused: &Refused) -> i128 {
    match refused {
        // One CPU counts like 4 GB of memory, an arbitrary ratio that only serves to sort.
        Refused::Resources {
            nano_cpus_short,
            memory_bytes_short,
        } => i128::from(*nano_cpus_short) * 4 + i128::from(*memory_bytes_short),
        Refused::Generic(short) => i128::from(short.missing),
        _ => 0,
    }
}

fn refusal(wants: &Wants, count: Count) -> Refusal {
    let name = if count.hostname.is_empty() {
        count.id
    } else {
        count.hostname
    };
    let (nearest, missing) = match &count.nearest {
        Refused::Resources {
            nano_cpus_short,
            memory_bytes_short,
        } => {
            let mut short = Vec::new();
            if *memory_bytes_short > 0 {
                short.push(format!("{} memory", bytes(*memory_bytes_short)));
            }
            if *nano_cpus_short > 0 {
                short.push(format!("{} CPU", cpus(*nano_cpus_short)));
            }
            (name.clone(), format!("{} short", short.join(" and ")))
        }
        Refused::Generic(short) => (
            name.clone(),
            format!("{} {} short", short.missing, short.kind),
        ),
        Refused::Constraint(_)
        | Refused::Platform
        | Refused::Plugin { .. }
        | Refused::Encryption(_)
        | Refused::Affinity(_)
        | Refused::Permission(_)
        | Refused::Volume { .. }
            if count.nodes > 1 =>
        {
            (String::new(), String::new())
        }
        _ => (name.clone(), String::new()),
    };
    Refusal {
        filter: count.filter.into(),
        nodes: count.nodes,
        reason: wants.reason(&count.nearest, count.nodes > 1),
        nearest,
        missing,
        remedy: remedy(wants, &count.nearest, &name, count.nodes > 1),
    }
}

/// Formats a refusal: `2 nodes short of 512 MiB memory (nearest n2: 128 MiB memory short)`
fn line(refusal: &Refusal) -> String {
    let nodes = counted(refusal.nodes.into(), "node");
    let colon = if refusal.reason.starts_with("constraint") {
        ":"
    } else {
        ""
    };
    let mut line = format!("{nodes}{colon} {}", refusal.reason);
    if !refusal.missing.is_empty() {
        line.push_str(&format!(
            " (nearest {}: {})",
            refusal.nearest, refusal.missing
        ));
    }
    line
}

fn remedy(wants: &Wants, refused: &Refused, node: &str, many: bool) -> String {
    let service = &wants.service_name;
    match refused {
        Refused::State(NodeState::Down) => {
            format!("start the skep daemon on {node}, or add a node: skep swarm join-token worker")
        }
        Refused::State(_) => format!("wait for {node} to connect: skep node ls"),
        Refused::Availability(Availability::Drain | Availability::Pause) => {
            format!("skep node update --availability active {node}")
        }
        Refused::Availability(_) => format!("skep node inspect {node}"),
        Refused::EngineUnavailable => restart_engine(node),
        Refused::OutOfDisk => free_disk(node),
        Refused::Constraint(i) => match wants.constraints.get(*i) {
            Some(Ok(constraint)) => match constraint.label_to_add() {
                Some(label) => format!("skep node update --label-add {label} NODE"),
                None => format!("skep service update --constraint-rm '{constraint}' {service}"),
            },
            _ => format!("skep service inspect {service}"),
        },
        Refused::Platform => "add a node of that platform: skep swarm join-token worker".to_owned(),
        Refused::Resources {
            nano_cpus_short,
            memory_bytes_short,
        } => {
            let flag = if memory_bytes_short > nano_cpus_short || *nano_cpus_short == 0 {
                "--reserve-memory"
            } else {
                "--reserve-cpu"
            };
            format!(
                "skep service update {flag} LESS {service}, or add a node: skep swarm join-token worker"
            )
        }
        Refused::HostPort(_) => {
            format!(
                "skep service scale {service}=FEWER, or add a node: skep swarm join-token worker"
            )
        }
        Refused::MaxReplicas => {
            format!("skep service update --replicas-max-per-node MORE {service}")
        }
        Refused::Plugin { kind, name } => format!("install the {kind} driver {name} on a node"),
        Refused::Encryption(why) if why.is_empty() => {
            format!("wait for {node} to report WireGuard support, or upgrade skep there")
        }
        Refused::Encryption(why) => format!("on {node}: {why}"),
        Refused::Generic(short) if short.kind == GPU_KIND => {
            "add a node with GPUs: skep swarm join-token worker".to_owned()
        }
        Refused::Generic(short) => format!(
            "start a node's daemon with --generic-resource {}=N, or request fewer: skep service \
             update --generic-resource-rm {} {service}",
            short.kind, short.kind
        ),
        Refused::Affinity(i) => match wants.rules.get(*i) {
            Some(rule) if rule.away => "add a node: skep swarm join-token worker".to_owned(),
            Some(rule) => format!(
                "skep service ps {0}, or skep service update --affinity-rm {0} {service}",
                rule.about
            ),
            None => format!("skep service inspect {service}"),
        },
        Refused::Permission(what) => {
            let node = if many { "NODE" } else { node };
            format!("skep node update --allow {what} {node}")
        }
        Refused::Kept => "wait, or raise the service's priority: skep service update --priority".to_owned(),
        Refused::Volume { remedy, .. } => remedy.clone(),
        Refused::StaleCopy(volume) => format!("skep volume rm {node}/{volume} (deletes that copy)"),
    }
}
