//! The way forward: prepares the new containers, switches to them, and verifies them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::Value;
use skep_docker::import::plan::str_at_pointer;
use skep_docker::import::takeover::LABEL;
use skep_docker::import::takeover::old::{
    ServiceActivity, SourceService, SourceSwarm, has_ended, service_tasks,
};
use skep_docker::import::takeover::setup::TakeoverPlan;
use skep_docker::import::takeover::watch::{ServiceProgress, TaskMonitor};
use skep_proto::names::STANDBY_LABEL;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{HostCheck, ReplaceTask, Service, Task, TaskState};
use skep_proto::{Error, Result};

use super::{InterruptSignals, PROXY_WAIT, Takeover, timeout_error};
use crate::cli::CommandResult;
use crate::cli::node::update_spec;
use crate::ui::{Progress, Ui};

/// Interval between attempts of the command that verifies.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);

/// Progress of each service, by name.
type ServiceStatuses = BTreeMap<String, ServiceProgress>;

impl Takeover<'_> {
    /// Sets `has_started` before the first new task may start.
    pub(super) async fn switch_to_skep(
        &self,
        ui: &mut Ui,
        signals: &mut InterruptSignals,
        old: &SourceSwarm,
        setup: &TakeoverPlan<'_>,
        has_started: &mut bool,
    ) -> Result<()> {
        self.copy_secrets(ui, signals, setup, old).await?;
        let is_cold = !setup.kept_subnets.is_empty();
        let mut services = Vec::new();
        if !is_cold {
            services = self
                .create_services_and_containers(ui, signals, setup)
                .await?;
        }
        self.check_services_unchanged(setup).await?;
        signals.run_interruptible(async {}).await?;
        ui.status("Stopping tasks in the Docker Swarm");
        let paused_at = Instant::now();
        let active = setup
            .members
            .iter()
            .filter(|m| m.old.activity != ServiceActivity::Dormant);
        let pauses = active.map(|m| {
            self.docker
                .update_service(&m.old.id, |spec| m.old.record.paused_spec(spec))
        });
        join_all(pauses).await.into_iter().collect::<Result<()>>()?;
        if is_cold {
            while let Some(service) = self.running_docker_services(old, setup).await?.first() {
                self.check_switch_timeout(
                    paused_at,
                    &format!("service {} has not stopped", service.name),
                )?;
                signals.wait_for_next_poll().await?;
            }
            services = self
                .create_services_and_containers(ui, signals, setup)
                .await?;
        }
        let mut progress = ui.progress(false);
        let mut switch = CutoverState {
            setup,
            services: &services,
            watch: TaskMonitor::new(TaskState::Running, self.args.retry_for),
            paused_at,
            has_started,
        };
        let result = self
            .start_and_monitor_services(&mut progress, signals, old, &mut switch)
            .await;
        progress.finish();
        result
    }

    /// Creates the objects, and waits until the services' containers exist. Returns the services, in
    /// the order of the members.
    async fn create_services_and_containers(
        &self,
        ui: &mut Ui,
        signals: &mut InterruptSignals,
        setup: &TakeoverPlan<'_>,
    ) -> Result<Vec<Service>> {
        for (node, labels) in &setup.labels {
            ui.status(&format!("node {node}: add labels"));
            let add = update_spec(&self.client, node, |spec| {
                spec.labels.extend(labels.clone());
                Ok(())
            });
            add.await?;
        }
        for step in &setup.steps {
            signals.run_interruptible(async {}).await?;
            ui.status(&step.text);
            if let Verb::RemoveService(remove) = &step.verb {
                // Once it is removed, nobody can tell whether its containers still run.
                let service = self.client.service(&remove.service).await?;
                self.stop_and_mark_services(&[service], true).await?;
            }
            let response = self.client.write(step.verb.clone()).await?;
            ui.print_warnings(&response.warnings);
        }
        let mut services = Vec::new();
        for member in &setup.members {
            services.push(self.client.service(&member.old.name).await?);
        }
        ui.status("Preparing images and containers");
        let mut progress = ui.progress(false);
        let prepared = self
            .wait_for_prepared_tasks(&mut progress, signals, setup, &services)
            .await;
        progress.finish();
        let tasks = prepared?;
        for (member, service) in setup.members.iter().zip(&services) {
            let has_task = |id: &str| {
                tasks_for_service(&tasks, service)
                    .iter()
                    .any(|t| t.is_live() && t.node_id == id)
            };
            if let Some(node) = member.hosts.iter().find(|node| !has_task(node.id()))
                && let Some(claim) = member.old.node_local_resource()
            {
                return Err(Error::precondition(format!(
                    "service {} uses {claim} on node {}, but this swarm did not schedule any of \
                     its tasks there",
                    service.name(),
                    node.hostname()
                ))
                .hint(
                    "check the service's placement constraints against the node's labels and role",
                ));
            }
        }
        self.wait_for_networks(signals, &tasks).await?;
        Ok(services)
    }

    async fn wait_for_prepared_tasks(
        &self,
        progress: &mut Progress<'_>,
        signals: &mut InterruptSignals,
        setup: &TakeoverPlan<'_>,
        services: &[Service],
    ) -> Result<Vec<Task>> {
        let mut watch = TaskMonitor::new(TaskState::Ready, self.args.retry_for);
        let began = Instant::now();
        loop {
            let tasks = self.list_skep_tasks(services).await?;
            let mut statuses = ServiceStatuses::new();
            for (member, service) in setup.members.iter().zip(services) {
                let status = watch.check_progress(
                    member.old,
                    &tasks_for_service(&tasks, service),
                    Instant::now(),
                )?;
                statuses.insert(member.old.name.clone(), status);
            }
            show_service_statuses(progress, &statuses);
            let Some(late) = describe_first_unready_service(&statuses) else {
                return Ok(tasks);
            };
            let limit = self.args.prepare_timeout;
            if began.elapsed() >= limit {
                return Err(timeout_error(&late, limit, "--prepare-timeout"));
            }
            if !setup.kept_subnets.is_empty() {
                self.replace_tasks_in_backoff(&statuses).await;
            }
            signals.wait_for_next_poll().await?;
        }
    }

    /// Waits until the hosts of the tasks have set up their networks without a fault.
    async fn wait_for_networks(
        &self,
        signals: &mut InterruptSignals,
        tasks: &[Task],
    ) -> Result<()> {
        let began = Instant::now();
        loop {
            let hosts = self.client.check_networks().await?;
            let is_used = |host: &&HostCheck| {
                tasks
                    .iter()
                    .any(|t| t.is_live() && t.node_id == host.node_id)
            };
            let fault = hosts.iter().filter(is_used).find_map(|host| {
                Some(format!(
                    "networks on {} are not working: {}",
                    host.hostname,
                    host.report.as_ref()?.faults.first()?
                ))
            });
            match fault {
                None => return Ok(()),
                Some(fault) if began.elapsed() >= self.args.retry_for => {
                    return Err(
                        Error::precondition(fault).hint("skep network check lists all faults")
                    );
                }
                Some(_) => signals.wait_for_next_poll().await?,
            }
        }
    }

    /// Fails if a service was changed, or its data has got another host, since the takeover was planned.
    async fn check_services_unchanged(&self, setup: &TakeoverPlan<'_>) -> Result<()> {
        let now = self.docker.fetch_snapshot().await?;
        for before in setup.members.iter().map(|member| member.old) {
            let is_same = |now: &SourceService| {
                let places = |s: &SourceService| {
                    Vec::from_iter(s.record.tasks.iter().map(|t| (t.slot, t.node.clone())))
                };
                now.id == before.id
                    && now.spec == before.spec
                    && now.activity == before.activity
                    && (before.node_local_resource().is_none() || places(now) == places(before))
            };
            if !now.services.iter().any(is_same) {
                let message = format!(
                    "service {} was modified in the Docker Swarm during the takeover",
                    before.name
                );
                return Err(Error::precondition(message).hint("run the command again"));
            }
        }
        Ok(())
    }

    /// Returns the services that may still have a container in the Docker Swarm.
    async fn running_docker_services<'a>(
        &self,
        old: &SourceSwarm,
        setup: &TakeoverPlan<'a>,
    ) -> Result<Vec<&'a SourceService>> {
        let services = setup.members.iter().map(|member| member.old);
        let ids: Vec<&str> = services
            .clone()
            .map(|service| service.id.as_str())
            .collect();
        let tasks = self.docker.list_service_tasks(&ids).await?;
        // Nodes that were down from the start never report. None of them has a task with a claim.
        let may_run = |task: &Value| {
            let node = str_at_pointer(task, "/NodeID");
            !has_ended(task) && (node.is_empty() || old.is_node_up(node))
        };
        Ok(services
            .filter(|service| service_tasks(&service.id, &tasks).any(may_run))
            .collect())
    }

    fn check_switch_timeout(&self, paused_at: Instant, what: &str) -> Result<()> {
        let limit = self.args.switch_timeout;
        if paused_at.elapsed() >= limit {
            return Err(timeout_error(what, limit, "--switch-timeout"));
        }
        Ok(())
    }

    /// Replaces tasks that wait for their restart delay. One that has started meanwhile may be refused.
    async fn replace_tasks_in_backoff(&self, statuses: &ServiceStatuses) {
        for task in statuses.values().flat_map(|status| &status.retry) {
            let replace = ReplaceTask { task: task.clone() };
            let _ = self.client.write(Verb::ReplaceTask(replace)).await;
        }
    }

    /// Starts each service as soon as it may, and waits until all have run for the monitor period.
    async fn start_and_monitor_services(
        &self,
        progress: &mut Progress<'_>,
        signals: &mut InterruptSignals,
        old: &SourceSwarm,
        switch: &mut CutoverState<'_>,
    ) -> Result<()> {
        // By the label, which a job has too although it is never on standby.
        let started = switch
            .services
            .iter()
            .filter(|service| service.label(STANDBY_LABEL).is_none());
        let mut started: BTreeSet<&str> = started.map(Service::id).collect();
        let mut backends_started_at = None;
        let mut running = self.running_docker_services(old, switch.setup).await?;
        // Since when all have been there, and the number of failures until then.
        let mut stable: Option<(Instant, usize)> = None;
        let mut is_verified = self.args.verify.is_none();
        loop {
            let tasks = self.list_skep_tasks(switch.services).await?;
            let statuses = switch.update_service_statuses(&tasks, &started)?;
            show_service_statuses(progress, &statuses);
            self.replace_tasks_in_backoff(&statuses).await;

            let pairs = || {
                switch
                    .setup
                    .members
                    .iter()
                    .map(|m| m.old)
                    .zip(switch.services)
            };
            let backends = || pairs().filter(|(old, _)| !old.reads_swarm);
            if backends().all(|(_, service)| started.contains(service.id())) {
                backends_started_at.get_or_insert_with(Instant::now);
            }
            let are_there =
                backends().all(|(old, _)| statuses.get(&old.name).is_some_and(|s| s.is_there));
            let may_proxy =
                are_there || backends_started_at.is_some_and(|at| at.elapsed() >= PROXY_WAIT);
            let due = pairs().filter(|(old, service)| {
                !started.contains(service.id())
                    && (may_proxy || !old.reads_swarm)
                    && !running.iter().any(|other| old.must_wait_for(other))
            });
            let due: Vec<&Service> = due.map(|(_, service)| service).collect();
            *switch.has_started |= !due.is_empty();
            let starts = due.iter().map(|service| {
                self.update_service(service, |spec| drop(spec.labels.remove(STANDBY_LABEL)))
            });
            join_all(starts).await.into_iter().collect::<Result<()>>()?;
            started.extend(due.iter().map(|service| service.id()));

            let stopping = running
                .first()
                .map(|old| format!("service {} has not stopped in the Docker Swarm", old.name));
            if let Some(late) = stopping.or_else(|| describe_first_unready_service(&statuses)) {
                stable = None;
                self.check_switch_timeout(switch.paused_at, &late)?;
            } else if let Some((since, failures)) = stable {
                if failures != switch.watch.failure_count() {
                    stable = None;
                    self.check_switch_timeout(switch.paused_at, "tasks are still failing")?;
                } else if !is_verified {
                    self.run_verify_command(signals).await?;
                    is_verified = true;
                } else if since.elapsed() >= self.args.monitor {
                    return Ok(());
                }
            } else {
                stable = Some((Instant::now(), switch.watch.failure_count()));
                progress.set_footer(&format!(
                    "All tasks running after {:.1?}; verifying them for {:?}",
                    switch.paused_at.elapsed(),
                    self.args.monitor
                ));
            }
            signals.wait_for_next_poll().await?;
            if !running.is_empty() {
                running = self.running_docker_services(old, switch.setup).await?;
            }
        }
    }

    /// Runs the user's command until it succeeds.
    async fn run_verify_command(&self, signals: &mut InterruptSignals) -> Result<()> {
        let Some(script) = &self.args.verify else {
            return Ok(());
        };
        let mut outcome = "did not finish".to_owned();
        let attempts = async {
            loop {
                let mut command = tokio::process::Command::new("sh");
                command
                    .args(["-c", script])
                    .stdin(Stdio::null())
                    .stdout(Stdio::null());
                outcome = match command.kill_on_drop(true).status().await {
                    Ok(status) if status.success() => return,
                    Ok(status) => format!("failed ({status})"),
                    Err(error) => format!("could not be run: {error}"),
                };
                tokio::time::sleep(VERIFY_INTERVAL).await;
            }
        };
        let limit = self.args.retry_for.max(VERIFY_INTERVAL);
        let result = signals
            .run_interruptible(tokio::time::timeout(limit, attempts))
            .await?;
        result.map_err(|_| Error::precondition(format!("the --verify command {outcome}")))
    }

    /// Marks the takeover as done, and drops the constraints that kept the tasks on their hosts.
    pub(super) async fn finalize_takeover(
        &self,
        ui: &mut Ui,
        setup: &TakeoverPlan<'_>,
    ) -> CommandResult {
        for member in &setup.members {
            let commit = async {
                let service = self.client.service(&member.old.name).await?;
                self.update_service(&service, |spec| {
                    spec.labels.remove(LABEL);
                    let task = spec.task.get_or_insert_default();
                    let placement = task.placement.get_or_insert_default();
                    placement.constraints.clone_from(&member.constraints);
                })
                .await
            };
            let hint = "the services are running in this swarm; run the command again to finish the \
                 takeover";
            commit.await.map_err(|error| error.hint(hint))?;
        }
        for member in &setup.members {
            ui.write_line(&format!("service {}: taken over", member.old.name))?;
        }
        ui.status(
            "The original services remain in the Docker Swarm without tasks, so that --back can \
             restore them.",
        );
        Ok(())
    }
}

