//! Takes the hosts from their first check to ready nodes.
//!
//! Invariant: every step follows from what the hosts say now, so a run that was cut short is
//! completed by the next. A node of a swarm keeps its version and its role.

use std::collections::BTreeMap;
use std::env::consts::{ARCH, OS};
use std::time::Duration;

use skep_proto::names::NamedEnum;
use skep_proto::v1::Role;
use skep_proto::{Error, Result};
use tokio::time::Instant;

use super::Args;
use super::facts::{HostFacts, Info, LocalNodeState, SwarmMembers, parse_json};
use super::host_tracker::HostTracker;
use super::plan::{self, SavedContext, SetupTarget};
use super::software::choose_install_source;

/// Time for all nodes to become ready after the last has joined.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const READY_POLL: Duration = Duration::from_secs(1);

/// A swarm that answers.
#[derive(Debug)]
pub(super) struct ProvisionedSwarm {
    pub cluster_id: String,
    /// Name for its context.
    pub context: String,
    pub roster: SwarmMembers,
    /// Destination of the manager that answered.
    pub manager: String,
    /// Destinations of all listed managers.
    pub listed_managers: Vec<String>,
    pub warnings: Vec<String>,
}

/// Sets up the swarm. The errors of single hosts go to `fleet`.
pub(super) async fn set_up_swarm(
    args: &Args,
    fleet: &HostTracker<'_>,
    contexts: &[SavedContext],
) -> Result<ProvisionedSwarm> {
    let mut setup = Setup {
        args,
        fleet,
        contexts,
        hosts: BTreeMap::new(),
    };
    let facts = setup.check_hosts().await;
    setup.choose_swarm()?;
    setup.install_on_hosts(&facts).await;
    // A new daemon may have found the data of an earlier one, and be a node again.
    let goal = setup.choose_swarm()?;
    if goal.cluster_id.is_none() {
        setup.create_swarm().await?;
    }
    let (manager, roster) = setup.find_responding_manager().await?;
    setup.join_hosts(manager, &roster).await;
    let roster = setup.wait_for_ready_nodes(manager).await?;
    let managers = setup.filter_hosts(|info| info.swarm.is_manager).into_iter();
    Ok(ProvisionedSwarm {
        cluster_id: setup.daemon_info(manager).swarm.cluster_id,
        context: goal.context,
        roster,
        manager: fleet.host_name(manager).to_owned(),
        listed_managers: managers
            .map(|host| fleet.host_name(host).to_owned())
            .collect(),
        warnings: setup.version_mismatch_warnings(manager),
    })
}

struct Setup<'a, 'ui> {
    args: &'a Args,
    fleet: &'a HostTracker<'ui>,
    contexts: &'a [SavedContext],
    /// Latest info of every host that has answered, even if it has failed since.
    hosts: BTreeMap<usize, Info>,
}

impl Setup<'_, '_> {
    async fn run_on_host(&self, host: usize, words: &[&str]) -> Result<String> {
        self.args
            .ssh
            .call_script_function(self.fleet.host_name(host), words)
            .await
    }

    fn daemon_info(&self, host: usize) -> Info {
        self.hosts.get(&host).cloned().unwrap_or_default()
    }

    /// Returns the usable hosts whose info matches.
    fn filter_hosts(&self, matches: impl Fn(&Info) -> bool) -> Vec<usize> {
        let mut hosts = self.fleet.usable_hosts();
        hosts.retain(|host| self.hosts.get(host).is_some_and(&matches));
        hosts
    }

    fn advertise_addr(&self) -> &str {
        self.args.advertise_addr.as_deref().unwrap_or_default()
    }

    async fn check_hosts(&mut self) -> BTreeMap<usize, HostFacts> {
        let fleet = self.fleet;
        let check = async |host| self.check_host(host).await;
        let all = fleet.run_on_hosts(fleet.usable_hosts(), check).await;
        let mut first_names = BTreeMap::new();
        for (&host, facts) in &all {
            let first = *first_names.entry(&facts.identity).or_insert(host);
            if first != host {
                let message = format!("the host is already listed as {}", fleet.host_name(first));
                fleet.record_result::<()>(host, Err(Error::precondition(message)));
            }
            self.hosts.insert(host, facts.info.clone());
        }
        all
    }

