//! Turns a workload, with the objects around it, into the service that runs it: imports them as specs,
//! and names those after their namespace.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skep_compose::import::remarks::ImportWarnings;
use skep_compose::import::specs::{ImportedService, ImportedStack, NETWORK, batched_update_config};
use skep_compose::{DesiredSecretOrConfig, IMAGE};
use skep_proto::names::{INPUT_ONCE_LABEL, STACK_LABEL};
use skep_proto::v1::{
    ContainerSpec, FileSpec, Kind, MountType, NetworkAttachment, NetworkSpec, ServiceSpec,
};
use skep_proto::{Error, Result};

use super::names;
use super::stored::collect_strings;
use super::view::selects_pod_template;
use super::workload::{Workload, get_pod_template};
use crate::json::{display_name, value_at};
use crate::selector::LabelSelector;
use crate::{import, str_at};

/// A workload as Skep runs it.
#[derive(Debug, Clone, Default)]
pub(super) struct ConvertedWorkload {
    pub spec: ServiceSpec,
    /// Whether the workload sets its number of replicas.
    pub is_counted: bool,
    /// Secrets and configs that its containers mount.
    pub files: Vec<DesiredSecretOrConfig>,
    pub networks: Vec<NetworkSpec>,
    /// Differences from Kubernetes.
    pub remarks: ImportWarnings,
}

/// A workload that is compared with the objects around it, of which there may be thousands.
pub(super) struct RelatedObjectMatcher<'a> {
    workload: &'a Value,
    template: &'a Value,
    /// All texts of the template.
    words: OnceCell<BTreeSet<&'a str>>,
}

impl<'a> RelatedObjectMatcher<'a> {
    /// Prepares the comparison.
    pub fn new(workload: &'a Value) -> Self {
        Self {
            workload,
            template: get_pod_template(workload),
            words: OnceCell::new(),
        }
    }

    /// Whether an object has an effect on the workload.
    pub fn affects_workload(&self, object: &Value) -> bool {
        let (workload, template) = (self.workload, self.template);
        match str_at(object, "/kind") {
            "Service" => selects_pod_template(object, template),
            "ConfigMap" | "Secret" => {
                let words = self.words.get_or_init(|| {
                    let mut words = BTreeSet::new();
                    collect_strings(template, &mut words);
                    words
                });
                words.contains(str_at(object, "/metadata/name"))
            }
            "HorizontalPodAutoscaler" => {
                let get = |pointer| str_at(object, pointer);
                get("/spec/scaleTargetRef/kind") == str_at(workload, "/kind")
                    && get("/spec/scaleTargetRef/name") == str_at(workload, "/metadata/name")
            }
            "PodDisruptionBudget" => {
                let selector =
                    LabelSelector::from_label_selector(value_at(object, "/spec/selector"));
                !selector.is_empty() && selector.matches(template.pointer("/metadata/labels"))
            }
            _ => false,
        }
    }
}

/// Returns an object without what has no effect here, so that nobody is told of it, and with what is
/// the same in Kubernetes by default.
fn normalize_object(object: &Value) -> Value {
    let mut object = object.clone();
    let reads_annotations = object.to_string().contains("metadata.annotations");
    for pointer in [
        "/metadata",
        "/spec/template/metadata",
        "/spec/jobTemplate/spec/template/metadata",
    ] {
        if !reads_annotations && let Some(Value::Object(metadata)) = object.pointer_mut(pointer) {
            metadata.remove("annotations");
        }
    }
    if let Some(Value::Object(spec)) = object.get_mut("spec") {
        // Hold for what is kept with the object: its revisions, and a template that waits.
        spec.remove("revisionHistoryLimit");
        spec.remove("paused");
        // These concern the claims, which are objects of their own here.
        spec.remove("persistentVolumeClaimRetentionPolicy");
        let templates = spec.get_mut("volumeClaimTemplates");
        let templates = templates.and_then(Value::as_array_mut);
        for template in templates.into_iter().flatten() {
            if let Some(Value::Object(metadata)) = template.get_mut("metadata") {
                metadata.retain(|field, _| field == "name");
            }
        }
    }
    if str_at(&object, "/kind") == "CronJob" {
        if let Some(Value::Object(job)) = object.pointer_mut("/spec/jobTemplate") {
            job.remove("metadata");
        }
        let has_zone = str_at(&object, "/spec/schedule").contains("TZ=");
        if !has_zone && let Some(Value::Object(spec)) = object.get_mut("spec") {
            spec.entry("timeZone").or_insert_with(|| "UTC".into());
        }
    }
    object
}

