//! Takes the hosts from their first check to ready nodes.
//!
//! Invariant: every step follows from what the hosts say now, so a run that was cut short is
//! completed by the next. A node of a swarm keeps its version and its role.

use std::collections::BTreeMap;
use std::env::consts::{ARCH, OS};
use std::time::Duration;

use skep_proto::names::Words;
use skep_proto::v1::Role;
use skep_proto::{Error, Result};
use tokio::time::Instant;

use super::Args;
use super::facts::{Facts, Info, Roster, State, parse_json};
use super::fleet::Fleet;
use super::plan::{self, Goal, KnownContext};
use super::software::choose_software;

/// Time for all nodes to become ready after the last has joined.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const READY_POLL: Duration = Duration::from_secs(1);

/// A swarm that answers.
#[derive(Debug)]
pub(super) struct Swarm {
    pub cluster_id: String,
    /// Name for its context.
    pub context: String,
    pub roster: Roster,
    /// Destination of the manager that answered.
    pub manager: String,
    /// Destinations of all listed managers.
    pub listed_managers: Vec<String>,
    pub warnings: Vec<String>,
}

/// Sets up the swarm. The errors of single hosts go to `fleet`.
pub(super) async fn set_up(
    args: &Args,
    fleet: &Fleet<'_>,
    contexts: &[KnownContext],
) -> Result<Swarm> {
    let mut setup = Setup {
        args,
        fleet,
        contexts,
        hosts: BTreeMap::new(),
    };
    let facts = setup.check_hosts().await;
    setup.choose_swarm()?;
    setup.install(&facts).await;
    // A new daemon may have found the data of an earlier one, and be a node again.
    let goal = setup.choose_swarm()?;
    if goal.cluster_id.is_none() {
        setup.create_swarm().await?;
    }
    let (manager, roster) = setup.find_manager().await?;
    setup.join_hosts(manager, &roster).await;
    let roster = setup.await_nodes(manager).await?;
    let managers = setup.select(|info| info.swarm.is_manager).into_iter();
    Ok(Swarm {
        cluster_id: setup.info(manager).swarm.cluster_id,
        context: goal.context,
        roster,
        manager: fleet.name(manager).to_owned(),
        listed_managers: managers.map(|host| fleet.name(host).to_owned()).collect(),
        warnings: setup.list_other_versions(manager),
    })
}

struct Setup<'a, 'ui> {
    args: &'a Args,
    fleet: &'a Fleet<'ui>,
    contexts: &'a [KnownContext],
    /// Latest info of every host that has answered, even if it has failed since.
    hosts: BTreeMap<usize, Info>,
}

impl Setup<'_, '_> {
    async fn call(&self, host: usize, words: &[&str]) -> Result<String> {
        self.args.ssh.call(self.fleet.name(host), words).await
    }

    fn info(&self, host: usize) -> Info {
        self.hosts.get(&host).cloned().unwrap_or_default()
    }

    /// Returns the usable hosts whose info matches.
    fn select(&self, matches: impl Fn(&Info) -> bool) -> Vec<usize> {
        let mut hosts = self.fleet.usable();
        hosts.retain(|host| self.hosts.get(host).is_some_and(&matches));
        hosts
    }

    fn advertise_addr(&self) -> &str {
        self.args.advertise_addr.as_deref().unwrap_or_default()
    }

    async fn check_hosts(&mut self) -> BTreeMap<usize, Facts> {
        let fleet = self.fleet;
        let check = async |host| self.check_host(host).await;
        let all = fleet.run_on_each(fleet.usable(), check).await;
        let mut first_names = BTreeMap::new();
        for (&host, facts) in &all {
            let first = *first_names.entry(&facts.identity).or_insert(host);
            if first != host {
                let message = format!("the host is already listed as {}", fleet.name(first));
                fleet.record::<()>(host, Err(Error::precondition(message)));
            }
            self.hosts.insert(host, facts.info.clone());
        }
        all
    }

