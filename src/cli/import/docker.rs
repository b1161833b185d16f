//! `skep import --from-docker`: migrates a live Docker Swarm.

use skep_client::{Client, build_service_upsert};
use skep_docker::import::plan::{ExistingNames, ImportPlan, plan_import};
use skep_docker::import::takeover::setup::create_secret_or_config;
use skep_docker::import::takeover::subnets::SubnetAllocator;
use skep_proto::Result;
use skep_proto::v1::Kind;
use skep_proto::v1::write_request::Verb;

use super::Args;
use super::swarm::DockerSwarmClient;
use super::volumes::{ExistingSwarmObjects, VolumeAdoptionPlan};
use crate::cli::node::update_spec;
use crate::cli::stack::apply::build_create_network_request;
use crate::cli::stored_file::StoredSecretOrConfig;
use crate::cli::values::join_pairs;
use crate::cli::{CommandError, CommandResult, Session, exit_if_failed};
use crate::ui::Ui;

pub async fn run(socket: &str, args: &Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let (there, tasks) = DockerSwarmClient::from_socket(socket)?
        .fetch_objects_and_tasks()
        .await?;
    let client = session.client().await;
    let here = match &client {
        Ok(client) => {
            tokio::try_join!(
                fetch_existing_names(client),
                ExistingSwarmObjects::fetch(client)
            )
        }
        Err(error) => Err(error.clone()),
    };
    let (here, present) = match here {
        Ok(here) => here,
        // The plan can be shown without a swarm to apply it to.
        Err(error) if !args.apply => {
            ui.warning(&format!(
                "cannot list this swarm's existing objects: {error}"
            ));
            Default::default()
        }
        Err(error) => return Err(error.into()),
    };
    let mut plan = plan_import(&there, &here);
    let remarks = std::mem::take(&mut plan.remarks);
    let mut volumes = VolumeAdoptionPlan::new(&plan, &there, &tasks, present);
    if plan.is_empty() && volumes.is_empty() {
        ui.status("Everything in the Docker Swarm has already been imported.");
    }
    let failed = match (&client, args.apply) {
        (Ok(client), true) => {
            let mut subnets = SubnetAllocator::new(
                &there.networks,
                &super::takeover::fetch_target_swarm(client).await?,
            );
            for network in &mut plan.networks {
                subnets.assign_subnet(network)?;
            }
            apply_plan(ui, client, &plan, &mut volumes, args.stopped).await?
        }
        _ => {
            print_plan(ui, &plan, &volumes)?;
            false
        }
    };
    for what in &plan.present {
        ui.status(&format!("{what}: already exists, skipped"));
    }
    ui.print_warnings(&remarks.into_lines());
    for error in &plan.refused {
        ui.error(error);
    }
    print_secret_instructions(ui, &plan);
    exit_if_failed(failed || !plan.refused.is_empty())
}

pub(super) async fn fetch_existing_names(client: &Client) -> Result<ExistingNames> {
    let (networks, services, configs, secrets, nodes) = tokio::try_join!(
        client.networks(Vec::new()),
        client.services(Vec::new()),
        StoredSecretOrConfig::list(client, Kind::Config, Vec::new()),
        StoredSecretOrConfig::list(client, Kind::Secret, Vec::new()),
        client.nodes(Vec::new()),
    )?;
    let names = |files: Vec<StoredSecretOrConfig>| {
        files.iter().map(|f| f.spec.name.to_lowercase()).collect()
    };
    Ok(ExistingNames {
        services: services.iter().map(|s| s.name().to_lowercase()).collect(),
        configs: names(configs),
        secrets: names(secrets),
        networks: networks.iter().map(|n| n.name().to_lowercase()).collect(),
        nodes: nodes
            .into_iter()
            .map(|node| {
                let hostname = node.hostname().to_lowercase();
                (hostname, node.spec.unwrap_or_default().labels)
            })
            .collect(),
    })
}

