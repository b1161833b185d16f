//! Writes workloads: the service and the object in its label change in one commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use skep_client::{Client, build_service_upsert, filter_term};
use skep_compose::DesiredSecretOrConfig;
use skep_proto::error::TEXT_BYTES_MAX;
use skep_proto::grants::{StackOwned, grant_name, stack_from_labels};
use skep_proto::image::make_tag_explicit;
use skep_proto::kube::label_form;
use skep_proto::objects::{Identified, SecretOrConfig};
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    CreateFile, CreateNetwork, NetworkSpec, RemoveFile, RemoveService, ResolveImageRequest,
    Service, ServiceSpec, TaskSpec, UpdateFile, VolumeKind, object,
};
use skep_proto::{Code, Error, Result};

use super::super::convert::{ConvertedWorkload, convert_workload, manifest_for_workload};
use super::super::history::RevisionHistory;
use super::super::merge::three_way_merge_specs;
use super::super::response::to_object_api_error;
use super::super::stored::{self, ObjectRecord};
use super::super::workload::{Workload, get_pod_template, is_paused};
use super::related::collect_conversion_warnings;
use super::{ValidatedObject, WriteResult, Writer, pause, pull};
use crate::failure::StatusError;
use crate::json::{items_at, value_at};
use crate::selector::LabelSelector;
use crate::str_at;

/// Kinds that select their pods by labels, and whose earlier templates are kept.
const KINDS_WITH_REVISIONS: &[&str] = &["Deployment", "StatefulSet", "DaemonSet"];

/// Checks what Kubernetes requires of a workload, and that its service can hold it: a larger
/// one would only be refused after its conversion, which takes long.
pub(super) fn validate_workload(draft: &ValidatedObject) -> Result<(), StatusError> {
    check_required_fields(draft)?;
    let bytes = draft.record.serialize().len();
    if bytes > TEXT_BYTES_MAX {
        let error = Error::too_long(label_form::workload_field_path(), bytes);
        return Err(to_object_api_error(error, &draft.target));
    }
    Ok(())
}

fn check_required_fields(draft: &ValidatedObject) -> Result<(), StatusError> {
    let (target, object) = (&draft.target, &draft.record.object);
    let template = get_pod_template(object);
    let containers = items_at(template, "/spec/containers");
    if containers.as_slice().is_empty() {
        return Err(target.invalid_field_error("spec.template.spec.containers", "Required value"));
    }
    for (index, container) in containers.enumerate() {
        for field in ["name", "image"] {
            if str_at(container, &format!("/{field}")).is_empty() {
                let path = format!("spec.template.spec.containers[{index}].{field}");
                return Err(target.invalid_field_error(&path, "Required value"));
            }
        }
    }
    if !KINDS_WITH_REVISIONS.contains(&draft.target.kind.kind) {
        return Ok(());
    }
    let selector = LabelSelector::from_label_selector(value_at(object, "/spec/selector"));
    if selector.is_empty() {
        return Err(target.invalid_field_error("spec.selector", "Required value"));
    }
    if !selector.matches(template.pointer("/metadata/labels")) {
        let why = "`selector` does not match template `labels`";
        return Err(target.invalid_field_error("spec.template.metadata.labels", why));
    }
    Ok(())
}

