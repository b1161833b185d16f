//! Checks the mounts of a service against the volumes that exist, and says what a change means for them.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::grants::stack_from_labels;
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{Mount, Service, ServiceSpec, SwarmVolume, VolumeKind};
use skep_proto::volumes::is_shared_storage;
use skep_proto::{Error, Result};

use crate::planner::fit::filter::meets_placement;
use crate::planner::settings::ignores_volume_locality;
use crate::resolve::node_name;
use crate::state::World;
use crate::state::owner::has_stack_prefix;
use crate::state::service::{is_singleton, varies_by_slot, volumes_for_new_tasks};
use crate::state::volume::{current_copy_node_id, unavailable_reason};

/// Maximum warnings about the volumes of one service.
const WARNINGS_MAX: usize = 10;

/// Refuses mounts that contradict an existing volume. Returns warnings. `before`: the service as it is,
/// unless it is new.
pub(super) fn check_mounts_against_volumes(
    world: &World,
    before: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<Vec<String>> {
    if !world.supports_volumes() {
        return Ok(Vec::new());
    }
    let service = Service {
        meta: before.and_then(|service| service.meta.clone()),
        spec: Some(spec.clone()),
        ..Service::default()
    };
    let slot = u64::from(!spec.is_global());
    let old = before
        .into_iter()
        .flat_map(|s| volumes_for_new_tasks(s, slot));
    let old: BTreeMap<String, &Mount> = old.collect();
    let was_singleton = before
        .and_then(|s| s.spec.as_ref())
        .is_none_or(is_singleton);
    let about = |error: Error| error.on(format!("service {}", spec.name));
    let mut warnings = Vec::new();
    for (name, mount) in volumes_for_new_tasks(&service, slot) {
        let is_new = !old.contains_key(&name);
        let Some(volume) = world.volume(&name) else {
            warnings.extend(ambiguous_copy_warning(world, &name, spec, mount).filter(|_| is_new));
            continue;
        };
        if is_new {
            check_owner(volume, spec).map_err(about)?;
        }
        let is_same = |old: &&Mount| {
            (&old.volume_driver, &old.volume_options)
                == (&mount.volume_driver, &mount.volume_options)
        };
        if !old.get(&name).is_some_and(is_same) {
            check_driver(world, volume, mount).map_err(about)?;
        }
        if !is_singleton(spec) && (was_singleton || is_new) && !varies_by_slot(&mount.source) {
            warnings.extend(shared_volume_warning(world, volume, spec, mount, is_new));
        }
        warnings.extend(data_location_warning(
            world, volume, &service, mount, is_new,
        ));
    }
    warnings.dedup();
    warnings.truncate(WARNINGS_MAX);
    Ok(warnings)
}

/// Fails if the stack's own name for a volume is taken by a stack with a shorter name: `data` of
/// `shop_eu` and `eu_data` of `shop` would be one volume.
fn check_owner(volume: &SwarmVolume, spec: &ServiceSpec) -> Result<()> {
    let (name, owner, stack) = (&volume.name, &volume.stack, stack_from_labels(&spec.labels));
    if !(has_stack_prefix(name, stack) && has_stack_prefix(stack, owner)) {
        return Ok(());
    }
    Err(
        Error::precondition(format!("volume {name} belongs to the stack {owner}")).hint(format!(
            "give it another name, or transfer it: skep stack adopt {stack} volume {name}"
        )),
    )
}

/// Fails if the mount asks for another driver or other options than the volume has: engines apply them
/// only when they create a volume.
fn check_driver(world: &World, volume: &SwarmVolume, mount: &Mount) -> Result<()> {
    fn driver_or_default(name: &str) -> &str {
        if name.is_empty() { "local" } else { name }
    }
    let name = &volume.name;
    let asks = !mount.volume_driver.is_empty() || !mount.volume_options.is_empty();
    let is_same = driver_or_default(&mount.volume_driver) == driver_or_default(&volume.driver)
        && mount.volume_options == volume.options;
    // A volume that was created by hand has options that only its node knows, and checks.
    let is_unknown =
        volume.kind() == VolumeKind::Shared && !is_shared_storage(&volume.driver, &volume.options);
    let reporting = world.nodes_reporting_volume(name);
    let mut hosts: BTreeSet<&str> = reporting.map(|node| node_name(node)).collect();
    hosts.extend(volume.current_copy().map(|copy| copy.hostname.as_str()));
    if !asks || is_same || is_unknown || volume.service_name.is_empty() || hosts.is_empty() {
        return Ok(());
    }
    let keys = volume.options.keys().chain(mount.volume_options.keys());
    let mut keys: Vec<&str> = keys.map(String::as_str).collect();
    keys.retain(|key| volume.options.get(*key) != mount.volume_options.get(*key));
    keys.sort_unstable();
    keys.dedup();
    // The values are left out, because they may contain passwords.
    let what = if keys.is_empty() {
        format!("the driver {}", driver_or_default(&volume.driver))
    } else {
        format!("different driver options ({})", keys.join(", "))
    };
    let shown = hosts.iter().take(WARNINGS_MAX);
    let copies: Vec<String> = shown.map(|host| format!("{host}/{name}")).collect();
    Err(Error::precondition(format!(
        "volume {name} already exists with {what}, which cannot be changed"
    ))
    .at("task.container.mounts")
    .hint(format!(
        "give the volume another name, or remove its services and then the volume: skep volume rm \
         {}",
        copies.join(" ")
    )))
}

/// Warns that several nodes have a volume of this name, none of which is known to be the current one.
fn ambiguous_copy_warning(
    world: &World,
    name: &str,
    spec: &ServiceSpec,
    mount: &Mount,
) -> Option<String> {
    let local = world
        .nodes_reporting_volume(name)
        .filter(|node| node.volume(name).is_some_and(|v| !v.shared));
    let hosts: Vec<&str> = local
        .take(WARNINGS_MAX)
        .map(|node| node_name(node))
        .collect();
    let is_single = is_singleton(spec)
        && mount.volume_kind() == VolumeKind::Unspecified
        && !ignores_volume_locality(world);
    (is_single && hosts.len() > 1).then(|| {
        format!(
            "volume {name} exists on several nodes ({}): the copy on the node where {} starts \
             becomes the current one; use a constraint to choose it",
            hosts.join(", "),
            spec.name
        )
    })
}

/// Says what it means for the volume that several tasks of the service mount it.
fn shared_volume_warning(
    world: &World,
    volume: &SwarmVolume,
    spec: &ServiceSpec,
    mount: &Mount,
    is_new: bool,
) -> Option<String> {
    let (name, service) = (&volume.name, &spec.name);
    let kind = match mount.volume_kind() {
        VolumeKind::Unspecified
            if volume.was_per_node
                || (ignores_volume_locality(world) && volume.kind() == VolumeKind::Single) =>
        {
            VolumeKind::PerNode
        }
        VolumeKind::Unspecified => volume.kind(),
        declared => declared,
    };
    match kind {
        VolumeKind::Single => Some(format!(
            "volume {name} has a single copy{}, so all tasks of {service} run there and share it; \
             for a copy on each node, set task.container.mounts.volume_kind to per-node; for a \
             volume per replica, name it {name}-{{{{.Task.Slot}}}}",
            volume
                .current_copy()
                .map_or(String::new(), |copy| format!(", on {}", copy.hostname))
        )),
        _ if is_new => None,
        VolumeKind::PerNode => Some(format!(
            "volume {name} has a copy on each node: tasks of {service} on different nodes do not \
             share data"
        )),
        _ => Some(format!(
            "volume {name} is shared: the tasks of {service} use it at the same time"
        )),
    }
}

/// Warns of what follows from where the volume's data is.
fn data_location_warning(
    world: &World,
    volume: &SwarmVolume,
    service: &Service,
    mount: &Mount,
    is_new: bool,
) -> Option<String> {
    let (name, spec) = (&volume.name, service.spec.as_ref()?);
    if let Some(loss) = unavailable_reason(world, volume) {
        return Some(format!(
            "{} is waiting for volume {name}: {loss}; skep explain {name} lists the options",
            spec.name
        ));
    }
    if let Some(node) = current_copy_node_id(volume).and_then(|id| world.node(id)) {
        let is_bound = matches!(
            mount.volume_kind(),
            VolumeKind::Unspecified | VolumeKind::Single
        );
        return (is_bound && !meets_placement(service, node)).then(|| {
            format!(
                "volume {name} is on {}, where {} cannot run: it will be moved, unless another \
                 service needs it there",
                node_name(node),
                spec.name
            )
        });
    }
    let mut placed = world
        .active_tasks_mounting_volume(name)
        .filter(|task| task.is_live());
    let first = placed
        .next()
        .filter(|_| volume.kind() == VolumeKind::PerNode)?;
    let is_spread = placed.any(|task| task.node_id != first.node_id);
    let wants_single = match mount.volume_kind() {
        VolumeKind::Unspecified => {
            is_new
                && is_singleton(spec)
                && !ignores_volume_locality(world)
                && first.service_id != service.id()
        }
        declared => declared == VolumeKind::Single && is_spread,
    };
    wants_single.then(|| {
        format!(
            "volume {name} stays {} while tasks mount it on several nodes, so {} may start with \
             a different copy; it becomes a single-copy volume once they all run on one node",
            VolumeKind::PerNode.word(),
            spec.name
        )
    })
}
