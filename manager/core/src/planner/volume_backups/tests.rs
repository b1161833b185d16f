//! Tests when volumes are backed up, and what is said about failures.

use prost::Message;
use skep_proto::v1::{
    BackupOutcome, BackupSchedule, ClusterSpec, Kind, Mount, MountType, RecordBackup, RunBackup,
    ServiceSpec, SlotVolume as Of, VolumeCopy, volume_copy::State, write_request::Verb,
};

use super::*;
use crate::explain::explain;
use crate::explain::volume_backups::{backup_limit_warning, missing_destination_warning};
use crate::planner::testing::{Lab, SECOND, make_global, node};

const HOUR: Nanos = 3_600 * SECOND;
const OWN: &str = "db-{{.Task.Slot}}";

fn has_place(lab: &mut Lab, directory: Option<&str>) {
    let backup = directory.map(|directory| BackupSchedule {
        directory: directory.to_owned(),
        ..BackupSchedule::default()
    });
    let spec = ClusterSpec {
        backup,
        ..ClusterSpec::default()
    };
    let cluster = lab.cluster();
    lab.put(skep_proto::v1::Cluster {
        spec: Some(spec),
        ..cluster
    });
}

fn hourly(spec: &mut ServiceSpec, volume: &str) {
    let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
    container.mounts = vec![Mount {
        r#type: MountType::Volume.into(),
        source: volume.to_owned(),
        target: "/data".to_owned(),
        ..Mount::default()
    }];
    spec.volume_backups = vec![VolumeBackup {
        volume: volume.to_owned(),
        cron: "0 * * * *".to_owned(),
        ..VolumeBackup::default()
    }];
}

/// Starts a service with hourly backups, in a swarm that has a place for them.
fn start(replicas: u64, volume: &str) -> Lab {
    let mut lab = Lab::new(1);
    has_place(&mut lab, Some("/srv"));
    lab.add_service("db", replicas, |spec| hourly(spec, volume));
    lab.decide();
    lab.run_workers();
    lab
}

/// Returns the next backup: when, and of which volume.
fn due(lab: &Lab) -> Option<(Nanos, String)> {
    next_volume_backup(&lab.world).map(|(at, of)| (at / HOUR, of.volume))
}

fn record(lab: &mut Lab, slot: u64, error: &str) {
    let service = lab.world.service("db").unwrap().clone();
    let of = &service.volume_backups[0];
    let status = of.slots.iter().find(|of| of.slot == slot).unwrap();
    let verb = RecordBackup {
        due_at_ns: status.status.as_ref().unwrap().due_at_ns,
        node_id: "n1".to_owned(),
        outcome: Some(BackupOutcome {
            at_ns: lab.now,
            name: "/srv/file".to_owned(),
            error: error.to_owned(),
            ..BackupOutcome::default()
        }),
        volume: Some(Of {
            service_id: "db".to_owned(),
            volume: of.settings.as_ref().unwrap().volume.clone(),
            slot,
            node_id: String::new(),
        }),
    };
    lab.ok(Verb::RecordBackup(verb));
    lab.decide();
}

#[test]
fn slots_are_backed_up_in_turn_and_missed_runs_catch_up() {
    let mut lab = start(2, OWN);
    assert_eq!(due(&lab), Some((1, "db-1".to_owned())));
    // Nobody led for hours.
    lab.advance_time(5 * HOUR);
    assert_eq!(due(&lab), Some((1, "db-1".to_owned())));
    record(&mut lab, 1, "");
    assert_eq!(due(&lab), Some((1, "db-2".to_owned())));
    record(&mut lab, 2, "");
    assert_eq!(due(&lab), Some((6, "db-1".to_owned())));
    // A new slot waits for its first time.
    lab.scale("db", 3);
    lab.decide();
    lab.run_workers();
    assert_eq!(volumes_to_back_up(&lab.world).count(), 3);
    assert_eq!(due(&lab), Some((6, "db-1".to_owned())));
    lab.scale("db", 1);
    lab.decide();
    lab.run_workers();
    assert_eq!(volumes_to_back_up(&lab.world).count(), 1);
}

