//! Tests which readings of resource use are kept and sent.

use skep_proto::v1::{CompanionStatus, ContainerStatus, TaskStatus};

use super::*;

fn reading(at_ns: u64, tasks: usize) -> LoadReading {
    LoadReading {
        at_ns,
        tasks: vec![TaskLoad::default(); tasks],
        ..LoadReading::default()
    }
}

fn times(loads: &RecentLoads, sent: u64) -> Vec<u64> {
    let batch = loads.readings_since(sent).map(|(batch, _)| batch.readings);
    let readings = batch.unwrap_or_default().into_iter();
    readings.map(|reading| reading.at_ns).collect()
}

#[test]
fn readings_are_sent_once_and_resent_to_a_new_leader() {
    let loads = RecentLoads::default();
    assert!(loads.readings_since(0).is_none());
    (1..=3).for_each(|at| loads.push_reading(reading(at, 1)));
    let (batch, newest) = loads.readings_since(0).unwrap();
    assert_eq!((batch.readings.len(), newest), (3, 3));
    assert!(batch.readings[0].age_ns > 0);
    loads.push_reading(reading(4, 1));
    assert_eq!(times(&loads, newest), [4]);
    assert!(times(&loads, 4).is_empty());
    assert_eq!(times(&loads, 0), [1, 2, 3, 4]);
}

#[test]
fn reading_history_is_bounded_and_shrinks_with_more_tasks() {
    let loads = RecentLoads::default();
    (1..=100).for_each(|at| loads.push_reading(reading(at, 1)));
    assert_eq!(times(&loads, 0).len(), READINGS_MAX);
    assert_eq!(times(&loads, 98), [99, 100]);
    let loads = RecentLoads::default();
    (1..=9).for_each(|at| loads.push_reading(reading(at, TASKS_MAX / 2)));
    assert_eq!(times(&loads, 0), [8, 9]);
    loads.push_reading(reading(10, TASKS_MAX * 2));
    assert_eq!(times(&loads, 0), [10]);
}

#[test]
fn a_batch_fits_into_a_message() {
    let loads = RecentLoads::default();
    let large = |at| {
        let mut reading = reading(at, 0);
        reading.tasks.push(TaskLoad {
            task_id: "x".repeat(BATCH_BYTES_MAX / 2),
            ..TaskLoad::default()
        });
        reading
    };
    (1..=5).for_each(|at| loads.push_reading(large(at)));
    assert_eq!(times(&loads, 0), [5]);
}

#[test]
fn the_interval_follows_the_heartbeats() {
    let loads = RecentLoads::default();
    loads.set_heartbeat_period(Duration::from_millis(500));
    assert_eq!(*loads.interval.borrow(), INTERVAL_MIN);
    loads.set_heartbeat_period(Duration::from_secs(3));
    assert_eq!(*loads.interval.borrow(), Duration::from_secs(30));
}

#[test]
fn only_running_containers_are_measured() {
    let report = |task_id: &str, state: TaskState, pid| TaskReport {
        task_id: task_id.into(),
        status: Some(TaskStatus {
            state: state.into(),
            container: Some(ContainerStatus {
                container_id: "c".into(),
                pid,
                ..ContainerStatus::default()
            }),
            ..TaskStatus::default()
        }),
        ..TaskReport::default()
    };
    let mut with_sidecar = report("a", TaskState::Running, 7);
    let status = with_sidecar.status.as_mut().unwrap();
    status.companions = ["proxy", "ended"]
        .map(|name| CompanionStatus {
            name: name.into(),
            container: Some(ContainerStatus {
                pid: if name == "ended" { 0 } else { 9 },
                ..ContainerStatus::default()
            }),
            ..CompanionStatus::default()
        })
        .into();
    let found = running_containers(vec![
        with_sidecar,
        report("b", TaskState::Running, 0),
        report("c", TaskState::Complete, 8),
        TaskReport::default(),
    ]);
    let ids: Vec<&str> = found.iter().map(|task| task.task_id.as_str()).collect();
    assert_eq!(ids, ["a", "a/proxy"]);
}

#[test]
fn this_host_is_measured_and_a_foreign_process_is_not() {
    let mut kernel = KernelUsageReader::new("/".into());
    let stranger = RunningContainer {
        task_id: "t".into(),
        container_id: "0123456789abcdef".into(),
        pid: i64::from(std::process::id()),
    };
    let reading = kernel.read_usage(&[stranger], &Tables::default(), true);
    let host = reading.host.unwrap();
    assert!(host.cpus > 0 && host.cpu_ns > 0, "{host:?}");
    assert!(host.memory_total_bytes > host.memory_available_bytes);
    assert!(host.disk_total_bytes > 0);
    assert!(
        reading.tasks.is_empty(),
        "it is in no cgroup of a container"
    );
}
