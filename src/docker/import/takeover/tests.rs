use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    ManagerStatus, Meta, Network, NetworkSpec, Node, NodeDescription, NodeState, NodeStatus,
    Service, ServiceSpec, Subnet, Task, TaskState, TaskStatus,
};

use super::old::{ServiceActivity, SourceSwarm};
use super::setup::TakeoverPlan;
use super::watch::TaskMonitor;
use super::{LABEL, TargetSwarm};
use crate::import::plan::DockerObjects;

fn service(name: &str, networks: &[&str], mounts: Value) -> Value {
    let networks: Vec<Value> = networks.iter().map(|id| json!({"Target": id})).collect();
    json!({"ID": name, "Spec": {
        "Name": name,
        "Labels": {"com.docker.stack.namespace": name.split('_').next()},
        "Mode": {"Replicated": {"Replicas": 1}},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "web:1", "Mounts": mounts},
            "Networks": networks, "Placement": {},
        },
    }})
}

fn volume(name: &str) -> Value {
    json!([{"Type": "volume", "Source": name, "Target": "/data"}])
}

fn task(service: &Value, slot: u64, node: &str) -> Value {
    json!({
        "ServiceID": service["ID"], "Slot": slot, "NodeID": node, "DesiredState": "running",
        "Status": {"State": "running", "ContainerStatus": {"ContainerID": "c"}},
    })
}

