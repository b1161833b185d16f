//! Decides whether services can be taken over, and what has to be created in this swarm for them.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::names::STANDBY_LABEL;
use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::service_spec::Mode;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    AdoptVolume, Availability, ChangeVolume, CreateFile, CreateNetwork, CreateService, FileSpec,
    Kind, Network, NetworkSpec, Node, NodeState, PortMode, RemoveNetwork, RemoveService, Role,
    Service, ServiceSpec,
};
use skep_proto::{Error, Result};

use super::old::{
    self, ServiceActivity, SourceService, SourceSwarm, has_ended, service_tasks, should_run,
};
use super::pause::constraints_for_nodes;
use super::subnets::{SubnetAllocator, is_from_address_pool};
use super::{LABEL, TargetSwarm, array_at_pointer, connected, is_takeover_pending};
use crate::import::plan::{ExistingNames, ImportPlan, MissingSecret, plan_import, str_at_pointer};
use crate::import::volumes::{AdoptionStep as VolumeStep, locate_volumes, node_on_same_host};

/// Level of the first managers that honour a standby.
const STANDBY_LEVEL: u32 = 3;

/// Results of the checks.
#[derive(Debug, Default)]
pub struct PreflightFindings {
    /// Reasons not to go on.
    pub refusals: Vec<Error>,
    /// Reasons not to go on, which the user may overrule.
    pub risks: Vec<Error>,
    pub warnings: Vec<String>,
}

impl PreflightFindings {
    pub(super) fn add_blocking_error(&mut self, message: String, hint: impl Into<String>) {
        self.refusals.push(Error::precondition(message).hint(hint));
    }

    pub(super) fn add_risk(&mut self, message: String, hint: impl Into<String>) {
        self.risks.push(Error::precondition(message).hint(hint));
    }
}

/// A write to this swarm.
#[derive(Debug, Clone)]
pub struct SetupStep {
    /// Such as `network back: create`.
    pub text: String,
    pub verb: Verb,
}

/// A service that moves.
#[derive(Debug)]
pub struct MigratingService<'a> {
    pub old: &'a SourceService,
    /// Constraints that it has once the takeover is verified.
    pub constraints: Vec<String>,
    /// Nodes of this swarm that must get a task, because data or clients are there.
    pub hosts: Vec<&'a Node>,
}

/// Plan of a takeover.
#[derive(Debug, Default)]
pub struct TakeoverPlan<'a> {
    pub members: Vec<MigratingService<'a>>,
    /// Node labels to add, by hostname.
    pub labels: BTreeMap<String, BTreeMap<String, String>>,
    /// Secrets to copy.
    pub secrets: Vec<MissingSecret>,
    pub steps: Vec<SetupStep>,
    /// Networks that keep their subnets, so that the old ones have to be gone before the steps.
    pub kept_subnets: Vec<String>,
    pub findings: PreflightFindings,
}

/// Converts the services and the objects that they use. Only subnets that the user chose remain.
pub fn convert_services(
    old: &SourceSwarm,
    services: &[&SourceService],
    names: &ExistingNames,
) -> ImportPlan {
    let names = ExistingNames {
        services: BTreeSet::new(),
        networks: BTreeSet::new(),
        ..names.clone()
    };
    let mut plan = plan_import(&old.objects_used_by(services), &names);
    for network in &mut plan.networks {
        network
            .subnets
            .retain(|s| !is_from_address_pool(&s.subnet, &old.settings));
    }
    plan
}

/// Returns the names of the plan's networks that have a subnet of the user's choice.
pub fn networks_with_custom_subnets(plan: &ImportPlan) -> Vec<String> {
    let kept = plan.networks.iter().filter(|n| !n.subnets.is_empty());
    kept.map(|network| network.name.clone()).collect()
}

/// Whether an earlier takeover has started the service, and was interrupted before it was verified.
fn is_started_but_unverified(service: &Service) -> bool {
    is_takeover_pending(service) && !service.is_on_standby() && !service.is_stopped()
}

