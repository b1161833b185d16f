//! Order of the hosts in an upgrade of Skep, and obstacles to it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skep_proto::clock::to_duration;
use skep_proto::human;
use skep_proto::objects::Identified;
use skep_proto::v1::update_status::State;
use skep_proto::v1::{Cluster, Node, NodeState, Reachability, Service, Task, TaskState};

use crate::cli::values::or_if_empty;
use crate::ui::table::{align_columns, natural_cmp};

/// Age at which a backup is too old to upgrade with.
const BACKUP_AGE_MAX: Duration = Duration::from_hours(24);

/// The swarm as it is now.
#[derive(Debug, Default)]
pub struct SwarmSnapshot {
    pub cluster: Cluster,
    pub nodes: Vec<Node>,
    pub services: Vec<Service>,
    pub tasks: Vec<Task>,
    /// Time of the last backup; 0: none is known.
    pub backup_ns: i64,
    pub now_ns: i64,
}

/// A host in the order of the upgrade: workers, managers, and the leader last.
#[derive(Debug)]
struct UpgradeHost {
    name: String,
    role: &'static str,
    version: String,
    /// Newest level of the state that a manager knows.
    level: u32,
    notes: Vec<String>,
    /// Obstacles to the upgrade of any other host.
    problems: Vec<String>,
}

/// Answer to the question whether an upgrade may begin or go on.
#[derive(Debug)]
pub struct UpgradePlan {
    hosts: Vec<UpgradeHost>,
    problems: Vec<String>,
    notes: Vec<String>,
}

impl UpgradePlan {
    pub fn new(seen: &SwarmSnapshot) -> Self {
        let mut hosts: Vec<UpgradeHost> = seen
            .nodes
            .iter()
            .map(|node| check_host_readiness(node, seen))
            .collect();
        let place = |role| {
            ["worker", "manager", "leader"]
                .iter()
                .position(|r| *r == role)
        };
        hosts.sort_by(|a, b| {
            let by_role = place(a.role).cmp(&place(b.role));
            by_role.then_with(|| natural_cmp(&a.name, &b.name))
        });
        let mut plan = Self {
            hosts,
            problems: Vec::new(),
            notes: Vec::new(),
        };
        plan.check_quorum(&seen.nodes);
        plan.check_recent_backup(seen);
        plan.check_no_updates_in_progress(&seen.services);
        plan.note_if_downgrade_possible(&seen.cluster);
        plan
    }

    /// Whether nothing speaks against the upgrade of the next host.
    pub fn is_ready(&self) -> bool {
        self.problems().next().is_none()
    }

    fn problems(&self) -> impl Iterator<Item = String> {
        let of_hosts = self.hosts.iter().flat_map(|host| {
            let problems = host.problems.iter();
            problems.map(|problem| format!("{}: {problem}", host.name))
        });
        of_hosts.chain(self.problems.iter().cloned())
    }

    fn check_quorum(&mut self, nodes: &[Node]) {
        let managers = nodes.iter().filter_map(|node| node.manager.as_ref());
        let all = managers.clone().count();
        let reached = managers
            .filter(|manager| manager.reachability() != Reachability::Unreachable)
            .count();
        let needed = all / 2 + 1;
        if all < 3 {
            self.notes.push(format!(
                "with {all} {} the swarm accepts no changes while a manager restarts; containers \
                 keep running",
                if all == 1 { "manager" } else { "managers" }
            ));
        } else if reached <= needed {
            self.problems.push(format!(
                "managers: {reached} of {all} are reachable, and {needed} must stay reachable \
                 while one restarts"
            ));
        }
    }

    fn check_recent_backup(&mut self, seen: &SwarmSnapshot) {
        let ago = human::ago(seen.now_ns, seen.backup_ns).to_lowercase();
        let age = to_duration(seen.now_ns.saturating_sub(seen.backup_ns));
        match seen.backup_ns {
            0 => self
                .problems
                .push("backup: none found; create one with skep swarm backup FILE".to_owned()),
            _ if age > BACKUP_AGE_MAX => self.problems.push(format!(
                "backup: the last one was written {ago}; create a new one with skep swarm backup FILE"
            )),
            _ => self
                .notes
                .push(format!("last backup: {ago}")),
        }
    }

    fn check_no_updates_in_progress(&mut self, services: &[Service]) {
        for service in services {
            let state = service.update_status.as_ref().map(|status| status.state());
            if let Some(State::Updating | State::RollbackStarted | State::Canary) = state {
                self.problems.push(format!(
                    "service {}: an update is in progress; wait for it to finish",
                    service.name()
                ));
            }
        }
    }

