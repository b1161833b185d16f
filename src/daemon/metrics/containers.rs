//! Metrics of this host and its containers. Names and labels are cAdvisor's where it has the
//! metric, so that dashboards for cAdvisor work. Pure.

use skep_proto::v1::{HostLoad, TaskLoad, TrafficLoad};
use skep_worker::{RecentLoads, TaskMetadata};

use super::text::{MetricKind, MetricsWriter};

/// A metric of a container or a service's port: name, type, help text and getter.
type MetricDef<L, V> = (&'static str, MetricKind, &'static str, fn(&L) -> V);

const OF_TASKS: &[MetricDef<TaskLoad, f64>] = &[
    (
        "container_cpu_usage_seconds",
        MetricKind::Counter,
        "Cumulative cpu time consumed in seconds.",
        |task| task.cpu_ns as f64 / 1e9,
    ),
    (
        "container_cpu_cfs_throttled_seconds",
        MetricKind::Counter,
        "Total time duration the container has been throttled.",
        |task| task.throttled_ns as f64 / 1e9,
    ),
    (
        "container_memory_usage_bytes",
        MetricKind::Gauge,
        "Current memory usage in bytes, including all memory regardless of when it was accessed.",
        |task| task.memory_usage_bytes as f64,
    ),
    (
        "container_memory_working_set_bytes",
        MetricKind::Gauge,
        "Current working set in bytes.",
        |task| task.memory_bytes as f64,
    ),
    (
        "container_memory_rss",
        MetricKind::Gauge,
        "Size of RSS in bytes.",
        |task| task.memory_rss_bytes as f64,
    ),
    (
        "container_spec_memory_limit_bytes",
        MetricKind::Gauge,
        "Memory limit for the container; 0 if there is none.",
        |task| task.memory_limit_bytes as f64,
    ),
    (
        "container_threads",
        MetricKind::Gauge,
        "Number of threads running inside the container.",
        |task| f64::from(task.pids),
    ),
    (
        "container_fs_reads_bytes",
        MetricKind::Counter,
        "Cumulative count of bytes read.",
        |task| task.read_bytes as f64,
    ),
    (
        "container_fs_writes_bytes",
        MetricKind::Counter,
        "Cumulative count of bytes written.",
        |task| task.written_bytes as f64,
    ),
    (
        "container_network_receive_bytes",
        MetricKind::Counter,
        "Cumulative count of bytes received.",
        |task| task.received_bytes as f64,
    ),
    (
        "container_network_transmit_bytes",
        MetricKind::Counter,
        "Cumulative count of bytes transmitted.",
        |task| task.sent_bytes as f64,
    ),
];

/// Writes the latest measurements of this host and its containers.
pub fn write_usage_metrics(
    page: &mut MetricsWriter,
    loads: &RecentLoads,
    node_id: &str,
    now_s: f64,
) {
    let Some(reading) = loads.newest() else {
        return;
    };
    let host = reading.host.unwrap_or_default();
    // cAdvisor reports the host as one more container, with the cgroup `/`.
    let used = host
        .memory_total_bytes
        .saturating_sub(host.memory_available_bytes);
    let all = TaskLoad {
        cpu_ns: host.cpu_ns,
        memory_bytes: used,
        memory_usage_bytes: used,
        ..TaskLoad::default()
    };
    let tasks: Vec<_> = reading
        .tasks
        .iter()
        .filter_map(|task| Some((task, loads.labels.metadata_for_task(&task.task_id)?)))
        .collect();
    for (name, kind, help, value) in OF_TASKS {
        let mut family = page.start_family(name, *kind, help);
        if value(&all) > 0.0 {
            family.add_sample(&[("id", "/")], value(&all));
        }
        for (task, named) in &tasks {
            family.add_sample(&cadvisor_labels(task, named, node_id), value(task));
        }
    }
    let mut seen = page.start_family(
        "container_last_seen",
        MetricKind::Gauge,
        "Last time a container was seen by the exporter.",
    );
    for (task, named) in &tasks {
        seen.add_sample(&cadvisor_labels(task, named, node_id), now_s);
    }
    write_machine_metrics(page, &host);
    write_traffic_metrics(page, &reading.traffic);
}

