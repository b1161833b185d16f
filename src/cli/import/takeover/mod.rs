//! `skep import takeover`: moves running stacks from a Docker Swarm on the same hosts to this swarm.
//!
//! Invariant: a container of one swarm starts only after those of the other swarm that use the same
//! data have ended. Signals are noticed between requests only, so no write is in flight when the
//! command goes back.

mod back;
mod forward;
mod secrets;

use std::time::Duration;

use skep_client::{Client, build_service_upsert, filter_term};
use skep_docker::import::plan::str_at_pointer;
use skep_docker::import::takeover::TargetSwarm;
use skep_docker::import::takeover::old::{
    ServiceActivity, SourceService, SourceSwarm, is_running, service_tasks,
};
use skep_docker::import::takeover::setup::{
    PreflightFindings, TakeoverPlan, check_rollback, create_secret_or_config,
};
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{FileSpec, Kind, Service, ServiceSpec, Task, VolumesRequest};
use skep_proto::{Error, Result};

use super::swarm::DockerSwarmClient;
use crate::cli::service::registry::add_credentials;
use crate::cli::values::{join_pairs, parse_duration};
use crate::cli::{CommandError, CommandResult, Exit, Session};
use crate::ui::Ui;
use crate::ui::signals::Interrupts;

/// Interval at which both swarms are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Longest wait of a proxy for the services behind it. Traefik looks them up at this interval, so one
/// that started just before them would not route to them for this long.
const PROXY_WAIT: Duration = Duration::from_secs(15);

/// Move running stacks over from a Docker Swarm on the same hosts
///
/// Checks the stacks, copies their secrets, and prepares images and containers while the Docker
/// Swarm keeps serving. Then stops the old tasks, starts the new ones on the same data, and verifies
/// them. On a failure or Ctrl-C the Docker Swarm gets the stacks back. If the command is killed, run
/// it again to finish, or with --back.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Docker Engine of a manager of the Docker Swarm, such as unix:///var/run/docker.sock
    #[arg(long, value_name = "SOCKET")]
    from_docker: String,
    /// Stack or service of the Docker Swarm; name all that share a network
    #[arg(value_name = "STACK", required_unless_present = "all")]
    stacks: Vec<String>,
    /// Move all services of the Docker Swarm
    #[arg(long, conflicts_with = "stacks")]
    all: bool,
    /// Check and show what would be done, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Stop the stacks here, and let the Docker Swarm run them again
    #[arg(long, conflicts_with_all = ["verify", "with_registry_auth"])]
    back: bool,
    /// Go on although connected services stay behind, or subnets overlap
    #[arg(long)]
    force: bool,
    /// Shell command that has to succeed after the switch, such as 'curl -f https://example.com'
    #[arg(long, value_name = "COMMAND")]
    verify: Option<String>,
    /// Send the registry credentials of docker login with the services
    #[arg(long)]
    with_registry_auth: bool,
    /// Time for fetching images and creating containers
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    prepare_timeout: Duration,
    /// Time for the old tasks to stop and the new ones to become healthy
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    switch_timeout: Duration,
    /// Time for which failing tasks and a failing --verify are tried again
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_duration)]
    retry_for: Duration,
    /// Time for which the new tasks have to run without a failure
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    monitor: Duration,
}

/// Both swarms, and the settings of a takeover.
struct Takeover<'a> {
    args: &'a Args,
    client: Client,
    docker: DockerSwarmClient,
}

/// Signals that ask the command to end.
struct InterruptSignals(Interrupts);

impl InterruptSignals {
    fn install() -> std::io::Result<Self> {
        Interrupts::install().map(Self)
    }

    /// Awaits `work`, which must be safe to cancel, unless a signal has arrived or arrives meanwhile.
    async fn run_interruptible<T>(&mut self, work: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.0.recv() => {}
            done = work => return Ok(done),
        }
        Err(Error::precondition("the takeover was interrupted"))
    }

    /// Waits until the next poll is due.
    async fn wait_for_next_poll(&mut self) -> Result<()> {
        self.run_interruptible(tokio::time::sleep(POLL_INTERVAL))
            .await
    }
}

