//! Recognises volumes and mounts whose data stays on the container's node, and names a slot's volumes.

use skep_proto::kube::label_form;
use skep_proto::names::EPHEMERAL_LABEL;
use skep_proto::objects::Identified;
use skep_proto::template::{self, TemplateContext};
use skep_proto::v1::{
    ContainerSpec, Mount, MountType, Node, Service, ServiceSpec, TaskSpec, VolumeKind,
};
use skep_proto::volumes::NAME_BYTES_MAX;

/// Whether the volume is stored on the node's own disk.
fn is_local(mount: &Mount) -> bool {
    mount.volume_driver.is_empty() || mount.volume_driver == "local"
}

/// Whether each slot has a volume of its own for this mount, through a source such as
/// `data-{{.Task.Slot}}`. Its data is on the node where the slot last ran.
pub fn is_per_slot(mount: &Mount) -> bool {
    mount.r#type() == MountType::Volume && is_local(mount) && varies_by_slot(&mount.source)
}

/// Whether a source such as `data-{{.Task.Slot}}` names another volume for each slot.
pub fn varies_by_slot(source: &str) -> bool {
    let numbers = [".Task.Slot", ".Task.Index"];
    source.contains("{{") && numbers.iter().any(|number| source.contains(number))
}

/// Whether each slot has its own volume.
pub fn has_volume_per_slot(container: &ContainerSpec) -> bool {
    container.mounts.iter().any(is_per_slot)
}

/// Whether the volume is the task's own, and removed with it.
pub(super) fn is_ephemeral(mount: &Mount) -> bool {
    mount.volume_labels.contains_key(EPHEMERAL_LABEL)
}

/// Whether data stays behind when a task is moved: in a local volume or a bind mount.
pub fn has_local_data(container: &ContainerSpec) -> bool {
    container.mounts.iter().any(|mount| match mount.r#type() {
        MountType::Bind => true,
        MountType::Volume => {
            (is_local(mount) && !is_ephemeral(mount)) || mount.volume_kind() == VolumeKind::Single
        }
        MountType::Tmpfs => false,
    })
}

/// Whether all tasks of a slot have the same volume. One that is named after the task is another one
/// for each.
pub(super) fn has_stable_name(source: &str) -> bool {
    ![".Task.ID", ".Task.Name"]
        .iter()
        .any(|part| source.contains(part))
}

/// Returns the name that the volume of a mount with this source has for a slot on a node; `None` if
/// each task has another one. Slot 0 is that of a global service.
pub fn volume_name_on_node(
    service: &Service,
    slot: u64,
    node: &Node,
    source: &str,
) -> Option<String> {
    if !template::has_placeholder(source) {
        return Some(source.to_owned());
    }
    // The usual form needs no template engine.
    let by_slot = source.replace("{{.Task.Slot}}", &slot.to_string());
    if slot != 0 && !by_slot.contains(['{', '}']) {
        return Some(by_slot);
    }
    let description = node.description.clone().unwrap_or_default();
    let platform = description.platform.unwrap_or_default();
    let facts = TemplateContext {
        service_id: service.id().to_owned(),
        service_name: service.name().to_owned(),
        service_labels: label_form::service_labels(service),
        node_id: node.id().to_owned(),
        hostname: description.hostname,
        architecture: platform.architecture,
        os: platform.os,
        slot: match slot {
            0 => node.id().to_owned(),
            slot => slot.to_string(),
        },
        ..TemplateContext::default()
    };
    let name = template::expand_name(source, &facts).ok();
    name.filter(|_| has_stable_name(source))
}

/// Whether the swarm keeps a record of the mount's volume: it has a name that is the same for every task
/// of a slot, on every node.
pub(crate) fn is_tracked_volume(mount: &Mount) -> bool {
    let source = mount.source.as_str();
    let names_host = template::has_placeholder(source) && source.contains(".Node");
    mount.r#type() == MountType::Volume
        && !source.is_empty()
        && !is_ephemeral(mount)
        && has_stable_name(source)
        && !names_host
}

/// Iterates over the volumes with a record that a task of the slot mounts, by name.
pub(crate) fn tracked_volume_mounts<'a>(
    service: &'a Service,
    task: Option<&'a TaskSpec>,
    slot: u64,
) -> impl Iterator<Item = (String, &'a Mount)> {
    let containers = task.into_iter().flat_map(TaskSpec::containers);
    let mounts = containers.flat_map(|container| &container.mounts);
    mounts
        // The slot of a global service is its node.
        .filter(move |mount| {
            is_tracked_volume(mount) && (slot != 0 || !varies_by_slot(&mount.source))
        })
        .filter_map(move |mount| {
            let name = volume_name_on_node(service, slot, &Node::default(), &mount.source)?;
            (1..=NAME_BYTES_MAX)
                .contains(&name.len())
                .then_some((name, mount))
        })
}

/// Iterates over the volumes that new tasks of the slot mount.
pub(crate) fn volumes_for_new_tasks(
    service: &Service,
    slot: u64,
) -> impl Iterator<Item = (String, &Mount)> {
    tracked_volume_mounts(service, service.task_spec(), slot)
}

/// Whether the service runs at most one task at a time, even under load.
pub(crate) fn is_singleton(spec: &ServiceSpec) -> bool {
    let by_load = spec.scaling.as_ref().map_or(0, |scaling| scaling.max);
    !spec.is_global() && spec.replicas().max(by_load).max(spec.max_concurrent()) <= 1
}

/// Whether the service's slots are bound to the nodes that have their volumes.
pub fn pins_slots_to_nodes(service: &Service) -> bool {
    let Some(spec) = &service.spec else {
        return false;
    };
    !spec.is_global() && !spec.is_job() && spec.containers().any(has_volume_per_slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(source: &str, driver: &str) -> ContainerSpec {
        ContainerSpec {
            mounts: vec![Mount {
                r#type: MountType::Volume.into(),
                source: source.to_owned(),
                target: "/data".to_owned(),
                volume_driver: driver.to_owned(),
                ..Mount::default()
            }],
            ..ContainerSpec::default()
        }
    }

    #[test]
    fn volume_named_after_its_slot_is_per_slot() {
        assert!(has_volume_per_slot(&volume("data-{{.Task.Slot}}", "")));
        assert!(has_volume_per_slot(&volume("d{{ .Task.Slot }}", "local")));
        assert!(has_volume_per_slot(&volume("data-{{.Task.Index}}", "")));
        assert!(!has_volume_per_slot(&volume("data", "")), "shared by all");
        assert!(!has_volume_per_slot(&volume("{{.Service.Name}}", "")));
        let elsewhere = volume("data-{{.Task.Slot}}", "nfs");
        assert!(!has_volume_per_slot(&elsewhere), "reached from anywhere");
    }

    #[test]
    fn local_volumes_and_binds_count_as_local_data() {
        assert!(has_local_data(&volume("data", "")));
        assert!(!has_local_data(&volume("data", "nfs")));
        let mut scratch = volume("scratch-{{.Task.ID}}", "");
        let label = (EPHEMERAL_LABEL.to_owned(), String::new());
        scratch.mounts[0].volume_labels = [label].into();
        assert!(!has_local_data(&scratch), "each task begins with another");
        let of_kind = |kind: MountType| {
            let mut container = volume("", "");
            container.mounts[0].set_type(kind);
            has_local_data(&container)
        };
        assert!(of_kind(MountType::Bind));
        assert!(!of_kind(MountType::Tmpfs));
    }
}
