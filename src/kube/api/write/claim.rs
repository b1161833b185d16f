//! Binds claims to volumes, and deletes them with their data.
//!
//! A binding is stored before the service that needs it is written or removed. Data is discarded before
//! its claim is removed: after an interruption the claim is still there, and can be deleted again.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skep_client::Client;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::{DiscardVolume, Service, ServiceSpec};
use skep_proto::{Code, Error, Result};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;

use super::super::claims::{self, CLAIM, NamespaceClaims, mounts};
use super::super::state::{self, SwarmObjects};
use super::super::stored::{self, ObjectRecord};
use super::super::workload::Workload;
use super::Writer;
use crate::import::claim::VolumeOwner;
use crate::str_at;

/// Field of a StatefulSet that says when its claims are deleted.
const RETENTION: &str = "/spec/persistentVolumeClaimRetentionPolicy";
/// Maximum wait for other requests that bind claims.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until no other request of this host chooses volumes: helm writes objects side by side, and two
/// of them must not take the same name.
async fn lock_claim_bindings() -> Result<MutexGuard<'static, ()>> {
    static LOCK: Mutex<()> = Mutex::const_new(());
    let guard = timeout(LOCK_TIMEOUT, LOCK.lock()).await;
    let why = "timed out waiting for other claims to be bound";
    guard.map_err(|_| Error::new(Code::Exhausted, why).hint("try again"))
}

fn claim_owners(workload: &Value) -> BTreeSet<VolumeOwner> {
    let wanted = mounts::requested_claim_mounts(workload).into_values();
    wanted.map(|wanted| wanted.owner).collect()
}

impl Writer<'_> {
    /// Stores a new claim with its volume.
    pub(super) async fn create_claim(&mut self, record: &mut ObjectRecord) -> Result<()> {
        let (space, name) = (&self.target.space, &self.target.name);
        let _guard = lock_claim_bindings().await?;
        let state = SwarmObjects::read(self.client, CLAIM, space, name).await?;
        let mut claims = NamespaceClaims::from_state(&state, space);
        let owner = VolumeOwner::Claim(name.clone());
        let chosen = claims.bindings.bind_dedicated_volume(&owner, |_| true);
        chosen.ok_or_else(|| Error::internal(format!("claim {name} is not bound to a volume")))?;
        record.volumes = claims.bindings.recorded_volume_sources(&owner);
        if claims.is_terminating(name) {
            self.warnings.push(format!(
                "claim {name} is pending: pods still use a deleted claim with this name; the old \
                 data will be removed once they terminate"
            ));
        }
        if !self.is_dry_run {
            stored::save_object(self.client, record, None).await?;
        }
        Ok(())
    }

    /// Gives the mounts of claims in the spec of the workload `object` their volumes. Those that the service
    /// `now` has stay.
    pub(super) async fn bind_claim_mounts(
        &mut self,
        object: &Value,
        spec: &mut ServiceSpec,
        now: Option<&Service>,
    ) -> Result<()> {
        let old = now.map(|now| Workload::from_service(now).record.object);
        let all: BTreeSet<VolumeOwner> =
            old.iter().chain([object]).flat_map(claim_owners).collect();
        if all.is_empty() {
            return Ok(());
        }
        let (space, name) = (&self.target.space, &self.target.name);
        let _guard = lock_claim_bindings().await?;
        let state = SwarmObjects::read(self.client, CLAIM, space, name).await?;
        let mut claims = NamespaceClaims::from_state(&state, space);
        self.warnings
            .extend(claims.bind_claim_mounts(spec, object, now)?);
        let shrinks =
            |object: &Value| str_at(object, &format!("{RETENTION}/whenScaled")) == "Delete";
        if shrinks(object) && !old.as_ref().is_some_and(shrinks) {
            self.warnings.push(format!(
                "StatefulSet {name}: persistentVolumeClaimRetentionPolicy.whenScaled has no \
                 effect: claims of removed pods are kept until you run kubectl delete pvc"
            ));
        }
        if !self.is_dry_run {
            for owner in &all {
                let template = claims::stored_claim_template(space, object, owner);
                store_claim_bindings(self.client, &claims, owner, template).await?;
            }
        }
        Ok(())
    }

    /// Removes a workload. Its claims stay, unless it is a StatefulSet whose policy says otherwise.
    pub(super) async fn remove_workload(&mut self, service: &Service) -> Result<()> {
        let workload = Workload::from_service(service);
        let object = &workload.record.object;
        let all = claim_owners(object);
        if all.is_empty() {
            return Box::pin(self.remove_service(&workload)).await;
        }
        let state = SwarmObjects::read(self.client, CLAIM, workload.space, workload.name).await?;
        let claims = NamespaceClaims::from_state(&state, workload.space);
        for owner in &all {
            store_claim_bindings(self.client, &claims, owner, None).await?;
        }
        Box::pin(self.remove_service(&workload)).await?;
        if str_at(object, &format!("{RETENTION}/whenDeleted")) != "Delete" {
            return Ok(());
        }
        for owner in all.iter().filter(|own| claims.templates.contains_key(own)) {
            for source in claims.bindings.recorded_volume_sources(owner).values() {
                for name in state.volumes.volumes_for_mount_source(source) {
                    self.discard_unshared_volume(&claims, owner, name).await?;
                }
            }
            remove_unused_claim_template(self.client, workload.space, owner).await?;
        }
        Ok(())
    }

    /// Deletes a claim with its data.
    pub(super) async fn delete_claim(&mut self) -> Result<()> {
        let (space, name) = (&self.target.space, &self.target.name);
        let state = SwarmObjects::read(self.client, CLAIM, space, name).await?;
        let claims = NamespaceClaims::from_state(&state, space);
        let owner = VolumeOwner::Claim(name.clone());
        for volume in claims.volumes_for_claim(name) {
            self.discard_unshared_volume(&claims, &owner, &volume)
                .await?;
        }
        if let Some(stored) = claims.stored.get(&owner) {
            stored::remove_object(self.client, stored).await?;
        }
        if let Some(workload) = claims.find_workload_using_claim(name) {
            self.warnings.push(format!(
                "{workload} still mounts the claim {name}: its data is deleted when the current \
                 pods terminate, and new pods start empty"
            ));
        }
        match claims.bindings.template_for_claim(name) {
            Some((template, _)) => remove_unused_claim_template(self.client, space, template).await,
            None => Ok(()),
        }
    }

    /// Removes the workloads of a namespace, and deletes the data of all its claims.
    pub(super) async fn delete_namespace_claims(&mut self, space: &str) -> Result<()> {
        let state = SwarmObjects::read(self.client, CLAIM, space, space).await?;
        let claims = NamespaceClaims::from_state(&state, space);
        for (owner, _) in claims.bindings.iter() {
            store_claim_bindings(self.client, &claims, owner, None).await?;
        }
        for service in state::list_services(self.client, space).await? {
            Box::pin(self.remove_service(&Workload::from_service(&service))).await?;
        }
        let sources = claims.bindings.iter().flat_map(|(_, own)| own.values());
        let names: BTreeSet<&str> = sources
            .flat_map(|s| state.volumes.volumes_for_mount_source(s))
            .collect();
        for name in names {
            self.schedule_volume_deletion(&claims, name).await?;
        }
        Ok(())
    }

    /// Discards a volume unless an earlier version gave it to another claim as well.
    async fn discard_unshared_volume(
        &mut self,
        claims: &NamespaceClaims<'_>,
        owner: &VolumeOwner,
        name: &str,
    ) -> Result<()> {
        let Some(other) = claims.bindings.conflicting_owner(owner, name) else {
            return self.schedule_volume_deletion(claims, name).await;
        };
        if claims.volumes.is_active(name) {
            let other = other.name();
            self.warnings.push(format!(
                "volume {name} is not deleted, because an earlier Skep version also bound it to \
                 the claim {other}"
            ));
        }
        Ok(())
    }

    /// Has the managers delete a volume once its tasks have ended.
    async fn schedule_volume_deletion(
        &mut self,
        claims: &NamespaceClaims<'_>,
        name: &str,
    ) -> Result<()> {
        if !claims.volumes.contains(name) {
            return Ok(());
        }
        if !claims.volumes.is_in_namespace(name, claims.space) {
            self.warnings.push(format!(
                "volume {name} is not deleted, because it belongs to another stack"
            ));
            return Ok(());
        }
        let discard = Action::Discard(DiscardVolume {
            when_unused: true,
            ..DiscardVolume::default()
        });
        match self.client.update_volume_record(name, discard).await {
            Err(error) if error.code() == Code::NotFound => Ok(()),
            done => done.map(drop),
        }
    }
}

