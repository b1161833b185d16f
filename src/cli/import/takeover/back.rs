//! The way back: stops the services in this swarm, then lets the Docker Swarm run them again.

use std::time::Instant;

use futures_util::future::join_all;
use serde_json::Value;
use skep_docker::import::plan::{ExistingNames, str_at_pointer};
use skep_docker::import::takeover::old::{
    ServiceActivity, SourceService, SourceSwarm, has_ended, is_running, should_run,
};
use skep_docker::import::takeover::pause::replica_count;
use skep_docker::import::takeover::setup::{convert_services, networks_with_custom_subnets};
use skep_docker::import::takeover::{LABEL, TargetSwarm, is_takeover_pending};
use skep_docker::import::volumes::node_on_same_host;
use skep_proto::names::STANDBY_LABEL;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Service, SetStopped, VolumeKind};
use skep_proto::{Code, Error, Result};

use super::{POLL_INTERVAL, PROXY_WAIT, Takeover, fetch_target_swarm};
use crate::cli::stack::apply::{build_remove_network_request, build_remove_service_request};
use crate::cli::{CommandError, CommandResult, Exit, exit_if_failed};
use crate::ui::Ui;

const UNFINISHED: &str =
    "the switch back to the Docker Swarm is incomplete: run the command again with --back";

fn with_retry_hint(error: Error) -> Error {
    error.hint(UNFINISHED)
}