fn print_plan(
    ui: &mut Ui,
    plan: &ImportPlan,
    volumes: &VolumeAdoptionPlan,
) -> Result<(), CommandError> {
    for network in &plan.networks {
        ui.write_line(&format!("network {}: create", network.name))?;
    }
    for config in &plan.configs {
        ui.write_line(&format!("config {}: create", config.name))?;
    }
    for (node, labels) in &plan.labels {
        let labels = join_pairs(labels, ", ");
        ui.write_line(&format!("node {node}: add labels {labels}"))?;
    }
    for secret in &plan.secrets {
        ui.write_line(&format!("secret {}: create manually", secret.name))?;
    }
    volumes.print_plan(ui)?;
    for service in &plan.services {
        match plan.missing_secrets(service).as_slice() {
            [] => ui.write_line(&format!("service {}: create", service.name))?,
            secrets => ui.write_line(&format!(
                "service {}: create later, needs {}",
                service.name,
                secrets.join(" and ")
            ))?,
        }
    }
    Ok(())
}

/// Applies the plan; returns whether any part of it failed.
async fn apply_plan(
    ui: &mut Ui,
    client: &Client,
    plan: &ImportPlan,
    volumes: &mut VolumeAdoptionPlan,
    stopped: bool,
) -> Result<bool, CommandError> {
    let mut failed = false;
    for network in &plan.networks {
        ui.write_line(&format!("Creating network {}", network.name))?;
        failed |= !send_write_and_report(ui, client, build_create_network_request(network)).await;
    }
    for config in &plan.configs {
        ui.write_line(&format!("Creating config {}", config.name))?;
        let verb = create_secret_or_config(Kind::Config, config.clone());
        failed |= !send_write_and_report(ui, client, verb).await;
    }
    for (node, labels) in &plan.labels {
        ui.write_line(&format!("Updating node {node}"))?;
        let changed = update_spec(client, node, |spec| {
            spec.labels.extend(labels.clone());
            Ok(())
        });
        failed |= !report_write_result(ui, changed.await);
    }
    failed |= !volumes.adopt_volumes(ui, client).await?;
    for service in &plan.services {
        let waits = plan.missing_secrets(service);
        if !waits.is_empty() {
            let text = format!(
                "service {} was not created yet: it needs {}",
                service.name,
                waits.join(" and ")
            );
            ui.warning(&text);
            failed = true;
            continue;
        }
        ui.write_line(&format!("Creating service {}", service.name))?;
        let mut spec = service.clone();
        spec.stopped |= stopped;
        volumes.stop_service_if_data_at_risk(ui, &mut spec);
        failed |= !send_write_and_report(ui, client, build_service_upsert(spec, None)).await;
    }
    Ok(failed)
}

/// Returns whether the write succeeded. Reports a failure, which does not stop the migration.
pub(super) async fn send_write_and_report(ui: &mut Ui, client: &Client, verb: Verb) -> bool {
    report_write_result(ui, client.write(verb).await.map(|done| done.warnings))
}

/// Prints the warnings or the error of a write; returns whether it succeeded.
fn report_write_result(ui: &mut Ui, written: Result<Vec<String>>) -> bool {
    match &written {
        Ok(warnings) => ui.print_warnings(warnings),
        Err(error) => ui.error(error),
    }
    written.is_ok()
}

/// Explains how to recreate the secrets, whose content Docker does not return.
fn print_secret_instructions(ui: &mut Ui, plan: &ImportPlan) {
    for secret in &plan.secrets {
        let place = match secret.service.as_str() {
            "" => "run this command (optional, as no service uses the secret):".to_owned(),
            service => format!("run the following on a host that runs service {service}:"),
        };
        ui.status(&format!(
            "Docker does not reveal the value of secret {}. To create it, {place}\n  {}",
            secret.name, secret.command
        ));
    }
    if !plan.secrets.is_empty() {
        ui.hint("import again after creating the secrets; existing objects are skipped");
    }
}
