//! Pure decisions: which swarm the hosts belong to, their roles, and whether they are ready.
//!
//! Hosts are known by their position on the command line.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::v1::Role;
use skep_proto::{Error, Result};

use super::facts::{Info, LocalNodeState, Node, SwarmMembers};

/// Name of a new context, unless `--name` is given.
const CONTEXT_NAME: &str = "swarm";

/// A context on the operator's machine.
#[derive(Debug)]
pub(super) struct SavedContext {
    pub name: String,
    pub cluster_id: String,
    pub is_administrator: bool,
}

/// The swarm to set up.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SetupTarget {
    /// Id of the swarm; `None` if it has to be created.
    pub cluster_id: Option<String>,
    /// Name of its context.
    pub context: String,
}

/// Chooses the swarm from the hosts that answered, out of `listed`. Refuses where a wrong guess
/// would create a second swarm, add hosts to the wrong one, or replace another context.
pub(super) fn choose_swarm(
    hosts: &BTreeMap<usize, Info>,
    listed: usize,
    contexts: &[SavedContext],
    name: Option<&str>,
) -> Result<SetupTarget> {
    let mut swarms: BTreeSet<&str> = hosts.values().map(|h| &*h.swarm.cluster_id).collect();
    swarms.remove("");
    let wanted = name.unwrap_or(CONTEXT_NAME);
    let named = contexts.iter().find(|context| context.name == wanted);
    let cluster_id = match named.and_then(|context| swarms.get(&*context.cluster_id)) {
        Some(id) => Some(*id),
        None if swarms.len() > 1 => {
            let ids = Vec::from_iter(swarms).join(", ");
            return Err(
                Error::precondition(format!("the hosts are in different swarms: {ids}"))
                    .hint("list hosts from one swarm only; skep info on a host shows its swarm ID"),
            );
        }
        None => swarms.first().copied(),
    };
    let fits = |context: &&SavedContext| {
        Some(&*context.cluster_id) == cluster_id && context.is_administrator
    };
    let any = || contexts.iter().find(fits).filter(|_| name.is_none());
    let context = match (named.filter(fits).or_else(any), named) {
        (Some(context), _) => context.name.as_str(),
        (None, None) => wanted,
        (None, Some(named)) if Some(&*named.cluster_id) == cluster_id => {
            return Err(Error::precondition(format!(
                "context {wanted} does not have the administrator role"
            ))
            .hint("choose another name with --name"));
        }
        (None, Some(_)) => {
            return Err(Error::precondition(format!(
                "none of the hosts that responded belongs to the swarm that context {wanted} \
                 points to"
            ))
            .hint(format!(
                "to add hosts to that swarm, list one of its managers too; to set up another \
                 swarm, pass --name NAME; if the context's swarm no longer exists, run skep \
                 context rm --force {wanted}"
            )));
        }
    };
    if cluster_id.is_none() {
        let has_failed_node = hosts
            .values()
            .any(|h| h.swarm.state != LocalNodeState::Inactive);
        if has_failed_node || (!hosts.contains_key(&0) && hosts.len() * 2 <= listed) {
            return Err(Error::precondition(
                "cannot create a swarm, because a host that failed may already be in one",
            )
            .hint("fix the failed host, or remove it from the host list"));
        }
    }
    Ok(SetupTarget {
        cluster_id: cluster_id.map(str::to_owned),
        context: context.to_owned(),
    })
}

/// Checks that a host is in no swarm, or is a running node of this one.
pub(super) fn check_active_or_unjoined(info: &Info, cluster_id: Option<&str>) -> Result<()> {
    let swarm = &info.swarm;
    if !swarm.cluster_id.is_empty() && Some(&*swarm.cluster_id) != cluster_id {
        return Err(Error::precondition(format!(
            "the host is in another swarm ({})",
            swarm.cluster_id
        ))
        .hint("to move the host, run skep swarm leave on it first"));
    }
    match swarm.state {
        LocalNodeState::Inactive | LocalNodeState::Active => Ok(()),
        LocalNodeState::Locked => Err(Error::precondition("the manager is locked")
            .hint("run skep swarm unlock on the host; skep swarm unlock-key shows the key")),
        LocalNodeState::Pending | LocalNodeState::Error => Err(Error::precondition(format!(
            "the node failed to start: {}",
            swarm.error
        ))
        .hint("see journalctl -u skep on the host")),
    }
}

/// Checks that a host can become a node of a swarm whose managers run `version`.
pub(super) fn check_host_can_join(info: &Info, version: &str) -> Result<()> {
    if !info.engine_error.is_empty() {
        let message = format!("the Docker Engine is unavailable: {}", info.engine_error);
        return Err(
            Error::precondition(message).hint("run systemctl enable --now docker on the host")
        );
    }
    if info.server_version != version {
        return Err(Error::precondition(format!(
            "the host runs Skep {}, but the swarm runs {version}",
            info.server_version
        ))
        .hint(format!(
            "install Skep {version} on the host, or upgrade the swarm"
        )));
    }
    Ok(())
}

/// Returns the roles of hosts that join a swarm with `managers` managers. Only the first `wanted`
/// hosts can become managers, so that one that fails keeps its seat for the next run.
pub(super) fn assign_roles(
    newcomers: &[usize],
    listed: usize,
    mut managers: usize,
    wanted: Option<usize>,
) -> Vec<(usize, Role)> {
    // Two managers tolerate no more failures than one, and fail twice as often.
    let wanted = wanted.unwrap_or(if listed >= 3 || managers == 2 { 3 } else { 1 });
    let assign = |&host: &usize| {
        let is_manager = host < wanted && managers < wanted;
        managers += usize::from(is_manager);
        let role = if is_manager {
            Role::Manager
        } else {
            Role::Worker
        };
        (host, role)
    };
    newcomers.iter().map(assign).collect()
}

/// Returns the node of a host if the managers see it ready, and as a manager if it should be one.
pub(super) fn find_ready_node<'a>(roster: &'a SwarmMembers, info: &Info) -> Result<&'a Node> {
    let id = &info.swarm.node_id;
    let node = roster.nodes.iter().find(|node| node.id == *id);
    let node = node.ok_or_else(|| {
        Error::precondition("the node was removed from the swarm")
            .hint("to add the host again, run skep swarm leave --force on it first")
    })?;
    let problem = match (node.status.as_str(), node.manager_status.as_str()) {
        ("Ready", "Leader" | "Reachable") => return Ok(node),
        ("Ready", "") if !info.swarm.is_manager => return Ok(node),
        ("Ready", _) => "the manager is not reachable".to_owned(),
        (status, _) => format!("the node is {}", status.to_lowercase()),
    };
    let message = match node.problem.as_str() {
        "" => problem,
        reason => format!("{problem}: {reason}"),
    };
    Err(Error::unavailable(message)
        .hint("every host must reach the managers on port 2377/tcp; see skep info on the host"))
}
