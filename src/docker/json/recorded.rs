//! Tests against recorded responses of a real Docker Swarm (engine 20.10, API 1.41): Skep's objects
//! must produce the same keys, values and nulls.

use serde_json::{Value, json};
use skep_proto::v1;

use super::file::FileSpec;
use super::node::NodeSpec;
use super::{Cluster, File, Info, NetworkIndex, Node, Service, ServiceSpec, Task, View, defaults};

fn parse_fixture(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Removes empty objects, because Skep does not store empty messages, where Swarm shows `{}`.
fn strip_empty_objects(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let kept = fields
                .iter()
                .map(|(key, value)| (key.clone(), strip_empty_objects(value)))
                .filter(|(key, value)| *value != json!({}) || key == "Labels");
            Value::Object(kept.collect())
        }
        Value::Array(values) => values.iter().map(strip_empty_objects).collect(),
        other => other.clone(),
    }
}

fn parse_time_ns(value: &Value) -> i64 {
    let time: jiff::Timestamp = value.as_str().unwrap().parse().unwrap();
    time.as_nanosecond().try_into().unwrap()
}

fn parse_meta(value: &Value) -> Option<v1::Meta> {
    Some(v1::Meta {
        id: value["ID"].as_str().unwrap().into(),
        version: value["Version"]["Index"].as_u64().unwrap(),
        created_at_ns: parse_time_ns(&value["CreatedAt"]),
        updated_at_ns: parse_time_ns(&value["UpdatedAt"]),
        ..v1::Meta::default()
    })
}

fn json_string(value: &Value) -> String {
    value.as_str().unwrap_or_default().into()
}

fn parse_service_spec(value: &Value) -> v1::ServiceSpec {
    let spec: ServiceSpec = serde_json::from_value(value.clone()).unwrap();
    spec.merge_onto(v1::ServiceSpec::default()).unwrap()
}

#[track_caller]
fn assert_same_json(ours: impl serde::Serialize, swarms: &Value) {
    let ours = strip_empty_objects(&serde_json::to_value(ours).unwrap());
    let swarms = strip_empty_objects(swarms);
    assert_eq!(
        serde_json::to_string_pretty(&ours).unwrap(),
        serde_json::to_string_pretty(&swarms).unwrap()
    );
}

#[test]
fn services() {
    for answer in [
        include_str!("fixtures/service_plain.json"),
        include_str!("fixtures/service_full.json"),
        include_str!("fixtures/service_job.json"),
    ] {
        let swarms = parse_fixture(answer);
        let job = &swarms["JobStatus"];
        let update = &swarms["UpdateStatus"];
        let service = v1::Service {
            meta: parse_meta(&swarms),
            spec: Some(parse_service_spec(&swarms["Spec"])),
            previous_spec: swarms.get("PreviousSpec").map(parse_service_spec),
            update_status: update.is_object().then(|| v1::UpdateStatus {
                state: v1::update_status::State::Completed.into(),
                started_at_ns: parse_time_ns(&update["StartedAt"]),
                completed_at_ns: parse_time_ns(&update["CompletedAt"]),
                message: json_string(&update["Message"]),
                ..v1::UpdateStatus::default()
            }),
            job_status: job.is_object().then(|| v1::JobStatus {
                iteration: 1,
                last_execution_at_ns: parse_time_ns(&job["LastExecution"]),
            }),
            ..v1::Service::default()
        };
        assert_same_json(
            Service::for_api(&service, &NetworkIndex::default()),
            &swarms,
        );
    }
}

#[test]
fn specs_with_defaults_match_recording() {
    let swarms = parse_fixture(include_str!("fixtures/service_plain_defaults.json"));
    let mut spec =
        parse_service_spec(&parse_fixture(include_str!("fixtures/service_plain.json"))["Spec"]);
    defaults::insert_spec_defaults(&mut spec);
    let ours = serde_json::to_value(ServiceSpec::new(&spec, View::Api)).unwrap();
    // These specs are compared without removing empty objects.
    assert_eq!(ours, swarms["Spec"]);
}

