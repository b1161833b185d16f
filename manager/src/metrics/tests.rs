//! Tests of load measurements, from workers' messages to clients' responses.

use proptest::prelude::*;
use skep_core::state::World;
use skep_proto::v1::{
    Change, ConnectionCount, HostLoad, LoadReading, LoadRequest, LoadResponse, Meta, Node,
    NodeDescription, Object, Service, ServiceSpec, Task, TaskLoad, TaskState, TaskStatus,
    TrafficLoad, Transaction, change,
};

use super::series::{POINTS_MAX, Series, Usage};
use super::store::TRAFFIC_MAX;
use super::*;

const SECOND: u64 = 1_000_000_000;
const WALL: i64 = 1_800_000_000_000_000_000;

fn meta(id: &str) -> Option<Meta> {
    Some(Meta {
        id: id.into(),
        ..Meta::default()
    })
}

/// Returns a state with the service `web`, whose tasks run on the node `n1`.
fn world(tasks: usize) -> World {
    let service = Service {
        meta: meta("s1"),
        spec: Some(ServiceSpec {
            name: "web".into(),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    };
    let node = Node {
        meta: meta("n1"),
        description: Some(NodeDescription {
            hostname: "alpha".into(),
            ..NodeDescription::default()
        }),
        ..Node::default()
    };
    let task = |slot: usize| Task {
        meta: meta(&format!("t{slot}")),
        service_id: "s1".into(),
        service_name: "web".into(),
        slot: slot as u64,
        node_id: "n1".into(),
        status: Some(TaskStatus {
            state: TaskState::Running.into(),
            ..TaskStatus::default()
        }),
        ..Task::default()
    };
    let objects: Vec<Object> = [service.into(), node.into()]
        .into_iter()
        .chain((1..=tasks).map(|slot| task(slot).into()))
        .collect();
    let put = |object| Change {
        change: Some(change::Change::Put(Box::new(object))),
    };
    let mut world = World::default();
    world.apply(&Transaction {
        changes: objects.into_iter().map(put).collect(),
        ..Transaction::default()
    });
    world
}

/// A worker whose tasks use half a CPU each.
struct Worker {
    world: World,
    store: Store,
    reading: LoadReading,
}

impl Worker {
    fn new(tasks: usize) -> Self {
        let task = |slot: usize| TaskLoad {
            task_id: format!("t{slot}"),
            life: 7,
            memory_bytes: 100 << 20,
            pids: 3,
            ..TaskLoad::default()
        };
        Self {
            world: world(tasks),
            store: Store::default(),
            reading: LoadReading {
                run: 1,
                host: Some(HostLoad {
                    cpus: 4,
                    memory_total_bytes: 8 << 30,
                    memory_available_bytes: 6 << 30,
                    ..HostLoad::default()
                }),
                tasks: (1..=tasks).map(task).collect(),
                traffic: vec![TrafficLoad {
                    service_id: "s1".into(),
                    published_port: 80,
                    protocol: 6,
                    open: 12,
                    ..TrafficLoad::default()
                }],
                ..LoadReading::default()
            },
        }
    }

    /// Advances time and the counters.
    fn pass(&mut self, seconds: u64) {
        self.reading.at_ns += seconds * SECOND;
        for task in &mut self.reading.tasks {
            task.cpu_ns += seconds * SECOND / 2;
            task.sent_bytes += seconds * 1000;
        }
        self.reading.host.as_mut().unwrap().cpu_ns += seconds * SECOND * 2;
        self.reading.traffic[0].opened += seconds * 3;
    }

    fn send(&mut self, now_ns: u64) {
        self.send_from("n1", now_ns);
    }

    fn send_from(&mut self, node_id: &str, now_ns: u64) {
        let world = &self.world;
        let service_of = |id: &str| {
            let task = world.task(id).filter(|task| task.node_id == node_id)?;
            Some(task.service_id.clone())
        };
        let is_service = |id: &str| world.service(id).is_some();
        let reading = &self.reading;
        self.store
            .add_load_reading(node_id, reading, now_ns, service_of, is_service);
    }

    fn read(&self, request: &LoadRequest, now_ns: u64) -> LoadResponse {
        query_load(&self.store, &self.world, request, now_ns, WALL).unwrap()
    }

    /// Returns the present CPU use of the service, in thousandths.
    fn cpus(&self, now_ns: u64) -> Option<i64> {
        let service = &self.read(&LoadRequest::default(), now_ns).services[0];
        Some(service.points.last()?.nano_cpus / 1_000_000)
    }
}

#[test]
fn a_service_is_the_sum_of_its_tasks() {
    let mut worker = Worker::new(2);
    for at in 1..=4 {
        worker.pass(5);
        worker.send((100 + at * 5) * SECOND);
    }
    let now = 121 * SECOND;
    let load = worker.read(&LoadRequest::default(), now);
    let [service] = &load.services[..] else {
        panic!("{load:?}")
    };
    let point = service.points[0];
    assert_eq!((service.name.as_str(), service.running), ("web", 2));
    assert_eq!((point.tasks, point.nano_cpus), (2, 1_000_000_000));
    assert_eq!(point.memory_bytes, 200 << 20);
    assert!((point.sent_bytes - 2000.0).abs() < 20.0, "{point:?}");
    assert_eq!((point.connections, point.new_connections), (12.0, 3.0));
    let node = &load.nodes[0];
    assert_eq!(node.points[0].nano_cpus, 2_000_000_000, "with all else");
    assert_eq!(node.points[0].memory_bytes, 2 << 30);
    assert_eq!(
        (node.nano_cpus, node.memory_bytes),
        (4_000_000_000, 8 << 30)
    );
    let names: Vec<&str> = load.tasks.iter().map(|task| task.name.as_str()).collect();
    assert_eq!(names, ["web.1", "web.2"]);
    let request = LoadRequest {
        services: vec!["web".into()],
        without_tasks: true,
        past_ns: 20_000_000_000,
        ..LoadRequest::default()
    };
    let load = worker.read(&request, now);
    assert!(load.tasks.is_empty() && load.nodes.is_empty());
    let points = &load.services[0].points;
    let cpus: Vec<i64> = points
        .iter()
        .map(|point| point.nano_cpus / 1_000_000)
        .collect();
    assert_eq!(cpus, [1000, 1000, 1000], "the first reading has no rate");
    assert_eq!(points[1].at_ns - points[0].at_ns, 5_000_000_000);
    assert!(points[2].at_ns <= WALL);
}

#[test]
fn stale_metrics_become_unknown() {
    let mut worker = Worker::new(1);
    for at in 1..=3 {
        worker.pass(5);
        worker.send(at * 5 * SECOND);
    }
    assert_eq!(worker.cpus(20 * SECOND), Some(500));
    assert_eq!(worker.cpus(60 * SECOND), None);
    // Everything is dropped after an hour.
    worker.reading.tasks.clear();
    worker.reading.traffic.clear();
    worker.pass_host(4000);
    worker.send(4000 * SECOND);
    assert_eq!(worker.store.tasks().count(), 0);
    assert_eq!(worker.store.connection_series("s1").count(), 0);
}

impl Worker {
    fn pass_host(&mut self, seconds: u64) {
        self.reading.at_ns += seconds * SECOND;
    }
}

#[test]
fn jumps_of_clocks_and_counters_are_gaps() {
    let mut worker = Worker::new(1);
    let mut now = 1000;
    let mut step = |worker: &mut Worker| {
        now += 5;
        worker.pass(5);
        worker.send(now * SECOND);
        let request = LoadRequest::default();
        let points = worker.read(&request, now * SECOND).services[0]
            .points
            .clone();
        let slot = worker.store.task_metrics("t1").unwrap().series.newest();
        (
            slot.is_some_and(|(slot, _)| u64::from(slot) == now / 5),
            points,
        )
    };
    step(&mut worker);
    assert!(step(&mut worker).0);
    worker.reading.tasks[0].cpu_ns = 0;
    assert!(!step(&mut worker).0, "the counter went back");
    assert!(step(&mut worker).0);
    worker.reading.tasks[0].cpu_ns += 500 * SECOND;
    assert!(!step(&mut worker).0, "more than the host has");
    assert!(step(&mut worker).0);
    worker.reading.tasks[0].life += 1;
    assert!(!step(&mut worker).0, "another container");
    assert!(step(&mut worker).0);
    worker.reading.at_ns += 3600 * SECOND;
    assert!(!step(&mut worker).0, "the worker's clock went on");
    assert!(step(&mut worker).0);
    worker.reading.run += 1;
    assert!(!step(&mut worker).0, "another agent");
    let (is_known, points) = step(&mut worker);
    assert!(is_known);
    assert_eq!(points[0].nano_cpus, 500_000_000);
}

#[test]
fn new_leader_gets_history_and_duplicates_are_ignored() {
    let mut worker = Worker::new(1);
    let mut sent = Vec::new();
    for _ in 0..40 {
        worker.pass(5);
        sent.push(worker.reading.clone());
    }
    let now = 10_000 * SECOND;
    let newest = worker.reading.at_ns;
    let repeat = |worker: &mut Worker| {
        for reading in &sent {
            worker.reading = reading.clone();
            worker.reading.age_ns = newest - reading.at_ns;
            worker.send(now);
        }
        let points = worker.store.task_metrics("t1").unwrap().series.len();
        (points, worker.cpus(now))
    };
    let first = repeat(&mut worker);
    assert_eq!(first, (39, Some(500)));
    assert_eq!(repeat(&mut worker), first);
}

#[test]
fn host_can_report_only_its_own_metrics() {
    let mut worker = Worker::new(1);
    for at in 1..=3 {
        worker.pass(5);
        worker.send_from("n2", at * 5 * SECOND);
    }
    assert_eq!(worker.store.tasks().count(), 0);
    worker.reading.traffic[0].service_id = "nothing".into();
    worker.pass(5);
    worker.send_from("n2", 20 * SECOND);
    assert_eq!(worker.store.connection_series("nothing").count(), 0);
}

#[test]
fn ports_beyond_the_limit_are_left_out() {
    let mut worker = Worker::new(1);
    let port = TrafficLoad {
        service_id: "s1".into(),
        open: 1,
        ..TrafficLoad::default()
    };
    worker.reading.traffic = vec![port; TRAFFIC_MAX + 2];
    for at in 1..=2 {
        worker.pass(5);
        worker.send(at * 5 * SECOND);
    }
    assert_eq!(worker.store.host_metrics("n1").unwrap().left_out, 2);
    let load = worker.read(&LoadRequest::default(), 11 * SECOND);
    let point = load.services[0].points[0];
    assert_eq!(point.connections, TRAFFIC_MAX as f64);
}

#[test]
fn duplicate_targets_are_returned_once() {
    let mut worker = Worker::new(2);
    let api = Service {
        meta: meta("s0"),
        spec: Some(ServiceSpec {
            name: "api".into(),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    };
    worker.world.apply(&Transaction {
        changes: vec![Change {
            change: Some(change::Change::Put(Box::new(api.into()))),
        }],
        ..Transaction::default()
    });
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let request = LoadRequest {
        services: names(&["web", "api", "s1", "web", "s0"]),
        nodes: names(&["alpha", "n1", "alpha"]),
        tasks: names(&["web.2", "t1", "t2", "t1"]),
        without_tasks: true,
        ..LoadRequest::default()
    };
    let load = worker.read(&request, SECOND);
    let ids = |loads: &[skep_proto::v1::Load]| -> Vec<String> {
        loads.iter().map(|load| load.id.clone()).collect()
    };
    assert_eq!(
        ids(&load.services),
        ["s1", "s0"],
        "in the order of the request"
    );
    assert_eq!(ids(&load.nodes), ["n1"]);
    assert_eq!(ids(&load.tasks), ["t1", "t2"]);
}

#[test]
fn older_values_are_averaged_per_minute() {
    let mut series = Series::<Usage>::default();
    let cpus = |cpus: f64| Usage {
        cpus,
        ..Usage::default()
    };
    for slot in 0..720 {
        series.push(slot, cpus(f64::from(slot % 12)), POINTS_MAX);
    }
    assert_eq!(series.len(), POINTS_MAX);
    let minutes = series.averages(60, 12, 55, 0);
    let is_mean = |usage: &Option<Usage>| usage.is_some_and(|u| (u.cpus - 5.5).abs() < 0.01);
    assert!(minutes.iter().all(is_mean), "{minutes:?}");
    let newest: Vec<f64> = series
        .averages(717, 1, 3, 0)
        .iter()
        .map(|u| u.unwrap().cpus)
        .collect();
    assert_eq!(newest, [9.0, 10.0, 11.0]);
}

#[test]
fn a_thousand_tasks_take_less_than_five_mebibytes() {
    let mut worker = Worker::new(1000);
    for at in 1..=730 {
        worker.pass(5);
        worker.send(at * 5 * SECOND);
    }
    let bytes = worker.store.bytes();
    assert!(bytes < 5 << 20, "{bytes}");
    assert!(bytes > 2 << 20, "it keeps an hour: {bytes}");
}

#[test]
fn bad_requests_are_refused() {
    let worker = Worker::new(1);
    let refused = |request: LoadRequest| {
        let answer = query_load(&worker.store, &worker.world, &request, SECOND, WALL);
        answer.unwrap_err()
    };
    let error = refused(LoadRequest {
        past_ns: -1,
        ..LoadRequest::default()
    });
    assert_eq!(error.field, "past_ns");
    let error = refused(LoadRequest {
        services: vec!["nobody".into()],
        ..LoadRequest::default()
    });
    assert_eq!(error.code(), skep_proto::Code::NotFound);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Whatever a worker sends, values stay plausible and their number bounded.
    #[test]
    fn any_readings_yield_plausible_values(
        readings in prop::collection::vec(
            (0..3_u64, any::<u64>(), 0..10_000 * SECOND, 0..40 * SECOND, any::<[u64; 4]>()),
            1..200,
        ),
        past_ns in 0..4_000_000_000_000_i64,
        step_ns in any::<i64>().prop_map(|step| step.max(0)),
    ) {
        let mut worker = Worker::new(1);
        let mut now = 0;
        for (run, at, age, pass, counters) in readings {
            now += pass;
            worker.reading.run = run;
            // Only run 0 has a correct clock.
            worker.reading.at_ns = if run == 0 { now } else { at };
            worker.reading.age_ns = age;
            let [cpu_ns, sent_bytes, memory_bytes, opened] = counters;
            worker.reading.tasks[0] = TaskLoad {
                task_id: "t1".into(),
                cpu_ns,
                sent_bytes,
                memory_bytes,
                ..TaskLoad::default()
            };
            worker.reading.traffic[0].opened = opened;
            worker.send(now);
        }
        let request = LoadRequest { past_ns, step_ns, ..LoadRequest::default() };
        let load = worker.read(&request, now);
        for load in load.services.iter().chain(&load.nodes).chain(&load.tasks) {
            prop_assert!(load.points.len() <= 60);
            for point in &load.points {
                prop_assert!((0..=5_000_000_000).contains(&point.nano_cpus), "{point:?}");
                prop_assert!(point.memory_bytes >= 0);
                prop_assert!(point.sent_bytes >= 0.0 && point.sent_bytes.is_finite());
                prop_assert!(point.new_connections >= 0.0);
            }
        }
        for (_, task) in worker.store.tasks() {
            prop_assert!(task.series.len() <= POINTS_MAX);
        }
    }
}

#[test]
fn a_repeated_count_keeps_its_own_time() {
    let mut store = Store::default();
    let mut take = |second: u64, age_s: u64| {
        let reading = LoadReading {
            at_ns: second * SECOND,
            count: Some(ConnectionCount {
                age_ns: age_s * SECOND,
                used: vec!["s1".into(), "unknown".into()],
                forwarded: vec!["s1".into()],
            }),
            ..LoadReading::default()
        };
        store.add_load_reading("n1", &reading, second * SECOND, |_| None, |id| id == "s1");
    };
    take(100, 0);
    take(150, 50);
    assert_eq!(store.last_connection_report_ns("n1"), 100 * SECOND);
    assert_eq!(store.last_connection_ns("s1"), 100 * SECOND);
    assert!(store.host_forwards_to_service("n1", "s1"));
    assert_eq!(
        (
            store.last_connection_report_ns("n2"),
            store.last_connection_ns("unknown")
        ),
        (0, 0)
    );
}
