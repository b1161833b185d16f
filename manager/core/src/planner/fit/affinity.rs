//! Affinity rules, which place tasks near those of another service, or away from them.
//! A rule that keeps two services apart applies to both, whichever of them has it.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::id::ServiceId;
use skep_proto::objects::Identified;
use skep_proto::v1::{Affinity, Node};

use super::filter::TaskRequirements;
use super::label::TopologyLabel;
use super::usage::ClusterUsage;
use crate::planner::collections::remove_member;
use crate::state::World;

/// Affinity rules of all services, by owner and by target.
#[derive(Debug, Default)]
pub(crate) struct Affinities {
    of: BTreeMap<ServiceId, Vec<Affinity>>,
    /// Ids of the services whose rules name a service, by that service's lower-case name.
    about: BTreeMap<String, BTreeSet<ServiceId>>,
}

/// Affinity rule with the current locations of the other service's tasks.
#[derive(Debug, Clone)]
pub(crate) struct AffinityRule {
    /// Rule as shown to users: `near db`, `away from web`, `away from web, as web asks`.
    pub text: String,
    pub about: String,
    pub away: bool,
    pub preferred: bool,
    topology: TopologyLabel,
    places: BTreeSet<String>,
    /// Whether the rule is about the service's own tasks.
    own: bool,
}

impl AffinityRule {
    pub fn is_met_by(&self, node: &Node) -> bool {
        let place = self.topology.value_for_node(node);
        let among = !place.is_empty() && self.places.contains(place);
        if self.away {
            return !among;
        }
        // If a service wants its own tasks together, the first one may go anywhere.
        among || (self.own && self.places.is_empty())
    }

    /// Updates a rule about the service's own tasks after one was placed on `node`.
    pub fn record_placement(&mut self, node: &Node) {
        if self.own {
            self.places
                .insert(self.topology.value_for_node(node).to_owned());
        }
    }
}

impl Affinities {
    /// Updates the rules of a service. Returns the services that may fit
    /// on more nodes since: those that a removed rule kept away and, if
    /// the service was removed, those whose rules may have named it.
    pub(crate) fn sync_service(&mut self, world: &World, service_id: &str) -> BTreeSet<ServiceId> {
        let service = world.service(service_id);
        let placement = service.and_then(|s| s.placement());
        let rules = placement.map(|p| p.affinities.clone()).unwrap_or_default();
        let old = self.of.remove(service_id).unwrap_or_default();
        let ended = old
            .iter()
            .filter(|r| is_mutual_anti_affinity(r) && !rules.contains(r));
        let mut freed: BTreeSet<ServiceId> = ended
            .filter_map(|rule| world.service_named(&rule.service))
            .map(|s| ServiceId::from(s.id()))
            .collect();
        if service.is_none() {
            freed.extend(self.of.keys().cloned());
        }
        for old in old {
            remove_member(&mut self.about, &old.service.to_lowercase(), service_id);
        }
        for new in &rules {
            let ids = self.about.entry(new.service.to_lowercase()).or_default();
            ids.insert(service_id.into());
        }
        if !rules.is_empty() {
            self.of.insert(service_id.into(), rules);
        }
        freed
    }

    /// Whether no service has affinity rules.
    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// Returns the services whose rules name this one,
    /// and those whose tasks its own rules keep away.
    pub fn affected_services(&self, world: &World, service_id: &str) -> Vec<ServiceId> {
        let Some(service) = world.service(service_id) else {
            return Vec::new();
        };
        let about = self.about.get(&service.name().to_lowercase());
        let mut ids: Vec<ServiceId> = about.into_iter().flatten().cloned().collect();
        let own = self.of.get(service_id).into_iter().flatten();
        let others = own.filter(|rule| is_mutual_anti_affinity(rule));
        let others = others.filter_map(|rule| world.service_named(&rule.service));
        ids.extend(others.map(|s| ServiceId::from(s.id())));
        ids
    }

    /// Returns every rule that applies to tasks of the service, with current task locations.
    pub fn affinity_rules_for_tasks(
        &self,
        world: &World,
        usage: &ClusterUsage,
        wants: &TaskRequirements,
    ) -> Vec<AffinityRule> {
        if self.of.is_empty() {
            return Vec::new();
        }
        let places = |topology: &TopologyLabel, service_id: &str| -> BTreeSet<String> {
            usage
                .nodes_running_service(service_id)
                .filter_map(|id| world.node(id))
                .map(|node| topology.value_for_node(node).to_owned())
                .filter(|place| !place.is_empty())
                .collect()
        };
        let mut rules = Vec::new();
        for rule in self.of.get(wants.service_id.as_str()).into_iter().flatten() {
            let target = world.service_named(&rule.service).map(|s| s.id());
            let topology = TopologyLabel::parse(&rule.topology);
            let how = if rule.away { "away from" } else { "near" };
            let suffix = format_topology_suffix(&rule.topology);
            rules.push(AffinityRule {
                text: format!("{how} {}{suffix}", rule.service),
                about: rule.service.clone(),
                away: rule.away,
                preferred: rule.preferred,
                places: target.map(|id| places(&topology, id)).unwrap_or_default(),
                own: target == Some(wants.service_id.as_str()),
                topology,
            });
        }
        let about = self.about.get(&wants.service_name.to_lowercase());
        let others = about.into_iter().flatten();
        for id in others.filter(|id| **id != wants.service_id) {
            let Some(other) = world.service(id) else {
                continue;
            };
            for rule in self.of.get(id).into_iter().flatten() {
                let about_us = rule.service.eq_ignore_ascii_case(&wants.service_name);
                if !about_us || !is_mutual_anti_affinity(rule) {
                    continue;
                }
                let topology = TopologyLabel::parse(&rule.topology);
                let (name, suffix) = (other.name(), format_topology_suffix(&rule.topology));
                rules.push(AffinityRule {
                    text: format!("away from {name}{suffix}, as {name} requires"),
                    about: name.to_owned(),
                    away: true,
                    preferred: false,
                    places: places(&topology, id),
                    own: false,
                    topology,
                });
            }
        }
        rules
    }
}

/// Whether the rule also keeps the other service's tasks away from this one's.
fn is_mutual_anti_affinity(rule: &Affinity) -> bool {
    rule.away && !rule.preferred
}

fn format_topology_suffix(topology: &str) -> String {
    match TopologyLabel::parse(topology) {
        TopologyLabel::Host => String::new(),
        _ => format!(" ({topology})"),
    }
}
