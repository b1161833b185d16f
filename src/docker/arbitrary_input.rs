//! Property tests with arbitrary JSON: any input is parsed or refused without a panic, and what a
//! client reads it can write back.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use super::query::Query;
use super::version::Version;
use super::{field_versions, fuzzing};

/// Field names that reach nested parts of a spec.
const NAMES: &[&str] = &[
    "Name",
    "Labels",
    "TaskTemplate",
    "ContainerSpec",
    "Image",
    "Command",
    "Env",
    "Mounts",
    "Type",
    "Source",
    "Target",
    "BindOptions",
    "VolumeOptions",
    "TmpfsOptions",
    "SizeBytes",
    "Healthcheck",
    "Test",
    "Interval",
    "Secrets",
    "Configs",
    "File",
    "Mode",
    "UID",
    "SecretID",
    "SecretName",
    "Privileges",
    "DNSConfig",
    "Ulimits",
    "Hosts",
    "Resources",
    "Limits",
    "Reservations",
    "NanoCPUs",
    "MemoryBytes",
    "GenericResources",
    "RestartPolicy",
    "Condition",
    "Delay",
    "Placement",
    "Constraints",
    "Preferences",
    "Spread",
    "SpreadDescriptor",
    "Platforms",
    "LogDriver",
    "Options",
    "Replicated",
    "Replicas",
    "Global",
    "ReplicatedJob",
    "TotalCompletions",
    "UpdateConfig",
    "Parallelism",
    "MaxFailureRatio",
    "Order",
    "EndpointSpec",
    "Ports",
    "PublishedPort",
    "TargetPort",
    "Protocol",
    "PublishMode",
    "Data",
    "Templating",
    "Role",
    "Availability",
    "Orchestration",
    "CAConfig",
    "ForceRotate",
];

/// Strings that are valid in some field.
const WORDS: &[&str] = &[
    "",
    "web",
    "bind",
    "volume",
    "tmpfs",
    "any",
    "none",
    "on-failure",
    "tcp",
    "udp",
    "host",
    "ingress",
    "stop-first",
    "start-first",
    "pause",
    "rollback",
    "worker",
    "manager",
    "active",
    "drain",
    "aGk=",
    "container",
    "ü\u{0}",
];

fn arbitrary_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        (0_i64..100).prop_map(Value::from),
        // With the digits that people write: of seventeen, the last one may change when it is read.
        any::<i32>().prop_map(|hundredths| json!(f64::from(hundredths) / 100.0)),
        prop::sample::select(WORDS).prop_map(Value::from),
    ];
    leaf.prop_recursive(6, 96, 8, |inner| {
        let fields = btree_map(prop::sample::select(NAMES), inner.clone(), 0..8);
        prop_oneof![
            vec(inner, 0..4).prop_map(Value::from),
            fields.prop_map(|fields| {
                let fields = fields.into_iter().map(|(k, v)| (k.to_owned(), v));
                Value::from(fields.collect::<Map<_, _>>())
            }),
        ]
    })
}

/// Generates a service spec with plausible structure and arbitrary values.
fn arbitrary_service() -> impl Strategy<Value = Value> {
    let container = btree_map(prop::sample::select(NAMES), arbitrary_json(), 0..4);
    let rest = btree_map(prop::sample::select(NAMES), arbitrary_json(), 0..4);
    (container, rest).prop_map(|(container, rest)| {
        let mut spec = json!({ "TaskTemplate": { "ContainerSpec": { "Image": "i" } } });
        for (name, value) in container {
            spec["TaskTemplate"]["ContainerSpec"][name] = value;
        }
        for (name, value) in rest {
            if name != "TaskTemplate" {
                spec[name] = value;
            }
        }
        spec
    })
}

proptest! {
    #[test]
    fn any_json_is_read_or_refused(value in arbitrary_json()) {
        fuzzing::fuzz_request(value.to_string().as_bytes());
    }

    #[test]
    fn a_service_that_is_shown_can_be_written_back(value in arbitrary_service(), minor in 24_u32..52) {
        let mut value = value;
        field_versions::strip_newer_fields(&mut value, Version(1, minor));
        fuzzing::fuzz_service_spec(&value);
    }

    #[test]
    fn any_query_is_read_or_refused(text in ".{0,64}", filters in arbitrary_json()) {
        let query = Query::parse(Some(&text));
        let _ = (query.parse_filters(), query.parse_time_ns("since"), query.parse_object_version("node"));
        let encoded: String = form_urlencoded::Serializer::new(String::new())
            .append_pair("filters", &filters.to_string())
            .append_pair("since", &text)
            .finish();
        let query = Query::parse(Some(&encoded));
        let _ = (query.parse_filters(), query.parse_time_ns("since"));
    }

    #[test]
    fn any_head_is_read_or_refused(bytes in vec(any::<u8>(), 0..256), path in "/.{0,32}") {
        fuzzing::fuzz_request(&bytes);
        fuzzing::fuzz_request(format!("GET {path} HTTP/1.1\r\nHost: d\r\n\r\n").as_bytes());
    }
}