pub async fn run(args: &Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let takeover = Takeover {
        args,
        docker: DockerSwarmClient::from_socket(&args.from_docker)?,
        client: session.client().await?,
    };
    let (old, new) = tokio::try_join!(
        takeover.docker.fetch_snapshot(),
        fetch_target_swarm(&takeover.client)
    )?;
    if new.nodes.iter().any(|node| !old.node(node.id()).is_null()) {
        let error = Error::invalid(
            "--from-docker",
            format!(
                "{} points to this Skep swarm, not to a Docker Swarm",
                args.from_docker
            ),
        );
        return Err(error
            .hint("specify the Docker Engine's own socket on a Docker Swarm manager")
            .into());
    }
    let selected = old.select_services(&args.stacks)?;
    if args.back {
        takeover
            .return_services_to_docker(ui, &old, &selected)
            .await
    } else {
        takeover.migrate_services(ui, &old, &new, &selected).await
    }
}

/// Reads the objects of this swarm.
pub(super) async fn fetch_target_swarm(client: &Client) -> Result<TargetSwarm> {
    let (cluster, nodes, services, mut networks, volumes, names) = tokio::try_join!(
        client.cluster(),
        client.nodes(Vec::new()),
        client.services(Vec::new()),
        client.networks(Vec::new()),
        client.volume_records(),
        super::docker::fetch_existing_names(client),
    )?;
    networks.retain(|network| !network.removed);
    Ok(TargetSwarm {
        level: cluster.level,
        cluster: cluster.spec.unwrap_or_default(),
        nodes,
        services,
        networks,
        volumes,
        names,
    })
}