impl Writer<'_> {
    /// Creates the service of a workload that passed [`validate_workload`], or changes the present one `now`.
    pub(super) async fn store_workload(
        &mut self,
        mut record: ObjectRecord,
        now: Option<&Service>,
    ) -> Result<WriteResult> {
        let (client, space) = (self.client, self.target.space.as_str());
        pause::defer_template_change(&mut record, now, self.warnings);
        let object = &record.object;
        let old = now.map(|service| manifest_for_workload(&Workload::from_service(service)));
        let versions: Vec<&Value> = old.iter().chain([object]).collect();
        let related = stored::read_objects_for_workloads(client, space, &versions).await?;
        let after = convert_workload(space, object, &related)?;
        // An object that cannot be converted any more is replaced as a whole.
        let before = old
            .as_ref()
            .map(|old| convert_workload(space, old, &related));
        let before = before.and_then(Result::ok).unwrap_or_default();
        let known = old.map(|old| collect_conversion_warnings(&before, &old, &related));
        let known: BTreeSet<String> = known.into_iter().flatten().collect();
        let remarks = collect_conversion_warnings(&after, object, &related).into_iter();
        let remarks = remarks.filter(|remark| !known.contains(remark));
        self.warnings.extend(remarks);
        let like = match now {
            Some(_) => None,
            None => parent_cron_job(client, space, object).await?,
        };
        let mut spec = match (now.and_then(|service| service.spec.as_ref()), &like) {
            (Some(now), _) => three_way_merge_specs(now, &before.spec, &after.spec)?,
            (None, Some(like)) => spec_from_cron_job(client, like, &after).await?,
            (None, None) => after.spec.clone(),
        };
        let previous = now.or(like.as_ref());
        self.bind_claim_mounts(object, &mut spec, previous).await?;
        let mut again = Vec::new();
        if let Some(now) = now {
            keep_autoscaled_replicas(&mut spec, &after, now);
            let pointer = "/metadata/annotations";
            let annotations = |object: &Value| get_pod_template(object).pointer(pointer).cloned();
            if annotations(object) != annotations(&Workload::from_service(now).record.object) {
                // Annotations of a template have no effect here but to restart its tasks.
                spec.task.get_or_insert_default().force_update += 1;
                again = pull::containers_with_pull_always(get_pod_template(object));
            }
        }
        if let Some(now) = now.filter(|_| KINDS_WITH_REVISIONS.contains(&self.target.kind.kind)) {
            record.history = RevisionHistory::for_update(now, object);
        }
        label_form::set_workload_label(&mut spec, record.serialize());
        let renamed = containers_with_new_image(&before.spec, &after.spec);
        again.retain(|name| !renamed.contains(name));
        for (names, is_forced) in [(renamed, false), (again, true)] {
            for name in names {
                let warning = pin_image(client, &mut spec, &name, now, is_forced).await;
                self.warnings.extend(warning);
            }
        }
        let mut now = now.cloned();
        if !self.is_dry_run
            && ensure_networks_and_files(client, &before, &after, &mut spec).await?
            && let Some(now) = &mut now
        {
            // The service follows its files, and so has a new version.
            *now = client.service(now.id()).await?;
        }
        let done = self.apply_service_spec(spec, now.as_ref()).await?;
        if let (Some(now), true, false) = (&now, is_paused(object), self.is_dry_run) {
            // The write let a paused rollout go on.
            pause::pause_rollout(client, now).await?;
        }
        Ok(done)
    }

    /// Writes the spec, or asks for its effect in a dry run.
    pub(super) async fn apply_service_spec(
        &mut self,
        mut spec: ServiceSpec,
        now: Option<&Service>,
    ) -> Result<WriteResult> {
        match self.write_service(spec.clone(), now).await {
            // Some managers have an earlier version.
            Err(error)
                if error.code() == Code::Precondition && error.field.ends_with("volume_kind") =>
            {
                let containers = spec.task.iter_mut().flat_map(TaskSpec::containers_mut);
                for mount in containers.flat_map(|container| &mut container.mounts) {
                    mount.set_volume_kind(VolumeKind::Unspecified);
                }
                self.warnings.push(format!(
                    "cannot pin pods to the node that holds their claim: {}; apply the \
                     workload again after the upgrade",
                    error.message
                ));
                self.write_service(spec, now).await
            }
            done => done,
        }
    }

    async fn write_service(
        &mut self,
        spec: ServiceSpec,
        now: Option<&Service>,
    ) -> Result<WriteResult> {
        let verb = build_service_upsert(spec, now);
        let (client, is_dry_run) = (self.client.clone(), self.is_dry_run);
        // In a task of its own: a call within the process runs on the caller's stack, which is deep here.
        let done = tokio::spawn(async move {
            if is_dry_run {
                let plan = client.dry_run_write(verb).await?;
                let after = plan
                    .after
                    .ok_or_else(|| Error::internal("the dry-run plan contains no service"))?;
                return Ok((WriteResult::Service(after.into()), plan.warnings));
            }
            let done = client.write(verb).await?;
            Ok((WriteResult::Written, done.warnings))
        });
        let done: Result<_> = done
            .await
            .map_err(|e| Error::internal(format!("the write was interrupted: {e}")))?;
        let (changed, new) = done?;
        let translate =
            |text: &String| skep_client::terms::Terminology::Kube.translate_warning("", text);
        self.warnings.extend(new.iter().map(translate));
        Ok(changed)
    }

    /// Removes the service of a workload, and its files. Those that others use stay.
    pub(super) async fn remove_service(&self, workload: &Workload<'_>) -> Result<()> {
        let (client, space) = (self.client, workload.space);
        let service = workload.service.id().to_owned();
        let verb = RemoveService { service };
        client.write(Verb::RemoveService(verb)).await?;
        let object = &manifest_for_workload(workload);
        let related = stored::read_objects_for_workloads(client, space, &[object]).await;
        let converted = convert_workload(space, object, &related.unwrap_or_default());
        for file in converted.unwrap_or_default().files {
            let verb = RemoveFile {
                kind: file.kind.into(),
                reference: file.spec.name,
            };
            if let Err(error) = client.write(Verb::RemoveFile(verb)).await {
                tracing::debug!(%error, "cannot remove a secret or config of a deleted workload");
            }
        }
        Ok(())
    }
}

