//! API versions in which fields of a service spec were added. An older client's field is ignored,
//! as in Docker, because that client cannot have meant it.

use serde_json::Value;

use super::version::Version;

/// Paths in a service spec by the version that added them; `*` matches every element of a list.
const SINCE: &[(Version, &[&str])] = &[
    (
        Version(1, 40),
        &[
            "TaskTemplate/ContainerSpec/Sysctls",
            "TaskTemplate/ContainerSpec/Privileges/CredentialSpec/Config",
            "TaskTemplate/ContainerSpec/Configs/*/Runtime",
            "TaskTemplate/Placement/MaxReplicas",
        ],
    ),
    (
        Version(1, 41),
        &[
            "TaskTemplate/ContainerSpec/CapabilityAdd",
            "TaskTemplate/ContainerSpec/CapabilityDrop",
            "TaskTemplate/ContainerSpec/Ulimits",
            "TaskTemplate/Resources/Limits/Pids",
            "Mode/ReplicatedJob",
            "Mode/GlobalJob",
        ],
    ),
    (
        Version(1, 44),
        &[
            "TaskTemplate/ContainerSpec/Privileges/Seccomp",
            "TaskTemplate/ContainerSpec/Privileges/AppArmor",
            "TaskTemplate/ContainerSpec/Privileges/NoNewPrivileges",
            "TaskTemplate/ContainerSpec/Healthcheck/StartInterval",
        ],
    ),
    (
        Version(1, 46),
        &[
            "TaskTemplate/ContainerSpec/Mounts/*/TmpfsOptions/Options",
            "TaskTemplate/ContainerSpec/OomScoreAdj",
        ],
    ),
];

/// Removes the fields that API `version` does not have.
pub(super) fn strip_newer_fields(spec: &mut Value, version: Version) {
    let newer = SINCE.iter().filter(|(since, _)| version < *since);
    for path in newer.flat_map(|(_, paths)| *paths) {
        remove_field(spec, path);
    }
}

fn remove_field(value: &mut Value, path: &str) {
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    match value {
        Value::Array(values) if first == "*" => {
            values
                .iter_mut()
                .for_each(|value| remove_field(value, rest));
        }
        // Field names are case-insensitive.
        Value::Object(fields) if rest.is_empty() => {
            fields.retain(|name, _| !name.eq_ignore_ascii_case(first));
        }
        Value::Object(fields) => {
            let fields = fields.iter_mut();
            fields
                .filter(|(name, _)| name.eq_ignore_ascii_case(first))
                .for_each(|(_, value)| remove_field(value, rest));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_newer_than_the_client_version_are_dropped() {
        let spec = json!({
            "Name": "web",
            "TaskTemplate": {
                "ContainerSpec": {
                    "Sysctls": {"a": "b"},
                    "Ulimits": [],
                    "OomScoreAdj": 5,
                    "Mounts": [{"Target": "/t", "TmpfsOptions": {"SizeBytes": 1, "Options": []}}],
                },
            },
            "Mode": {"GlobalJob": {}},
        });
        let of = |version| {
            let mut spec = spec.clone();
            strip_newer_fields(&mut spec, version);
            spec
        };
        assert_eq!(of(Version(1, 46)), spec);
        let container = |version| of(version)["TaskTemplate"]["ContainerSpec"].clone();
        let mounts = json!([{"Target": "/t", "TmpfsOptions": {"SizeBytes": 1}}]);
        assert_eq!(
            container(Version(1, 45)),
            json!({"Sysctls": {"a": "b"}, "Ulimits": [], "Mounts": mounts})
        );
        assert_eq!(container(Version(1, 39)), json!({"Mounts": mounts}));
        assert_eq!(of(Version(1, 40))["Mode"], json!({}));
        let mut small = json!({"mode": {"globaljob": {}}});
        strip_newer_fields(&mut small, Version(1, 40));
        assert_eq!(small, json!({"mode": {}}));
    }
}