    async fn check_host(&self, host: usize) -> Result<HostFacts> {
        self.fleet.set_status(host, "checking");
        let mut facts = HostFacts::parse(&self.run_on_host(host, &["probe"]).await?)?;
        if facts.system != "Linux" {
            let message = format!("the host runs {}, but nodes require Linux", facts.system);
            return Err(Error::unsupported(message));
        }
        // Only a running daemon can tell which swarm its host is in.
        let info = &facts.info;
        let is_unknown =
            info.server_version.is_empty() || info.swarm.state == LocalNodeState::Pending;
        if facts.has_program("skep") && is_unknown {
            self.fleet.set_status(host, "starting the daemon");
            facts.info = parse_json(&self.run_on_host(host, &["start"]).await?)?;
        }
        Ok(facts)
    }

    /// Chooses the swarm, and fails the hosts that cannot be part of it.
    fn choose_swarm(&self) -> Result<SetupTarget> {
        if self.fleet.usable_hosts().is_empty() {
            return Err(all_hosts_failed_error());
        }
        let (listed, name) = (self.args.hosts.len(), self.args.name.as_deref());
        let goal = plan::choose_swarm(&self.hosts, listed, self.contexts, name);
        for host in self.fleet.usable_hosts() {
            let info = self.daemon_info(host);
            // Without a goal, a host's own problem is still worth telling.
            let own = Some(info.swarm.cluster_id.clone());
            let swarm = goal.as_ref().map_or(own, |goal| goal.cluster_id.clone());
            let checked = plan::check_active_or_unjoined(&info, swarm.as_deref());
            self.fleet.record_result(host, checked);
        }
        let goal = goal?;
        if goal.cluster_id.is_some() && self.filter_hosts(|info| info.swarm.is_manager).is_empty() {
            let message = "cannot reach the swarm: none of the available hosts is a manager";
            return Err(Error::unavailable(message).hint("add a running manager to the host list"));
        }
        Ok(goal)
    }

    async fn install_on_hosts(&mut self, facts: &BTreeMap<usize, HostFacts>) {
        let (args, fleet) = (self.args, self.fleet);
        let manager = self
            .filter_hosts(|info| info.swarm.is_manager)
            .first()
            .copied();
        let version = manager.map(|host| self.daemon_info(host).server_version);
        let version = version.unwrap_or_default();
        let install = async |host| {
            let Some(facts) = facts.get(&host) else {
                return Ok(Info::default());
            };
            let Some(software) = choose_install_source(facts, &args.package, (OS, ARCH))? else {
                return Ok(facts.info.clone());
            };
            fleet.set_status(host, "installing");
            let name = fleet.host_name(host);
            let info = software.install(&args.ssh, name, &version).await?;
            fleet.set_status(host, &format!("installed Skep {}", info.server_version));
            Ok(info)
        };
        let installed = fleet.run_on_hosts(fleet.usable_hosts(), install).await;
        self.hosts.extend(installed);
    }

    /// Creates the swarm on the first host that can.
    async fn create_swarm(&mut self) -> Result<()> {
        let pools = self.args.default_addr_pool.iter();
        let pools = Vec::from_iter(pools.map(|pool| format!("--default-addr-pool={pool}")));
        for host in self.fleet.usable_hosts() {
            let info = self.daemon_info(host);
            let checked = plan::check_host_can_join(&info, &info.server_version);
            if self.fleet.record_result(host, checked).is_none() {
                continue;
            }
            self.fleet.set_status(host, "creating the swarm");
            let mut words = vec!["init", self.advertise_addr()];
            words.extend(pools.iter().map(String::as_str));
            let created = self.run_on_host(host, &words).await;
            let created = created.and_then(|text| parse_json(&text));
            if let Some(info) = self.fleet.record_result(host, created) {
                self.hosts.insert(host, info);
                return Ok(());
            }
            let after = self.run_on_host(host, &["info"]).await;
            let after = after.and_then(|text| parse_json::<Info>(&text));
            if !after.is_ok_and(|info| info.swarm.state == LocalNodeState::Inactive) {
                let name = self.fleet.host_name(host);
                let message = format!("cannot tell whether {name} has created the swarm");
                return Err(Error::unavailable(message).hint("run the command again"));
            }
        }
        Err(all_hosts_failed_error())
    }

    async fn fetch_members(&self, manager: usize) -> Result<SwarmMembers> {
        SwarmMembers::parse(&self.run_on_host(manager, &["nodes"]).await?)
    }