#[test]
fn failure_blocks_no_other_backup_and_new_settings_retry() {
    let mut lab = start(2, OWN);
    lab.advance_time(HOUR);
    record(&mut lab, 1, "the disk is full");
    assert_eq!(due(&lab), Some((1, "db-2".to_owned())));
    record(&mut lab, 2, "the disk is full");
    let (again, _) = next_volume_backup(&lab.world).unwrap();
    assert!(again > lab.now, "after a pause");
    lab.update_spec("db", false, |spec| spec.volume_backups[0].stop = true);
    lab.decide();
    let (again, _) = next_volume_backup(&lab.world).unwrap();
    assert!(again <= lab.now);
    // Tasks do not stop again and again.
    record(&mut lab, 1, "the disk is full");
    record(&mut lab, 2, "the disk is full");
    let (again, _) = next_volume_backup(&lab.world).unwrap();
    assert!(again >= lab.now + 599 * SECOND);
    lab.update_spec("db", false, |spec| spec.volume_backups.clear());
    lab.decide();
    assert!(lab.world.service("db").unwrap().volume_backups.is_empty());
}

#[test]
fn no_backup_is_due_if_stopped_or_without_destination() {
    let mut lab = start(1, OWN);
    lab.set_stopped("db", true);
    lab.decide();
    lab.run_workers();
    lab.advance_time(3 * HOUR);
    assert_eq!(due(&lab), None);
    lab.set_stopped("db", false);
    lab.decide();
    lab.run_workers();
    assert_eq!(due(&lab), Some((4, "db-1".to_owned())), "not at once");

    has_place(&mut lab, None);
    lab.decide();
    assert_eq!(due(&lab), None);
    let asked = lab.world.service("db").unwrap().spec.clone().unwrap();
    assert!(
        missing_destination_warning(&lab.world, &asked)
            .unwrap()
            .contains("--backup-to")
    );
    let told = explain(&lab.world, "", lab.now).unwrap().problems;
    let about = told.iter().find(|p| p.about == "backups of volumes");
    assert!(about.unwrap().what.ends_with("by db are not written"));
    lab.advance_time(2 * HOUR);
    has_place(&mut lab, Some("/srv"));
    lab.decide();
    assert_eq!(due(&lab), Some((6, "db-1".to_owned())));
    assert_eq!(missing_destination_warning(&lab.world, &asked), None);
}

#[test]
fn a_volume_that_slots_share_is_backed_up_once() {
    let mut lab = start(3, "shared");
    assert_eq!(volumes_to_back_up(&lab.world).count(), 1);
    lab.add_service("other", 1, |spec| hourly(spec, "shared"));
    lab.decide();
    lab.run_workers();
    assert_eq!(volumes_to_back_up(&lab.world).count(), 1);
}

#[test]
fn failures_with_the_same_reason_are_grouped() {
    let mut lab = start(2, OWN);
    lab.advance_time(HOUR);
    record(&mut lab, 1, "there is no directory /srv");
    record(&mut lab, 2, "there is no directory /srv");
    let told = explain(&lab.world, "", lab.now).unwrap().problems;
    let about: Vec<&str> = told.iter().map(|problem| problem.about.as_str()).collect();
    assert_eq!(about, ["backups of volume db-1, db-2"]);
    assert!(told[0].what.ends_with("there is no directory /srv"));
    let notes = explain(&lab.world, "db", lab.now).unwrap().notes;
    let about = notes.iter().filter(|note| note.contains("no directory"));
    assert_eq!(about.count(), 2, "{notes:?}");
}

