//! Writes objects around workloads, such as Services and ConfigMaps. First the services that they
//! concern are changed, then the object is stored. If that is interrupted, writing it again completes
//! it.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use skep_proto::Result;
use skep_proto::objects::Identified;
use skep_proto::v1::{Meta, Service};

use super::super::claims::{CLAIM, mounts};
use super::super::convert::{
    ConvertedWorkload, RelatedObjectMatcher, convert_workload, manifest_for_workload,
};
use super::super::merge::three_way_merge_specs;
use super::super::request::RequestTarget;
use super::super::stored::{self, ObjectRecord, RELATED_KINDS, StoredObject};
use super::super::workload::Workload;
use super::super::{quota, state};
use super::{WriteResult, Writer, workload};
use crate::failure::StatusError;
use crate::json::items_at;
use crate::str_at;

/// Returns what an object does not do, although it does in Kubernetes. What concerns workloads is
/// found when these are converted.
fn unsupported_feature_warning(object: &Value) -> Option<&'static str> {
    let is_empty = |pointer| match object.pointer(pointer) {
        Some(Value::Object(fields)) => fields.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        _ => true,
    };
    Some(match str_at(object, "/kind") {
        "Ingress" => {
            "there is no ingress controller: run a proxy such as Traefik or Caddy as a service and \
             publish its port, or make the Service a NodePort"
        }
        "NetworkPolicy" => {
            "network policies are not enforced: services in the same namespace share a network \
             and can reach each other"
        }
        "RoleBinding" | "ClusterRoleBinding" => {
            "it grants no permissions: containers cannot access this API, and a user's role comes \
             from their Skep context"
        }
        "Service" if str_at(object, "/spec/type") == "ExternalName" => {
            "the Service name does not resolve in DNS: connect to the externalName directly"
        }
        "Service" if is_empty("/spec/selector") => {
            "a Service without a selector has no endpoints: connect to its addresses directly"
        }
        "ServiceAccount" if !is_empty("/imagePullSecrets") => {
            "its imagePullSecrets are not used: pass credentials to the nodes with skep service \
             update --with-registry-auth"
        }
        "PersistentVolumeClaim" => {
            "its size, class and access modes have no effect: it becomes a volume on the node \
             where its first pod runs"
        }
        _ => return None,
    })
}

/// Returns the remarks on a workload and on the objects around it that are about how it runs.
pub(super) fn collect_conversion_warnings(
    made: &ConvertedWorkload,
    workload: &Value,
    related: &[Value],
) -> Vec<String> {
    let is_file = |object: &&Value| ["ConfigMap", "Secret"].contains(&str_at(object, "/kind"));
    let related = related.iter().filter(|object| !is_file(object));
    let own = RelatedObjectMatcher::new(workload);
    let related = related.filter(|object| own.affects_workload(object));
    let all = std::iter::once(workload).chain(related);
    all.flat_map(|object| made.warnings_for_object(object))
        .collect()
}

