//! The pod template that corresponds to a service's task spec, for services that were not made
//! through Kubernetes' API. It has the usual fields only.

use serde_json::{Map, Value, json};
use skep_proto::image::followed_tag;
use skep_proto::v1::{CompanionKind, ContainerSpec, ResourceRequirements, Resources, TaskSpec};

use crate::json::object_without_nulls;
use crate::text;

/// Returns an image's name without its digest.
pub(super) fn strip_digest(name: &str) -> &str {
    name.split('@').next().unwrap_or(name)
}

/// Gives the containers of a pod template the images that the task has.
pub(super) fn sync_images(template: &mut Value, task: &TaskSpec) {
    for list in ["containers", "initContainers"] {
        let found = template.get_mut("spec").and_then(|spec| spec.get_mut(list));
        let found = found.and_then(Value::as_array_mut);
        for (index, container) in found.into_iter().flatten().enumerate() {
            let own = match (list, index) {
                ("containers", 0) => task.container.as_ref(),
                _ => task
                    .companion(text(container, "/name"))
                    .and_then(|companion| companion.container.as_ref()),
            };
            let now = own.map_or("", |own| strip_digest(&own.image));
            let is_other = !now.is_empty() && strip_digest(text(container, "/image")) != now;
            if let (Value::Object(fields), true) = (container, is_other) {
                fields.insert("image".to_owned(), json!(now));
            }
        }
    }
}

/// Returns the template, whose first container and label `app` have the workload's name.
pub(super) fn from_task_spec(name: &str, task: &TaskSpec, restart: &str) -> Value {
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
        (
            "initContainers",
            json!(Some(init).filter(|i| !i.is_empty())),
        ),
        ("restartPolicy", json!(restart)),
    ]);
    json!({"metadata": {"labels": {"app": name}}, "spec": spec})
}

fn container_object(
    name: &str,
    container: &ContainerSpec,
    resources: Option<ResourceRequirements>,
) -> Value {
    let list = |items: &[String]| match items {
        [] => Value::Null,
        items => json!(items),
    };
    let env = container.env.iter().map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        json!({"name": name, "value": value})
    });
    let env: Vec<Value> = env.collect();
    let resources = resources.unwrap_or_default();
    let limits = resources.limits.unwrap_or_default();
    let limits = resource_quantities(&Resources {
        nano_cpus: limits.nano_cpus,
        memory_bytes: limits.memory_bytes,
    });
    let requests = resource_quantities(&resources.reservations.unwrap_or_default());
    let resources = object_without_nulls([("limits", limits), ("requests", requests)]);
    let is_set = |flag: bool| flag.then_some(true);
    object_without_nulls([
        ("name", json!(name)),
        // Without a tag beside it, the digest may be what its author chose.
        (
            "image",
            match followed_tag(container) {
                Some(_) => json!(strip_digest(&container.image)),
                None => json!(container.image),
            },
        ),
        ("command", list(&container.command)),
        ("args", list(&container.args)),
        (
            "env",
            if env.is_empty() {
                Value::Null
            } else {
                json!(env)
            },
        ),
        (
            "workingDir",
            if container.dir.is_empty() {
                Value::Null
            } else {
                json!(container.dir)
            },
        ),
        ("resources", resources),
        ("stdin", json!(is_set(container.open_stdin))),
        ("tty", json!(is_set(container.tty))),
    ])
}

/// Returns amounts of CPU and memory; null if there are none.
pub(super) fn resource_quantities(resources: &Resources) -> Value {
    let mut amounts = Map::new();
    if resources.nano_cpus > 0 {
        amounts.insert("cpu".to_owned(), format_cpu(resources.nano_cpus));
    }
    if resources.memory_bytes > 0 {
        amounts.insert(
            "memory".to_owned(),
            json!(resources.memory_bytes.to_string()),
        );
    }
    if amounts.is_empty() {
        Value::Null
    } else {
        Value::Object(amounts)
    }
}

/// Formats CPUs as `2` or `500m`.
pub(super) fn format_cpu(nano: i64) -> Value {
    json!(match nano % 1_000_000_000 {
        0 => (nano / 1_000_000_000).to_string(),
        _ => format!("{}m", nano / 1_000_000),
    })
}
