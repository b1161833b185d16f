//! Recovery after a restart or crash of the agent, the engine or the leader.

use super::*;

async fn container_id(host: &Host, name: &str) -> String {
    let docker = host.engine.docker().await;
    let inspected = docker.inspect_container(name, None).await.unwrap();
    inspected.id.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_daemon_adopts_containers_without_a_manager() {
    if !dockerd::is_possible() {
        return;
    }
    let mut host = Host::new().await;
    let worker = host.worker().await;
    host.leader.put(task("keep", SERVE));
    host.leader.put(task("dies", SERVE));
    host.leader.until_state("keep", TaskState::Running).await;
    host.leader.until_state("dies", TaskState::Running).await;
    let id = container_id(&host, "web.1.keep").await;
    host.leader.kill();
    worker.stop(Duration::from_secs(5)).await.unwrap();
    let docker = host.engine.docker().await;
    docker.kill_container("web.1.dies", None).await.unwrap();

    let worker = host.worker().await;
    until("one runs and one does not", || async {
        let status = worker.status();
        (status.tasks, status.tasks_running) == (2, 1)
    })
    .await;
    assert_eq!(container_id(&host, "web.1.keep").await, id);
    assert_eq!(worker.status().connected_to, None);

    // The new leader receives the status of both tasks without asking for it.
    let credentials = host.pki.credentials("manager1", PeerRole::Manager);
    let leader = Leader::start(credentials, &host.leader.addr, 2);
    leader.seen(|seen| {
        for id in ["keep", "dies"] {
            seen.assignments.insert(id.into(), task(id, SERVE));
        }
    });
    leader.until_state("dies", TaskState::Failed).await;
    leader.until_state("keep", TaskState::Running).await;
    assert_eq!(container_id(&host, "web.1.keep").await, id);
    worker.stop(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_daemon_adopts_assigned_and_removes_the_rest() {
    if !dockerd::is_possible() {
        return;
    }
    let mut host = Host::new().await;
    let worker = host.worker().await;
    host.leader.put(task("keep", SERVE));
    host.leader.put(task("orphan", SERVE));
    host.leader.until_state("keep", TaskState::Running).await;
    host.leader.until_state("orphan", TaskState::Running).await;
    let id = container_id(&host, "web.1.keep").await;
    let docker = host.engine.docker().await;
    let body = bollard::models::ContainerCreateBody {
        image: Some(IMAGE.into()),
        cmd: Some(vec!["/bin/sleep".into(), "1000".into()]),
        ..Default::default()
    };
    docker.create_container(None, body).await.unwrap();
    worker.stop(Duration::from_secs(5)).await.unwrap();
    host.leader.seen(|seen| {
        seen.assignments.remove("orphan");
        seen.statuses.clear();
    });

    // Without a leader, the worker removes no containers, because it may only have lost its disk.
    let leader_addr = host.leader.addr.clone();
    host.leader.kill();
    let folder = tempfile::tempdir().unwrap();
    let worker = Worker::start(host.config(folder.path())).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!(host.engine.containers().await.len(), 3);

    let credentials = host.pki.credentials("manager1", PeerRole::Manager);
    let leader = Leader::start(credentials, &leader_addr, 2);
    leader.seen(|seen| seen.assignments.insert("keep".into(), task("keep", SERVE)));
    leader.until_state("keep", TaskState::Running).await;
    until("the orphan is gone, the stranger is not", || async {
        host.engine.containers().await.len() == 2
    })
    .await;
    assert_eq!(container_id(&host, "web.1.keep").await, id);
    worker.stop(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_engine_fails_tasks_without_duplicates() {
    if !dockerd::is_possible() {
        return;
    }
    let mut host = Host::new().await;
    let worker = host.worker().await;
    host.leader.put(task("t1", "sleep 1000; true"));
    host.leader.until_state("t1", TaskState::Running).await;
    host.engine.kill();
    until("the engine is missed", || async {
        !worker.status().engine_error.is_empty()
    })
    .await;
    host.engine.run().await;
    // An engine that starts slowly has killed the container before it answers.
    until("the task ends", || async {
        matches!(
            host.leader.state("t1"),
            TaskState::Failed | TaskState::Shutdown
        )
    })
    .await;
    until("the engine is back", || async {
        worker.status().engine_error.is_empty()
    })
    .await;
    host.leader.put(task("t2", SERVE));
    host.leader.until_state("t2", TaskState::Running).await;
    let running = |c: &(String, String)| c.1 == "running";
    let containers = host.engine.containers().await;
    assert_eq!(
        containers.iter().filter(|c| running(c)).count(),
        1,
        "{containers:?}"
    );
    worker.stop(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn with_live_restore_an_engine_restart_touches_no_task() {
    if !dockerd::is_possible() {
        return;
    }
    let mut host = Host::with(true, false).await;
    let worker = host.worker().await;
    host.leader.put(task("t1", SERVE));
    host.leader.until_state("t1", TaskState::Running).await;
    let id = container_id(&host, "web.1.t1").await;
    host.engine.stop();
    until("the engine is missed", || async {
        !worker.status().engine_error.is_empty()
    })
    .await;
    host.engine.run().await;
    until("the engine is back", || async {
        worker.status().engine_error.is_empty()
    })
    .await;
    host.leader.put(task("t2", SERVE));
    host.leader.until_state("t2", TaskState::Running).await;
    assert_eq!(host.leader.state("t1"), TaskState::Running);
    assert_eq!(container_id(&host, "web.1.t1").await, id);
    worker.stop(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_engine_is_reported_and_awaited() {
    if !dockerd::is_possible() {
        return;
    }
    let host = Host::new().await;
    let worker = host.worker().await;
    host.leader.put(task("t1", SERVE));
    host.leader.until_state("t1", TaskState::Running).await;
    host.engine.hang(true);
    until("the hang is seen", || async {
        worker.status().engine_error.contains("is not responding")
    })
    .await;
    assert!(worker.status().engine_error.contains(&host.engine.socket()));
    host.leader.put(task("t2", SERVE));
    host.engine.hang(false);
    host.leader.until_state("t2", TaskState::Running).await;
    assert_eq!(host.leader.state("t1"), TaskState::Running);
    worker.stop(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_without_an_engine_gives_tasks_back_until_it_has_one() {
    if !dockerd::is_possible() {
        return;
    }
    let mut host = Host::new().await;
    host.engine.stop();
    let worker = host.worker().await;
    host.leader.put(task("t1", SERVE));
    until("the engine is missed", || async {
        !worker.status().engine_error.is_empty()
    })
    .await;
    host.leader
        .until("the node says why", |seen| {
            seen.description
                .as_ref()
                .is_some_and(|d| d.resources.is_none())
        })
        .await;
    host.leader.until_state("t1", TaskState::Shutdown).await;
    host.engine.run().await;
    until("the engine is there", || async {
        worker.status().engine_error.is_empty()
    })
    .await;
    host.leader.put(task("t2", SERVE));
    host.leader.until_state("t2", TaskState::Running).await;
    worker.stop(Duration::from_secs(5)).await.unwrap();
}
