//! Claims and their volumes. Which volume a claim has is read from the mounts of the workloads, and from
//! what is stored with claims and templates, which outlive their workloads.

pub(super) mod mounts;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::Meta;
use skep_proto::{Error, Result};

use super::names;
use super::state::SwarmObjects;
use super::stored::StoredObject;
use super::workload::Workload;
use crate::import::claim::{self, ClaimBindings, VolumeOwner};
use crate::json::items_at;
use crate::patch::json_merge_patch;
use crate::str_at;
pub(super) use volumes::VolumeIndex;

/// Kind of claims.
pub(super) const CLAIM: &str = "PersistentVolumeClaim";
/// Kind of the stored objects, named `SET/TEMPLATE`, that the claims of a StatefulSet are derived from.
pub(super) const TEMPLATE: &str = "PersistentVolumeClaimTemplate";

/// An entry of `volumeClaimTemplates`.
#[derive(Debug)]
pub(super) struct ClaimTemplate<'a> {
    /// The claim template as it was stored.
    pub object: Value,
    /// Metadata of its StatefulSet, or of the config that stores it once the StatefulSet is deleted.
    pub meta: &'a Meta,
    /// Replicas of its StatefulSet; `None` if that is gone.
    pub replicas: Option<u64>,
}

/// The claims of a namespace.
#[derive(Debug)]
pub(super) struct NamespaceClaims<'a> {
    pub space: &'a str,
    pub volumes: &'a VolumeIndex,
    pub bindings: ClaimBindings,
    pub templates: BTreeMap<VolumeOwner, ClaimTemplate<'a>>,
    /// Claims and templates that are stored.
    pub stored: BTreeMap<VolumeOwner, &'a StoredObject>,
    /// A workload that mounts it, by source.
    mounted: BTreeMap<&'a str, &'a str>,
}

impl<'a> NamespaceClaims<'a> {
    /// Collects the claims of a namespace from a state that was read for [`CLAIM`].
    pub fn from_state(state: &'a SwarmObjects, space: &'a str) -> Self {
        let mut claims = Self {
            space,
            volumes: &state.volumes,
            bindings: ClaimBindings::new(space),
            templates: BTreeMap::new(),
            stored: BTreeMap::new(),
            mounted: BTreeMap::new(),
        };
        let services = state.services.iter().filter(|service| {
            let mut containers = service.spec.iter().flat_map(|spec| spec.containers());
            names::namespaced_name(service).0 == space && containers.any(|c| !c.mounts.is_empty())
        });
        let mut workloads: Vec<Workload<'_>> = services.map(Workload::from_service).collect();
        workloads.sort_by_key(|workload| workload.service.meta().created_at_ns);
        for workload in &workloads {
            claims.add_workload(workload);
        }
        let is_own =
            |kept: &&StoredObject| str_at(&kept.record.object, "/metadata/namespace") == space;
        for kept in state.stored.iter().filter(is_own) {
            claims.add_stored_claim(kept);
        }
        // Earlier versions stored no volume with a claim.
        let owners = claims.bindings.iter().map(|(owner, _)| owner);
        let owners: Vec<VolumeOwner> = owners.chain(claims.stored.keys()).cloned().collect();
        for owner in owners {
            if !claims
                .bindings
                .recorded_volume_sources(&owner)
                .contains_key("")
            {
                let source = owner.legacy_volume_name(space, "");
                claims.bindings.insert(&owner, "", &source);
            }
        }
        claims
    }