/// Returns the service of the CronJob that a new Job is a run of (`create job --from`).
async fn parent_cron_job(client: &Client, space: &str, job: &Value) -> Result<Option<Service>> {
    let owner = job.pointer("/metadata/ownerReferences/0");
    let is_run =
        |owner: &&Value| str_at(job, "/kind") == "Job" && str_at(owner, "/kind") == "CronJob";
    let Some(owner) = owner.filter(is_run) else {
        return Ok(None);
    };
    match client.service(str_at(owner, "/uid")).await {
        Ok(found) if Workload::from_service(&found).space == space => Ok(Some(found)),
        Err(error) if error.code() != Code::NotFound => Err(error),
        _ => Ok(None),
    }
}

/// Returns the spec of a Job with all settings of the CronJob's service, also those that Kubernetes'
/// objects do not have.
async fn spec_from_cron_job(
    client: &Client,
    like: &Service,
    job: &ConvertedWorkload,
) -> Result<ServiceSpec> {
    let cron = Workload::from_service(like);
    let object = manifest_for_workload(&cron);
    let related = stored::read_objects_for_workloads(client, cron.space, &[&object]).await?;
    let before = convert_workload(cron.space, &object, &related)?;
    let spec = like.spec.clone().unwrap_or_default();
    three_way_merge_specs(&spec, &before.spec, &job.spec)
}

/// Keeps the number of replicas that scaling by load has set.
pub(super) fn keep_autoscaled_replicas(
    spec: &mut ServiceSpec,
    after: &ConvertedWorkload,
    now: &Service,
) {
    if !after.is_counted
        && let Some(now) = &now.spec
        && spec.is_job() == now.is_job()
        && spec.is_global() == now.is_global()
    {
        spec.mode.clone_from(&now.mode);
    }
}

/// Returns the containers whose image differs, by name; the main one, without a name, first.
fn containers_with_new_image(before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    let companions = after.task.iter().flat_map(|task| &task.companions);
    let names = std::iter::once(String::new()).chain(companions.map(|c| c.name.clone()));
    let image = |spec: &ServiceSpec, name: &str| {
        let container = spec.task.as_ref()?.container_named(name)?;
        Some(container.image.clone())
    };
    names
        .filter(|name| image(before, name) != image(after, name))
        .collect()
}

