//! Placement verdict on a task that fits on no node: refusals per reason, the nearest miss, and a
//! remedy.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use prost::Message;
use skep_proto::names::GPU_KIND;
use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, Filter, Node, NodeState, Refusal, Task, Verdict};

use super::filter::{RefusalReason, Requirements};
use super::generic::Shortfall;
use crate::planner::home::pinned_node;
use crate::state::volume::current_node_id;
use crate::state::{Nanos, World};
use crate::text::{
    count, display_name, format_bytes, format_cpus, free_disk_hint, pluralise, restart_engine_hint,
};

/// Maximum reasons in a verdict that is stored with each waiting task: those of the most nodes.
const REASONS_MAX: usize = 10;
/// Size of the reasons in such a verdict, in bytes, after which no further one is added.
const REASONS_BYTES_MAX: usize = 2 << 10;

/// Builds a verdict whose one reason holds for all nodes.
pub(crate) fn single_refusal_verdict(
    filter: Filter,
    reason: String,
    remedy: String,
    now: Nanos,
) -> Verdict {
    Verdict {
        at_ns: now,
        summary: reason.clone(),
        refusals: vec![Refusal {
            filter: filter.into(),
            reason,
            remedy,
            ..Refusal::default()
        }],
        ..Verdict::default()
    }
}

/// Nodes' refusals of a task, grouped by reason as shown to users.
#[derive(Debug, Default)]
pub(crate) struct RefusalTally {
    /// Whether a node would take the task.
    pub fits: bool,
    nodes: u32,
    by_reason: BTreeMap<(FilterRank, RefusalReason), RefusalCount>,
}

/// Protobuf number of a node filter, by which refusal reasons are sorted.
type FilterRank = i32;

#[derive(Debug)]
struct RefusalCount {
    filter: Filter,
    nodes: u32,
    /// Refusal of the node that is closest to having enough.
    nearest: RefusalReason,
    hostname: String,
    id: String,
}

impl RefusalTally {
    /// Collects the answers of nodes: whether each would take the task.
    pub fn from_results<'a>(
        answers: impl Iterator<Item = (&'a Node, Result<(), RefusalReason>)>,
    ) -> Self {
        let mut tally = Self::default();
        for (node, answer) in answers {
            match answer {
                Ok(()) => tally.fits = true,
                Err(refused) => tally.add(node, refused),
            }
        }
        tally
    }

    pub fn add(&mut self, node: &Node, refused: RefusalReason) {
        self.add_many(node, refused, 1);
    }

    /// Counts all nodes but `home`, which has the task's data, as refusals.
    pub fn add_non_home_nodes(&mut self, world: &World, task: &Task, home: &Node) {
        let Some(other) = world.nodes().find(|node| node.id() != home.id()) else {
            return;
        };
        if task.slot == 0 {
            return;
        }
        let mut volumes = world.volumes_of_task(task);
        let remedy = match volumes.find(|volume| current_node_id(volume) == Some(home.id())) {
            // The notes on the volume name the ways on.
            Some(_) if home.state() != NodeState::Ready || home.is_engine_unavailable() => {
                String::new()
            }
            Some(volume) => format!("skep volume move {} NODE", volume.name),
            None if pinned_node(world, task).is_none() => String::new(),
            None => format!(
                "skep service update --reset-home {} {} (abandons the volume)",
                task.slot, task.service_name
            ),
        };
        let refused = RefusalReason::Volume {
            home: display_name(home),
            remedy,
        };
        let others = world.node_count().saturating_sub(1);
        self.add_many(other, refused, u32::try_from(others).unwrap_or(u32::MAX));
    }

