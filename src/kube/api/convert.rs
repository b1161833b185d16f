//! Turns a workload, with the objects around it, into the service that runs it: by the import of
//! manifests, and then as a stack.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;
use skep_compose::import::remarks::Remarks;
use skep_compose::{self as stack, DesiredFile, Files, Options};
use skep_proto::names::{INPUT_ONCE_LABEL, STACK_LABEL};
use skep_proto::v1::{NetworkSpec, ServiceSpec, UpdateConfig};
use skep_proto::{Error, Result};

use super::names;
use super::stored::collect_strings;
use super::view::{Workload, selects};
use crate::import;
use crate::selector::Labels;
use crate::text;

/// A workload as Skep runs it.
#[derive(Debug, Clone, Default)]
pub(super) struct ConvertedWorkload {
    pub spec: ServiceSpec,
    /// Whether the workload sets its number of replicas.
    pub is_counted: bool,
    /// Secrets and configs that its containers mount.
    pub files: Vec<DesiredFile>,
    pub networks: Vec<NetworkSpec>,
    /// Differences from Kubernetes.
    pub remarks: Remarks,
}

/// The converted manifest as the only file there is.
#[derive(Debug)]
struct InMemoryFile(String);

impl Files for InMemoryFile {
    fn read(&self, _: &Path) -> io::Result<Vec<u8>> {
        Ok(self.0.clone().into_bytes())
    }

    fn exists(&self, _: &Path) -> bool {
        false
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }

    fn folder(&self) -> PathBuf {
        PathBuf::from("/")
    }
}

/// A workload that is compared with the objects around it, of which there may be thousands.
pub(super) struct WorkloadMatcher<'a> {
    workload: &'a Value,
    template: &'a Value,
    /// All texts of the template.
    words: OnceCell<BTreeSet<&'a str>>,
}

impl<'a> WorkloadMatcher<'a> {
    /// Prepares the comparison.
    pub fn new(workload: &'a Value) -> Self {
        Self {
            workload,
            template: super::view::template_of(workload),
            words: OnceCell::new(),
        }
    }