/// Returns the labels that cAdvisor gives to a task's container.
fn cadvisor_labels<'a>(
    task: &'a TaskLoad,
    named: &'a TaskMetadata,
    node_id: &'a str,
) -> [(&'a str, &'a str); 8] {
    [
        ("name", &named.container),
        ("image", &named.image),
        ("container_label_com_docker_stack_namespace", &named.stack),
        ("container_label_com_docker_swarm_node_id", node_id),
        (
            "container_label_com_docker_swarm_service_id",
            &named.service_id,
        ),
        (
            "container_label_com_docker_swarm_service_name",
            &named.service_name,
        ),
        ("container_label_com_docker_swarm_task_id", &task.task_id),
        (
            "container_label_com_docker_swarm_task_name",
            &named.container,
        ),
    ]
}

fn write_machine_metrics(page: &mut MetricsWriter, host: &HostLoad) {
    page.write_gauge(
        "machine_cpu_cores",
        "Number of logical CPU cores.",
        host.cpus.into(),
    );
    page.write_gauge(
        "machine_memory_bytes",
        "Amount of memory installed on the machine.",
        host.memory_total_bytes as f64,
    );
    page.write_gauge(
        "skep_host_load1",
        "Load average of the host over one minute.",
        f64::from(host.load1_milli) / 1e3,
    );
    page.write_gauge(
        "skep_host_disk_size_bytes",
        "Size of the disk with the daemon's data directory.",
        host.disk_total_bytes as f64,
    );
    page.write_gauge(
        "skep_host_disk_available_bytes",
        "Free space on the disk with the daemon's data directory.",
        host.disk_available_bytes as f64,
    );
    let Some(pressure) = &host.pressure else {
        return;
    };
    let mut stalled = page.start_family(
        "skep_host_stalled_seconds",
        MetricKind::Counter,
        "Time that some or all processes were stalled waiting for a resource.",
    );
    for (resource, who, ns) in [
        ("cpu", "some", pressure.cpu_some_ns),
        ("memory", "some", pressure.memory_some_ns),
        ("memory", "all", pressure.memory_full_ns),
        ("io", "some", pressure.io_some_ns),
        ("io", "all", pressure.io_full_ns),
    ] {
        stalled.add_sample(
            &[("resource", resource), ("processes", who)],
            ns as f64 / 1e9,
        );
    }
}

const OF_PORTS: &[MetricDef<TrafficLoad, u64>] = &[
    (
        "skep_service_connections",
        MetricKind::Gauge,
        "Open connections that this host forwards to a service.",
        |port| port.open,
    ),
    (
        "skep_service_connections_opened",
        MetricKind::Counter,
        "Connections that this host has forwarded to a service.",
        |port| port.opened,
    ),
    (
        "skep_service_receive_bytes",
        MetricKind::Counter,
        "Bytes sent from clients to a service through this host.",
        |port| port.received_bytes,
    ),
    (
        "skep_service_transmit_bytes",
        MetricKind::Counter,
        "Bytes sent from a service to clients through this host.",
        |port| port.sent_bytes,
    ),
];

fn write_traffic_metrics(page: &mut MetricsWriter, ports: &[TrafficLoad]) {
    for (name, kind, help, value) in OF_PORTS {
        let mut family = page.start_family(name, *kind, help);
        for port in ports {
            let published = match (port.published_port, port.protocol) {
                (0, _) => "virtual".to_owned(),
                (number, 6) => format!("{number}/tcp"),
                (number, 17) => format!("{number}/udp"),
                (number, protocol) => format!("{number}/{protocol}"),
            };
            let labels = [
                ("service_id", port.service_id.as_str()),
                ("port", &published),
            ];
            family.add_sample(&labels, value(port) as f64);
        }
    }
}