/// Converts a workload of the namespace `space`. `related` are the other objects there.
pub(super) fn convert_workload(
    space: &str,
    workload: &Value,
    related: &[Value],
) -> Result<ConvertedWorkload> {
    let own = RelatedObjectMatcher::new(workload);
    let related = related.iter().filter(|object| own.affects_workload(object));
    let objects = std::iter::once(workload)
        .chain(related)
        .map(normalize_object);
    let (mut stack, remarks) = import::convert_to_specs(objects.collect())?;
    let Some((key, service)) = stack.services.pop_first() else {
        let who = display_name(workload);
        return Err(Error::invalid(
            who,
            "the workload has no container to deploy",
        ));
    };
    let mut labels = BTreeMap::new();
    set_stack_label(space, &mut labels);
    let mut files = Vec::new();
    for (kind, contents) in [
        (Kind::Secret, &stack.secrets),
        (Kind::Config, &stack.configs),
    ] {
        files.extend(contents.iter().filter_map(|(key, data)| {
            let spec = FileSpec {
                name: format!("{space}_{key}"),
                labels: labels.clone(),
                data: data.clone()?.into_bytes(),
                templating: String::new(),
            };
            Some(DesiredSecretOrConfig { kind, spec })
        }));
    }
    let mut made = ConvertedWorkload {
        is_counted: service.is_counted,
        spec: to_namespaced_spec(space, &stack, key, service),
        files,
        networks: vec![NetworkSpec {
            name: format!("{space}_{NETWORK}"),
            labels,
            ..NetworkSpec::default()
        }],
        remarks,
    };
    extend_monitor_for_health_check(&mut made.spec);
    mark_stdin_once(&mut made.spec, workload);
    Ok(made)
}

/// Marks an object as part of its namespace's stack. The namespace `default` is no stack.
fn set_stack_label(space: &str, labels: &mut BTreeMap<String, String>) {
    if space == names::DEFAULT {
        labels.remove(STACK_LABEL);
    } else {
        labels.insert(STACK_LABEL.to_owned(), space.to_owned());
    }
}

/// Returns the spec of an imported service, with the names and labels that it has in the swarm.
fn to_namespaced_spec(
    space: &str,
    stack: &ImportedStack,
    key: String,
    mut service: ImportedService,
) -> ServiceSpec {
    let name = names::service_name(space, &key);
    service.aliases.push(key);
    service.normalize();
    let mut spec = service.spec;
    set_stack_label(space, &mut spec.labels);
    let image = spec.container().map(|container| container.image.clone());
    spec.labels
        .insert(IMAGE.to_owned(), image.unwrap_or_default());
    let task = spec.task.get_or_insert_default();
    task.networks = vec![NetworkAttachment {
        network: format!("{space}_{NETWORK}"),
        aliases: service.aliases,
        ..NetworkAttachment::default()
    }];
    // The import keeps only a workload's anti-affinity to itself.
    for affinity in task.placement.iter_mut().flat_map(|p| &mut p.affinities) {
        affinity.service.clone_from(&name);
    }
    for (companion, key) in task.companions.iter_mut().zip(service.companions) {
        if companion.name.is_empty() {
            companion.name = key;
        }
    }
    for container in task.containers_mut() {
        set_stack_label(space, &mut container.labels);
        resolve_resource_names(space, stack, container);
    }
    ServiceSpec { name, ..spec }
}