    async fn check_host(&self, host: usize) -> Result<Facts> {
        self.fleet.show(host, "checking");
        let mut facts = Facts::parse(&self.call(host, &["probe"]).await?)?;
        if facts.system != "Linux" {
            let message = format!("the host runs {}, but nodes require Linux", facts.system);
            return Err(Error::unsupported(message));
        }
        // Only a running daemon can tell which swarm its host is in.
        let info = &facts.info;
        let is_unknown = info.server_version.is_empty() || info.swarm.state == State::Pending;
        if facts.has("skep") && is_unknown {
            self.fleet.show(host, "starting the daemon");
            facts.info = parse_json(&self.call(host, &["start"]).await?)?;
        }
        Ok(facts)
    }

    /// Chooses the swarm, and fails the hosts that cannot be part of it.
    fn choose_swarm(&self) -> Result<Goal> {
        if self.fleet.usable().is_empty() {
            return Err(no_host_left());
        }
        let (listed, name) = (self.args.hosts.len(), self.args.name.as_deref());
        let goal = plan::choose_swarm(&self.hosts, listed, self.contexts, name);
        for host in self.fleet.usable() {
            let info = self.info(host);
            // Without a goal, a host's own problem is still worth telling.
            let own = Some(info.swarm.cluster_id.clone());
            let swarm = goal.as_ref().map_or(own, |goal| goal.cluster_id.clone());
            let checked = plan::check_membership(&info, swarm.as_deref());
            self.fleet.record(host, checked);
        }
        let goal = goal?;
        if goal.cluster_id.is_some() && self.select(|info| info.swarm.is_manager).is_empty() {
            let message = "cannot reach the swarm: none of the available hosts is a manager";
            return Err(Error::unavailable(message).hint("add a running manager to the host list"));
        }
        Ok(goal)
    }

    async fn install(&mut self, facts: &BTreeMap<usize, Facts>) {
        let (args, fleet) = (self.args, self.fleet);
        let manager = self.select(|info| info.swarm.is_manager).first().copied();
        let version = manager.map(|host| self.info(host).server_version);
        let version = version.unwrap_or_default();
        let install = async |host| {
            let Some(facts) = facts.get(&host) else {
                return Ok(Info::default());
            };
            let Some(software) = choose_software(facts, &args.package, (OS, ARCH))? else {
                return Ok(facts.info.clone());
            };
            fleet.show(host, "installing");
            let name = fleet.name(host);
            let info = software.install(&args.ssh, name, &version).await?;
            fleet.show(host, &format!("installed Skep {}", info.server_version));
            Ok(info)
        };
        let installed = fleet.run_on_each(fleet.usable(), install).await;
        self.hosts.extend(installed);
    }

    /// Creates the swarm on the first host that can.
    async fn create_swarm(&mut self) -> Result<()> {
        let pools = self.args.default_addr_pool.iter();
        let pools = Vec::from_iter(pools.map(|pool| format!("--default-addr-pool={pool}")));
        for host in self.fleet.usable() {
            let info = self.info(host);
            let checked = plan::check_newcomer(&info, &info.server_version);
            if self.fleet.record(host, checked).is_none() {
                continue;
            }
            self.fleet.show(host, "creating the swarm");
            let mut words = vec!["init", self.advertise_addr()];
            words.extend(pools.iter().map(String::as_str));
            let created = self.call(host, &words).await;
            let created = created.and_then(|text| parse_json(&text));
            if let Some(info) = self.fleet.record(host, created) {
                self.hosts.insert(host, info);
                return Ok(());
            }
            let after = self.call(host, &["info"]).await;
            let after = after.and_then(|text| parse_json::<Info>(&text));
            if !after.is_ok_and(|info| info.swarm.state == State::Inactive) {
                let name = self.fleet.name(host);
                let message = format!("cannot tell whether {name} has created the swarm");
                return Err(Error::unavailable(message).hint("run the command again"));
            }
        }
        Err(no_host_left())
    }

    async fn fetch_roster(&self, manager: usize) -> Result<Roster> {
        Roster::parse(&self.call(manager, &["nodes"]).await?)
    }

