//! Mounts of claims: what a workload's object asks for, and what its service has.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skep_proto::Result;
use skep_proto::v1::{Mount, MountType, Service, ServiceSpec, VolumeKind};

use super::super::workload::{Workload, get_pod_template, named_containers};
use super::NamespaceClaims;
use crate::import::claim::{self, VolumeOwner};
use crate::json::items_at;
use crate::str_at;

/// The name of a container, which is empty for the main one, and a path in it.
type MountPoint = (String, String);

/// Claim and folder that a container mounts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::api) struct ClaimMount {
    pub owner: VolumeOwner,
    /// Empty: the whole claim.
    pub folder: String,
}

/// Returns the mounts of claims in a workload's object.
pub(in crate::api) fn requested_claim_mounts(object: &Value) -> BTreeMap<MountPoint, ClaimMount> {
    let pod = get_pod_template(object);
    let mut owners: BTreeMap<&str, VolumeOwner> = BTreeMap::new();
    for volume in items_at(pod, "/spec/volumes") {
        if let Some(claim) = volume.get("persistentVolumeClaim") {
            let claim = str_at(claim, "/claimName").to_owned();
            owners.insert(str_at(volume, "/name"), VolumeOwner::Claim(claim));
        }
    }
    for template in items_at(object, "/spec/volumeClaimTemplates") {
        let name = str_at(template, "/metadata/name");
        let owner = VolumeOwner::Template {
            set: str_at(object, "/metadata/name").to_owned(),
            name: name.to_owned(),
        };
        owners.insert(name, owner);
    }
    let mut all = BTreeMap::new();
    for (name, container) in named_containers(pod) {
        for mount in items_at(container, "/volumeMounts") {
            if let Some(owner) = owners.get(str_at(mount, "/name")).cloned() {
                let folder = claim::normalize_sub_path(str_at(mount, "/subPath"));
                let place = mount_point(name, str_at(mount, "/mountPath"));
                all.insert(place, ClaimMount { owner, folder });
            }
        }
    }
    all
}

fn mount_point(container: &str, path: &str) -> MountPoint {
    (container.to_owned(), claim::normalize_sub_path(path))
}

fn is_volume_mount(mount: &Mount) -> bool {
    mount.r#type() == MountType::Volume && !mount.source.is_empty()
}

/// Returns the mounts of claims that a workload's service has.
pub(super) fn claim_mounts_by_path<'a>(
    workload: &Workload<'a>,
) -> BTreeMap<MountPoint, (ClaimMount, &'a Mount)> {
    let mut wanted = requested_claim_mounts(&workload.record.object);
    let mut all = BTreeMap::new();
    let spec = workload.service.spec.as_ref();
    let Some(task) = spec.and_then(|spec| spec.task.as_ref()) else {
        return all;
    };
    let companions = task.companions.iter();
    let companions = companions.map(|own| (own.name.as_str(), &own.container));
    for (name, container) in [("", &task.container)].into_iter().chain(companions) {
        let mounts = container.iter().flat_map(|container| &container.mounts);
        for mount in mounts.filter(|mount| is_volume_mount(mount)) {
            if let Some((place, wanted)) = wanted.remove_entry(&mount_point(name, &mount.target)) {
                all.insert(place, (wanted, mount));
            }
        }
    }
    all
}

/// Returns the mounts of claims in the spec of a workload's object.
fn claim_mounts_mut<'a>(
    spec: &'a mut ServiceSpec,
    object: &Value,
) -> Vec<(MountPoint, ClaimMount, &'a mut Mount)> {
    let mut wanted = requested_claim_mounts(object);
    let mut all = Vec::new();
    let Some(task) = &mut spec.task else {
        return all;
    };
    let companions = task.companions.iter_mut();
    let companions = companions.map(|own| (own.name.as_str(), &mut own.container));
    for (name, container) in [("", &mut task.container)].into_iter().chain(companions) {
        let mounts = container.iter_mut().flat_map(|own| &mut own.mounts);
        for mount in mounts.filter(|mount| is_volume_mount(mount)) {
            if let Some((place, wanted)) = wanted.remove_entry(&mount_point(name, &mount.target)) {
                all.push((place, wanted, mount));
            }
        }
    }
    all
}