impl Takeover<'_> {
    /// Returns these services to the Docker Swarm. `has_started`: a task of this swarm may have run.
    pub(super) async fn switch_back_to_docker(
        &self,
        ui: &mut Ui,
        services: &[&SourceService],
        has_started: bool,
    ) -> CommandResult {
        // Nothing is stopped here unless the Docker Swarm answers.
        let old = self
            .docker
            .fetch_snapshot()
            .await
            .map_err(with_retry_hint)?;
        let current = old
            .services
            .iter()
            .filter(|now| services.iter().any(|s| s.id == now.id));
        let mut current: Vec<SourceService> = current.cloned().collect();
        let is_paused = |service: &SourceService| service.activity == ServiceActivity::Paused;
        let any_paused = current.iter().any(is_paused);
        if any_paused {
            ui.status("Switching back to the Docker Swarm");
        }
        match self
            .stop_skep_services(ui, &old, &mut current, has_started)
            .await
        {
            Ok(()) => {}
            Err(error) if has_started => {
                ui.error(&error);
                ui.hint(UNFINISHED);
                return Err(CommandError::already_reported(Exit::Failed));
            }
            Err(error) => ui.warning(&format!("the Skep services remain on standby: {error}")),
        }
        if !any_paused {
            ui.status("The Docker Swarm's services are unchanged.");
            return Ok(());
        }
        current.retain(is_paused);
        let (proxies, backends): (Vec<_>, Vec<_>) = current.iter().partition(|s| s.reads_swarm);
        let (done, awaited) = tokio::sync::oneshot::channel();
        let backends = async {
            let results =
                join_all(backends.iter().map(|s| self.resume_docker_service(&old, s))).await;
            let _ = done.send(());
            results
        };
        let proxies = async {
            let _ = tokio::time::timeout(PROXY_WAIT, awaited).await;
            join_all(proxies.iter().map(|s| self.resume_docker_service(&old, s))).await
        };
        let (backends, proxies) = tokio::join!(backends, proxies);
        let errors: Vec<Error> = backends
            .into_iter()
            .chain(proxies)
            .filter_map(Result::err)
            .collect();
        errors.iter().for_each(|error| ui.error(error));
        exit_if_failed(!errors.is_empty())?;
        ui.status("The services are running in the Docker Swarm again.");
        Ok(())
    }

    /// Stops the services in this swarm, and updates their records with volumes that have moved.
    async fn stop_skep_services(
        &self,
        ui: &mut Ui,
        old: &SourceSwarm,
        services: &mut [SourceService],
        has_started: bool,
    ) -> Result<()> {
        let new = fetch_target_swarm(&self.client).await?;
        let mut own = Vec::new();
        for service in services.iter_mut() {
            let Some(found) = new.service(&service.name) else {
                continue;
            };
            let is_idle = found.is_stopped()
                || (found.replicas() == 0 && !found.is_global() && !found.is_job());
            if service.activity == ServiceActivity::Paused {
                self.record_volume_hosts(old, &new, found, service).await?;
            } else if !is_takeover_pending(found) && !is_idle {
                ui.warning(&format!(
                    "service {} was not switched back: no takeover has paused it in the Docker \
                     Swarm",
                    service.name
                ));
                continue;
            }
            own.push(found.clone());
        }
        self.stop_and_mark_services(&own, has_started).await?;
        let all: Vec<&SourceService> = services.iter().collect();
        let kept =
            networks_with_custom_subnets(&convert_services(old, &all, &ExistingNames::default()));
        if kept.is_empty() {
            return Ok(());
        }
        // The engines need these subnets for Docker's networks again.
        let services = own.iter().map(build_remove_service_request);
        let networks = new.networks.iter();
        let networks = networks.filter(|n| kept.iter().any(|name| name == n.name()));
        for verb in services.chain(networks.map(build_remove_network_request)) {
            if let Err(error) = self.client.write(verb).await {
                ui.warning(&error.to_string());
            }
        }
        Ok(())
    }

    /// Records the hosts on which the service's volumes are now.
    async fn record_volume_hosts(
        &self,
        old: &SourceSwarm,
        new: &TargetSwarm,
        own: &Service,
        service: &mut SourceService,
    ) -> Result<()> {
        let tasks = self.list_skep_tasks(std::slice::from_ref(own)).await?;
        for volume in new
            .volumes
            .iter()
            .filter(|v| v.kind() == VolumeKind::Single)
        {
            let users = tasks
                .iter()
                .filter(|t| t.slot != 0 && t.volumes.contains(&volume.name));
            let slots: Vec<u64> = users.map(|task| task.slot).collect();
            let (Some(copy), false) = (volume.current_copy(), slots.is_empty()) else {
                continue;
            };
            let name = &volume.name;
            if volume.active_move().is_some() {
                return Err(Error::precondition(format!("volume {name} is being moved"))
                    .hint("wait for the move to finish"));
            }
            let is_holder = |node: &&Value| {
                old.is_node_up(str_at_pointer(node, "/ID"))
                    && node_on_same_host(node, &new.nodes).is_some_and(|n| n.id() == copy.node_id)
            };
            let Some(node) = old.objects.nodes.iter().find(is_holder) else {
                let message = format!(
                    "volume {name} is on host {}, which is not a ready node in the Docker Swarm",
                    copy.hostname
                );
                return Err(Error::precondition(message).hint(format!(
                    "move the volume to a ready node: skep volume move {name} NODE"
                )));
            };
            let is_alone = service.record.tasks.len() == 1;
            for task in &mut service.record.tasks {
                if is_alone || slots.contains(&task.slot) {
                    str_at_pointer(node, "/ID").clone_into(&mut task.node);
                }
            }
        }
        Ok(())
    }

    /// Stops services of this swarm and puts them on standby, so that only a takeover starts them again.
    /// With `wait`, returns when their containers have ended.
    pub(super) async fn stop_and_mark_services(
        &self,
        services: &[Service],
        wait: bool,
    ) -> Result<()> {
        for service in services {
            let mut service = service.clone();
            let began = Instant::now();
            loop {
                let mark = self.update_service(&service, |spec| {
                    spec.labels.insert(LABEL.into(), "pending".into());
                    spec.labels.insert(STANDBY_LABEL.into(), "true".into());
                });
                match mark.await {
                    Err(error)
                        if error.code() == Code::OutOfSequence
                            && began.elapsed() < self.client.timeout() =>
                    {
                        service = self.client.service(service.id()).await?;
                    }
                    result => break result?,
                }
            }
            let stop = SetStopped {
                service: service.id().to_owned(),
                stopped: true,
            };
            self.client.write(Verb::SetStopped(stop)).await?;
        }
        let began = Instant::now();
        loop {
            let tasks = if wait {
                self.list_skep_tasks(services).await?
            } else {
                Vec::new()
            };
            let Some(task) = tasks
                .iter()
                .find(|task| task.is_placed() && !task.is_terminal())
            else {
                return Ok(());
            };
            if began.elapsed() >= self.args.switch_timeout {
                let message = format!(
                    "task {} has not stopped, and may still use its data",
                    task.short_name()
                );
                let hint = format!(
                    "find the task's node with skep service ps {}; if that node is permanently \
                     down, remove it with skep node rm --force",
                    task.service_name
                );
                return Err(Error::timeout(message).hint(hint));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts a paused service of the Docker Swarm on the hosts that it needs, and restores its spec.
    async fn resume_docker_service(
        &self,
        old: &SourceSwarm,
        service: &SourceService,
    ) -> Result<()> {
        let (id, record) = (&service.id, &service.record);
        let began = Instant::now();
        let until = async |what: &str, is_done: &dyn Fn(&[Value]) -> bool| loop {
            let tasks = self
                .docker
                .list_service_tasks(&[id])
                .await
                .map_err(with_retry_hint)?;
            if is_done(&tasks) {
                return Ok(tasks);
            }
            if began.elapsed() >= self.args.switch_timeout {
                let errors = tasks.iter().map(|task| str_at_pointer(task, "/Status/Err"));
                let error = errors.max().filter(|error| !error.is_empty());
                let why = error.map(|error| format!(" ({error})")).unwrap_or_default();
                let what = format!("service {} {what} in the Docker Swarm{why}", service.name);
                return Err(Error::timeout(what).hint(UNFINISHED));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let is_stopping = |t: &Value| {
            !should_run(t) && !has_ended(t) && old.is_node_up(str_at_pointer(t, "/NodeID"))
        };
        let are_running = |tasks: &[Value]| {
            tasks.iter().filter(|t| is_running(t)).count() >= record.running_count()
        };
        if !service.claims.is_empty() {
            // Docker would not let a new task wait for one that the pause is still stopping.
            until("has not stopped", &|tasks| !tasks.iter().any(is_stopping)).await?;
        }
        let steps = match service.node_local_resource() {
            Some(_) => record.scale_up_specs(&service.spec, &old.objects.nodes),
            None => Vec::new(),
        };
        for step in &steps {
            // An interrupted run may have got further.
            let advance = |spec: &Value| {
                if replica_count(spec) < replica_count(step) {
                    step.clone()
                } else {
                    spec.clone()
                }
            };
            self.docker
                .update_service(id, advance)
                .await
                .map_err(with_retry_hint)?;
            let is_placed = |t: &&Value| should_run(t) && !str_at_pointer(t, "/NodeID").is_empty();
            until("has not been scheduled", &|tasks| {
                Some(tasks.iter().filter(is_placed).count() as u64) >= replica_count(step)
            })
            .await?;
        }
        if !steps.is_empty() {
            until("is not running", &are_running).await?;
        }
        self.docker
            .update_service(id, |spec| record.original_spec(spec))
            .await
            .map_err(with_retry_hint)?;
        let tasks = until("is not running", &are_running).await?;
        let has_slot_volumes = service
            .claims
            .iter()
            .any(|claim| claim.to_string().contains(".Task.Slot"));
        for task in tasks
            .iter()
            .filter(|task| has_slot_volumes && !steps.is_empty() && should_run(task))
        {
            let slot = task.get("Slot").and_then(Value::as_u64).unwrap_or(0);
            let before = record.tasks.iter().find(|placed| placed.slot == slot);
            if let Some(before) =
                before.filter(|placed| placed.node != str_at_pointer(task, "/NodeID"))
            {
                let message = format!(
                    "Docker scheduled task {}.{slot} on node {}, but its volume is on node {}",
                    service.name,
                    old.hostname(str_at_pointer(task, "/NodeID")),
                    old.hostname(&before.node)
                );
                let hint = "the data is intact; pause the other nodes with docker node update, and remove that container";
                return Err(Error::precondition(message).hint(hint));
            }
        }
        Ok(())
    }
}