/// Replaces the keys of a container's volumes, secrets and configs with their names in the swarm.
fn resolve_resource_names(space: &str, stack: &ImportedStack, container: &mut ContainerSpec) {
    for mount in &mut container.mounts {
        let volume = stack.volumes.get(&mount.source);
        let is_volume = mount.r#type() == MountType::Volume;
        let Some(volume) = volume.filter(|_| is_volume).cloned() else {
            continue;
        };
        mount.source = match volume.source.as_str() {
            "" => format!("{space}_{}", mount.source),
            _ => volume.source,
        };
        (mount.volume_kind, mount.volume_driver) = (volume.volume_kind, volume.volume_driver);
        (mount.volume_options, mount.volume_labels) = (volume.volume_options, volume.volume_labels);
        // Volumes have this label in the namespace `default` too.
        mount
            .volume_labels
            .insert(STACK_LABEL.to_owned(), space.to_owned());
    }
    let secrets = container.secrets.iter_mut().map(|r| (r, &stack.secrets));
    let configs = container.configs.iter_mut().map(|r| (r, &stack.configs));
    for (reference, contents) in secrets.chain(configs) {
        // A file that the operator creates keeps its plain name.
        if contents.get(&reference.name).is_some_and(Option::is_some) {
            reference.name = format!("{space}_{}", reference.name);
        }
    }
}

/// Has an update watch its new tasks for as long as their health check takes to find one unhealthy:
/// objects of Kubernetes do not say how long that is.
fn extend_monitor_for_health_check(spec: &mut ServiceSpec) {
    let health = spec
        .container()
        .and_then(|container| container.health.as_ref());
    let takes = health.map_or(0, |health| {
        health.interval_ns.saturating_mul(health.retries)
    });
    if takes > 0 && !spec.is_job() {
        let update = spec.update.get_or_insert(batched_update_config(1));
        let takes = takes.saturating_add(1_000_000_000);
        update.monitor_ns = update.monitor_ns.max(Some(takes));
    }
}

/// Marks a container whose input ends with its first client (`kubectl run -i`).
fn mark_stdin_once(spec: &mut ServiceSpec, workload: &Value) {
    let template = get_pod_template(workload);
    let is_once = template.pointer("/spec/containers/0/stdinOnce") == Some(&Value::Bool(true));
    let task = spec.task.as_mut();
    if is_once && let Some(container) = task.and_then(|task| task.container.as_mut()) {
        let label = INPUT_ONCE_LABEL.to_owned();
        container.labels.insert(label, "true".to_owned());
    }
}

impl ConvertedWorkload {
    /// Returns the remarks on one object, each on a line.
    pub fn warnings_for_object(&self, object: &Value) -> Vec<String> {
        self.remarks.for_object(&display_name(object))
    }
}