    /// Whether an object has an effect on the workload.
    pub fn is_affected_by(&self, object: &Value) -> bool {
        let (workload, template) = (self.workload, self.template);
        match text(object, "/kind") {
            "Service" => selects(object, template),
            "ConfigMap" | "Secret" => {
                let words = self.words.get_or_init(|| {
                    let mut words = BTreeSet::new();
                    collect_strings(template, &mut words);
                    words
                });
                words.contains(text(object, "/metadata/name"))
            }
            "HorizontalPodAutoscaler" => {
                let of = |pointer| text(object, pointer);
                of("/spec/scaleTargetRef/kind") == text(workload, "/kind")
                    && of("/spec/scaleTargetRef/name") == text(workload, "/metadata/name")
            }
            "PodDisruptionBudget" => {
                let selector = Labels::from_label_selector(
                    object.pointer("/spec/selector").unwrap_or(&Value::Null),
                );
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
    let reads_notes = object.to_string().contains("metadata.annotations");
    for pointer in [
        "/metadata",
        "/spec/template/metadata",
        "/spec/jobTemplate/spec/template/metadata",
    ] {
        if !reads_notes && let Some(Value::Object(metadata)) = object.pointer_mut(pointer) {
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
        for template in templates
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            if let Some(Value::Object(metadata)) = template.get_mut("metadata") {
                metadata.retain(|field, _| field == "name");
            }
        }
    }
    if text(&object, "/kind") == "CronJob" {
        if let Some(Value::Object(job)) = object.pointer_mut("/spec/jobTemplate") {
            job.remove("metadata");
        }
        let has_zone = text(&object, "/spec/schedule").contains("TZ=");
        if let (Some(Value::Object(spec)), false) = (object.get_mut("spec"), has_zone) {
            spec.entry("timeZone").or_insert_with(|| "UTC".into());
        }
    }
    object
}

/// Converts a workload of the namespace `space`. `around` are the other objects there.
pub(super) fn convert(
    space: &str,
    workload: &Value,
    around: &[Value],
) -> Result<ConvertedWorkload> {
    let own = WorkloadMatcher::new(workload);
    let around = around.iter().filter(|object| own.is_affected_by(object));
    let objects = std::iter::once(workload)
        .chain(around)
        .map(normalize_object);
    let imported = import::import_for_api(objects.collect())?;
    let sheet = InMemoryFile(imported.file.print()?);
    let options = Options {
        files: vec![PathBuf::from("objects.yaml")],
        ..Options::default()
    };
    let loaded = stack::load(&sheet, &options)?;
    let stack = stack::convert(space, &loaded, &sheet)?;
    let mut wanted = stack.services.into_iter();
    let (Some(wanted), None) = (wanted.next(), wanted.next()) else {
        return Err(Error::internal(
            "the workload did not convert to exactly one service",
        ));
    };
    let mut made = ConvertedWorkload {
        spec: wanted.spec,
        is_counted: wanted.counted,
        files: stack.files,
        networks: stack.networks,
        remarks: imported.remarks,
    };
    extend_update_monitor(&mut made.spec);
    mark_stdin_once(&mut made.spec, workload);
    if space == names::DEFAULT {
        strip_stack_name(&mut made);
    }
    Ok(made)
}

/// Has an update watch its new tasks for as long as their health check takes to find one unhealthy:
/// objects of Kubernetes do not say how long that is.
fn extend_update_monitor(spec: &mut ServiceSpec) {
    let health = spec
        .container()
        .and_then(|container| container.health.as_ref());
    let takes = health.map_or(0, |health| {
        health.interval_ns.saturating_mul(health.retries)
    });
    if takes > 0 && !spec.is_job() {
        let update = spec.update.get_or_insert(UpdateConfig {
            parallelism: 1,
            ..UpdateConfig::default()
        });
        let takes = takes.saturating_add(1_000_000_000);
        update.monitor_ns = update.monitor_ns.max(Some(takes));
    }
}

/// Marks a container whose input ends with its first client (`kubectl run -i`).
fn mark_stdin_once(spec: &mut ServiceSpec, workload: &Value) {
    let template = super::view::template_of(workload);
    let is_once = template.pointer("/spec/containers/0/stdinOnce") == Some(&Value::Bool(true));
    let task = spec.task.as_mut();
    if let (true, Some(container)) = (is_once, task.and_then(|task| task.container.as_mut())) {
        let label = INPUT_ONCE_LABEL.to_owned();
        container.labels.insert(label, "true".to_owned());
    }
}

/// Removes the stack's name from services of the namespace `default`.
fn strip_stack_name(made: &mut ConvertedWorkload) {
    let short = |name: &mut String| {
        let rest = name
            .strip_prefix(names::DEFAULT)
            .and_then(|rest| rest.strip_prefix('_'));
        if let Some(rest) = rest {
            *name = rest.to_owned();
        }
    };
    let spec = &mut made.spec;
    short(&mut spec.name);
    spec.labels.remove(STACK_LABEL);
    for dependency in &mut spec.depends_on {
        short(&mut dependency.service);
    }
    let task = spec.task.get_or_insert_default();
    for container in task.containers_mut() {
        container.labels.remove(STACK_LABEL);
    }
    for affinity in task.placement.iter_mut().flat_map(|p| &mut p.affinities) {
        short(&mut affinity.service);
    }
    for network in &mut made.networks {
        network.labels.remove(STACK_LABEL);
    }
    for file in &mut made.files {
        file.spec.labels.remove(STACK_LABEL);
    }
}

impl ConvertedWorkload {
    /// Returns the remarks on one object, each on a line.
    pub fn remarks_on(&self, object: &Value) -> Vec<String> {
        let who = format!(
            "{} {}",
            text(object, "/kind"),
            text(object, "/metadata/name")
        );
        self.remarks.for_object(&who)
    }
}

/// Returns a workload's object without what its users did not write.
pub(super) fn authored_object(workload: &Workload<'_>) -> Value {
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
        let made = convert("default", &deployment(), &[]).unwrap();
        assert_eq!((made.spec.name.as_str(), made.spec.replicas()), ("web", 3));
        assert_eq!(made.spec.container().unwrap().image, "web:1");
        assert!(!made.spec.labels.contains_key(STACK_LABEL));
        assert!(
            made.remarks_on(&deployment()).is_empty(),
            "{:?}",
            made.remarks
        );
        let made = convert("shop", &deployment(), &[]).unwrap();
        assert_eq!(made.spec.name, "shop_web");
        assert_eq!(made.spec.labels[STACK_LABEL], "shop");
        assert_eq!(made.networks.len(), 1);
    }

    #[test]
    fn an_update_watches_tasks_until_their_check_can_have_failed() {
        let mut checked = deployment();
        let container = checked
            .pointer_mut("/spec/template/spec/containers/0")
            .unwrap();
        container["livenessProbe"] = json!({"tcpSocket": {"port": 80}, "periodSeconds": 7});
        let monitor = |object: &Value| {
            let made = convert("default", object, &[]).unwrap();
            made.spec.update.and_then(|update| update.monitor_ns)
        };
        assert_eq!(monitor(&checked), Some(22_000_000_000));
        assert_eq!(monitor(&deployment()), None);
    }

    #[test]
    fn the_input_of_a_container_may_end_with_its_first_client() {
        let mut asks = deployment();
        let is_marked = |object: &Value| {
            let spec = convert("default", object, &[]).unwrap().spec;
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
    fn services_that_select_it_publish_its_ports() {
        let service = |kind: &str, app: &str| {
            json!({"kind": "Service", "metadata": {"name": "web"}, "spec": {
                "type": kind, "selector": {"app": app}, "ports": [{"port": 80}],
            }})
        };
        let ports = |service: Value| {
            let made = convert("default", &deployment(), &[service]).unwrap();
            made.spec.endpoint.unwrap_or_default().ports.len()
        };
        assert_eq!(ports(service("NodePort", "web")), 1);
        assert_eq!(ports(service("ClusterIP", "web")), 0);
        assert_eq!(ports(service("NodePort", "other")), 0);
    }

    #[test]
    fn further_containers_are_in_the_same_tasks() {
        let mut two = deployment();
        let spec = two.pointer_mut("/spec/template/spec").unwrap();
        spec["initContainers"] = json!([{"name": "prepare", "image": "a"}]);
        let containers = spec["containers"].as_array_mut().unwrap();
        containers.push(json!({"name": "proxy", "image": "b"}));
        let made = convert("default", &two, &[]).unwrap();
        assert_eq!(made.spec.name, "web");
        let task = made.spec.task.as_ref().unwrap();
        let kind = |name: &str| task.companion(name).unwrap().kind();
        assert_eq!(kind("prepare"), CompanionKind::Init);
        assert_eq!(kind("proxy"), CompanionKind::Sidecar);
        let mut labels = made.spec.containers().map(|container| &container.labels);
        assert!(labels.all(|labels| !labels.contains_key(STACK_LABEL)));
        assert!(made.remarks_on(&two).is_empty(), "{:?}", made.remarks);
    }

    #[test]
    fn volumes_of_pods_are_those_of_their_namespace() {
        let mut set = deployment();
        set["kind"] = json!("StatefulSet");
        set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
        let container = set.pointer_mut("/spec/template/spec/containers/0").unwrap();
        container["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
        let spec = |space: &str| {
            let mut set = set.clone();
            set["metadata"]["namespace"] = json!(space);
            convert(space, &set, &[]).unwrap().spec
        };
        let source = |spec: &ServiceSpec| spec.container().unwrap().mounts[0].source.clone();
        assert_eq!(source(&spec("default")), "web-data-{{.Task.Slot}}");
        assert_eq!(source(&spec("shop")), "shop_web-data-{{.Task.Slot}}");
    }

    #[test]
    fn a_service_of_other_clients_survives_its_conversion() {
        let spec = convert("default", &deployment(), &[]).unwrap().spec;
        let service = Service {
            spec: Some(spec.clone()),
            ..Service::default()
        };
        assert_eq!(service.id(), "");
        let workload = Workload::from_service(&service);
        let again = convert("default", &authored_object(&workload), &[]).unwrap();
        assert_eq!(again.spec.name, spec.name);
        assert_eq!(again.spec.replicas(), 3);
        assert_eq!(again.spec.container().unwrap().image, "web:1");
    }
}