impl Writer<'_> {
    /// Stores an object that passed [`validate_and_normalize`] over the present one `now`.
    pub(super) async fn store_related_object(
        &mut self,
        mut record: ObjectRecord,
        now: Option<&StoredObject>,
    ) -> Result<WriteResult> {
        let (kind, name) = (self.target.kind.kind, &self.target.name);
        let old = now.map(|now| &now.record.object);
        let kept = |pointer: &str| old.and_then(|old| old.pointer(pointer)).cloned();
        let created = kept("/metadata/creationTimestamp").unwrap_or_else(|| {
            let now = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second());
            json!(now.unwrap_or_default().to_string())
        });
        let uid = kept("/metadata/uid").unwrap_or_else(|| json!(format_uuid(rand::random())));
        let identity = json!({"metadata": {"uid": uid, "creationTimestamp": created}});
        crate::patch::json_merge_patch(&mut record.object, &identity);
        let known = old.and_then(unsupported_feature_warning);
        if let Some(text) =
            unsupported_feature_warning(&record.object).filter(|text| known != Some(*text))
        {
            let text = format!("{kind} {name} is stored, but {text}");
            self.warnings.push(text);
        }
        let new = Some(&record.object);
        self.update_affected_services(old, new).await?;
        let is_new_claim = kind == CLAIM && now.is_none();
        if is_new_claim {
            self.create_claim(&mut record).await?;
        } else if let Some(now) = now {
            record.volumes.clone_from(&now.record.volumes);
        }
        if self.is_dry_run {
            let meta = now.map_or_else(Meta::default, |now| now.meta.clone());
            return Ok(WriteResult::Stored(StoredObject { meta, record }.into()));
        }
        if !is_new_claim {
            stored::save_object(self.client, &record, now).await?;
        }
        Ok(WriteResult::Written)
    }

    /// Changes the services that an object concerns when it goes from `old` to `new`; `None`: it does
    /// not exist.
    pub(super) async fn update_affected_services(
        &mut self,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Result<()> {
        let (client, space) = (self.client, self.target.space.as_str());
        let field = |pointer| old.or(new).map_or("", |object| str_at(object, pointer));
        let (kind, name) = (field("/kind"), field("/metadata/name"));
        if kind == quota::KIND {
            let synced = quota::sync_quota_to_grant(client, space, old, new, self.is_dry_run);
            self.warnings.extend(Box::pin(synced).await?);
        }
        if !RELATED_KINDS.contains(&kind) {
            return Ok(());
        }
        // In a large namespace, the conversions are what takes time.
        let services = state::list_services(client, space).await?.into_iter();
        let services = services.filter_map(|service| {
            let own = manifest_for_workload(&Workload::from_service(&service));
            let mut versions = old.into_iter().chain(new);
            let is_concerned = {
                let own = RelatedObjectMatcher::new(&own);
                versions.any(|object| own.affects_workload(object))
            };
            is_concerned.then_some((service, own))
        });
        let services: Vec<(Service, Value)> = services.collect();
        if services.is_empty() {
            return Ok(());
        }
        let workloads: Vec<&Value> = services.iter().map(|(_, own)| own).collect();
        let mut others = stored::read_objects_for_workloads(client, space, &workloads).await?;
        others.retain(|object| {
            (str_at(object, "/kind"), str_at(object, "/metadata/name")) != (kind, name)
        });
        let with =
            |one: Option<&Value>| -> Vec<Value> { others.iter().chain(one).cloned().collect() };
        let (before, after) = (with(old), with(new));
        for (mut service, own) in services {
            // What cannot be converted was not made through this API, and is not changed by it.
            let (Ok(before), Ok(after)) = (
                convert_workload(space, &own, &before),
                convert_workload(space, &own, &after),
            ) else {
                continue;
            };
            if let Some(new) = new.filter(|_| !["ConfigMap", "Secret"].contains(&kind)) {
                let known = old
                    .map(|old| before.warnings_for_object(old))
                    .unwrap_or_default();
                for remark in after.warnings_for_object(new) {
                    if !known.contains(&remark) && !self.warnings.contains(&remark) {
                        self.warnings.push(remark);
                    }
                }
            }
            let files = before.files.iter().map(|file| &file.spec);
            let has_same_files = files.eq(after.files.iter().map(|file| &file.spec));
            if before.spec == after.spec && has_same_files {
                continue;
            }
            let mut present = service.spec.clone().unwrap_or_default();
            if !self.is_dry_run
                && workload::ensure_networks_and_files(client, &before, &after, &mut present)
                    .await?
            {
                // It follows its files, and so has a new version.
                service = client.service(service.id()).await?;
            }
            let now = service.spec.clone().unwrap_or_default();
            let mut spec = three_way_merge_specs(&now, &before.spec, &after.spec)?;
            if !self.is_dry_run {
                workload::migrate_legacy_file_names(&mut spec, &after.spec);
            }
            mounts::keep_current_volumes(&mut spec, &own, &service);
            workload::keep_autoscaled_replicas(&mut spec, &after, &service);
            if spec != now {
                self.apply_service_spec(spec, Some(&service)).await?;
            }
        }
        Ok(())
    }
}

/// Formats a random number as a UUID of version 4.
fn format_uuid(random: u128) -> String {
    let random = random & !(0xf << 76) & !(0x3 << 62) | 0x4 << 76 | 0x2 << 62;
    let hex = format!("{random:032x}");
    let parts = [0..8, 8..12, 12..16, 16..20, 20..32];
    parts.map(|at| hex.get(at).unwrap_or_default()).join("-")
}

/// Checks an object, and brings it into its stored form.
pub(super) fn validate_and_normalize(
    target: &RequestTarget,
    object: &mut Value,
) -> Result<(), StatusError> {
    let kind = target.kind.kind;
    let Value::Object(fields) = object else {
        return Ok(());
    };
    if kind == "Secret" {
        if let Some(Value::Object(texts)) = fields.remove("stringData")
            && let Value::Object(data) = fields.entry("data").or_insert_with(|| json!({}))
        {
            for (key, value) in texts {
                data.insert(key, BASE64_STANDARD.encode(str_at(&value, "")).into());
            }
        }
        fields.entry("type").or_insert_with(|| json!("Opaque"));
        let data = fields.get("data").and_then(Value::as_object);
        for (key, value) in data.into_iter().flatten() {
            if BASE64_STANDARD.decode(str_at(value, "")).is_err() {
                let field = format!("data[{key}]");
                return Err(target.invalid_field_error(&field, "is not valid base64"));
            }
        }
    }
    if kind == "Service" {
        let spec = fields.get("spec").cloned().unwrap_or_default();
        let ports = items_at(&spec, "/ports").len();
        let is_bare =
            str_at(&spec, "/type") == "ExternalName" || str_at(&spec, "/clusterIP") == "None";
        if ports == 0 && !is_bare {
            return Err(target.invalid_field_error("spec.ports", "Required value"));
        }
    }
    Ok(())
}

/// Refuses to change a ConfigMap or Secret whose author has ruled it out.
pub(super) fn check_immutable(
    target: &RequestTarget,
    old: &Value,
    new: &Value,
) -> Result<(), StatusError> {
    let is_fixed = old.get("immutable") == Some(&json!(true));
    let mut fields = ["immutable", "data", "binaryData"].into_iter();
    match fields.find(|field| is_fixed && old.get(field) != new.get(field)) {
        None => Ok(()),
        Some(field) => {
            let why = "Forbidden: field is immutable when `immutable` is set";
            Err(target.invalid_field_error(field, why))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uid_is_a_uuid() {
        assert_eq!(format_uuid(0), "00000000-0000-4000-8000-000000000000");
        assert_eq!(
            format_uuid(u128::MAX),
            "ffffffff-ffff-4fff-bfff-ffffffffffff"
        );
    }
}
