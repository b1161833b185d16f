use std::sync::Arc;
use std::time::Duration;

use skep_proto::v1::*;

use crate::control::LoadMetricsProvider;
use crate::dispatch::testkit::*;

/// Returns the reading that a worker takes after `seconds`, in which its task used half a CPU.
fn reading(seconds: u64) -> LoadReading {
    let ns = seconds * 1_000_000_000;
    let task = |task_id: &str| TaskLoad {
        task_id: task_id.to_owned(),
        cpu_ns: ns / 2,
        ..TaskLoad::default()
    };
    LoadReading {
        run: 7,
        at_ns: ns,
        age_ns: 60_000_000_000 - ns,
        host: Some(HostLoad {
            cpus: 4,
            ..HostLoad::default()
        }),
        // `t2` is on another node.
        tasks: vec![task("t1"), task("t2")],
        ..LoadReading::default()
    }
}

#[tokio::test]
async fn any_manager_serves_worker_metrics() {
    let authority = Arc::new(TestCa::new());
    let mut world = vec![
        put_object(cluster()),
        put_node("n1"),
        put_node("n2"),
        put_service("s1", "web", 1),
        put_task("t1", "s1", "n1", 1),
        put_task("t2", "s1", "n2", 1),
        report_task_state("t1", TaskState::Running),
        report_task_state("t2", TaskState::Running),
    ];
    world.extend(["m1", "m2"].map(|id| {
        let mut manager = node(id);
        manager.spec.as_mut().unwrap().role = Role::Manager.into();
        put_object(manager)
    }));
    let (first, second) = (
        FakeSwarm::new_as_leader(world.clone()),
        FakeSwarm::new_as_leader(world),
    );
    let leader = Manager::start_as("m1", first, authority.clone()).await;
    let follower = Manager::start_as("m2", second.clone(), authority).await;
    second.set_leadership(1, Some(&leader.addr));
    wait_until("m2 does not lead", || {
        follower.dispatcher.terms.borrow().is_none()
    })
    .await;
    let (worker, _) = Worker::open_session(&leader, "n1").await;
    let readings = vec![reading(50), reading(55), reading(60)];
    let batch = worker_message::Message::Load(LoadBatch { readings });
    worker.send(batch).await;
    let ask = async || {
        let request = LoadRequest::default();
        follower.dispatcher.load(request, false).await.unwrap()
    };
    let known = async {
        loop {
            let load = ask().await;
            if !load.services[0].points.is_empty() {
                return load;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let load = tokio::time::timeout(Duration::from_secs(10), known).await;
    let load = load.expect("the load is known in time");
    let point = load.services[0].points[0];
    assert_eq!((point.tasks, point.nano_cpus), (1, 500_000_000));
    let known: Vec<(&str, usize)> = load
        .tasks
        .iter()
        .map(|task| (task.id.as_str(), task.points.len()))
        .collect();
    assert_eq!(known, [("t1", 1), ("t2", 0)]);
}