/// Stores the volumes of a claim or template, so that they are known without its workloads. `template`
/// replaces the present one.
async fn store_claim_bindings(
    client: &Client,
    claims: &NamespaceClaims<'_>,
    owner: &VolumeOwner,
    template: Option<Value>,
) -> Result<()> {
    let mut volumes = claims.bindings.recorded_volume_sources(owner);
    let stored = claims.stored.get(owner).copied();
    let VolumeOwner::Claim(name) = owner else {
        let present = || Some(claims.templates.get(owner)?.object.clone());
        let Some(object) = template.or_else(present).filter(|_| !volumes.is_empty()) else {
            return Ok(());
        };
        let record = ObjectRecord {
            object,
            volumes,
            ..ObjectRecord::default()
        };
        if stored.is_none_or(|stored| stored.record != record) {
            stored::save_object(client, &record, stored).await?;
        }
        return Ok(());
    };
    let Some(stored) = stored.map(|stored| &stored.record.volumes) else {
        return Ok(());
    };
    // A claim of an earlier version is recognised by having no whole volume stored.
    volumes.retain(|folder, _| !folder.is_empty() || stored.contains_key(""));
    if volumes == *stored {
        return Ok(());
    }
    let Some(whole) = stored::get_object(client, CLAIM, claims.space, name).await? else {
        return Ok(());
    };
    let record = ObjectRecord {
        volumes,
        ..whole.record.clone()
    };
    match stored::save_object(client, &record, Some(&whole)).await {
        // A deployer may mount a claim that it cannot change.
        Err(error) if error.code() == Code::Permission => Ok(()),
        done => done.map(drop),
    }
}

/// Removes a stored template that has neither a StatefulSet nor claims any more.
async fn remove_unused_claim_template(
    client: &Client,
    space: &str,
    template: &VolumeOwner,
) -> Result<()> {
    let state = SwarmObjects::read(client, CLAIM, space, &template.name()).await?;
    let claims = NamespaceClaims::from_state(&state, space);
    let found = claims.templates.get(template);
    let is_used = found.is_some_and(|own| own.replicas.is_some())
        || !claims.template_ordinals(template).is_empty();
    match claims.stored.get(template) {
        Some(stored) if !is_used => match stored::remove_object(client, stored).await {
            // Its last claims were deleted side by side.
            Err(error) if error.code() == Code::NotFound => Ok(()),
            done => done,
        },
        _ => Ok(()),
    }
}
