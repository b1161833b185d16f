//! Adopts the volumes of a Docker Swarm's services, and keeps services stopped that would lack theirs.

use serde_json::Value;
use skep_client::{Client, build_service_upsert};
use skep_docker::import::plan::{DockerObjects, ImportPlan};
use skep_docker::import::volumes::{AdoptionStep, MISSING_LABEL, UsedVolume, locate_volumes};
use skep_proto::Result;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::{AdoptVolume, Node, Service, ServiceSpec, SwarmVolume};

use crate::cli::CommandResult;
use crate::ui::Ui;

/// Objects of this swarm that decide about volumes.
#[derive(Debug, Default)]
pub struct ExistingSwarmObjects {
    nodes: Vec<Node>,
    records: Vec<SwarmVolume>,
    /// Stopped services, which an earlier import may have created.
    stopped: Vec<Service>,
}

impl ExistingSwarmObjects {
    pub async fn fetch(client: &Client) -> Result<Self> {
        let (nodes, records, mut stopped) = tokio::try_join!(
            client.nodes(Vec::new()),
            client.volume_records(),
            client.services(Vec::new()),
        )?;
        stopped.retain(Service::is_stopped);
        Ok(Self {
            nodes,
            records,
            stopped,
        })
    }
}

/// Volumes of the services that are to be created, or were and have not been started.
#[derive(Debug)]
pub struct VolumeAdoptionPlan {
    used: Vec<UsedVolume>,
    /// Services of an earlier import that lacked volumes.
    held: Vec<Service>,
}

impl VolumeAdoptionPlan {
    pub fn new(
        plan: &ImportPlan,
        there: &DockerObjects,
        tasks: &[Value],
        present: ExistingSwarmObjects,
    ) -> Self {
        let stopped = present.stopped.iter().filter_map(|s| s.spec.as_ref());
        let specs: Vec<&ServiceSpec> = plan.services.iter().chain(stopped).collect();
        let used = locate_volumes(&specs, there, tasks, &present.nodes, &present.records);
        let mut held = present.stopped;
        held.retain(|s| s.label(MISSING_LABEL).is_some());
        Self { used, held }
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.used
            .iter()
            .all(|used| used.step == AdoptionStep::Known)
    }

    /// Prints the planned adoptions, and warns of obstacles.
    pub fn print_plan(&self, ui: &mut Ui) -> CommandResult {
        for used in &self.used {
            if let AdoptionStep::Adopt { node, .. } = &used.step {
                ui.write_line(&format!("volume {}: adopt on {node}", used.name))?;
            }
        }
        self.warn_about_blockers(ui);
        Ok(())
    }

    /// Warns of obstacles; returns whether there are any.
    fn warn_about_blockers(&self, ui: &mut Ui) -> bool {
        let mut any = false;
        for used in &self.used {
            if let AdoptionStep::Obstacle(why) = &used.step {
                let service = &used.service;
                ui.warning(&format!(
                    "service {service} would start without its data: {why}"
                ));
                any = true;
            }
        }
        any
    }

    /// Adopts the volumes, and lets services of an earlier import start that have all of theirs now.
    /// Returns whether everything succeeded.
    pub async fn adopt_volumes(&mut self, ui: &mut Ui, client: &Client) -> std::io::Result<bool> {
        for used in self.used.clone() {
            let AdoptionStep::Adopt { node_id, node } = used.step else {
                continue;
            };
            ui.write_line(&format!("Adopting volume {} on {node}", used.name))?;
            let adopt = Action::Adopt(AdoptVolume {
                node: node_id,
                stack: used.stack,
            });
            match client.update_volume_record(&used.name, adopt).await {
                Ok(response) => ui.print_warnings(&response.warnings),
                Err(error) => {
                    let why = format!("failed to adopt volume {}: {error}", used.name);
                    let same = self.used.iter_mut().filter(|other| other.name == used.name);
                    same.for_each(|other| other.step = AdoptionStep::Obstacle(why.clone()));
                }
            }
        }
        let mut succeeded = !self.warn_about_blockers(ui);
        for service in &self.held {
            let mut spec = service.spec.clone().unwrap_or_default();
            let lacked = spec.labels.remove(MISSING_LABEL).unwrap_or_default();
            if !lacked
                .split(", ")
                .all(|name| self.is_volume_available(&spec.name, name))
            {
                continue;
            }
            ui.write_line(&format!("Updating service {}", spec.name))?;
            let update = build_service_upsert(spec, Some(service));
            succeeded &= super::docker::send_write_and_report(ui, client, update).await;
        }
        Ok(succeeded)
    }

    fn volumes_used_by<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a UsedVolume> {
        self.used.iter().filter(move |used| used.service == service)
    }

    /// Whether the service gets the data of this volume.
    fn is_volume_available(&self, service: &str, name: &str) -> bool {
        self.volumes_used_by(service)
            .any(|used| used.name == name && !matches!(used.step, AdoptionStep::Obstacle(_)))
    }

    /// Stops a new service that would lack its data, or write to it together with the old task.
    pub fn stop_service_if_data_at_risk(&self, ui: &mut Ui, spec: &mut ServiceSpec) {
        let service = spec.name.clone();
        let names = self
            .volumes_used_by(&service)
            .map(|used| used.name.as_str());
        let missing: Vec<&str> = names
            .filter(|name| !self.is_volume_available(&service, name))
            .collect();
        if !missing.is_empty() {
            let missing = missing.join(", ");
            ui.warning(&format!(
                "service {service} stays stopped until its volumes are available: {missing}"
            ));
            spec.labels.insert(MISSING_LABEL.into(), missing);
            spec.stopped = true;
        }
        let written = self.volumes_used_by(&service).find(|used| used.is_written);
        if let Some(used) = written.filter(|_| !spec.stopped) {
            ui.warning(&format!(
                "service {service} stays stopped because its task in the Docker Swarm is still \
                 writing to volume {}; stop that task, then run: skep service start {service}",
                used.name
            ));
            spec.stopped = true;
        }
    }
}
