//! DNS servers in tasks' specs, for names that their networks do not have.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use parking_lot::RwLock;
use skep_proto::id::TaskId;
use skep_proto::v1::{Assignment, Assignments};

use crate::runtime::container_spec;

/// DNS servers by task id; tasks without any are absent.
#[derive(Debug, Default)]
pub struct Nameservers {
    tasks: RwLock<HashMap<TaskId, Vec<SocketAddr>>>,
    /// DNS servers of containers that are no tasks, by the engine's ids.
    containers: RwLock<HashMap<String, Vec<SocketAddr>>>,
}

impl Nameservers {
    /// Adds the DNS servers of tasks restored after a restart.
    pub fn add_restored_tasks<'a>(&self, assignments: impl Iterator<Item = &'a Assignment>) {
        let mut held = self.tasks.write();
        held.extend(assignments.filter_map(task_servers));
    }

    /// Updates the tasks' DNS servers from changed assignments.
    pub fn apply_assignments(&self, change: &Assignments) {
        let mut held = self.tasks.write();
        if change.full {
            held.clear();
        }
        for task_id in &change.remove {
            held.remove(task_id.as_str());
        }
        for assignment in &change.put {
            match task_servers(assignment) {
                Some((task_id, servers)) => held.insert(task_id, servers),
                None => held.remove(assignment.task_id.as_str()),
            };
        }
    }

    /// Sets the DNS servers of a container that is no task; removes them once it is on no network.
    pub fn set_for_container(&self, id: &str, servers: &[String], is_there: bool) {
        let servers: Vec<SocketAddr> = servers.iter().filter_map(|s| parse_server(s)).collect();
        let mut held = self.containers.write();
        if servers.is_empty() || !is_there {
            held.remove(id)
        } else {
            held.insert(id.to_owned(), servers)
        };
    }

    /// Returns the DNS servers of a task or another container; empty: use the host's.
    pub(super) fn servers_for(&self, id: Option<&str>) -> Vec<SocketAddr> {
        let task = id.and_then(|id| self.tasks.read().get(id).cloned());
        let found = task.or_else(|| self.containers.read().get(id?).cloned());
        found.unwrap_or_default()
    }
}

fn task_servers(assignment: &Assignment) -> Option<(TaskId, Vec<SocketAddr>)> {
    let container = container_spec(assignment)?;
    let servers = container.dns.iter().flat_map(|dns| &dns.nameservers);
    let servers: Vec<SocketAddr> = servers.filter_map(|text| parse_server(text)).collect();
    (!servers.is_empty()).then(|| (TaskId::from(&assignment.task_id), servers))
}

/// Parses a DNS server's address; accepts a port too, which Docker does not.
pub(super) fn parse_server(text: &str) -> Option<SocketAddr> {
    let addr = text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 53));
    addr.or_else(|_| text.parse()).ok()
}