#[test]
fn slots_over_the_limit_keep_only_existing_backups() {
    fn having<'a>(slots: &[u64], status: &'a SlotBackup) -> StatusBySlot<'a> {
        slots.iter().map(|slot| ((*slot, ""), status)).collect()
    }
    let status = SlotBackup::default();
    let seats = [(1, ""), (2, ""), (3, "")];
    let slots = |had: &[&[u64]], most| -> Vec<Vec<u64>> {
        let known: Vec<StatusBySlot<'_>> = had.iter().map(|slots| having(slots, &status)).collect();
        let numbers =
            |seats: Vec<BackupSlotId<'_>>| seats.into_iter().map(|(slot, _)| slot).collect();
        let allotted = select_backup_slots(&known, &seats, most);
        allotted.into_iter().map(numbers).collect()
    };
    assert_eq!(slots(&[&[1, 2, 3]], 1), [[1, 2, 3]]);
    assert_eq!(slots(&[&[3]], 2), [[1, 3]]);
    assert_eq!(slots(&[&[2, 3]], 2), [[2, 3]]);
    assert_eq!(slots(&[&[4, 5]], 2), [[1, 2]], "what is gone makes room");
    assert_eq!(slots(&[&[], &[]], 5), [vec![1, 2, 3], vec![1, 2]]);
    assert_eq!(slots(&[&[1, 2, 3], &[]], 3), [vec![1, 2, 3], vec![]]);
}

#[test]
fn backup_limit_does_not_block_new_global_tasks() {
    let mut lab = Lab::new(20);
    has_place(&mut lab, Some("/srv"));
    lab.add_service("agent", 0, |spec| {
        make_global(spec);
        hourly(spec, "v0");
        let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
        for number in 1..100 {
            let volume = format!("v{number}");
            container.mounts.push(Mount {
                source: volume.clone(),
                ..container.mounts[0].clone()
            });
            let settings = spec.volume_backups[0].clone();
            spec.volume_backups
                .push(VolumeBackup { volume, ..settings });
        }
    });
    lab.run_workers();
    let planned = |lab: &Lab| -> usize {
        let service = lab.world.service("agent").unwrap();
        service.volume_backups.iter().map(|of| of.slots.len()).sum()
    };
    let told = |lab: &Lab| -> Vec<String> {
        let problems = explain(&lab.world, "", lab.now).unwrap().problems;
        problems.into_iter().map(|problem| problem.what).collect()
    };
    assert_eq!(planned(&lab), SLOT_BACKUPS_MAX);
    assert_eq!(told(&lab), Vec::<String>::new());
    let spec = |lab: &Lab| lab.world.service("agent").unwrap().spec.clone().unwrap();
    assert_eq!(backup_limit_warning(&lab.world, &spec(&lab)), None);

    // Its id is before those of the others.
    lab.put(node("a"));
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("agent"), [1; 21]);
    assert_eq!(planned(&lab), SLOT_BACKUPS_MAX);
    let said = backup_limit_warning(&lab.world, &spec(&lab)).unwrap();
    assert!(said.starts_with("100 volumes of agent are not"), "{said}");
    assert_eq!(told(&lab), [said]);

    lab.remove(Kind::Node, "n1");
    lab.run_workers();
    assert_eq!(planned(&lab), SLOT_BACKUPS_MAX);
    assert_eq!(told(&lab), Vec::<String>::new());
    assert_eq!(
        scheduled_volumes_on_node(&lab.world, Some("a")).count(),
        100
    );
}

#[test]
fn service_at_the_backup_limit_fits_in_the_log() {
    let outcome = |error: usize, name: usize| BackupOutcome {
        at_ns: Nanos::MAX,
        host: "h".repeat(30),
        name: "n".repeat(name),
        bytes: 1 << 40,
        error: "e".repeat(error),
        hint: "h".repeat(error / 2),
    };
    let slot = SlotBackup {
        slot: 10_000,
        node_id: "n".repeat(25),
        status: Some(BackupStatus {
            due_at_ns: Nanos::MAX,
            retry_at_ns: Nanos::MAX,
            failures: 1_000,
            last: Some(outcome(0, 100)),
            failed: Some(outcome(200, 0)),
        }),
    };
    let bytes = slot.encoded_len() * SLOT_BACKUPS_MAX;
    assert!(bytes < crate::state::TRANSACTION_BYTES_MAX / 2, "{bytes}");
}