/// Resolves the image's name of a container, so that all nodes run the same image; with `is_forced`, also
/// if it has been resolved before. Returns a warning if nobody knows it.
async fn pin_image(
    client: &Arc<Client>,
    spec: &mut ServiceSpec,
    name: &str,
    now: Option<&Service>,
    is_forced: bool,
) -> Option<String> {
    make_tag_explicit(spec);
    let task = spec.task.as_mut()?;
    let container = task.container_named(name)?;
    let reference = pull::image_to_resolve(&container.image, is_forced)?;
    let request = ResolveImageRequest {
        reference: reference.to_owned(),
        registry_auth: container.registry_auth.clone(),
        local: false,
    };
    let mut images = client.images_client().ok()?;
    let found = client
        .call_with_timeout(images.resolve(request))
        .await
        .unwrap_or_default();
    // Without the registry's answer a digest stays: the engine's own image may be another one.
    let is_pinned = container.image.contains('@');
    if is_forced && found.pinned.is_empty() && (is_pinned || !found.was_found()) {
        return Some(format!(
            "cannot re-resolve image {reference}: the tasks will start with their previous image"
        ));
    }
    if !found.was_found() {
        return Some(format!(
            "image {} was not found on this manager or in a reachable registry: each node will \
             resolve it separately",
            container.image
        ));
    }
    let before = now.and_then(|now| now.task_spec());
    found.pin_container(name, task, before);
    None
}

/// Creates the networks and files that a workload needs, and points `spec` to the latter.
///
/// Returns whether a file changed, and with it the services that use it.
pub(super) async fn ensure_networks_and_files(
    client: &Arc<Client>,
    before: &ConvertedWorkload,
    after: &ConvertedWorkload,
    spec: &mut ServiceSpec,
) -> Result<bool> {
    let renamed = migrate_legacy_file_names(spec, &after.spec);
    let mut has_changed = false;
    for network in &after.networks {
        if before.networks.iter().any(|old| old.name == network.name) {
            continue;
        }
        let spec = Some(network.clone());
        let verb = CreateNetwork { spec };
        match client.write(Verb::CreateNetwork(verb)).await {
            Err(error) if error.code() == Code::Exists => {
                check_network_owner(client, network).await?
            }
            done => drop(done?),
        }
    }
    for file in &after.files {
        if renamed.contains(&file.spec.name) || !before.files.contains(file) {
            has_changed |= upsert_secret_or_config(client, file).await?;
        }
    }
    Ok(has_changed)
}

/// Refuses a namespace's network if another stack owns it, and so decides which names resolve there.
async fn check_network_owner(client: &Client, wanted: &NetworkSpec) -> Result<()> {
    let found = client.network(&wanted.name).await?;
    let (name, owner) = (found.name(), found.owner_stack());
    let stack = stack_from_labels(&wanted.labels);
    if owner.is_empty() || grant_name(owner) == grant_name(stack) {
        return Ok(());
    }
    Err(Error::precondition(format!("belongs to the stack {owner}"))
        .on(format!("network {name}"))
        .hint(format!(
            "remove the network, or transfer it: skep stack adopt {} network {name}",
            grant_name(stack)
        )))
}