#[test]
fn tasks() {
    for answer in [
        include_str!("fixtures/tasks_plain.json"),
        include_str!("fixtures/tasks_full.json"),
        include_str!("fixtures/tasks_job.json"),
        include_str!("fixtures/tasks_lost.json"),
    ] {
        for swarms in parse_fixture(answer).as_array().unwrap() {
            let mode = json!({ "TaskTemplate": swarms["Spec"] });
            let service = v1::Service {
                templates: vec![v1::Template {
                    version: 3,
                    task: parse_service_spec(&mode).task,
                    endpoint: None,
                }],
                ..v1::Service::default()
            };
            let is_job = swarms.get("JobIteration").is_some();
            let status = &swarms["Status"];
            let container = status.get("ContainerStatus");
            let state = |value: &Value| {
                <v1::TaskState as skep_proto::names::Words>::from_word(value.as_str().unwrap())
                    .unwrap()
                    .into()
            };
            let ours = v1::Task {
                meta: parse_meta(swarms),
                service_id: json_string(&swarms["ServiceID"]),
                slot: swarms["Slot"].as_u64().unwrap_or_default() + u64::from(is_job),
                job_iteration: u64::from(is_job),
                node_id: json_string(&swarms["NodeID"]),
                template_version: 3,
                desired: state(&swarms["DesiredState"]),
                status: Some(v1::TaskStatus {
                    state: state(&status["State"]),
                    at_ns: parse_time_ns(&status["Timestamp"]),
                    message: json_string(&status["Message"]),
                    error: json_string(&status["Err"]),
                    container: container.map(|container| v1::ContainerStatus {
                        container_id: json_string(&container["ContainerID"]),
                        pid: container["PID"].as_i64().unwrap(),
                        exit_code: container["ExitCode"]
                            .as_i64()
                            .map(|c| c.try_into().unwrap()),
                        ..v1::ContainerStatus::default()
                    }),
                    ..v1::TaskStatus::default()
                }),
                ..v1::Task::default()
            };
            let shown = Task::for_api(&ours, Some(&service), &NetworkIndex::default());
            let shown = serde_json::to_value(shown).unwrap();
            assert_eq!(shown.get("JobIteration"), swarms.get("JobIteration"));
            assert_same_json(shown, swarms);
        }
    }
}

fn parse_cluster(swarms: &Value) -> v1::Cluster {
    let spec = &swarms["Spec"];
    v1::Cluster {
        meta: parse_meta(swarms),
        spec: Some(v1::ClusterSpec {
            name: json_string(&spec["Name"]),
            task_history_limit: spec["Orchestration"]["TaskHistoryRetentionLimit"].as_i64(),
            heartbeat_period_ns: spec["Dispatcher"]["HeartbeatPeriod"].as_i64(),
            node_cert_expiry_ns: spec["CAConfig"]["NodeCertExpiry"].as_i64(),
            subnet_bits: json_u32(&swarms["SubnetSize"]),
            data_path_port: json_u32(&swarms["DataPathPort"]),
            ..v1::ClusterSpec::default()
        }),
        root_ca: Some(v1::RootCa {
            cert_pem: json_string(&swarms["TLSInfo"]["TrustRoot"]).into(),
            ..v1::RootCa::default()
        }),
        join_tokens: Some(v1::JoinTokens {
            worker: json_string(&swarms["JoinTokens"]["Worker"]),
            manager: json_string(&swarms["JoinTokens"]["Manager"]),
        }),
        ..v1::Cluster::default()
    }
}

fn json_u32(value: &Value) -> u32 {
    value.as_u64().unwrap().try_into().unwrap()
}

#[test]
fn the_swarm() {
    let swarms = parse_fixture(include_str!("fixtures/swarm.json"));
    let cluster = parse_cluster(&swarms);
    let shown = Cluster::new(&cluster, View::Api).with_join_tokens(&cluster);
    assert_same_json(shown, &swarms);
}