/// Gives the mounts of claims in `spec` the volumes that they have in the service `now`, because these
/// have the data. Returns the places of those mounts.
pub(in crate::api) fn keep_current_volumes(
    spec: &mut ServiceSpec,
    object: &Value,
    now: &Service,
) -> BTreeSet<MountPoint> {
    let present = claim_mounts_by_path(&Workload::from_service(now));
    let anywhere = present.values().map(|(wanted, mount)| (wanted, *mount));
    let anywhere: BTreeMap<&ClaimMount, &Mount> = anywhere.collect();
    let mut kept = BTreeSet::new();
    for (place, wanted, mount) in claim_mounts_mut(spec, object) {
        let here = present.get(&place).filter(|(own, _)| *own == wanted);
        let here = here.map(|(_, mount)| mount);
        if let Some(old) = here.or_else(|| anywhere.get(&wanted)) {
            mount.source.clone_from(&old.source);
            mount.volume_subpath.clone_from(&old.volume_subpath);
            mount.volume_driver.clone_from(&old.volume_driver);
            mount.volume_options.clone_from(&old.volume_options);
            mount.volume_kind = old.volume_kind;
            kept.insert(place);
        }
    }
    kept
}

impl NamespaceClaims<'_> {
    /// Gives the mounts of claims in `spec` their volumes; those that the service `now` has stay. Returns
    /// warnings about pods that do not see what others write.
    pub fn bind_claim_mounts(
        &mut self,
        spec: &mut ServiceSpec,
        object: &Value,
        now: Option<&Service>,
    ) -> Result<BTreeSet<String>> {
        let kept = now
            .map(|now| keep_current_volumes(spec, object, now))
            .unwrap_or_default();
        let is_global = spec.is_global();
        let mounts = claim_mounts_mut(spec, object);
        let whole = mounts.iter().filter(|(_, own, _)| own.folder.is_empty());
        let whole: BTreeSet<VolumeOwner> = whole.map(|(_, own, _)| own.owner.clone()).collect();
        let mut warnings = BTreeSet::new();
        for (place, ClaimMount { owner, folder }, mount) in mounts {
            if !kept.contains(&place) {
                (mount.source, mount.volume_subpath) =
                    self.resolve_mount(&owner, &folder, !whole.contains(&owner))?;
                warnings.extend(self.mount_warnings(&owner, &folder, &mount.source));
            }
            let is_local = mount.volume_driver.is_empty() && mount.volume_options.is_empty();
            // Earlier versions spread the pods of one claim, and each of these nodes has data.
            if !is_global && self.volumes.nodes_with_data(&mount.source).len() > 1 {
                if !kept.contains(&place) {
                    mount.set_volume_kind(VolumeKind::Unspecified);
                }
                warnings.insert(format!(
                    "claim {} holds different data on several nodes: create a new claim if the \
                     pods should share the same data",
                    owner.name()
                ));
            } else if is_local && !is_global && mount.volume_kind() == VolumeKind::Unspecified {
                mount.set_volume_kind(VolumeKind::Single);
            }
        }
        Ok(warnings)
    }

    /// Returns how a new mount differs from one in Kubernetes.
    fn mount_warnings(&self, owner: &VolumeOwner, folder: &str, source: &str) -> Vec<String> {
        let name = owner.name();
        let mut all = Vec::new();
        if let Some(other) = self.bindings.conflicting_owner(owner, source) {
            all.push(format!(
                "claim {name} shares the volume {source} with {}, because an earlier Skep version \
                 gave their volumes the same name: use a new claim to separate them",
                other.name()
            ));
        }
        let sources = self.bindings.effective_volume_sources(owner).into_iter();
        let separate = sources.filter(|(own, _)| folder.is_empty() && !own.is_empty());
        all.extend(separate.map(|(folder, volume)| {
            format!(
                "claim {name} does not contain the directory {folder}, which an earlier Skep \
                 version stored as the separate volume {volume}: to access it, mount only that \
                 subPath"
            )
        }));
        if let VolumeOwner::Template { .. } = owner
            && let Some((VolumeOwner::Template { set, .. }, _)) = self
                .bindings
                .template_for_claim(&format!("{name}-0"))
                .filter(|(first, _)| *first != owner)
        {
            all.push(format!(
                "the claims {name}-N belong to the StatefulSet {set}: this StatefulSet gets \
                 separate volumes, which appear only in skep volume ls"
            ));
        }
        all
    }
}