    /// Adds the refusal of `node`, which `nodes` nodes in all have in common.
    fn add_many(&mut self, node: &Node, refused: RefusalReason, nodes: u32) {
        self.nodes = self.nodes.saturating_add(nodes);
        let key = (refused.filter() as i32, without_amounts(&refused));
        match self.by_reason.get_mut(&key) {
            Some(count) => {
                count.nodes = count.nodes.saturating_add(nodes);
                if shortfall_amount(&refused) < shortfall_amount(&count.nearest) {
                    count.nearest = refused;
                    count.hostname = node.hostname().to_owned();
                    count.id = node.id().to_owned();
                }
            }
            None => {
                let count = RefusalCount {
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
    pub fn verdict(self, wants: &Requirements, now: Nanos, pinned: bool) -> Verdict {
        self.bounded_verdict(wants, now, pinned, usize::MAX, usize::MAX)
    }

    /// Returns the verdict to store with each waiting task: nodes beyond the most frequent reasons are
    /// only counted.
    pub fn brief_verdict(self, wants: &Requirements, now: Nanos, pinned: bool) -> Verdict {
        self.bounded_verdict(wants, now, pinned, REASONS_MAX, REASONS_BYTES_MAX)
    }

    /// Returns the verdict with at most `reasons_max` reasons, and none after the first `bytes_max` bytes.
    fn bounded_verdict(
        self,
        wants: &Requirements,
        now: Nanos,
        pinned: bool,
        reasons_max: usize,
        bytes_max: usize,
    ) -> Verdict {
        let mut refusals: Vec<Refusal> = self
            .by_reason
            .into_values()
            .map(|count| to_refusal(wants, count))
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
        let mut lines: Vec<String> = refusals.iter().map(format_refusal).collect();
        if !others.is_empty() {
            let nodes = others.iter().map(|r| r.nodes).fold(0, u32::saturating_add);
            lines.push(format!(
                "{} for {}",
                pluralise(nodes.into(), "node"),
                pluralise(count(others.iter()), "other reason")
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
pub(crate) fn is_same_verdict(a: Option<&Verdict>, b: &Verdict) -> bool {
    a.is_some_and(|a| a.nodes == b.nodes && a.refusals == b.refusals && a.summary == b.summary)
}

/// Removes the missing amounts, so that nodes that lack the same resource count as one reason.
fn without_amounts(refused: &RefusalReason) -> RefusalReason {
    match refused {
        RefusalReason::Resources { .. } => RefusalReason::Resources {
            nano_cpus_short: 0,
            memory_bytes_short: 0,
        },
        RefusalReason::Generic(short) => RefusalReason::Generic(Shortfall {
            missing: 0,
            ..short.clone()
        }),
        other => other.clone(),
    }
}

/// Returns how much is missing, if that can be measured; the smallest is the nearest miss.
fn shortfall_amount(refused: &RefusalReason) -> i128 {
    match refused {
        // One CPU counts like 4 GB of memory, an arbitrary ratio that only serves to sort.
        RefusalReason::Resources {
            nano_cpus_short,
            memory_bytes_short,
        } => i128::from(*nano_cpus_short) * 4 + i128::from(*memory_bytes_short),
        RefusalReason::Generic(short) => i128::from(short.missing),
        _ => 0,
    }
}

fn to_refusal(wants: &Requirements, count: RefusalCount) -> Refusal {
    let name = if count.hostname.is_empty() {
        count.id
    } else {
        count.hostname
    };
    let (nearest, missing) = match &count.nearest {
        RefusalReason::Resources {
            nano_cpus_short,
            memory_bytes_short,
        } => {
            let mut short = Vec::new();
            if *memory_bytes_short > 0 {
                short.push(format!("{} memory", format_bytes(*memory_bytes_short)));
            }
            if *nano_cpus_short > 0 {
                short.push(format!("{} CPU", format_cpus(*nano_cpus_short)));
            }
            (name.clone(), format!("{} short", short.join(" and ")))
        }
        RefusalReason::Generic(short) => (
            name.clone(),
            format!("{} {} short", short.missing, short.kind),
        ),
        RefusalReason::Constraint(_)
        | RefusalReason::Platform
        | RefusalReason::Plugin { .. }
        | RefusalReason::Encryption(_)
        | RefusalReason::Affinity(_)
        | RefusalReason::Permission(_)
        | RefusalReason::Volume { .. }
            if count.nodes > 1 =>
        {
            (String::new(), String::new())
        }
        _ => (name.clone(), String::new()),
    };
    Refusal {
        filter: count.filter.into(),
        nodes: count.nodes,
        reason: wants.describe_refusal(&count.nearest, count.nodes > 1),
        nearest,
        missing,
        remedy: suggest_remedy(wants, &count.nearest, &name, count.nodes > 1),
    }
}

/// Formats a refusal: `2 nodes short of 512 MiB memory (nearest n2: 128 MiB memory short)`
fn format_refusal(refusal: &Refusal) -> String {
    let nodes = pluralise(refusal.nodes.into(), "node");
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

fn suggest_remedy(wants: &Requirements, refused: &RefusalReason, node: &str, many: bool) -> String {
    let service = &wants.service_name;
    match refused {
        RefusalReason::State(NodeState::Down) => {
            format!("start the skep daemon on {node}, or add a node: skep swarm join-token worker")
        }
        RefusalReason::State(_) => format!("wait for {node} to connect: skep node ls"),
        RefusalReason::Availability(Availability::Drain | Availability::Pause) => {
            format!("skep node update --availability active {node}")
        }
        RefusalReason::Availability(_) => format!("skep node inspect {node}"),
        RefusalReason::EngineUnavailable => restart_engine_hint(node),
        RefusalReason::OutOfDisk => free_disk_hint(node),
        RefusalReason::Constraint(i) => match wants.constraints.get(*i) {
            Some(Ok(constraint)) => match constraint.label_to_add() {
                Some(label) => format!("skep node update --label-add {label} NODE"),
                None => format!("skep service update --constraint-rm '{constraint}' {service}"),
            },
            _ => format!("skep service inspect {service}"),
        },
        RefusalReason::Platform => {
            "add a node of that platform: skep swarm join-token worker".to_owned()
        }
        RefusalReason::Resources {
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
        RefusalReason::HostPort(_) => {
            format!(
                "skep service scale {service}=FEWER, or add a node: skep swarm join-token worker"
            )
        }
        RefusalReason::MaxReplicas => {
            format!("skep service update --replicas-max-per-node MORE {service}")
        }
        RefusalReason::Plugin { kind, name } => {
            format!("install the {kind} driver {name} on a node")
        }
        RefusalReason::Encryption(why) if why.is_empty() => {
            format!("wait for {node} to report WireGuard support, or upgrade skep there")
        }
        RefusalReason::Encryption(why) => format!("on {node}: {why}"),
        RefusalReason::Generic(short) if short.kind == GPU_KIND => {
            "add a node with GPUs: skep swarm join-token worker".to_owned()
        }
        RefusalReason::Generic(short) => format!(
            "start a node's daemon with --generic-resource {}=N, or request fewer: skep service \
             update --generic-resource-rm {} {service}",
            short.kind, short.kind
        ),
        RefusalReason::Affinity(i) => match wants.rules.get(*i) {
            Some(rule) if rule.away => "add a node: skep swarm join-token worker".to_owned(),
            Some(rule) => format!(
                "skep service ps {0}, or skep service update --affinity-rm {0} {service}",
                rule.about
            ),
            None => format!("skep service inspect {service}"),
        },
        RefusalReason::Permission(what) => {
            let node = if many { "NODE" } else { node };
            format!("skep node update --allow {what} {node}")
        }
        RefusalReason::Kept => {
            "wait, or raise the service's priority: skep service update --priority".to_owned()
        }
        RefusalReason::Volume { remedy, .. } => remedy.clone(),
        RefusalReason::StaleCopy(volume) => {
            format!("skep volume rm {node}/{volume} (deletes that copy)")
        }
    }
}