/// Starts a service with one replica, in a swarm that keeps records of volumes.
fn start_recorded(volume: &str) -> Lab {
    let mut lab = Lab::new(1);
    let cluster = lab.cluster();
    lab.put(skep_proto::v1::Cluster {
        level: skep_proto::LEVEL,
        ..cluster
    });
    has_place(&mut lab, Some("/srv"));
    lab.add_service("db", 1, |spec| hourly(spec, volume));
    lab.run_workers();
    lab
}

fn run_now(lab: &mut Lab, volume: &str) -> Result<(), String> {
    let volume = volume.to_owned();
    let done = lab.run(Verb::RunBackup(RunBackup { volume }));
    lab.decide();
    done.map(|_| ()).map_err(|error| error.message)
}

#[test]
fn requested_backup_runs_once_even_if_stopped_or_idle() {
    let rests: [fn(&mut Lab); 3] = [
        |lab| lab.set_stopped("db", true),
        |lab| lab.scale("db", 0),
        |lab| {
            lab.update_spec("db", false, |spec| spec.volume_backups[0].stop = true);
            lab.scale("db", 0);
        },
    ];
    for rest in rests {
        let mut lab = start_recorded("data");
        run_now(&mut lab, "data").unwrap();
        let (at, of) = next_volume_backup(&lab.world).unwrap();
        assert_eq!((at, of.is_slot_stopped(&lab.world)), (lab.now, false));
        record(&mut lab, 1, "");
        rest(&mut lab);
        lab.run_workers();
        for error in ["", "the disk is full"] {
            lab.advance_time(2 * HOUR);
            assert_eq!(due(&lab), None);
            run_now(&mut lab, "data").unwrap();
            let (at, of) = next_volume_backup(&lab.world).unwrap();
            assert_eq!((at, of.is_slot_stopped(&lab.world)), (lab.now, true));
            record(&mut lab, 1, error);
        }
        assert_eq!(due(&lab), None);
        assert!(
            run_now(&mut lab, "other")
                .unwrap_err()
                .contains("no service")
        );
    }
}

#[test]
fn only_the_current_copy_is_backed_up_and_its_file_is_recorded() {
    let mut lab = start_recorded("data");
    lab.put(node("n2"));
    lab.advance_time(HOUR);
    record(&mut lab, 1, "the disk is full");
    assert_eq!(lab.world.volume("data").unwrap().backup, None);
    record(&mut lab, 1, "");
    let volume = SwarmVolume::clone(lab.world.volume("data").unwrap());
    let file = volume.backup.as_ref().unwrap();
    assert_eq!((&*file.node_id, &*file.path), ("n1", "/srv/file"));
    let (_, of) = next_volume_backup(&lab.world).unwrap();
    assert_eq!(of.status.last.as_ref().unwrap().name, "file");
    let (owner, earlier) = of.backup_file_prefixes(&lab.world);
    assert_eq!((owner.as_str(), earlier.len()), ("db", 2));
    assert!(earlier.contains(&of.owner()), "{earlier:?}");

    let mut holder = |edit: fn(&mut VolumeCopy)| {
        let mut volume = volume.clone();
        edit(&mut volume.copies[0]);
        lab.put(volume);
        next_volume_backup(&lab.world).map(|(_, of)| of.node.id().to_owned())
    };
    assert_eq!(holder(|copy| copy.node_id = "n2".into()).unwrap(), "n2");
    assert_eq!(holder(|copy| copy.missing = true), None);
    assert_eq!(holder(|copy| copy.set_state(State::Outdated)), None);
}

#[test]
fn similarly_named_volumes_prune_only_their_own_backups() {
    let mut lab = start_recorded("main-data");
    lab.add_service("db-main", 1, |spec| hourly(spec, "data"));
    lab.run_workers();
    let stems = volumes_to_back_up(&lab.world).flat_map(|of| {
        let (owner, mut owners) = of.backup_file_prefixes(&lab.world);
        owners.insert(owner);
        owners
            .into_iter()
            .map(move |owner| format!("{owner}-{}", of.volume))
    });
    let stems: BTreeSet<String> = stems.collect();
    assert_eq!(Vec::from_iter(stems), ["db-main.0-data", "db.0-main-data"]);
}
