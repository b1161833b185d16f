//! Service lifecycle with bollard, the Rust client of Docker's API.

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bollard::models::{EventMessage, Service, ServiceSpec, Task, TaskState};
use bollard::query_parameters::{
    EventsOptionsBuilder, ListTasksOptionsBuilder, LogsOptionsBuilder, UpdateSecretOptionsBuilder,
    UpdateServiceOptionsBuilder,
};
use bollard::{API_DEFAULT_VERSION, Docker};
use futures_util::StreamExt;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::lab::{IMAGE, Lab};

/// Timeout for asynchronous changes.
const DEADLINE: Duration = Duration::from_secs(180);
/// Time to wait for an event before the next attempt to cause one.
const PROBE: Duration = Duration::from_millis(500);

fn from_json<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Waits for `count` running tasks of `web`.
async fn run(docker: &Docker, count: usize) -> Vec<Task> {
    let filters = HashMap::from([("service", vec!["web"]), ("desired-state", vec!["running"])]);
    let options = ListTasksOptionsBuilder::default().filters(&filters).build();
    let start = Instant::now();
    loop {
        let mut tasks = docker.list_tasks(Some(options.clone())).await.unwrap();
        let state = |task: &Task| task.status.as_ref().and_then(|status| status.state);
        tasks.retain(|task| state(task) == Some(TaskState::RUNNING));
        if tasks.len() == count {
            return tasks;
        }
        assert!(start.elapsed() < DEADLINE, "{tasks:#?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Updates the service, based on its current version.
async fn change(docker: &Docker, change: impl FnOnce(&mut ServiceSpec)) -> Service {
    let service = docker.inspect_service("web", None).await.unwrap();
    let mut spec = service.spec.unwrap();
    change(&mut spec);
    let version = service.version.unwrap().index.unwrap();
    let options = UpdateServiceOptionsBuilder::default()
        .version(i32::try_from(version).unwrap())
        .build();
    let stale = options.clone();
    let done = docker.update_service("web", spec.clone(), options, None);
    done.await.unwrap();
    let refused = docker.update_service("web", spec, stale, None).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("update out of sequence"), "{refused}");
    docker.inspect_service("web", None).await.unwrap()
}

fn describe_event(event: &EventMessage) -> String {
    let actor = event
        .actor
        .as_ref()
        .and_then(|actor| actor.attributes.as_ref());
    let name = actor.and_then(|attributes| attributes.get("name"));
    let kind = event.typ.map(|kind| kind.to_string()).unwrap_or_default();
    let action = event.action.as_deref().unwrap_or_default();
    format!("{kind} {action} {}", name.map_or("", String::as_str))
}

pub fn bollard_leads_a_service_through_its_life(lab: &Lab) {
    let socket = lab.run(&["docker-sock", "1"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(life(&socket));
}

async fn life(socket: &str) {
    let docker = Docker::connect_with_unix(socket, 60, API_DEFAULT_VERSION).unwrap();
    let docker = docker.negotiate_version().await.unwrap();
    let filters = HashMap::from([("type", vec!["service", "secret"])]);
    let options = EventsOptionsBuilder::default().filters(&filters).build();
    let mut events = Box::pin(docker.events(Some(options)));
    let file = |name: &str, text: &str| json!({ "Name": name, "Data": STANDARD.encode(text) });
    // The client does not say when the stream has begun, so secrets are created until one is heard of.
    let start = Instant::now();
    for number in 0.. {
        let probe = file(&format!("probe{number}"), "x");
        docker.create_secret(from_json(probe)).await.unwrap();
        if let Ok(event) = tokio::time::timeout(PROBE, events.next()).await {
            let event = describe_event(&event.unwrap().unwrap());
            assert!(event.starts_with("secret create probe"), "{event}");
            break;
        }
        assert!(start.elapsed() < DEADLINE, "no event is heard");
    }

    let info = docker.info().await.unwrap();
    assert_eq!(info.swarm.unwrap().control_available, Some(true));
    assert_eq!(docker.list_nodes(None).await.unwrap().len(), 2);
    let secret = docker
        .create_secret(from_json(file("token", "hunter2")))
        .await
        .unwrap();
    let config = docker
        .create_config(from_json(file("motd", "hello")))
        .await
        .unwrap();
    let network = json!({ "Name": "back", "Driver": "overlay", "Attachable": true });
    let network = docker.create_network(from_json(network)).await.unwrap();
    let target = |name: &str| json!({ "Name": name, "UID": "0", "GID": "0", "Mode": 0o444 });
    let spec = json!({
        "Name": "web",
        "Labels": { "tier": "front" },
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": IMAGE,
                "Command": ["sh", "-c", "cat /run/secrets/token /motd; echo; exec sleep 1d"],
                "StopGracePeriod": 1_000_000_000,
                "Secrets": [{ "SecretID": secret.id, "SecretName": "token", "File": target("token") }],
                "Configs": [{ "ConfigID": config.id, "ConfigName": "motd", "File": target("/motd") }],
            },
            "Networks": [{ "Target": network.id }],
        },
        "Mode": { "Replicated": { "Replicas": 2 } },
        "UpdateConfig": { "Parallelism": 2, "Monitor": 1_000_000_000 },
    });
    docker.create_service(from_json(spec), None).await.unwrap();
    let task = run(&docker, 2).await.remove(0);
    let task = docker
        .inspect_task(task.id.as_ref().unwrap())
        .await
        .unwrap();
    assert!(task.node_id.is_some());

    let start = Instant::now();
    loop {
        let options = LogsOptionsBuilder::default().stdout(true).build();
        let lines = docker.service_logs("web", Some(options));
        let lines: Vec<String> = lines.map(|line| line.unwrap().to_string()).collect().await;
        if lines == ["hunter2hello\n"; 2] {
            break;
        }
        assert!(start.elapsed() < DEADLINE, "{lines:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    change(&docker, |spec| {
        let mode = spec.mode.as_mut().unwrap();
        mode.replicated.as_mut().unwrap().replicas = Some(3);
    })
    .await;
    run(&docker, 3).await;
    let changed = change(&docker, |spec| {
        let task = spec.task_template.as_mut().unwrap();
        task.container_spec.as_mut().unwrap().env = Some(vec!["B=2".into(), "A=1".into()]);
    })
    .await;
    let spec = changed.spec.unwrap();
    let env = spec.task_template.unwrap().container_spec.unwrap().env;
    assert_eq!(env.unwrap(), ["B=2", "A=1"], "as it was written");
    assert_eq!(spec.labels.unwrap()["tier"], "front");

    let shown = docker.inspect_secret("token").await.unwrap();
    let mut spec = shown.spec.unwrap();
    spec.labels = Some(HashMap::from([("a".into(), "b".into())]));
    let version = shown.version.unwrap().index.unwrap();
    let options = UpdateSecretOptionsBuilder::default()
        .version(i64::try_from(version).unwrap())
        .build();
    docker.update_secret("token", spec, options).await.unwrap();
    let refused = docker.delete_secret("token").await.unwrap_err().to_string();
    assert!(refused.contains("in use"), "{refused}");

    docker.delete_service("web").await.unwrap();
    assert!(docker.inspect_service("web", None).await.is_err());
    docker.delete_secret("token").await.unwrap();
    docker.delete_config("motd").await.unwrap();
    let start = Instant::now();
    while let Err(error) = docker.remove_network("back").await {
        assert!(start.elapsed() < DEADLINE, "{error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let mut heard = Vec::new();
    while heard
        .last()
        .is_none_or(|last| last != "secret remove token")
    {
        let event = tokio::time::timeout(DEADLINE, events.next()).await;
        let event = event.unwrap_or_else(|_| panic!("only {heard:?}"));
        heard.push(describe_event(&event.unwrap().unwrap()));
    }
    for event in [
        "secret create token",
        "service create web",
        "service remove web",
    ] {
        assert!(heard.iter().any(|one| one == event), "{event}: {heard:?}");
    }
}
