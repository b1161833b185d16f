//! Finds services and containers that would stay in the Docker Swarm, cut off from those that move.

use std::collections::BTreeSet;

use super::old::{ExclusiveResource, ServiceActivity, SourceService, SourceSwarm, has_ended};
use super::setup::PreflightFindings;
use super::{TargetSwarm, array_at_pointer, is_takeover_pending};
use crate::import::plan::str_at_pointer;

/// Whether the service is still the Docker Swarm's to run, or its takeover is unfinished.
pub fn needs_takeover(service: &SourceService, new: &TargetSwarm) -> bool {
    service.activity == ServiceActivity::Active
        || new.service(&service.name).is_none_or(is_takeover_pending)
}

/// Returns a claim on data that both services have.
fn find_shared_storage<'a>(
    a: &'a SourceService,
    b: &SourceService,
) -> Option<&'a ExclusiveResource> {
    a.claims.iter().find(|claim| match claim {
        // Such a name stands for another volume in each service.
        ExclusiveResource::Volume { name, .. }
            if name.contains(".Service") || name.contains(".Task.Name") =>
        {
            false
        }
        ExclusiveResource::Volume { .. } => b.claims.iter().any(|other| claim.collides_with(other)),
        ExclusiveResource::Path(_) => b.claims.contains(claim),
        ExclusiveResource::Port(_) | ExclusiveResource::HostNetwork => false,
    })
}

/// Returns an overlay network or the data that connects two services.
fn describe_shared_resource(
    old: &SourceSwarm,
    a: &SourceService,
    b: &SourceService,
) -> Option<String> {
    let mut networks = old.objects.networks.iter();
    let network = networks.find(|network| {
        let id = str_at_pointer(network, "/Id");
        str_at_pointer(network, "/Driver") == "overlay"
            && a.networks.contains(id)
            && b.networks.contains(id)
    });
    let network = network.map(|network| format!("network {}", str_at_pointer(network, "/Name")));
    find_shared_storage(a, b)
        .map(ExclusiveResource::to_string)
        .or(network)
}

/// Reports each of `others` that is connected to one of `moving`, which would end up in another swarm.
pub fn check_links_to_remaining_services(
    old: &SourceSwarm,
    moving: &[&SourceService],
    others: &[&SourceService],
    found: &mut PreflightFindings,
) {
    let hint = format!(
        "move them together: {}",
        connected_stacks(old, moving, others).join(" ")
    );
    for other in others {
        let writer = moving.iter().find(|own| {
            let shared = find_shared_storage(own, other);
            matches!(shared, Some(ExclusiveResource::Volume { .. }))
        });
        let mut links = writer.into_iter().chain(moving);
        let Some((own, link)) =
            links.find_map(|own| Some((own, describe_shared_resource(old, own, other)?)))
        else {
            continue;
        };
        let message = format!(
            "service {} would stay in the Docker Swarm, but shares {link} with service {}",
            other.name, own.name
        );
        if other.activity == ServiceActivity::Dormant {
            found
                .warnings
                .push(format!("{message}; the service left behind is not running"));
        } else if writer.is_some() {
            found.add_blocking_error(message, &hint);
        } else {
            found.add_risk(message, &hint);
        }
    }
}

/// Returns the names of all stacks that are connected to `moving`, directly or through others.
fn connected_stacks<'a>(
    old: &SourceSwarm,
    moving: &[&'a SourceService],
    others: &[&'a SourceService],
) -> Vec<&'a str> {
    let mut groups: BTreeSet<&str> = moving.iter().map(|s| s.group.as_str()).collect();
    let mut rest = others.to_vec();
    let mut queue = moving.to_vec();
    while let Some(next) = queue.pop() {
        rest.retain(|other| {
            let is_linked = other.activity != ServiceActivity::Dormant
                && describe_shared_resource(old, next, other).is_some();
            let joins = is_linked || other.group == next.group;
            if joins {
                groups.insert(&other.group);
                queue.push(other);
            }
            !joins
        });
    }
    groups.into_iter().collect()
}

/// Reports standalone containers on the networks of `moving`.
pub fn check_standalone_containers(
    old: &SourceSwarm,
    moving: &[&SourceService],
    found: &mut PreflightFindings,
) {
    for task in old.attachments.iter().filter(|task| !has_ended(task)) {
        for network in array_at_pointer(task, "/NetworksAttachments") {
            let id = str_at_pointer(network, "/Network/ID");
            if moving.iter().any(|service| service.networks.contains(id)) {
                let message = format!(
                    "a standalone container on {} would be left behind on network {}",
                    old.hostname(str_at_pointer(task, "/NodeID")),
                    str_at_pointer(network, "/Network/Spec/Name")
                );
                let hint =
                    "convert it to a service first, or connect it to the new network afterwards";
                found.add_risk(message, hint);
            }
        }
    }
}