impl Takeover<'_> {
    async fn migrate_services(
        &self,
        ui: &mut Ui,
        old: &SourceSwarm,
        new: &TargetSwarm,
        selected: &[&SourceService],
    ) -> CommandResult {
        let mut setup = TakeoverPlan::new(old, new, selected)?;
        let members: Vec<&SourceService> = setup.members.iter().map(|member| member.old).collect();
        if members.is_empty() && setup.findings.refusals.is_empty() {
            ui.status("There is nothing left to take over.");
            return Ok(());
        }
        let is_resumed = members
            .iter()
            .any(|service| service.activity == ServiceActivity::Paused);
        if is_resumed {
            ui.status("Resuming an interrupted takeover.");
        }
        self.run_preflight_checks(ui, old, &mut setup).await?;
        if !self.report_findings(ui, &setup.findings) {
            ui.status(if is_resumed {
                "The takeover is incomplete; --back returns the services to the Docker Swarm."
            } else {
                "Nothing was changed."
            });
            return Err(CommandError::already_reported(Exit::Failed));
        }
        if self.args.dry_run {
            return print_plan(ui, &setup);
        }
        let mut signals = InterruptSignals::install()?;
        // The services of an earlier run may have containers, whatever their state.
        let mut has_started = members.iter().any(|s| new.service(&s.name).is_some());
        let Err(error) = self
            .switch_to_skep(ui, &mut signals, old, &setup, &mut has_started)
            .await
        else {
            return self.finalize_takeover(ui, &setup).await;
        };
        ui.error(&error);
        self.switch_back_to_docker(ui, &members, has_started)
            .await?;
        Err(CommandError::already_reported(Exit::Failed))
    }

    async fn return_services_to_docker(
        &self,
        ui: &mut Ui,
        old: &SourceSwarm,
        selected: &[&SourceService],
    ) -> CommandResult {
        if !self.report_findings(ui, &check_rollback(old, selected)) {
            ui.status("Nothing was changed.");
            return Err(CommandError::already_reported(Exit::Failed));
        }
        if self.args.dry_run {
            for service in selected
                .iter()
                .filter(|s| s.activity == ServiceActivity::Paused)
            {
                ui.write_line(&format!(
                    "service {}: stop here, then start in the Docker Swarm",
                    service.name
                ))?;
            }
            return Ok(());
        }
        // Ending halfway would leave the services running nowhere.
        let _ignored = InterruptSignals::install()?;
        self.switch_back_to_docker(ui, selected, true).await
    }

    /// Adds the findings that need further requests: writes that would be refused, and lost volumes.
    async fn run_preflight_checks(
        &self,
        ui: &mut Ui,
        old: &SourceSwarm,
        setup: &mut TakeoverPlan<'_>,
    ) -> Result<()> {
        if !setup.findings.refusals.is_empty() {
            return Ok(());
        }
        let placeholder = |name: &str| FileSpec {
            name: name.to_owned(),
            data: b"-".to_vec(),
            ..FileSpec::default()
        };
        let secrets = setup.secrets.iter();
        let mut verbs: Vec<Verb> = secrets
            .map(|s| create_secret_or_config(Kind::Secret, placeholder(&s.name)))
            .collect();
        let first_step = verbs.len();
        for step in &mut setup.steps {
            if let Verb::CreateService(create) = &mut step.verb
                && let Some(task) = create.spec.as_mut().and_then(|spec| spec.task.as_mut())
                && self.args.with_registry_auth
            {
                add_credentials(ui, task).await?;
            }
            verbs.push(match &step.verb {
                // All configs together may exceed the size of a request.
                Verb::CreateFile(create) => {
                    let name = create.spec.as_ref().map_or("", |spec| &spec.name);
                    create_secret_or_config(create.kind(), placeholder(name))
                }
                verb => verb.clone(),
            });
        }
        for (index, mut error) in self.client.validate_writes(verbs).await? {
            let step = index
                .checked_sub(first_step)
                .and_then(|i| setup.steps.get(i));
            if let Some((object, _)) = step.and_then(|step| step.text.split_once(": ")) {
                error = error.on(object);
            }
            setup.findings.refusals.push(error);
        }
        let volumes = self.client.volumes(VolumesRequest {
            filters: vec![filter_term("anonymous", "true")],
            ..VolumesRequest::default()
        });
        let volumes = volumes.await?.held;
        for member in &setup.members {
            let tasks = service_tasks(&member.old.id, &old.tasks).filter(|task| is_running(task));
            let ids: Vec<&str> = tasks
                .map(|t| str_at_pointer(t, "/Status/ContainerStatus/ContainerID"))
                .collect();
            let mut uses = volumes.iter().flat_map(|held| &held.volume.uses);
            if let Some(used) = uses.find(|used| ids.contains(&used.container_id.as_str())) {
                setup.findings.warnings.push(format!(
                    "service {} has an anonymous volume at {}, which will be lost when its \
                     container is replaced, as in any update",
                    member.old.name, used.target
                ));
            }
        }
        Ok(())
    }

    /// Prints the findings; returns whether the command may go on.
    fn report_findings(&self, ui: &mut Ui, findings: &PreflightFindings) -> bool {
        ui.print_warnings(&findings.warnings);
        for risk in &findings.risks {
            if self.args.force {
                ui.warning(&risk.message)
            } else {
                ui.error(risk)
            }
        }
        findings.refusals.iter().for_each(|error| ui.error(error));
        let is_risky = !findings.risks.is_empty() && !self.args.force;
        if is_risky && findings.refusals.is_empty() {
            ui.hint("use --force to continue anyway");
        }
        !is_risky && findings.refusals.is_empty()
    }

    /// Lists the tasks of these services of this swarm.
    async fn list_skep_tasks(&self, services: &[Service]) -> Result<Vec<Task>> {
        if services.is_empty() {
            return Ok(Vec::new());
        }
        self.client
            .tasks(
                services
                    .iter()
                    .map(|s| filter_term("service", s.id()))
                    .collect(),
            )
            .await
    }

    /// Changes the spec of a service of this swarm, unless somebody has changed it since it was read.
    async fn update_service(
        &self,
        service: &Service,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> Result<()> {
        let mut spec = service.spec.clone().unwrap_or_default();
        edit(&mut spec);
        let verb = build_service_upsert(spec, Some(service));
        self.client.write(verb).await.map(drop)
    }
}

fn timeout_error(what: &str, limit: Duration, flag: &str) -> Error {
    Error::timeout(format!("{what} after {limit:?}"))
        .hint(format!("increase {flag} to allow more time"))
}

fn print_plan(ui: &mut Ui, setup: &TakeoverPlan<'_>) -> CommandResult {
    for (node, labels) in &setup.labels {
        let labels = join_pairs(labels, ", ");
        ui.write_line(&format!("node {node}: add labels {labels}"))?;
    }
    for secret in &setup.secrets {
        ui.write_line(&format!("secret {}: copy", secret.name))?;
    }
    for step in &setup.steps {
        ui.write_line(&step.text)?;
    }
    for member in setup
        .members
        .iter()
        .filter(|m| m.old.activity != ServiceActivity::Dormant)
    {
        let hosts: Vec<&str> = member.hosts.iter().map(|node| node.hostname()).collect();
        let place = if hosts.is_empty() {
            "here".to_owned()
        } else {
            format!("on {}", hosts.join(", "))
        };
        ui.write_line(&format!(
            "service {}: stop in the Docker Swarm, start {place}",
            member.old.name
        ))?;
    }
    Ok(())
}
