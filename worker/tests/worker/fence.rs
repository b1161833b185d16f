//! Fencing of tasks on shared volumes, on a simulated engine.

use std::sync::Arc;
use std::time::Instant;

use super::*;
use skep_worker::runtime::simulated::Behaviour;
use skep_worker::runtime::{ContainerPhase, SimulatedRuntime};

const FENCE_AFTER: Duration = Duration::from_secs(3);

fn guarded(assignment: Assignment) -> Assignment {
    Assignment {
        fence_after_ns: FENCE_AFTER.as_nanos().try_into().unwrap(),
        ..assignment
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fence_stops_tasks_on_leader_loss_but_not_on_restart() {
    let (pki, folder) = (Pki::new(), tempfile::tempdir().unwrap());
    let engine = SimulatedRuntime::new(Behaviour::default());
    let lead = |addr, term| Leader::start(pki.credentials("m", PeerRole::Manager), addr, term);
    let mut leader = lead("127.0.0.1:0", 1);
    let addr = leader.addr.clone();
    let start = async || {
        let credentials = pki.credentials(NODE, PeerRole::Worker);
        let config = WorkerConfig::new(folder.path(), "a", "", credentials, vec![addr.clone()]);
        let started = Worker::start_with_runtime(config, Arc::new(engine.clone())).await;
        started.unwrap()
    };
    let phase = |name: &str| engine.containers()[&format!("web.1.{name}")].phase;

    let worker = start().await;
    let mut db = task("db", "");
    db.spec.as_mut().unwrap().companions.push(Companion {
        name: "proxy".into(),
        kind: CompanionKind::Sidecar.into(),
        container: Some(ContainerSpec::default()),
        ..Companion::default()
    });
    let next = guarded(wanted(task("next", ""), TaskState::Ready));
    for assignment in [db.clone(), next.clone(), task("plain", "")] {
        leader.put(assignment);
    }
    leader.until_state("db", TaskState::Running).await;
    // A running task may be guarded later.
    leader.put(guarded(db.clone()));
    let beats = leader.seen(|seen| seen.heartbeats);
    let has_outlasted = |seen: &mut leader::Seen| seen.heartbeats > beats + 40;
    leader.until("4 s of heartbeats", has_outlasted).await;
    worker.stop(Duration::from_secs(5)).await.unwrap();
    let worker = start().await;
    leader.until("a session", |seen| seen.sessions == 2).await;
    let beats = leader.seen(|seen| seen.heartbeats);
    let has_saved = |seen: &mut leader::Seen| seen.heartbeats > beats + 10;
    leader.until("1 s of heartbeats", has_saved).await;
    assert_eq!(leader.state("db"), TaskState::Running);

    // The time without a leader goes on over a restart.
    leader.kill();
    let lost = Instant::now();
    worker.stop(Duration::from_secs(5)).await.unwrap();
    let worker = start().await;
    until("the containers stop", || async {
        [phase("db"), phase("db.proxy")] == [ContainerPhase::Exited; 2]
    })
    .await;
    assert!(lost.elapsed() > FENCE_AFTER / 3, "{:?}", lost.elapsed());

    let leader = lead(&addr, 2);
    for assignment in [db, wanted(next, TaskState::Running), task("plain", "")] {
        leader.put(assignment);
    }
    for id in ["db", "next"] {
        leader.until_state(id, TaskState::Failed).await;
        let error = leader.status(id).error;
        assert!(error.starts_with("fenced: "), "{id}: {error}");
    }
    let phases = ["db", "db.proxy", "next", "plain"].map(phase);
    let expected = [
        ContainerPhase::Exited,
        ContainerPhase::Exited,
        ContainerPhase::Created,
        ContainerPhase::Running,
    ];
    assert_eq!(phases, expected);
    worker.stop(Duration::from_secs(5)).await.unwrap();
}
