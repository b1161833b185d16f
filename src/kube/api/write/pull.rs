//! Images that a restart looks up again: with the pull policy `Always`, Kubernetes' nodes ask the
//! registry for each start, and `kubectl rollout restart` brings what the tag refers to now.

use serde_json::Value;

use super::super::workload::named_containers;
use crate::str_at;

/// Returns the containers whose images are looked up again, by name; the main one, without a name,
/// first.
pub(super) fn containers_with_pull_always(template: &Value) -> Vec<String> {
    named_containers(template)
        .filter(|(_, container)| has_pull_policy_always(container))
        .map(|(name, _)| name.to_owned())
        .collect()
}

/// Returns the name to look up for a container; `None` if the digest that it has stays.
pub(super) fn image_to_resolve(image: &str, is_forced: bool) -> Option<&str> {
    match image.split_once('@') {
        Some((name, _)) => is_forced.then_some(name),
        None => Some(image),
    }
}

fn has_pull_policy_always(container: &Value) -> bool {
    let image = str_at(container, "/image");
    let name = image.rsplit('/').next().unwrap_or(image);
    match str_at(container, "/imagePullPolicy") {
        _ if name.contains('@') => false,
        "" => name.split_once(':').is_none_or(|(_, tag)| tag == "latest"),
        policy => policy == "Always",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_images_that_are_always_pulled_are_looked_up_again() {
        let container = |name: &str, image: &str, policy: &str| json!({"name": name, "image": image, "imagePullPolicy": policy});
        let template = json!({"spec": {
            "containers": [
                container("web", "r.io:5000/web", ""),
                container("a", "proxy:1", ""),
                container("b", "proxy:1", "Always"),
                container("c", "proxy:latest", "IfNotPresent"),
                container("d", "proxy@sha256:0123", "Always"),
            ],
            "initContainers": [container("e", "busybox:latest", "")],
        }});
        assert_eq!(containers_with_pull_always(&template), ["", "b", "e"]);
        assert_eq!(containers_with_pull_always(&Value::Null), [""; 0]);
        let pinned = "web:latest@sha256:0123";
        assert_eq!(image_to_resolve(pinned, true), Some("web:latest"));
        assert_eq!(image_to_resolve(pinned, false), None);
        assert_eq!(image_to_resolve("web:2", false), Some("web:2"));
    }
}