/// Checks what going back would leave in this swarm.
pub fn check_rollback(old: &SourceSwarm, selected: &[&SourceService]) -> PreflightFindings {
    let mut found = PreflightFindings::default();
    let is_paused = |service: &&SourceService| service.activity == ServiceActivity::Paused;
    let moving: Vec<&SourceService> = selected.iter().copied().filter(is_paused).collect();
    let others = old.services.iter().filter(is_paused);
    let others: Vec<&SourceService> = others.filter(|s| !contains_service(selected, s)).collect();
    connected::check_links_to_remaining_services(old, &moving, &others, &mut found);
    found
}

fn contains_service(services: &[&SourceService], service: &SourceService) -> bool {
    services.iter().any(|other| other.id == service.id)
}

impl<'a> TakeoverPlan<'a> {
    /// Plans the takeover of those of `selected` that have not been taken over yet.
    pub fn new(
        old: &'a SourceSwarm,
        new: &'a TargetSwarm,
        selected: &[&'a SourceService],
    ) -> Result<Self> {
        let mut setup = Self::default();
        let is_unfinished = |s: &&SourceService| {
            connected::needs_takeover(s, new) || service_tasks(&s.id, &old.tasks).any(should_run)
        };
        let moving: Vec<&SourceService> = selected.iter().copied().filter(is_unfinished).collect();
        if moving.is_empty() {
            return Ok(setup);
        }
        let others = old.services.iter().filter(is_unfinished);
        let others: Vec<&SourceService> =
            others.filter(|s| !contains_service(&moving, s)).collect();
        connected::check_links_to_remaining_services(old, &moving, &others, &mut setup.findings);
        connected::check_standalone_containers(old, &moving, &mut setup.findings);
        setup.check_manager_versions(new);

        let mut plan = convert_services(old, &moving, &new.names);
        setup.kept_subnets = networks_with_custom_subnets(&plan);
        setup.findings.refusals.append(&mut plan.refused);
        let remarks = std::mem::take(&mut plan.remarks);
        setup.findings.warnings.extend(remarks.into_lines());
        let mut specs = Vec::new();
        let mut replaced = BTreeSet::new();
        for &service in &moving {
            let Some(spec) = plan.services.iter().find(|spec| spec.name == service.name) else {
                continue;
            };
            setup.check_source_service(old, service);
            let spec = setup.add_migrating_service(old, new, service, spec.clone());
            match new.service(&service.name) {
                Some(existing) if is_started_but_unverified(existing) => continue,
                Some(existing) if is_takeover_pending(existing) => {
                    replaced.insert(existing.id());
                    let remove = RemoveService {
                        service: existing.id().to_owned(),
                    };
                    let text = format!(
                        "service {}: remove the copy left by an earlier takeover",
                        spec.name
                    );
                    setup.add_step(text, Verb::RemoveService(remove));
                }
                Some(_) => setup.findings.add_blocking_error(
                    format!("service {} exists in both swarms", spec.name),
                    format!(
                        "remove the one you do not need; in this swarm: skep service rm {}",
                        spec.name
                    ),
                ),
                None => {}
            }
            specs.push(spec);
        }
        setup.add_network_steps(old, new, plan.networks, &specs, &replaced)?;
        for config in plan.configs {
            let text = format!("config {}: create", config.name);
            setup.add_step(text, create_secret_or_config(Kind::Config, config));
        }
        setup.add_volume_steps(old, new, &moving, &specs);
        for spec in specs {
            let text = format!("service {}: create", spec.name);
            let create = CreateService { spec: Some(spec) };
            setup.add_step(text, Verb::CreateService(create));
        }
        setup.labels = plan.labels;
        setup.secrets = plan.secrets;
        Ok(setup)
    }

    fn add_step(&mut self, text: String, verb: Verb) {
        self.steps.push(SetupStep { text, verb });
    }

    fn check_manager_versions(&mut self, new: &TargetSwarm) {
        for node in new.nodes.iter().filter(|_| new.level < STANDBY_LEVEL) {
            let level = node.manager.as_ref().map(|manager| manager.level);
            if level.is_some_and(|level| level < STANDBY_LEVEL) {
                let host = node.hostname();
                self.findings.add_blocking_error(
                    format!("manager {host} is down or runs an older version"),
                    "an older manager would start the new tasks too early: upgrade it first",
                );
            }
        }
    }

    /// Checks that the service is at rest, and that Docker can tell when its containers have ended.
    fn check_source_service(&mut self, old: &SourceSwarm, service: &SourceService) {
        let name = &service.name;
        let update = str_at_pointer(old.service_json(service), "/UpdateStatus/State");
        if service.activity == ServiceActivity::Active
            && matches!(update, "updating" | "rollback_started")
        {
            self.findings.add_blocking_error(
                format!("service {name} is being updated"),
                "wait for the update to finish",
            );
        }
        let mut unended = service_tasks(&service.id, &old.tasks).filter(|task| !has_ended(task));
        if old::is_job(&service.spec) {
            if unended.next().is_some() {
                self.findings.add_blocking_error(
                    format!("job {name} is running"),
                    "wait for it to finish, or remove it",
                );
            }
            return;
        }
        let nodes: BTreeSet<&str> = unended
            .map(|task| str_at_pointer(task, "/NodeID"))
            .collect();
        let lost = nodes
            .into_iter()
            .find(|id| !old.node(id).is_null() && !old.is_node_up(id));
        if let (Some(id), Some(claim)) = (lost, service.claims.first()) {
            let host = old.hostname(id);
            self.findings.add_blocking_error(
                format!(
                    "node {host} is down in the Docker Swarm, and a task of service {name} on it \
                     may still be using {claim}"
                ),
                format!(
                    "bring the node back up, or make sure it is powered off and run docker node \
                     rm --force {host}"
                ),
            );
        }
        if service.activity == ServiceActivity::Active && service.record.running_count() == 0 {
            self.findings.warnings.push(format!(
                "service {name} has no running task in the Docker Swarm, so it will be started \
                 but not verified"
            ));
        }
    }

    /// Returns the spec with which the service is created: on standby, and on the hosts that it needs.
    fn add_migrating_service(
        &mut self,
        old: &SourceSwarm,
        new: &'a TargetSwarm,
        service: &'a SourceService,
        mut spec: ServiceSpec,
    ) -> ServiceSpec {
        spec.labels.insert(LABEL.into(), "pending".into());
        spec.labels.insert(STANDBY_LABEL.into(), "true".into());
        self.preserve_published_ports(old, new, service, &mut spec);
        if service.activity == ServiceActivity::Dormant {
            self.keep_service_stopped(&mut spec);
        }
        let is_global = spec.is_global();
        let task = spec.task.get_or_insert_default();
        let placement = task.placement.get_or_insert_default();
        for constraint in &mut placement.constraints {
            let mut nodes = old.objects.nodes.iter();
            if constraint.trim_start().starts_with("node.id")
                && let Some(node) =
                    nodes.find(|node| constraint.contains(str_at_pointer(node, "/ID")))
                && let Some(same) = node_on_same_host(node, &new.nodes)
            {
                *constraint = constraint.replace(str_at_pointer(node, "/ID"), same.id());
            }
        }
        let constraints = placement.constraints.clone();
        let hosts = self.check_and_list_pinned_nodes(old, new, service, &constraints);
        if !hosts.is_empty() && !is_global {
            let allowed = hosts.iter().map(|node| node.id()).collect();
            placement.constraints.extend(constraints_for_nodes(
                &allowed,
                new.nodes.iter().map(|node| node.id()),
            ));
        }
        self.members.push(MigratingService {
            old: service,
            constraints,
            hosts,
        });
        spec
    }

    /// Keeps the ports that Docker has assigned, and warns of hosts at which they stop answering.
    fn preserve_published_ports(
        &mut self,
        old: &SourceSwarm,
        new: &TargetSwarm,
        service: &SourceService,
        spec: &mut ServiceSpec,
    ) {
        let ports = spec.endpoint.iter_mut().flat_map(|e| &mut e.ports);
        let mut ports: Vec<_> = ports.filter(|p| p.mode() == PortMode::Ingress).collect();
        let assigned = array_at_pointer(old.service_json(service), "/Endpoint/Ports");
        let mut assigned: Vec<_> = assigned.collect();
        let number = |port: &serde_json::Value, key| u32::try_from(port.get(key)?.as_u64()?).ok();
        // Ports with a number come first, so that no other one gets theirs.
        ports.sort_by_key(|port| port.published_port == 0);
        for port in &mut ports {
            let position = assigned.iter().position(|other| {
                let protocol = str_at_pointer(other, "/Protocol").to_uppercase();
                str_at_pointer(other, "/PublishMode") != "host"
                    && port.protocol().as_str_name().ends_with(&protocol)
                    && number(other, "TargetPort") == Some(port.target_port)
                    && (port.published_port == 0
                        || number(other, "PublishedPort") == Some(port.published_port))
            });
            if let Some(position) = position {
                port.published_port =
                    number(assigned.remove(position), "PublishedPort").unwrap_or(0);
            }
        }
        let absent = old.objects.nodes.iter().filter(|node| {
            old.is_node_up(str_at_pointer(node, "/ID"))
                && node_on_same_host(node, &new.nodes).is_none()
        });
        let absent: Vec<&str> = absent
            .map(|node| str_at_pointer(node, "/Description/Hostname"))
            .collect();
        if !absent.is_empty() && (!ports.is_empty() || service.record.replicas.is_none()) {
            self.findings.warnings.push(format!(
                "service {} will not run or be reachable on hosts that have not joined this \
                 swarm: {}",
                service.name,
                absent.join(", ")
            ));
        }
    }

    /// Keeps a service that has finished from running again.
    fn keep_service_stopped(&mut self, spec: &mut ServiceSpec) {
        let name = &spec.name;
        let warning = match &mut spec.mode {
            Some(Mode::Replicated(replicated)) if replicated.replicas == 0 => return,
            Some(Mode::Replicated(replicated)) => {
                let replicas = std::mem::take(&mut replicated.replicas);
                format!(
                    "service {name} has finished, so it will be created with 0 replicas; to run it \
                     again: skep service scale {name}={replicas}"
                )
            }
            _ => {
                spec.stopped = true;
                format!(
                    "service {name} is not running, so it will be created stopped; to run it: skep \
                     service start {name}"
                )
            }
        };
        self.findings.warnings.push(warning);
    }

    /// Returns the nodes on which the service has to stay, and checks that it can run there.
    fn check_and_list_pinned_nodes(
        &mut self,
        old: &SourceSwarm,
        new: &'a TargetSwarm,
        service: &SourceService,
        constraints: &[String],
    ) -> Vec<&'a Node> {
        let Some(claim) = service
            .node_local_resource()
            .filter(|_| service.activity != ServiceActivity::Dormant)
        else {
            return Vec::new();
        };
        let mut hosts = Vec::new();
        for id in service.record.node_ids() {
            let host = old.hostname(id);
            let (problem, hint) = match node_on_same_host(old.node(id), &new.nodes) {
                None => (
                    "has not joined this swarm".to_owned(),
                    "run skep swarm join-token worker to get the join command".to_owned(),
                ),
                Some(node)
                    if node.state() != NodeState::Ready
                        || node.availability() != Availability::Active =>
                {
                    (
                        "does not accept tasks in this swarm".to_owned(),
                        format!("run skep explain {} to see why", node.hostname()),
                    )
                }
                Some(node) => match unmet_role_constraint(constraints, node) {
                    Some(constraint) => (
                        format!("does not meet {constraint} in this swarm"),
                        "give the host the same role in both swarms, or change the constraint"
                            .to_owned(),
                    ),
                    None => {
                        hosts.push(node);
                        continue;
                    }
                },
            };
            let name = &service.name;
            let message = format!("service {name} uses {claim} on {host}, which {problem}");
            self.findings.add_blocking_error(message, hint);
        }
        hosts
    }

