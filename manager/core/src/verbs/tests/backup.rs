use skep_proto::Code;

use super::*;

fn schedule() -> BackupSchedule {
    BackupSchedule {
        cron: "0 3 * * *".to_owned(),
        recipients: vec![
            "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj".to_owned(),
        ],
        directory: "/srv/backup".to_owned(),
        ..BackupSchedule::default()
    }
}

fn set(swarm: &Swarm, schedule: Option<BackupSchedule>) -> Verb {
    let cluster = swarm.cluster();
    Verb::UpdateCluster(UpdateCluster {
        version: cluster.meta().version,
        spec: Some(ClusterSpec {
            backup: schedule,
            ..cluster.spec.unwrap()
        }),
        ..UpdateCluster::default()
    })
}

fn recorded(due_at_ns: i64, error: &str) -> Verb {
    Verb::RecordBackup(RecordBackup {
        due_at_ns,
        node_id: NODE.to_owned(),
        outcome: Some(BackupOutcome {
            at_ns: due_at_ns,
            error: error.to_owned(),
            ..BackupOutcome::default()
        }),
        ..RecordBackup::default()
    })
}

#[test]
fn schedule_can_be_set_run_and_disabled() {
    let mut swarm = Swarm::founded();
    let refused = swarm.err(set(&swarm, Some(BackupSchedule::default())));
    assert_eq!(
        (refused.code(), refused.field.as_str()),
        (Code::Invalid, "backup.cron")
    );

    swarm.ok(set(&swarm, Some(schedule())));
    let status = swarm.cluster().backup.unwrap();
    let due = status.due_at_ns;
    assert!(due > swarm.now);
    swarm.now = due;
    swarm.ok(recorded(due, "the disk is full"));
    let status = swarm.cluster().backup.unwrap();
    let failed = status.failed.unwrap();
    assert_eq!(
        (failed.host.as_str(), status.due_at_ns),
        ("host-node1", due)
    );
    swarm.ok(recorded(due, ""));
    let status = swarm.cluster().backup.unwrap();
    assert!(status.due_at_ns > due && status.last.is_some());
    let version = swarm.world.version();
    swarm.ok(recorded(due, "too late"));
    assert_eq!(swarm.world.version(), version);

    swarm.ok(set(&swarm, None));
    assert_eq!(swarm.cluster().backup, None);
}

#[test]
fn swarm_init_accepts_a_backup_schedule() {
    let mut init = init_cluster();
    init.cluster.as_mut().unwrap().spec = Some(ClusterSpec {
        backup: Some(schedule()),
        ..ClusterSpec::default()
    });
    let mut swarm = Swarm::default();
    swarm.ok(Verb::InitCluster(init));
    assert!(swarm.cluster().backup.unwrap().due_at_ns > swarm.now);
}
