//! Leaves an administrator's context of the swarm on the operator's machine.

use std::time::Duration;

use skep_client::{Bundle, Client, ConnectTarget, Contexts, parse_bundle};
use skep_proto::transport::with_default_port;
use skep_proto::v1::ContextRole;
use skep_proto::{Code, Error, Result};

use super::plan::SavedContext;
use super::ssh::Ssh;
use super::steps::ProvisionedSwarm;

/// Lists the readable contexts, the current one first.
pub(super) fn list_contexts(contexts: &Contexts) -> Result<Vec<SavedContext>> {
    let current = contexts.current();
    let mut names = contexts.names()?;
    names.sort_by_key(|name| *name != current);
    let describe = |bundle: Bundle| SavedContext {
        is_administrator: bundle
            .certificate_identity()
            .and_then(|peer| peer.role.context_role())
            == Some(ContextRole::Administrator),
        name: bundle.name,
        cluster_id: bundle.cluster_id,
    };
    let bundles = names.iter().filter_map(|name| contexts.load(name).ok());
    Ok(bundles.map(describe).collect())
}

/// Checks that a context may have this name, whether or not one has it.
pub(super) fn validate_context_name(contexts: &Contexts, name: &str) -> Result<()> {
    match contexts.check_name_available(name) {
        Err(error) if error.code() == Code::Exists => contexts.load(name).map(|_| ()),
        other => other.map_err(|error| error.at("--name")),
    }
}

/// Saves the swarm's context and makes it current. An existing one keeps its certificate if the
/// managers accept it. Returns why they cannot be reached from here, if so.
pub(super) async fn save_context(
    contexts: &Contexts,
    ssh: &Ssh,
    swarm: &ProvisionedSwarm,
    timeout: Duration,
) -> Result<Option<Error>> {
    let old = contexts.load(&swarm.context).ok();
    let routes = candidate_manager_addrs(ssh, swarm, old.as_ref()).await;
    let mut bundle = old.clone().unwrap_or_default();
    let mut problem = None;
    if old.is_none()
        || select_reachable_addrs(&mut bundle, &routes, timeout)
            .await
            .is_err()
    {
        let words = ["issue_context", &swarm.context];
        let text = ssh
            .call_script_function(&swarm.manager, &words)
            .await
            .map_err(|error| {
                let message = format!("{}: failed to create a context: {error}", swarm.manager);
                Error::new(error.code(), message).hint(error.hint)
            })?;
        bundle = parse_bundle(&text, &swarm.manager)?;
        bundle.name.clone_from(&swarm.context);
        problem = select_reachable_addrs(&mut bundle, &routes, timeout)
            .await
            .err();
    }
    if old.as_ref() != Some(&bundle) {
        if old.is_some() {
            contexts.remove(&bundle.name, true)?;
        }
        contexts.save(&bundle)?;
    }
    contexts.set_current(&bundle.name)?;
    Ok(problem)
}

/// Returns lists of the managers' addresses: the advertised ones, and, because those may be on a
/// private network, the ones that ssh connects to.
async fn candidate_manager_addrs(
    ssh: &Ssh,
    swarm: &ProvisionedSwarm,
    old: Option<&Bundle>,
) -> [Vec<String>; 2] {
    let advertised = swarm.roster.managers.clone();
    let mut outside = Vec::new();
    for host in &swarm.listed_managers {
        outside.extend(
            ssh.resolve_hostname(host)
                .await
                .map(|name| with_default_port(&name)),
        );
    }
    for addr in old.iter().flat_map(|bundle| &bundle.managers) {
        if !outside.contains(addr) {
            outside.push(addr.clone());
        }
    }
    outside.retain(|addr| !advertised.contains(addr));
    [advertised, outside]
}

/// Gives the context the first list of addresses at which a manager accepts it.
async fn select_reachable_addrs(
    bundle: &mut Bundle,
    routes: &[Vec<String>],
    timeout: Duration,
) -> Result<()> {
    let mut problem = None;
    for addrs in routes {
        let target = ConnectTarget::Managers {
            addrs: addrs.clone(),
            bundle: Box::new(bundle.clone()),
        };
        let answer = async { Client::connect(&target, timeout).await?.cluster().await };
        match answer.await {
            Ok(_) => {
                bundle.managers.clone_from(addrs);
                return Ok(());
            }
            Err(error) => problem = problem.or(Some(error)),
        }
    }
    problem.map_or(Ok(()), Err)
}