    /// Creates the missing networks, and replaces unused ones that overlap the Docker Swarm's.
    fn add_network_steps(
        &mut self,
        old: &SourceSwarm,
        new: &TargetSwarm,
        mut wanted: Vec<NetworkSpec>,
        specs: &[ServiceSpec],
        replaced: &BTreeSet<&str>,
    ) -> Result<()> {
        if specs.iter().any(uses_ingress) {
            let existing = new.networks.iter().find(|network| network.is_ingress());
            let spec = existing.and_then(|network| network.spec.clone());
            wanted.push(spec.unwrap_or_else(|| NetworkSpec {
                name: "ingress".into(),
                ingress: true,
                ipv6: true,
                ..NetworkSpec::default()
            }));
        }
        let mut subnets = SubnetAllocator::new(&old.objects.networks, new);
        for mut spec in wanted {
            let name = spec.name.clone();
            let mut networks = new.networks.iter();
            if let Some(existing) = networks.find(|n| n.name().eq_ignore_ascii_case(&name)) {
                if !subnets.overlaps_docker_swarm(existing) || self.kept_subnets.contains(&name) {
                    continue;
                }
                let mut staying = new.services.iter().filter(|s| !replaced.contains(s.id()));
                if let Some(user) = staying.find(|service| uses_network(service, existing)) {
                    let message = format!(
                        "network {name} overlaps a Docker Swarm network, which may prevent the \
                         Docker Swarm from starting tasks or resuming services after a rollback"
                    );
                    let hint = format!(
                        "the takeover can replace the network only when it is unused, and service \
                         {} still uses it",
                        user.name()
                    );
                    self.findings.add_risk(message, hint);
                    continue;
                }
                let remove = RemoveNetwork {
                    network: existing.id().to_owned(),
                };
                let text = format!(
                    "network {name}: remove, because its subnet overlaps a Docker Swarm subnet"
                );
                self.add_step(text, Verb::RemoveNetwork(remove));
                spec.subnets.clear();
            }
            subnets.assign_subnet(&mut spec)?;
            let ranges: Vec<&str> = spec.subnets.iter().map(|s| s.subnet.as_str()).collect();
            let text = format!("network {name}: create with {}", ranges.join(" and "));
            let create = CreateNetwork { spec: Some(spec) };
            self.add_step(text, Verb::CreateNetwork(create));
        }
        if !self.kept_subnets.is_empty() {
            self.findings.warnings.push(format!(
                "the subnet of network {} cannot exist in both swarms at once, so downtime will \
                 be longer: new containers are prepared only after the old ones stop",
                self.kept_subnets.join(", ")
            ));
        }
        Ok(())
    }