    /// Returns the first manager that can list the nodes.
    async fn find_responding_manager(&self) -> Result<(usize, SwarmMembers)> {
        for host in self.filter_hosts(|info| info.swarm.is_manager) {
            if let Some(roster) = self
                .fleet
                .record_result(host, self.fetch_members(host).await)
            {
                return Ok((host, roster));
            }
        }
        Err(
            Error::unavailable("cannot reach the swarm: none of the listed managers responds")
                .hint("a majority of the swarm's managers must be running"),
        )
    }

    async fn join_hosts(&mut self, manager: usize, roster: &SwarmMembers) {
        let (args, fleet) = (self.args, self.fleet);
        let version = self.daemon_info(manager).server_version;
        let mut newcomers = self.filter_hosts(|info| info.swarm.state == LocalNodeState::Inactive);
        newcomers.retain(|&host| {
            let checked = plan::check_host_can_join(&self.daemon_info(host), &version);
            fleet.record_result(host, checked).is_some()
        });
        let (listed, wanted) = (args.hosts.len(), args.managers.map(usize::from));
        let roles = plan::assign_roles(&newcomers, listed, roster.managers.len(), wanted);
        for role in [Role::Manager, Role::Worker] {
            let hosts = roles.iter().filter(|(_, given)| *given == role);
            let hosts: Vec<usize> = hosts.map(|(host, _)| *host).collect();
            if hosts.is_empty() {
                continue;
            }
            let token = self.run_on_host(manager, &["token", role.word()]).await;
            // Managers join one at a time, because each changes the quorum.
            let at_once = if role == Role::Manager { 1 } else { listed };
            for batch in hosts.chunks(at_once) {
                let join = async |host| self.join_host(host, role, &token, roster).await;
                let joined = fleet.run_on_hosts(batch.iter().copied(), join).await;
                self.hosts.extend(joined);
            }
        }
    }

    async fn join_host(
        &self,
        host: usize,
        role: Role,
        token: &Result<String>,
        roster: &SwarmMembers,
    ) -> Result<Info> {
        let token = token.as_deref().map(str::trim).map_err(|error| {
            Error::unavailable(format!("failed to get a join token: {error}")).hint(&error.hint)
        })?;
        let text = format!("joining as a {}", role.word());
        self.fleet.set_status(host, &text);
        let mut words = vec!["join", self.advertise_addr(), token];
        words.extend(roster.managers.iter().map(String::as_str));
        let output = self.run_on_host(host, &words).await.map_err(|error| {
            Error::new(error.code(), format!("failed to join: {error}")).hint(error.hint)
        })?;
        let mut info: Info = parse_json(&output)?;
        // Makes the wait for the node include its manager, which may still be starting.
        info.swarm.is_manager |= role == Role::Manager;
        Ok(info)
    }

    /// Waits until the managers see every usable host ready, and fails those that are not.
    async fn wait_for_ready_nodes(&self, manager: usize) -> Result<SwarmMembers> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let roster = self.fetch_members(manager).await.map_err(|error| {
                let name = self.fleet.host_name(manager);
                Error::unavailable(format!("{name}: failed to list the nodes: {error}"))
                    .hint(error.hint)
            })?;
            let mut is_waiting = false;
            for host in self.fleet.usable_hosts() {
                let text = match plan::find_ready_node(&roster, &self.daemon_info(host)) {
                    Ok(node) if node.manager_status.is_empty() => {
                        format!("ready: worker {}", node.hostname)
                    }
                    Ok(node) => format!("ready: manager {}", node.hostname),
                    Err(error) if error.is_retryable() && Instant::now() < deadline => {
                        is_waiting = true;
                        format!("waiting: {error}")
                    }
                    Err(error) => {
                        self.fleet.record_result::<()>(host, Err(error));
                        continue;
                    }
                };
                self.fleet.set_status(host, &text);
            }
            if !is_waiting {
                return Ok(roster);
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }

    /// Returns a warning for each node whose version differs from that of `manager`.
    fn version_mismatch_warnings(&self, manager: usize) -> Vec<String> {
        let version = self.daemon_info(manager).server_version;
        let describe = |host| {
            format!(
                "{} runs Skep {}, but {} runs {version}; see skep swarm upgrade",
                self.fleet.host_name(host),
                self.daemon_info(host).server_version,
                self.fleet.host_name(manager)
            )
        };
        let others = self.filter_hosts(|info| info.server_version != version);
        others.into_iter().map(describe).collect()
    }
}

fn all_hosts_failed_error() -> Error {
    Error::precondition("cannot set up a swarm: every host has failed")
}
