//! Tests of the swarm's metrics.

use skep_proto::v1::{
    BackupOutcome, BackupStatus, Change, Cluster, Filter, Meta, Node, NodeDescription, Object,
    Refusal, Replicated, RestartHistory, ServiceSpec, SlotBackup, TaskStatus, Transaction, Verdict,
    VolumeBackup, VolumeBackupStatus, change, service_spec::Mode,
};

use super::super::text::Format;
use super::*;

fn meta(id: &str, created_at_ns: i64) -> Option<Meta> {
    Some(Meta {
        id: id.into(),
        created_at_ns,
        ..Meta::default()
    })
}

fn task(id: &str, slot: u64, state: TaskState) -> Task {
    Task {
        meta: meta(id, 1),
        service_id: "s1".into(),
        service_name: "web".into(),
        slot,
        desired: TaskState::Running.into(),
        status: Some(TaskStatus {
            state: state.into(),
            ..TaskStatus::default()
        }),
        ..Task::default()
    }
}

#[test]
fn service_counts_use_the_newest_task_of_each_slot() {
    let service = Service {
        meta: meta("s1", 1),
        spec: Some(ServiceSpec {
            name: "web".into(),
            labels: [(STACK_LABEL.to_owned(), "shop".to_owned())].into(),
            mode: Some(Mode::Replicated(Replicated { replicas: 4 })),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    };
    let mut waits = task("t2", 2, TaskState::Pending);
    waits.verdict = Some(Verdict {
        refusals: vec![Refusal {
            filter: Filter::HostPort.into(),
            ..Refusal::default()
        }],
        ..Verdict::default()
    });
    let mut again = task("t4", 3, TaskState::Preparing);
    again.meta = meta("t4", 9);
    again.restarts = Some(RestartHistory {
        in_a_row: 5,
        ..RestartHistory::default()
    });
    let mut past = task("t3", 3, TaskState::Failed);
    past.desired = TaskState::Shutdown.into();
    let objects: [Object; 6] = [
        service.into(),
        task("t1", 1, TaskState::Running).into(),
        waits.into(),
        past.into(),
        again.into(),
        task("t5", 4, TaskState::Failed).into(),
    ];
    let put = |object| Change {
        change: Some(change::Change::Put(Box::new(object))),
    };
    let mut world = World::default();
    world.apply(&Transaction {
        changes: objects.into_iter().map(put).collect(),
        ..Transaction::default()
    });
    let mut page = MetricsWriter::new(Format::Prometheus);
    write_swarm_metrics(&mut page, &world);
    let text = page.finish();
    for line in [
        "skep_service_tasks_wanted{service_name=\"web\",stack=\"shop\"} 4",
        "skep_service_tasks_running{service_name=\"web\",stack=\"shop\"} 1",
        "skep_service_tasks_starting{service_name=\"web\",stack=\"shop\"} 1",
        "skep_service_tasks_failed{service_name=\"web\",stack=\"shop\"} 1",
        "skep_service_failures_in_a_row{service_name=\"web\",stack=\"shop\"} 5",
        "skep_service_tasks_waiting{service_name=\"web\",stack=\"shop\",reason=\"host_port\"} 1",
    ] {
        assert!(text.lines().any(|said| said == line), "{line}\n{text}");
    }
}

#[test]
fn backups_are_measured_once_there_is_a_schedule() {
    let text = |status: Option<BackupStatus>| {
        let cluster = Cluster {
            meta: meta("c1", 1),
            backup: status,
            ..Cluster::default()
        };
        let mut world = World::default();
        world.apply(&Transaction {
            changes: vec![Change {
                change: Some(change::Change::Put(Box::new(cluster.into()))),
            }],
            ..Transaction::default()
        });
        let mut page = MetricsWriter::new(Format::Prometheus);
        write_swarm_metrics(&mut page, &world);
        page.finish()
    };
    assert!(!text(None).contains("skep_backup"));
    let status = BackupStatus {
        due_at_ns: 9_000_000_000,
        failures: 2,
        last: Some(BackupOutcome {
            at_ns: 5_000_000_000,
            bytes: 77,
            ..BackupOutcome::default()
        }),
        ..BackupStatus::default()
    };
    let text = text(Some(status));
    for line in [
        "skep_backup_due_timestamp_seconds 9",
        "skep_backup_failures_in_a_row 2",
        "skep_backup_last_success_timestamp_seconds 5",
        "skep_backup_size_bytes 77",
    ] {
        assert!(text.lines().any(|l| l == line), "{line}\n{text}");
    }
}

#[test]
fn volume_backups_are_measured_by_service_and_node() {
    let settings = VolumeBackup {
        volume: "db-{{.Task.Slot}}".into(),
        cron: "@daily".into(),
        ..VolumeBackup::default()
    };
    let status = BackupStatus {
        due_at_ns: 9_000_000_000,
        failures: 2,
        ..BackupStatus::default()
    };
    let service = Service {
        meta: meta("s1", 1),
        spec: Some(ServiceSpec {
            name: "db".into(),
            ..ServiceSpec::default()
        }),
        volume_backups: vec![VolumeBackupStatus {
            settings: Some(settings),
            slots: vec![SlotBackup {
                slot: 1,
                status: Some(status),
                ..SlotBackup::default()
            }],
        }],
        ..Service::default()
    };
    let mut runs = task("t1", 1, TaskState::Running);
    runs.node_id = "n1".into();
    let node = Node {
        meta: meta("n1", 1),
        description: Some(NodeDescription {
            hostname: "alpha".into(),
            ..NodeDescription::default()
        }),
        ..Node::default()
    };
    let objects: [Object; 3] = [service.into(), runs.into(), node.into()];
    let put = |object| Change {
        change: Some(change::Change::Put(Box::new(object))),
    };
    let mut world = World::default();
    world.apply(&Transaction {
        changes: objects.into_iter().map(put).collect(),
        ..Transaction::default()
    });
    let mut page = MetricsWriter::new(Format::Prometheus);
    write_swarm_metrics(&mut page, &world);
    let text = page.finish();
    let labels = "{service_name=\"db\",node_name=\"alpha\",volume=\"db-1\"}";
    for line in [
        format!("skep_volume_backup_due_timestamp_seconds{labels} 9"),
        format!("skep_volume_backup_failures_in_a_row{labels} 2"),
    ] {
        assert!(text.lines().any(|said| said == line), "{line}\n{text}");
    }
    assert!(!text.contains("skep_volume_backup_size_bytes"));
}

#[test]
fn a_volume_is_unavailable_while_its_current_copy_cannot_be_used() {
    use skep_proto::v1::{NodeStatus, SwarmVolume, VolumeCopy};
    let node = |id: &str, state: NodeState| Node {
        meta: meta(id, 1),
        status: Some(NodeStatus {
            state: state.into(),
            ..NodeStatus::default()
        }),
        ..Node::default()
    };
    let volume = |name: &str, node: &str, missing| SwarmVolume {
        meta: meta(name, 1),
        name: name.into(),
        copies: vec![VolumeCopy {
            node_id: node.into(),
            missing,
            ..VolumeCopy::default()
        }],
        ..SwarmVolume::default()
    };
    let objects: [Object; 6] = [
        node("up", NodeState::Ready).into(),
        node("down", NodeState::Down).into(),
        volume("a", "up", false).into(),
        volume("b", "up", true).into(),
        volume("c", "down", false).into(),
        volume("d", "gone", false).into(),
    ];
    let put = |object| Change {
        change: Some(change::Change::Put(Box::new(object))),
    };
    let mut world = World::default();
    world.apply(&Transaction {
        changes: objects.into_iter().map(put).collect(),
        ..Transaction::default()
    });
    let mut page = MetricsWriter::new(Format::Prometheus);
    write_unavailable_volume_metrics(&mut page, &world);
    let text = page.finish();
    let samples = text
        .lines()
        .filter(|line| line.starts_with("skep_volume_unavailable{"));
    let samples: Vec<&str> = samples.collect();
    assert_eq!(samples.len(), 3, "{text}");
    let expected = [("b", "missing"), ("c", "node_down"), ("d", "node_removed")];
    for (sample, (name, reason)) in samples.iter().zip(expected) {
        assert!(sample.contains(&format!("{{volume=\"{name}\"")), "{sample}");
        assert!(
            sample.ends_with(&format!("reason=\"{reason}\"}} 1")),
            "{sample}"
        );
    }
}
