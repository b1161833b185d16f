//! Changes that are too large for an entry of the Raft log.

use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::object::Object;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    ContainerSpec, CreateService, Kind, PortConfig, Replicated, ServiceSpec, TaskSpec, TaskState,
    TaskStatus, WriteRequest, service_spec,
};

use super::manager::{Manager, host};
use crate::lab::IMAGE;

/// Returns the request for a new service without tasks, with this much environment.
fn create(kilobytes: usize) -> WriteRequest {
    let name = format!("large{:x}", rand::random::<u64>());
    let variable = |at| format!("V{at:03}={}", "x".repeat(9_995));
    let container = ContainerSpec {
        image: IMAGE.to_owned(),
        env: (0..kilobytes / 10).map(variable).collect(),
        ..ContainerSpec::default()
    };
    let spec = ServiceSpec {
        name: name.clone(),
        task: Some(TaskSpec {
            container: Some(container),
            ..TaskSpec::default()
        }),
        mode: Some(service_spec::Mode::Replicated(Replicated::default())),
        ..ServiceSpec::default()
    };
    WriteRequest {
        request_id: name,
        verb: Some(Verb::CreateService(CreateService { spec: Some(spec) })),
        ..WriteRequest::default()
    }
}

pub async fn a_service_has_a_size(manager: &Manager<'_>) {
    let mut control = ControlClient::new(manager.connect(&manager.credentials).await);
    let write = async || control.write(create(1_000)).await.map(|_| ());
    let (what, words) = ("a service with 1,000 KB of environment", "at most 786432");
    manager.daemon.refuses(what, words, write).await;
    let what = "a service with 600 KB of environment, which is stored";
    let write = control.write(create(600));
    manager.daemon.stays_small(what, write).await.unwrap();
}

pub async fn a_status_has_a_size(manager: &Manager<'_>) {
    let (mut session, task_id) = manager.worker_with_task(host("verbose")).await;
    let stored = async || match manager.get(Kind::Task, &task_id).await {
        Object::Task(task) => task.status.unwrap(),
        other => panic!("{other:?}"),
    };
    let running = TaskStatus {
        state: TaskState::Running.into(),
        ..TaskStatus::default()
    };

    let port = PortConfig {
        name: "x".repeat(1_000),
        ..PortConfig::default()
    };
    let status = TaskStatus {
        ports: vec![port; 3_000],
        ..running.clone()
    };
    let report = async || session.report(&task_id, status.clone()).await;
    let what = "a status with 3 MB of ports, which is dropped";
    manager.daemon.is_quick(what, report).await;
    assert_eq!(stored().await.state(), TaskState::Assigned);

    let status = TaskStatus {
        message: "x".repeat(3_000_000),
        ..running
    };
    let report = async || session.report(&task_id, status.clone()).await;
    let what = "a status with 3 MB of text, which is cut";
    manager.daemon.is_quick(what, report).await;
    let cut = stored().await;
    assert_eq!(cut.state(), TaskState::Running);
    assert!(cut.message.starts_with('x') && cut.message.len() < 1_100);
}