    /// Takes over the volumes that a workload mounts.
    fn add_workload(&mut self, workload: &Workload<'a>) {
        for (wanted, mount) in mounts::claim_mounts_by_path(workload).into_values() {
            let (owner, source) = (&wanted.owner, mount.source.as_str());
            self.mounted.insert(source, workload.name);
            let folder = if mount.volume_subpath.is_empty() {
                wanted.folder.as_str()
            } else {
                ""
            };
            // Otherwise it is a StatefulSet's volume, or one that somebody put in the claim's place.
            if !owner.is_possible_volume_name(self.space, folder, source)
                && !is_unqualified_volume_name(owner, folder, source)
            {
                continue;
            }
            self.bindings.insert(owner, folder, source);
            if let Some(object) = stored_claim_template(self.space, &workload.record.object, owner)
            {
                let template = ClaimTemplate {
                    object,
                    meta: workload.service.meta(),
                    replicas: Some(workload.service.replicas()),
                };
                self.templates.insert(owner.clone(), template);
            }
        }
    }

    /// Takes over a stored claim or template. Deployers can write its config, so it is believed only
    /// about volumes that are named after it.
    fn add_stored_claim(&mut self, kept: &'a StoredObject) {
        let object = &kept.record.object;
        let name = str_at(object, "/metadata/name");
        let owner = match (str_at(object, "/kind"), name.split_once('/')) {
            (CLAIM, _) => VolumeOwner::Claim(name.to_owned()),
            (TEMPLATE, Some((set, name))) => VolumeOwner::Template {
                set: set.to_owned(),
                name: name.to_owned(),
            },
            _ => return,
        };
        for (folder, source) in &kept.record.volumes {
            let is_owned = || {
                let mut names = self.volumes.volumes_for_mount_source(source).into_iter();
                names.any(|name| self.volumes.is_in_namespace(name, self.space))
            };
            if owner.is_possible_volume_name(self.space, folder, source)
                || (is_unqualified_volume_name(&owner, folder, source) && is_owned())
            {
                self.bindings.insert(&owner, folder, source);
            }
        }
        if let VolumeOwner::Template { .. } = owner {
            self.templates
                .entry(owner.clone())
                .or_insert(ClaimTemplate {
                    object: object.clone(),
                    meta: &kept.meta,
                    replicas: None,
                });
        }
        self.stored.insert(owner, kept);
    }

    /// Returns the names of the volumes of a claim, which need not exist: the whole one first.
    pub fn volumes_for_claim(&self, claim: &str) -> Vec<String> {
        let owner = VolumeOwner::Claim(claim.to_owned());
        let effective = self.bindings.effective_volume_sources(&owner).into_values();
        let mut all = Vec::new();
        for name in effective.chain(self.bindings.recorded_volume_sources(&owner).into_values()) {
            if !all.contains(&name) {
                all.push(name);
            }
        }
        all
    }

    /// Whether pods still use the data of a deleted claim with this name.
    pub fn is_terminating(&self, claim: &str) -> bool {
        let mut volumes = self.volumes_for_claim(claim).into_iter();
        volumes.any(|name| self.volumes.is_being_deleted(&name))
    }

    /// Returns the ordinals of a template's claims: those of its pods, and those that have data.
    pub fn template_ordinals(&self, owner: &VolumeOwner) -> BTreeSet<u32> {
        let replicas = self.templates.get(owner).and_then(|own| own.replicas);
        let replicas = u32::try_from(replicas.unwrap_or(0)).unwrap_or(u32::MAX);
        let mut all: BTreeSet<u32> = (0..replicas).collect();
        for source in self.bindings.recorded_volume_sources(owner).values() {
            let names = self.volumes.volumes_for_mount_source(source).into_iter();
            let names = names.filter(|name| self.volumes.is_active(name));
            all.extend(names.filter_map(|name| claim::volume_ordinal(source, name)));
        }
        all
    }

    /// Returns the name of a workload that mounts a claim.
    pub fn find_workload_using_claim(&self, claim: &str) -> Option<String> {
        let mut volumes = self.volumes_for_claim(claim).into_iter();
        if let Some(workload) = volumes.find_map(|name| self.mounted.get(name.as_str())) {
            return Some((*workload).to_owned());
        }
        let (owner, ordinal) = self.bindings.template_for_claim(claim)?;
        let replicas = self.templates.get(owner)?.replicas?;
        match owner {
            VolumeOwner::Template { set, .. } if u64::from(ordinal) < replicas => Some(set.clone()),
            _ => None,
        }
    }

