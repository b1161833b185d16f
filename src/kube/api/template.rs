//! The pod template that corresponds to a service's task spec, for services that were not made
//! through Kubernetes' API. It has the usual fields only.

use serde_json::{Value, json};
use skep_proto::image::{strip_digest, tracked_tag};
use skep_proto::v1::{CompanionKind, ContainerSpec, ResourceRequirements, TaskSpec};

use crate::json::{null_if_empty, object_without_nulls, set_field};
use crate::str_at;

/// Gives the containers of a pod template the images that the task has.
pub(super) fn copy_images_from_task(template: &mut Value, task: &TaskSpec) {
    for list in ["containers", "initContainers"] {
        let found = template.get_mut("spec").and_then(|spec| spec.get_mut(list));
        let found = found.and_then(Value::as_array_mut);
        for (index, container) in found.into_iter().flatten().enumerate() {
            let own = match (list, index) {
                ("containers", 0) => task.container.as_ref(),
                _ => task
                    .companion(str_at(container, "/name"))
                    .and_then(|companion| companion.container.as_ref()),
            };
            let now = own.map_or("", |own| strip_digest(&own.image));
            let is_other = !now.is_empty() && strip_digest(str_at(container, "/image")) != now;
            if is_other {
                set_field(container, "image", now);
            }
        }
    }
}

/// Returns the template, whose first container and label `app` have the workload's name.
pub(super) fn pod_template_from_task_spec(name: &str, task: &TaskSpec, restart: &str) -> Value {
    let main = task.container.clone().unwrap_or_default();
    let mut containers = vec![container_object(name, &main, task.resources)];
    let mut init = Vec::new();
    for companion in &task.companions {
        let own = companion.container.clone().unwrap_or_default();
        let own = container_object(&companion.name, &own, companion.resources);
        match companion.kind() {
            CompanionKind::Sidecar => containers.push(own),
            CompanionKind::Init => init.push(own),
        }
    }
    let spec = object_without_nulls([
        ("containers", json!(containers)),
        ("initContainers", null_if_empty(init)),
        ("restartPolicy", json!(restart)),
    ]);
    json!({"metadata": {"labels": {"app": name}}, "spec": spec})
}

fn container_object(
    name: &str,
    container: &ContainerSpec,
    resources: Option<ResourceRequirements>,
) -> Value {
    let env = container.env.iter().map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        json!({"name": name, "value": value})
    });
    let env: Vec<Value> = env.collect();
    let resources = resources.unwrap_or_default();
    let limits = resources.limits.unwrap_or_default();
    let limits = resource_quantities(limits.nano_cpus, limits.memory_bytes);
    let requests = resources.reservations.unwrap_or_default();
    let requests = resource_quantities(requests.nano_cpus, requests.memory_bytes);
    let resources = object_without_nulls([("limits", limits), ("requests", requests)]);
    // Without a tag beside it, the digest may be what its author chose.
    let image = match tracked_tag(container) {
        Some(_) => strip_digest(&container.image),
        None => container.image.as_str(),
    };
    let is_set = |flag: bool| flag.then_some(true);
    object_without_nulls([
        ("name", json!(name)),
        ("image", json!(image)),
        ("command", null_if_empty(container.command.clone())),
        ("args", null_if_empty(container.args.clone())),
        ("env", null_if_empty(env)),
        ("workingDir", null_if_empty(container.dir.as_str())),
        ("resources", resources),
        ("stdin", json!(is_set(container.open_stdin))),
        ("tty", json!(is_set(container.tty))),
    ])
}

/// Returns amounts of CPU and memory; null if there are none.
fn resource_quantities(cpus: i64, bytes: i64) -> Value {
    null_if_empty(object_without_nulls([
        ("cpu", json!((cpus > 0).then(|| format_cpu(cpus)))),
        ("memory", json!((bytes > 0).then(|| bytes.to_string()))),
    ]))
}

/// Formats CPUs as `2` or `500m`.
pub(super) fn format_cpu(nano: i64) -> Value {
    json!(match nano % 1_000_000_000 {
        0 => (nano / 1_000_000_000).to_string(),
        _ => format!("{}m", nano / 1_000_000),
    })
}