    /// Returns the first manager that can list the nodes.
    async fn find_manager(&self) -> Result<(usize, Roster)> {
        for host in self.select(|info| info.swarm.is_manager) {
            if let Some(roster) = self.fleet.record(host, self.fetch_roster(host).await) {
                return Ok((host, roster));
            }
        }
        Err(
            Error::unavailable("cannot reach the swarm: none of the listed managers responds")
                .hint("a majority of the swarm's managers must be running"),
        )
    }

    async fn join_hosts(&mut self, manager: usize, roster: &Roster) {
        let (args, fleet) = (self.args, self.fleet);
        let version = self.info(manager).server_version;
        let mut newcomers = self.select(|info| info.swarm.state == State::Inactive);
        newcomers.retain(|&host| {
            let checked = plan::check_newcomer(&self.info(host), &version);
            fleet.record(host, checked).is_some()
        });
        let (listed, wanted) = (args.hosts.len(), args.managers.map(usize::from));
        let roles = plan::assign_roles(&newcomers, listed, roster.managers.len(), wanted);
        for role in [Role::Manager, Role::Worker] {
            let hosts = roles.iter().filter(|(_, given)| *given == role);
            let hosts: Vec<usize> = hosts.map(|(host, _)| *host).collect();
            if hosts.is_empty() {
                continue;
            }
            let token = self.call(manager, &["token", role.word()]).await;
            // Managers join one at a time, because each changes the quorum.
            let at_once = if role == Role::Manager { 1 } else { listed };
            for batch in hosts.chunks(at_once) {
                let join = async |host| self.join_host(host, role, &token, roster).await;
                let joined = fleet.run_on_each(batch.iter().copied(), join).await;
                self.hosts.extend(joined);
            }
        }
    }

    async fn join_host(
        &self,
        host: usize,
        role: Role,
        token: &Result<String>,
        roster: &Roster,
    ) -> Result<Info> {
        let token = token.as_deref().map(str::trim).map_err(|error| {
            Error::unavailable(format!("failed to get a join token: {error}")).hint(&error.hint)
        })?;
        let text = format!("joining as a {}", role.word());
        self.fleet.show(host, &text);
        let mut words = vec!["join", self.advertise_addr(), token];
        words.extend(roster.managers.iter().map(String::as_str));
        let output = self.call(host, &words).await.map_err(|error| {
            Error::new(error.code(), format!("failed to join: {error}")).hint(error.hint)
        })?;
        let mut info: Info = parse_json(&output)?;
        // Makes the wait for the node include its manager, which may still be starting.
        info.swarm.is_manager |= role == Role::Manager;
        Ok(info)
    }

    /// Waits until the managers see every usable host ready, and fails those that are not.
    async fn await_nodes(&self, manager: usize) -> Result<Roster> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let roster = self.fetch_roster(manager).await.map_err(|error| {
                let name = self.fleet.name(manager);
                Error::unavailable(format!("{name}: failed to list the nodes: {error}"))
                    .hint(error.hint)
            })?;
            let mut is_waiting = false;
            for host in self.fleet.usable() {
                let text = match plan::find_ready_node(&roster, &self.info(host)) {
                    Ok(node) if node.manager_status.is_empty() => {
                        format!("ready: worker {}", node.hostname)
                    }
                    Ok(node) => format!("ready: manager {}", node.hostname),
                    Err(error) if error.is_retryable() && Instant::now() < deadline => {
                        is_waiting = true;
                        format!("waiting: {error}")
                    }
                    Err(error) => {
                        self.fleet.record::<()>(host, Err(error));
                        continue;
                    }
                };
                self.fleet.show(host, &text);
            }
            if !is_waiting {
                return Ok(roster);
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }

    /// Returns a warning for each node whose version differs from that of `manager`.
    fn list_other_versions(&self, manager: usize) -> Vec<String> {
        let version = self.info(manager).server_version;
        let describe = |host| {
            format!(
                "{} runs Skep {}, but {} runs {version}; see skep swarm upgrade",
                self.fleet.name(host),
                self.info(host).server_version,
                self.fleet.name(manager)
            )
        };
        let others = self.select(|info| info.server_version != version);
        others.into_iter().map(describe).collect()
    }
}

fn no_host_left() -> Error {
    Error::precondition("cannot set up a swarm: every host has failed")
}