    /// Returns the source and the subpath of a new mount, and binds its claim if necessary.
    /// `is_alone`: the pod does not mount the whole claim as well.
    fn resolve_mount(
        &mut self,
        owner: &VolumeOwner,
        folder: &str,
        is_alone: bool,
    ) -> Result<(String, String)> {
        let is_separate = is_alone && !folder.is_empty();
        for folder in [""].into_iter().chain(is_separate.then_some(folder)) {
            if let Some(source) = self.find_orphaned_legacy_volume(owner, folder) {
                self.bindings.insert(owner, folder, &source);
            }
        }
        let is_used = |name: &str| self.volumes.is_active(name) || self.mounted.contains_key(name);
        let whole = self.bindings.bind(owner, is_used).ok_or_else(|| {
            let why = format!(
                "the claims {}-N are in use, and their volume names do not follow a single pattern",
                owner.name()
            );
            Error::invalid("spec.volumeClaimTemplates", why)
                .hint("rename the template and copy the data, or delete these claims")
        })?;
        let separate = self.bindings.effective_volume_sources(owner).remove(folder);
        Ok(match separate.filter(|_| is_separate) {
            Some(source) => (source, String::new()),
            None => (whole, folder.to_owned()),
        })
    }

    /// Returns the source that an earlier version gave a folder, if it has data and is not recorded
    /// because its workload was removed.
    fn find_orphaned_legacy_volume(&self, owner: &VolumeOwner, folder: &str) -> Option<String> {
        let stored = self.stored.get(owner).map(|kept| &kept.record.volumes);
        let is_derived =
            matches!(owner, VolumeOwner::Claim(n) if self.bindings.template_for_claim(n).is_some());
        if is_derived
            || stored.is_some_and(|sources| sources.contains_key(""))
            || self
                .bindings
                .recorded_volume_sources(owner)
                .contains_key(folder)
        {
            return None;
        }
        let source = owner.legacy_volume_name(self.space, folder);
        let mut names = self.volumes.volumes_for_mount_source(&source).into_iter();
        let is_left = names.any(|name| {
            // Earlier versions declared no kind.
            let is_declared = self.volumes.get_record(name).is_some_and(|v| v.declared);
            self.volumes.is_active(name)
                && self.volumes.is_in_namespace(name, self.space)
                && (stored.is_some() || !is_declared)
        });
        (is_left && self.bindings.conflicting_owner(owner, &source).is_none()).then_some(source)
    }
}

/// Whether it is a template's source without the namespace, as the first versions made them.
fn is_unqualified_volume_name(owner: &VolumeOwner, folder: &str, source: &str) -> bool {
    matches!(owner, VolumeOwner::Template { .. })
        && source == owner.legacy_volume_name(names::DEFAULT, folder)
}

/// Returns the object that is kept for a template of a StatefulSet; `None` for a claim.
pub(super) fn stored_claim_template(
    space: &str,
    workload: &Value,
    owner: &VolumeOwner,
) -> Option<Value> {
    let VolumeOwner::Template { set, name } = owner else {
        return None;
    };
    let mut templates = items_at(workload, "/spec/volumeClaimTemplates");
    let given = templates.find(|template| str_at(template, "/metadata/name") == name)?;
    let template = json!({
        "kind": TEMPLATE,
        "metadata": {
            "name": format!("{set}/{name}"),
            "namespace": space,
            "labels": given.pointer("/metadata/labels"),
            "annotations": given.pointer("/metadata/annotations"),
        },
        "spec": given.get("spec"),
    });
    let mut object = json!({});
    json_merge_patch(&mut object, &template);
    if let Some(labels) = workload.pointer("/spec/selector/matchLabels") {
        json_merge_patch(&mut object, &json!({"metadata": {"labels": labels}}));
    }
    Some(object)
}