/// Replaces the ambiguous names that earlier versions gave to the files of keys by those in `wanted`,
/// which end with a hash. Returns the new names.
pub(super) fn migrate_legacy_file_names(
    spec: &mut ServiceSpec,
    wanted: &ServiceSpec,
) -> BTreeSet<String> {
    let mut by_target: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let containers = wanted.containers();
    for file in containers.flat_map(|c| c.secrets.iter().chain(&c.configs)) {
        by_target.entry(&file.target).or_default().push(&file.name);
    }
    let mut renamed = BTreeSet::new();
    for container in spec.task.iter_mut().flat_map(TaskSpec::containers_mut) {
        for file in container.secrets.iter_mut().chain(&mut container.configs) {
            let names = by_target
                .get(file.target.as_str())
                .map_or(&[][..], Vec::as_slice);
            let is_successor = |name: &&&str| {
                name.split_once('.')
                    .is_some_and(|(stem, _)| file.name.starts_with(stem))
            };
            let is_outdated = !file.name.contains('.') && !names.contains(&file.name.as_str());
            if let Some(name) = names.iter().find(is_successor).filter(|_| is_outdated) {
                (file.id, file.name) = (String::new(), (*name).to_owned());
                renamed.insert(file.name.clone());
            }
        }
    }
    renamed
}

/// Creates a secret or config, or gives the present one another content. Returns whether it existed.
async fn upsert_secret_or_config(
    client: &Arc<Client>,
    file: &DesiredSecretOrConfig,
) -> Result<bool> {
    let name = &file.spec.name;
    let listed = client
        .list(file.kind, vec![filter_term("name", name)])
        .await?;
    let now = listed.into_iter().find_map(|found| {
        let own = match &found.object {
            Some(object::Object::Config(config)) => config.name() == name,
            Some(object::Object::Secret(secret)) => secret.name() == name,
            _ => false,
        };
        Some(found.as_identified().filter(|_| own)?.meta().clone())
    });
    let kind = file.kind.into();
    let spec = Some(file.spec.clone());
    let is_there = now.is_some();
    let verb = match now {
        None => Verb::CreateFile(CreateFile { kind, spec }),
        Some(now) => Verb::UpdateFile(UpdateFile {
            kind,
            reference: now.id,
            version: now.version,
            spec,
            keep_services: false,
        }),
    };
    client.write(verb).await?;
    Ok(is_there)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::super::request::RequestTarget;
    use super::*;
    use crate::kinds;

    #[test]
    fn legacy_files_get_unique_names() {
        let with = |names: [&str; 2]| {
            let mut spec = ServiceSpec::default();
            let container = spec
                .task
                .get_or_insert_default()
                .container
                .get_or_insert_default();
            for (name, target) in names.into_iter().zip(["/a", "/b"]) {
                container.secrets.push(skep_proto::v1::FileReference {
                    name: name.to_owned(),
                    target: target.to_owned(),
                    ..Default::default()
                });
            }
            spec
        };
        let mut spec = with(["shop_db-admin-password", "by-hand"]);
        let renamed = migrate_legacy_file_names(
            &mut spec,
            &with(["shop_db-admin-password.0a", "shop_tls-crt.1b"]),
        );
        assert_eq!(spec, with(["shop_db-admin-password.0a", "by-hand"]));
        assert_eq!(renamed.len(), 1);
    }

    #[test]
    fn object_too_large_for_its_label_is_rejected_early() {
        let with = |note: String| {
            let object = json!({
                "metadata": {"name": "web", "annotations": {"note": note}},
                "spec": {"template": {"spec": {"containers": [{"name": "web", "image": "web:1"}]}}},
            });
            validate_workload(&ValidatedObject {
                target: RequestTarget {
                    kind: kinds::find_by_kind("Job").unwrap(),
                    space: "default".to_owned(),
                    name: "web".to_owned(),
                },
                record: ObjectRecord {
                    object,
                    ..ObjectRecord::default()
                },
                is_dry_run: false,
            })
        };
        assert_eq!(with("x".repeat(TEXT_BYTES_MAX / 2)), Ok(()));
        let refused = with("x".repeat(TEXT_BYTES_MAX)).unwrap_err();
        assert_eq!(refused.reason, "Invalid");
        let words = "labels[\"io.skep.kubernetes.object\"]: is 262";
        assert!(refused.message.contains(words), "{refused}");
    }
}