/// Returns a swarm of the hosts `a` and `b`, whose ids are their names.
fn swarm(services: &[Value], tasks: Vec<Value>) -> SourceSwarm {
    let node =
        |id| json!({"ID": id, "Description": {"Hostname": id}, "Status": {"State": "ready"}});
    let network = |(id, subnet)| json!({"Id": id, "Name": id, "Scope": "swarm", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": subnet}]}});
    let objects = DockerObjects {
        services: services.to_vec(),
        nodes: ["a", "b"].map(node).into(),
        networks: [
            ("front", "10.0.1.0/24"),
            ("back", "10.0.2.0/24"),
            ("own", "172.30.0.0/16"),
        ]
        .map(network)
        .into(),
        ..DockerObjects::default()
    };
    SourceSwarm::new(objects, tasks).unwrap()
}

/// Returns a swarm in which each service has a task on `b`.
fn running(services: &[Value]) -> SourceSwarm {
    swarm(services, services.iter().map(|s| task(s, 1, "b")).collect())
}

fn meta(id: &str) -> Option<Meta> {
    Some(Meta {
        id: id.into(),
        ..Meta::default()
    })
}

/// Returns a new swarm of the same hosts, with the ids `new-a` and `new-b`.
fn new_swarm() -> TargetSwarm {
    let node = |name: &str| Node {
        meta: meta(&format!("new-{name}")),
        description: Some(NodeDescription {
            hostname: name.into(),
            ..NodeDescription::default()
        }),
        status: Some(NodeStatus {
            state: NodeState::Ready.into(),
            ..NodeStatus::default()
        }),
        ..Node::default()
    };
    let ingress = Network {
        meta: meta("ingress"),
        spec: Some(NetworkSpec {
            name: "ingress".into(),
            ingress: true,
            ..NetworkSpec::default()
        }),
        subnets: vec![Subnet {
            subnet: "10.0.0.0/20".into(),
            ..Subnet::default()
        }],
        removed: false,
    };
    TargetSwarm {
        nodes: ["a", "b"].map(node).into(),
        networks: vec![ingress],
        ..TargetSwarm::default()
    }
}

fn plan<'a>(old: &'a SourceSwarm, new: &'a TargetSwarm, names: &[&str]) -> TakeoverPlan<'a> {
    let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
    TakeoverPlan::new(old, new, &old.select_services(&names).unwrap()).unwrap()
}

fn steps(setup: &TakeoverPlan<'_>) -> Vec<String> {
    setup.steps.iter().map(|step| step.text.clone()).collect()
}

fn created(setup: &TakeoverPlan<'_>) -> Vec<ServiceSpec> {
    let specs = setup.steps.iter().filter_map(|step| match &step.verb {
        Verb::CreateService(create) => create.spec.clone(),
        _ => None,
    });
    specs.collect()
}

fn constraints(spec: &ServiceSpec) -> Vec<String> {
    spec.task.clone().unwrap().placement.unwrap().constraints
}

#[test]
fn connected_stacks_move_together() {
    let old = running(&[
        service("proxy_traefik", &["front"], json!([])),
        service("shop_web", &["front"], json!([])),
        service("shop_db", &["back"], volume("rows")),
        service("report_sql", &["back"], json!([])),
        service("dump_cron", &[], volume("rows")),
        service("other_web", &[], json!([])),
    ]);
    let new = new_swarm();
    let found = plan(&old, &new, &["proxy"]).findings;
    assert_eq!(found.risks.len(), 1);
    assert_eq!(
        found.risks[0].message,
        "service shop_web would stay in the Docker Swarm, but shares network front with service proxy_traefik"
    );
    assert_eq!(
        found.risks[0].hint,
        "move them together: dump proxy report shop"
    );
    let found = plan(&old, &new, &["proxy", "report", "shop"]).findings;
    assert!(found.refusals[0].message.contains("shares volume rows"));
    let found = plan(&old, &new, &["dump", "proxy", "report", "shop"]).findings;
    assert!(found.risks.is_empty() && found.refusals.is_empty());
}

#[test]
fn paused_service_is_planned_from_its_running_state() {
    let mut db = service("shop_db", &["back"], volume("rows"));
    db["Spec"]["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "Protocol": "tcp"}]});
    db["Endpoint"] =
        json!({"Ports": [{"TargetPort": 80, "Protocol": "tcp", "PublishedPort": 30007}]});
    let (before, new) = (running(std::slice::from_ref(&db)), new_swarm());
    db["Spec"] = before.services[0].record.paused_spec(&db["Spec"]);
    assert_eq!(db["Spec"]["Mode"]["Replicated"]["Replicas"], 0);
    let after = swarm(&[db], Vec::new());
    assert_eq!(after.services[0].activity, ServiceActivity::Paused);
    assert_eq!(after.services[0].spec, before.services[0].spec);
    for old in [&before, &after] {
        let setup = plan(old, &new, &["shop"]);
        let expected = [
            "network back: create with 10.0.128.0/20",
            "network ingress: remove, because its subnet overlaps a Docker Swarm subnet",
            "network ingress: create with 10.0.144.0/20",
            "volume rows: adopt on b",
            "service shop_db: create",
        ];
        assert_eq!(steps(&setup), expected);
        let spec = created(&setup).remove(0);
        assert_eq!(
            (spec.replicas(), constraints(&spec)),
            (1, vec!["node.id==new-b".into()])
        );
        assert_eq!(spec.endpoint.unwrap().ports[0].published_port, 30007);
    }
}

#[test]
fn a_second_run_does_only_what_is_left() {
    let mut web = service("shop_web", &[], json!([]));
    let (active, mut new) = (running(std::slice::from_ref(&web)), new_swarm());
    let spec = created(&plan(&active, &new, &[])).remove(0);
    web["Spec"] = active.services[0].record.paused_spec(&web["Spec"]);
    let paused = swarm(&[web], Vec::new());
    let with = |spec: &ServiceSpec| {
        vec![Service {
            meta: meta("s"),
            spec: Some(spec.clone()),
            ..Service::default()
        }]
    };

    new.services = with(&spec);
    assert_eq!(steps(&plan(&paused, &new, &[])).len(), 2, "on standby");
    let mut spec = spec;
    spec.labels.remove(skep_proto::names::STANDBY_LABEL);
    new.services = with(&spec);
    let setup = plan(&paused, &new, &[]);
    assert_eq!((setup.members.len(), setup.steps.len()), (1, 0), "started");
    spec.labels.remove(LABEL);
    new.services = with(&spec);
    assert!(plan(&paused, &new, &[]).members.is_empty(), "verified");
    let refusals = plan(&active, &new, &[]).findings.refusals;
    assert_eq!(
        refusals[0].message,
        "service shop_web exists in both swarms"
    );
}

#[test]
fn jobs_and_finished_services_do_not_run_again() {
    let mut job = service("shop_job", &[], json!([]));
    job["Spec"]["Mode"] = json!({"ReplicatedJob": {}});
    let services = [job.clone(), service("shop_once", &[], json!([]))];
    let (old, new) = (swarm(&services, Vec::new()), new_swarm());
    let specs = created(&plan(&old, &new, &[]));
    assert!(specs[0].stopped && specs[1].replicas() == 0);
    let busy = running(&[job]);
    assert_eq!(
        plan(&busy, &new, &[]).findings.refusals[0].message,
        "job shop_job is running"
    );
}

#[test]
fn hosts_and_managers_must_pass_preflight_checks() {
    let mut db = service(
        "db",
        &["own"],
        json!([{"Type": "bind", "Source": "/srv", "Target": "/d"}]),
    );
    db["Spec"]["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.role == manager"]});
    let (old, mut new) = (running(&[db]), new_swarm());
    let refusal = |new: &TargetSwarm| plan(&old, new, &[]).findings.refusals.remove(0).message;
    assert_eq!(plan(&old, &new, &[]).kept_subnets, ["own"]);
    assert!(
        refusal(&new).ends_with("on b, which does not meet node.role == manager in this swarm")
    );
    new.nodes.pop();
    assert_eq!(
        refusal(&new),
        "service db uses path /srv on b, which has not joined this swarm"
    );
    new.nodes[0].manager = Some(ManagerStatus {
        level: 2,
        ..ManagerStatus::default()
    });
    assert_eq!(refusal(&new), "manager a is down or runs an older version");
}

#[test]
fn slots_go_back_to_their_hosts_in_order() {
    let mut db = service("db", &[], volume("db-{{.Task.Slot}}"));
    db["Spec"]["Mode"]["Replicated"]["Replicas"] = 3.into();
    let tasks = vec![task(&db, 3, "a"), task(&db, 1, "b"), task(&db, 2, "b")];
    let old = swarm(&[db], tasks);
    let service = &old.services[0];
    let steps = service
        .record
        .scale_up_specs(&service.spec, &old.objects.nodes);
    let shown = |s: &Value| {
        json!([
            s["Mode"]["Replicated"]["Replicas"],
            s["TaskTemplate"]["Placement"]
        ])
    };
    let shown: Vec<Value> = steps.iter().map(shown).collect();
    assert_eq!(
        shown,
        [json!([2, {"Constraints": ["node.id==b"]}]), json!([3, {}])]
    );
    assert_eq!(service.record.original_spec(&steps[0]), service.spec);
}

#[test]
fn failing_service_is_abandoned_only_after_others_start() {
    let old = running(&[
        service("app", &[], json!([])),
        service("db", &[], volume("rows")),
    ]);
    let (app, db) = (&old.services[0], &old.services[1]);
    assert!(app.must_wait_for(db) && db.must_wait_for(db) && !db.must_wait_for(app));
    let task = |id: &str, state: TaskState, start_at_ns| Task {
        meta: meta(id),
        slot: 1,
        node_id: "new-a".into(),
        desired: TaskState::Running.into(),
        start_at_ns,
        status: Some(TaskStatus {
            state: state.into(),
            error: "exit 1".into(),
            ..TaskStatus::default()
        }),
        ..Task::default()
    };
    let failing = [
        &task("1", TaskState::Failed, 0),
        &task("2", TaskState::Ready, 5),
    ];
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let mut watch = TaskMonitor::new(TaskState::Running, Duration::from_secs(20));
    assert!(
        watch
            .check_progress(app, &failing, at(0))
            .unwrap()
            .retry
            .is_empty()
    );
    watch
        .check_progress(db, &[&task("3", TaskState::Starting, 0)], at(30))
        .unwrap();
    assert_eq!(
        watch.check_progress(app, &failing, at(49)).unwrap().retry,
        ["2"]
    );
    let error = watch.check_progress(app, &failing, at(50)).unwrap_err();
    assert_eq!(error.message, "service app failed to start: exit 1");
}
