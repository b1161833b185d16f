//! Whether a task's networks let it run: each needs a free address, and may need encryption.

use std::net::Ipv4Addr;

use skep_proto::objects::Identified;
use skep_proto::v1::{Filter, NodeState, Service, Task, Verdict};

use super::filter::TaskRequirements;
use super::verdict::single_refusal_verdict;
use crate::state::network::{AddressRange, is_encrypted};
use crate::state::{Nanos, World};
use crate::text::node_display_name;

/// Returns the networks on which tasks of a template have an address.
pub(crate) fn task_networks<'a>(
    world: &'a World,
    wants: &'a TaskRequirements,
) -> impl Iterator<Item = &'a str> {
    let ingress = wants.ingress.then(|| world.ingress()).flatten();
    let ingress = ingress.map(|network| network.id());
    wants.networks.iter().map(String::as_str).chain(ingress)
}

/// Returns the placement requirements of a template's tasks, network encryption included.
pub(crate) fn requirements_with_encryption(
    world: &World,
    service: &Service,
    template: u64,
) -> TaskRequirements {
    let mut wants = TaskRequirements::new(service, template);
    wants.encrypted = encrypted_network_name(world, &wants);
    wants
}

/// Returns the name of a network of these tasks that is encrypted between hosts, if any.
pub(crate) fn encrypted_network_name(world: &World, wants: &TaskRequirements) -> Option<String> {
    let mut all = task_networks(world, wants).filter_map(|id| world.network(id));
    let found = all.find(|network| network.spec.as_ref().is_some_and(is_encrypted));
    found.map(|network| network.name().to_owned())
}

/// Returns the networks on which the user chose no addresses, so that any free address will do.
pub(crate) fn dynamically_addressed_networks<'a>(
    world: &'a World,
    wants: &'a TaskRequirements,
) -> impl Iterator<Item = &'a str> {
    task_networks(world, wants).filter(|id| !wants.chosen.contains_key(*id))
}

/// Returns the networks that have no free address left for a task of a task template.
pub(crate) fn exhausted_networks<'a>(
    world: &'a World,
    wants: &'a TaskRequirements,
) -> impl Iterator<Item = &'a str> {
    dynamically_addressed_networks(world, wants).filter(|id| {
        let network = world.network(id).filter(|n| !n.removed);
        let range = network.and_then(|n| AddressRange::for_network(n));
        range.is_none_or(|range| world.addresses().count_free(&range, 1) == 0)
    })
}

/// Returns why no task of a template gets an address: a network is full. `None` if none is.
pub(crate) fn exhausted_network_verdict(
    world: &World,
    wants: &TaskRequirements,
    now: Nanos,
) -> Option<Verdict> {
    let full = exhausted_networks(world, wants).next()?;
    Some(no_address_verdict(world, wants, full, now))
}

/// Returns why tasks get no address on a network: it is full or removed.
pub(crate) fn no_address_verdict(
    world: &World,
    wants: &TaskRequirements,
    network_id: &str,
    now: Nanos,
) -> Verdict {
    let service = &wants.service_name;
    let network = world.network(network_id).filter(|n| !n.removed);
    let (reason, remedy) = match network {
        None => (
            format!("network {network_id} was removed"),
            format!("skep service update --network-rm {network_id} {service}"),
        ),
        Some(network) => {
            let range = AddressRange::for_network(network);
            let all = range.map_or(0, |range| range.len());
            let name = network.name();
            let remedy = if network.is_ingress() {
                format!(
                    "skep service scale {service}=FEWER: published ports need an address for each task"
                )
            } else {
                format!(
                    "create a larger network and move the service: skep network create --subnet \
                     CIDR NEW, then skep service update --network-rm {name} --network-add NEW {service}"
                )
            };
            let reason = format!("network {name} has no free addresses: all {all} are in use");
            (reason, remedy)
        }
    };
    single_refusal_verdict(Filter::Address, reason, remedy, now)
}

/// Returns the slot's user-chosen address; the error is that address if it is still in use. Because
/// slot numbers may have gaps, a slot beyond the last address gets any free one.
pub(crate) fn available_static_address(
    world: &World,
    chosen: &[String],
    slot: u64,
) -> Result<String, String> {
    let is_free = |text: &&String| {
        let addr = text.parse::<Ipv4Addr>();
        addr.is_ok_and(|addr| !world.addresses().is_allocated(addr.into()))
    };
    let place = usize::try_from(slot.saturating_sub(1)).unwrap_or(usize::MAX);
    let own = chosen.get(place);
    let found = match own {
        Some(own) => Some(own).filter(is_free),
        None => chosen.iter().find(is_free),
    };
    let taken = own.or(chosen.last()).cloned().unwrap_or_default();
    found.cloned().ok_or(taken)
}

/// Returns the first chosen address of a slot that is still in use, and its network.
pub(crate) fn find_address_in_use<'a>(
    world: &World,
    wants: &'a TaskRequirements,
    slot: u64,
) -> Option<(&'a str, String)> {
    wants.chosen.iter().find_map(|(id, all)| {
        let taken = available_static_address(world, all, slot).err()?;
        Some((id.as_str(), taken))
    })
}

/// Returns the placement verdict for a task whose chosen address is still in use.
pub(crate) fn address_in_use_verdict(
    world: &World,
    wants: &TaskRequirements,
    task: &Task,
    now: Nanos,
) -> Option<Verdict> {
    let (id, addr) = find_address_in_use(world, wants, task.slot)?;
    let network = world.network(id).map_or(id, |n| n.name());
    let holder = addr
        .parse()
        .ok()
        .and_then(|addr| world.task_with_address(addr));
    let holder = holder.filter(|task| task.service_id == wants.service_id);
    let node = holder.and_then(|task| world.node(&task.node_id));
    let lost = node.filter(|node| node.state() == NodeState::Down);
    let address = format!("address {addr} on network {network}");
    let (reason, remedy) = match (
        holder.map(|t| t.short_name()),
        lost.map(|n| node_display_name(n)),
    ) {
        (Some(holder), Some(node)) => (
            format!("{address} is still held by {holder} on {node}, which is down"),
            format!(
                "bring the node back, or remove it if it is gone for good: skep node rm --force {node}"
            ),
        ),
        (Some(holder), None) => (
            format!("{address} is held by {holder} until that task ends"),
            format!(
                "check its progress with skep service ps {}",
                wants.service_name
            ),
        ),
        (None, _) => (
            format!("{address} is in use"),
            format!("skep network inspect --verbose {network}"),
        ),
    };
    Some(single_refusal_verdict(Filter::Address, reason, remedy, now))
}
