//! Tests of the leader's part in scheduled backups, on a state in memory.

use parking_lot::Mutex;
use skep_core::state::World;
use skep_proto::v1::*;

use super::*;
use crate::memory::InMemorySwarm;
use crate::seam::Leadership;

/// Answers with the next of the given results; without one, it hangs.
#[derive(Default)]
struct Disk {
    results: Mutex<Vec<Result<u64>>>,
    written: Mutex<Vec<String>>,
}

impl SwarmBackupDestination for Disk {
    fn write(&self, backup: SwarmBackupJob) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            let parts: Vec<_> = backup.content.collect().await;
            assert!(parts.iter().all(Result::is_ok) && !parts.is_empty());
            self.written.lock().push(backup.name);
            let next = self.results.lock().pop();
            match next {
                Some(result) => result,
                None => std::future::pending().await,
            }
        })
    }
}

fn led(term: u64, is_self: bool) -> Leadership {
    Leadership {
        term,
        is_self,
        ..Leadership::default()
    }
}

/// Starts the backups of a manager whose swarm owes one.
fn start(results: Vec<Result<u64>>) -> (Arc<InMemorySwarm>, Arc<Disk>, CancellationToken) {
    let cluster = Cluster {
        meta: Some(Meta {
            id: "c1".to_owned(),
            ..Meta::default()
        }),
        spec: Some(ClusterSpec {
            backup: Some(BackupSchedule {
                cron: "0 3 * * *".to_owned(),
                ..BackupSchedule::default()
            }),
            ..ClusterSpec::default()
        }),
        backup: Some(BackupStatus {
            due_at_ns: 1,
            ..BackupStatus::default()
        }),
        ..Cluster::default()
    };
    let mut world = World::default();
    world.apply(&Transaction {
        at_ns: 1,
        changes: vec![Change {
            change: Some(change::Change::Put(Box::new(cluster.into()))),
        }],
        ..Transaction::default()
    });
    let swarm = InMemorySwarm::new(world, 16);
    swarm.leadership.send_replace(led(1, false));
    let disk = Arc::new(Disk {
        results: Mutex::new(results),
        ..Disk::default()
    });
    let stop = CancellationToken::new();
    let backups = BackupScheduler {
        node_id: "n1".to_owned(),
        follow: swarm.clone(),
        write: swarm.clone(),
        subject: BackupTarget::Swarm(disk.clone()),
    };
    tokio::spawn(backups.run(stop.clone()));
    (swarm, disk, stop)
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < Duration::from_secs(10), "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn status(swarm: &InMemorySwarm) -> BackupStatus {
    swarm.world().cluster().unwrap().backup.clone().unwrap()
}

#[tokio::test]
async fn leader_writes_and_records_the_due_backup() {
    let (swarm, disk, stop) = start(vec![Ok(42)]);
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(disk.written.lock().len(), 0, "another leads");
    swarm.leadership.send_replace(led(2, true));
    until("recorded", || status(&swarm).last.is_some()).await;
    let recorded = status(&swarm);
    let last = recorded.last.unwrap();
    assert_eq!((last.bytes, last.host.as_str()), (42, "n1"));
    assert_eq!(last.name, disk.written.lock()[0]);
    assert!(recorded.due_at_ns > now_ns());
    stop.cancel();
}

#[tokio::test]
async fn a_failure_is_recorded_with_its_reason() {
    let failure = Error::precondition("x".repeat(2_000)).hint("make room");
    let (swarm, _, stop) = start(vec![Err(failure)]);
    swarm.leadership.send_replace(led(2, true));
    until("recorded", || status(&swarm).failures == 1).await;
    let recorded = status(&swarm);
    let failed = recorded.failed.unwrap();
    assert_eq!(
        (failed.error.len(), failed.hint.as_str()),
        (500, "make room")
    );
    assert_eq!(recorded.due_at_ns, 1, "it is still owed");
    stop.cancel();
}

#[tokio::test]
async fn backup_aborts_on_leader_change_and_restarts() {
    let (swarm, disk, stop) = start(Vec::new());
    swarm.leadership.send_replace(led(2, true));
    until("begun", || disk.written.lock().len() == 1).await;
    swarm.leadership.send_replace(led(3, false));
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(status(&swarm).due_at_ns, 1);
    disk.results.lock().push(Ok(7));
    swarm.leadership.send_replace(led(4, true));
    until("recorded", || status(&swarm).last.is_some()).await;
    assert_eq!(disk.written.lock().len(), 2);
    stop.cancel();
}