/// Returns a workload's object without what its users did not write.
pub(super) fn manifest_for_workload(workload: &Workload<'_>) -> Value {
    let mut object = workload.record.object.clone();
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.insert("namespace".to_owned(), workload.space.into());
    }
    object
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skep_proto::objects::Identified;
    use skep_proto::v1::{CompanionKind, Service};

    use super::*;

    fn deployment() -> Value {
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "web", "labels": {"app": "web"}},
            "spec": {
                "replicas": 3,
                "selector": {"matchLabels": {"app": "web"}},
                "template": {
                    "metadata": {"labels": {"app": "web"}},
                    "spec": {"containers": [{"name": "c", "image": "web:1", "env": [
                        {"name": "PRICE", "value": "$5 {{x}}"},
                    ]}]},
                },
            },
        })
    }

    #[test]
    fn a_deployment_is_a_service_of_the_same_name() {
        let made = convert_workload("default", &deployment(), &[]).unwrap();
        assert_eq!((made.spec.name.as_str(), made.spec.replicas()), ("web", 3));
        assert_eq!(made.spec.container().unwrap().image, "web:1");
        assert!(!made.spec.labels.contains_key(STACK_LABEL));
        assert!(
            made.warnings_for_object(&deployment()).is_empty(),
            "{:?}",
            made.remarks
        );
        let made = convert_workload("shop", &deployment(), &[]).unwrap();
        assert_eq!(made.spec.name, "shop_web");
        assert_eq!(made.spec.labels[STACK_LABEL], "shop");
        assert_eq!(made.networks.len(), 1);
    }

    #[test]
    fn monitor_period_covers_the_probe_failure_time() {
        let mut checked = deployment();
        let container = checked
            .pointer_mut("/spec/template/spec/containers/0")
            .unwrap();
        container["livenessProbe"] = json!({"tcpSocket": {"port": 80}, "periodSeconds": 7});
        let monitor = |object: &Value| {
            let made = convert_workload("default", object, &[]).unwrap();
            made.spec.update.and_then(|update| update.monitor_ns)
        };
        assert_eq!(monitor(&checked), Some(22_000_000_000));
        assert_eq!(monitor(&deployment()), None);
    }

    #[test]
    fn container_stdin_may_close_with_its_first_client() {
        let mut asks = deployment();
        let is_marked = |object: &Value| {
            let spec = convert_workload("default", object, &[]).unwrap().spec;
            spec.container()
                .unwrap()
                .labels
                .contains_key(INPUT_ONCE_LABEL)
        };
        assert!(!is_marked(&asks));
        let container = asks
            .pointer_mut("/spec/template/spec/containers/0")
            .unwrap();
        container["stdinOnce"] = json!(true);
        assert!(is_marked(&asks));
    }

    #[test]
    fn selecting_services_publish_the_workload_ports() {
        let service = |kind: &str, app: &str| {
            json!({"kind": "Service", "metadata": {"name": "web"}, "spec": {
                "type": kind, "selector": {"app": app}, "ports": [{"port": 80}],
            }})
        };
        let ports = |service: Value| {
            let made = convert_workload("default", &deployment(), &[service]).unwrap();
            made.spec.endpoint.unwrap_or_default().ports.len()
        };
        assert_eq!(ports(service("NodePort", "web")), 1);
        assert_eq!(ports(service("ClusterIP", "web")), 0);
        assert_eq!(ports(service("NodePort", "other")), 0);
    }

    #[test]
    fn extra_containers_run_in_the_same_task() {
        let mut two = deployment();
        let spec = two.pointer_mut("/spec/template/spec").unwrap();
        spec["initContainers"] = json!([{"name": "prepare", "image": "a"}]);
        let containers = spec["containers"].as_array_mut().unwrap();
        containers.push(json!({"name": "proxy", "image": "b"}));
        let made = convert_workload("default", &two, &[]).unwrap();
        assert_eq!(made.spec.name, "web");
        let task = made.spec.task.as_ref().unwrap();
        let kind = |name: &str| task.companion(name).unwrap().kind();
        assert_eq!(kind("prepare"), CompanionKind::Init);
        assert_eq!(kind("proxy"), CompanionKind::Sidecar);
        let mut labels = made.spec.containers().map(|container| &container.labels);
        assert!(labels.all(|labels| !labels.contains_key(STACK_LABEL)));
        assert!(
            made.warnings_for_object(&two).is_empty(),
            "{:?}",
            made.remarks
        );
    }

    #[test]
    fn an_invalid_value_is_refused_with_its_field() {
        let container = |more: Value| {
            let mut container = json!({"name": "c", "image": "x"});
            let fields = container.as_object_mut().unwrap();
            fields.extend(more.as_object().unwrap().clone());
            json!([container])
        };
        let port = json!({"containerPort": 80, "hostPort": 80, "protocol": "QUIC"});
        let gpu = json!({"limits": {"nvidia.com/gpu": 1}});
        for (key, value, field) in [
            ("containers", json!([]), "containers is empty"),
            ("containers", container(json!({"image": ""})), "c: image"),
            (
                "containers",
                container(json!({"ports": [port]})),
                "ports.protocol",
            ),
            (
                "containers",
                container(json!({"volumeMounts": [{"name": "v"}]})),
                "mountPath",
            ),
            (
                "initContainers",
                container(json!({"resources": gpu})),
                "nvidia.com/gpu",
            ),
            (
                "hostAliases",
                json!([{"ip": "x", "hostnames": ["a"]}]),
                "hostAliases",
            ),
        ] {
            let mut object = deployment();
            object["spec"]["template"]["spec"]["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
            object["spec"]["template"]["spec"][key] = value;
            let error = convert_workload("default", &object, &[]).unwrap_err();
            assert_eq!(error.field, "Deployment web");
            assert!(error.message.contains(field), "{error}");
        }
    }

    #[test]
    fn a_workload_has_the_spec_that_its_stack_file_deploys() {
        use skep_compose::{LocalFileSystem, Options, import::read};
        let manifest = include_str!("../../import/tests/fixtures/shop.yaml");
        let objects = read::parse_documents(manifest).unwrap();
        let workloads = objects.iter().filter(|o| o["spec"]["template"].is_object());
        assert_eq!(workloads.clone().count(), 2);
        for workload in workloads {
            let own = RelatedObjectMatcher::new(workload);
            let parts = objects
                .iter()
                .filter(|o| *o == workload || own.affects_workload(o));
            let imported = import::import_single_workload(parts.cloned().collect()).unwrap();
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("compose.yaml");
            // The environment of the test must not fill in the missing secret.
            let file = imported.file.to_yaml().unwrap().replace("${API_KEY}", "''");
            std::fs::write(&path, file).unwrap();
            let options = Options {
                files: vec![path],
                ..Options::default()
            };
            let loaded = skep_compose::load(&LocalFileSystem, &options).unwrap();
            let mut stack = skep_compose::convert("shop", &loaded, &LocalFileSystem).unwrap();
            extend_monitor_for_health_check(&mut stack.services[0].spec);
            let made = convert_workload("shop", workload, &objects).unwrap();
            assert_eq!(made.spec, stack.services[0].spec);
            assert_eq!((made.files, made.networks), (stack.files, stack.networks));
        }
    }

    #[test]
    fn pod_volumes_are_scoped_to_their_namespace() {
        let mut set = deployment();
        set["kind"] = json!("StatefulSet");
        set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
        let container = set.pointer_mut("/spec/template/spec/containers/0").unwrap();
        container["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        let spec = |space: &str| {
            let mut set = set.clone();
            set["metadata"]["namespace"] = json!(space);
            convert_workload(space, &set, &[]).unwrap().spec
        };
        let source = |spec: &ServiceSpec| spec.container().unwrap().mounts[0].source.clone();
        assert_eq!(source(&spec("default")), "web-data-{{.Task.Slot}}");
        assert_eq!(source(&spec("shop")), "shop_web-data-{{.Task.Slot}}");
    }

    #[test]
    fn service_from_other_clients_round_trips() {
        let spec = convert_workload("default", &deployment(), &[])
            .unwrap()
            .spec;
        let service = Service {
            spec: Some(spec.clone()),
            ..Service::default()
        };
        assert_eq!(service.id(), "");
        let workload = Workload::from_service(&service);
        let again = convert_workload("default", &manifest_for_workload(&workload), &[]).unwrap();
        assert_eq!(again.spec.name, spec.name);
        assert_eq!(again.spec.replicas(), 3);
        assert_eq!(again.spec.container().unwrap().image, "web:1");
    }
}