    fn add_volume_steps(
        &mut self,
        old: &SourceSwarm,
        new: &TargetSwarm,
        moving: &[&SourceService],
        specs: &[ServiceSpec],
    ) {
        let tasks: Vec<_> = moving
            .iter()
            .flat_map(|s| old::tasks_from_pause_record(s))
            .collect();
        let specs: Vec<&ServiceSpec> = specs.iter().collect();
        for used in locate_volumes(&specs, &old.objects, &tasks, &new.nodes, &new.volumes) {
            match used.step {
                VolumeStep::Adopt { node_id, node } => {
                    let text = format!("volume {}: adopt on {node}", used.name);
                    let adopt = AdoptVolume {
                        node: node_id,
                        stack: used.stack,
                    };
                    let change = ChangeVolume {
                        name: used.name,
                        action: Some(Action::Adopt(adopt)),
                    };
                    self.add_step(text, Verb::ChangeVolume(change));
                }
                VolumeStep::Known => {}
                VolumeStep::Obstacle(why) => {
                    let message = format!(
                        "service {} would start without its data: {why}",
                        used.service
                    );
                    self.findings.refusals.push(Error::precondition(message));
                }
            }
        }
    }
}

pub fn create_secret_or_config(kind: Kind, spec: FileSpec) -> Verb {
    Verb::CreateFile(CreateFile {
        kind: kind.into(),
        spec: Some(spec),
    })
}

/// Returns a constraint on the role that the node does not meet.
fn unmet_role_constraint<'a>(constraints: &'a [String], node: &Node) -> Option<&'a String> {
    let unmet = match node.role() {
        Role::Manager => ["node.role==worker", "node.role!=manager"],
        Role::Worker => ["node.role==manager", "node.role!=worker"],
    };
    let mut constraints = constraints.iter();
    constraints.find(|c| unmet.contains(&c.replace(' ', "").to_lowercase().as_str()))
}

fn uses_ingress(spec: &ServiceSpec) -> bool {
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    ports.any(|port| port.mode() == PortMode::Ingress)
}

fn uses_network(service: &Service, network: &Network) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        let mut attached = spec.task.iter().flat_map(|task| &task.networks);
        (network.is_ingress() && uses_ingress(spec)) || attached.any(|a| a.network == network.id())
    })
}