    fn note_if_downgrade_possible(&mut self, cluster: &Cluster) {
        let newest = self.hosts.iter().map(|host| host.level).max().unwrap_or(0);
        if cluster.level.max(1) < newest && self.next_host().is_none() {
            self.notes.push(
                "you can downgrade until a new feature is used, or until you run skep swarm \
                 upgrade --finish"
                    .to_owned(),
            );
        }
    }

    /// Returns the first host with an older version than another; `None` if all have the same.
    fn next_host(&self) -> Option<&UpgradeHost> {
        let versions = self.hosts.iter().map(|host| parse_version(&host.version));
        let version = versions.max()?;
        let level = self.hosts.iter().map(|host| host.level).max()?;
        self.hosts.iter().find(|host| {
            parse_version(&host.version) < version || (host.role != "worker" && host.level < level)
        })
    }

    /// Lists the hosts in their order, what speaks against an upgrade, and the next step.
    pub fn to_text(&self) -> String {
        let mut rows = vec![
            ["HOST", "ROLE", "SKEP", "NOTES"]
                .map(str::to_owned)
                .to_vec(),
        ];
        for host in &self.hosts {
            let notes = host.problems.iter().chain(&host.notes).cloned();
            let notes = notes.collect::<Vec<_>>().join("; ");
            let version = or_if_empty(&host.version, "unknown");
            let cells = [host.name.as_str(), host.role, version, notes.as_str()].into_iter();
            let cells = cells.filter(|cell| !cell.is_empty());
            rows.push(cells.map(str::to_owned).collect());
        }
        let mut text = align_columns(&rows);
        text.push('\n');
        for note in &self.notes {
            text.push_str(&format!("{note}\n"));
        }
        let problems: Vec<String> = self.problems().collect();
        for problem in &problems {
            text.push_str(&format!("not ready: {problem}\n"));
        }
        if problems.is_empty() {
            text.push_str(&self.describe_next_step());
        }
        text
    }

    fn describe_next_step(&self) -> String {
        let Some(first) = self.hosts.first() else {
            return String::new();
        };
        match self.next_host() {
            Some(next) => format!("next: upgrade Skep on {}\n", next.name),
            None => format!(
                "ready: all hosts have the same version; start an upgrade with {}\n",
                first.name
            ),
        }
    }
}

fn check_host_readiness(node: &Node, seen: &SwarmSnapshot) -> UpgradeHost {
    let manager = node.manager.as_ref();
    let role = match manager {
        Some(manager) if manager.leader => "leader",
        Some(_) => "manager",
        None => "worker",
    };
    let (mut notes, mut problems) = (Vec::new(), Vec::new());
    if node.state() != NodeState::Ready {
        problems.push("its daemon is not connected".to_owned());
    }
    if let Some(manager) = manager.filter(|m| m.reachability() == Reachability::Unreachable) {
        let problem = or_if_empty(&manager.problem, "the other managers cannot reach it");
        problems.push(problem.to_owned());
    }
    if role == "leader" && seen.nodes.iter().filter(|n| n.manager.is_some()).count() > 1 {
        notes.push("hands over leadership when it stops".to_owned());
    }
    let alone = services_with_sole_task_on_node(seen, node.id());
    if !alone.is_empty() {
        notes.push(format!(
            "runs the only task of {}, which survives a Skep restart but not a reboot",
            alone.join(", ")
        ));
    }
    let description = node.description.as_ref();
    UpgradeHost {
        name: node.hostname().to_owned(),
        role,
        version: description.map_or_else(String::new, |d| d.skep_version.clone()),
        level: manager.map_or(0, |manager| manager.level),
        notes,
        problems,
    }
}

/// Returns the names of the services whose only running task is on this node.
fn services_with_sole_task_on_node(seen: &SwarmSnapshot, node_id: &str) -> Vec<String> {
    let mut places = BTreeMap::<&str, Vec<&str>>::new();
    for task in &seen.tasks {
        if task.state() == TaskState::Running && task.desired() <= TaskState::Running {
            places
                .entry(&task.service_id)
                .or_default()
                .push(&task.node_id);
        }
    }
    let is_alone = |service: &&Service| {
        let places = places.get(service.id()).map(Vec::as_slice);
        places == Some(&[node_id])
    };
    let names = seen.services.iter().filter(is_alone);
    let names: BTreeSet<String> = names.map(|service| service.name().to_owned()).collect();
    names.into_iter().collect()
}

/// Returns the numbers of a version, by which versions are ordered.
fn parse_version(version: &str) -> Vec<u64> {
    let (release, is_release) = match version.split_once('-') {
        Some((release, _)) => (release, false),
        None => (version, true),
    };
    let mut numbers: Vec<u64> = release.split('.').filter_map(|n| n.parse().ok()).collect();
    // A release follows its own previews.
    numbers.push(u64::from(is_release));
    numbers
}