#[test]
fn host_swarm_info_matches_recording() {
    let swarms = parse_fixture(include_str!("fixtures/info_swarm.json"));
    let info = v1::InfoResponse {
        state: v1::SwarmState::Active.into(),
        node_id: json_string(&swarms["NodeID"]),
        node_addr: json_string(&swarms["NodeAddr"]),
        manager: true,
        managers: vec![v1::ManagerPeer {
            node_id: json_string(&swarms["NodeID"]),
            addr: json_string(&swarms["RemoteManagers"][0]["Addr"]),
        }],
        nodes: 1,
        manager_count: 1,
        ..v1::InfoResponse::default()
    };
    assert_same_json(
        Info::new(&info, Some(&parse_cluster(&swarms["Cluster"]))),
        &swarms,
    );
    let outside = serde_json::to_value(Info::new(&v1::InfoResponse::default(), None)).unwrap();
    assert_eq!(
        outside,
        json!({
            "NodeID": "", "NodeAddr": "", "LocalNodeState": "inactive",
            "ControlAvailable": false, "Error": "", "RemoteManagers": null,
        })
    );
}

#[test]
fn nodes() {
    let swarms = &parse_fixture(include_str!("fixtures/nodes.json"))[0];
    let root = v1::RootCa {
        cert_pem: json_string(&swarms["Description"]["TLSInfo"]["TrustRoot"]).into(),
        ..v1::RootCa::default()
    };
    let description = &swarms["Description"];
    let spec: NodeSpec = serde_json::from_value(swarms["Spec"].clone()).unwrap();
    let engine = &description["Engine"];
    let plugins = engine["Plugins"].as_array().unwrap();
    let node = v1::Node {
        meta: parse_meta(swarms),
        spec: Some(spec.merge_onto(v1::NodeSpec::default()).unwrap()),
        description: Some(v1::NodeDescription {
            hostname: json_string(&description["Hostname"]),
            platform: Some(v1::Platform {
                architecture: json_string(&description["Platform"]["Architecture"]),
                os: json_string(&description["Platform"]["OS"]),
            }),
            resources: Some(v1::Resources {
                nano_cpus: description["Resources"]["NanoCPUs"].as_i64().unwrap(),
                memory_bytes: description["Resources"]["MemoryBytes"].as_i64().unwrap(),
            }),
            engine: Some(v1::EngineDescription {
                version: json_string(&engine["EngineVersion"]),
                plugins: plugins
                    .iter()
                    .map(|plugin| v1::Plugin {
                        r#type: json_string(&plugin["Type"]),
                        name: json_string(&plugin["Name"]),
                    })
                    .collect(),
                ..v1::EngineDescription::default()
            }),
            ..v1::NodeDescription::default()
        }),
        status: Some(v1::NodeStatus {
            state: v1::NodeState::Ready.into(),
            addr: json_string(&swarms["Status"]["Addr"]),
            ..v1::NodeStatus::default()
        }),
        manager: Some(v1::ManagerStatus {
            leader: true,
            reachability: v1::Reachability::Reachable.into(),
            addr: json_string(&swarms["ManagerStatus"]["Addr"]),
            ..v1::ManagerStatus::default()
        }),
        cert_trust: root.trust_digest(),
        ..v1::Node::default()
    };
    assert_same_json(Node::for_api(&node, Some(&root)), swarms);
    let other = v1::Node {
        cert_trust: "another".into(),
        ..node
    };
    let json = serde_json::to_value(Node::for_api(&other, Some(&root))).unwrap();
    assert_eq!(json["Description"]["TLSInfo"], json!({}));
}

#[test]
fn secrets_and_configs() {
    let file = |swarms: &Value, data: &[u8]| {
        let spec: FileSpec = serde_json::from_value(swarms["Spec"].clone()).unwrap();
        v1::FileSpec {
            data: data.to_vec(),
            ..spec.try_into().unwrap()
        }
    };
    let swarms = &parse_fixture(include_str!("fixtures/secrets.json"))[0];
    let secret = v1::Secret {
        meta: parse_meta(swarms),
        spec: Some(file(swarms, b"never shown")),
        ..v1::Secret::default()
    };
    assert_same_json(File::new(&secret.into(), View::Api).unwrap(), swarms);
    let swarms = &parse_fixture(include_str!("fixtures/configs.json"))[0];
    let config = v1::Config {
        meta: parse_meta(swarms),
        spec: Some(file(swarms, b"hunter2")),
        ..v1::Config::default()
    };
    assert_same_json(File::new(&config.into(), View::Api).unwrap(), swarms);
}