/// State of the switch.
struct CutoverState<'a> {
    setup: &'a TakeoverPlan<'a>,
    /// This swarm's services, in the order of `setup.members`. Each has the version that was
    /// prepared, so starting it fails if somebody has updated it since.
    services: &'a [Service],
    watch: TaskMonitor,
    paused_at: Instant,
    has_started: &'a mut bool,
}

impl CutoverState<'_> {
    fn update_service_statuses(
        &mut self,
        tasks: &[Task],
        started: &BTreeSet<&str>,
    ) -> Result<ServiceStatuses> {
        let mut statuses = ServiceStatuses::new();
        for (member, service) in self.setup.members.iter().zip(self.services) {
            let status = if started.contains(service.id()) {
                self.watch.check_progress(
                    member.old,
                    &tasks_for_service(tasks, service),
                    Instant::now(),
                )?
            } else {
                ServiceProgress {
                    is_there: false,
                    text: "waiting for its turn".into(),
                    retry: Vec::new(),
                }
            };
            statuses.insert(member.old.name.clone(), status);
        }
        Ok(statuses)
    }
}

fn tasks_for_service<'a>(tasks: &'a [Task], service: &Service) -> Vec<&'a Task> {
    tasks
        .iter()
        .filter(|t| t.service_id == service.id())
        .collect()
}

fn show_service_statuses(progress: &mut Progress<'_>, statuses: &ServiceStatuses) {
    let row = |(name, status): (&String, &ServiceProgress)| {
        (
            format!("service {name}"),
            format!("  {name}: {}", status.text),
        )
    };
    progress.set_rows(&statuses.iter().map(row).collect());
}

/// Describes the first service that has not reached its goal.
fn describe_first_unready_service(statuses: &ServiceStatuses) -> Option<String> {
    let (name, status) = statuses.iter().find(|(_, status)| !status.is_there)?;
    Some(format!("service {name} is not ready ({})", status.text))
}
