//! Volumes through verbs and decisions, on three nodes that carry out their assignments at once.

mod removal;

use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::report_volume::Event;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::*;

use crate::explain::explain;
use crate::planner::testing::{Lab, SECOND, make_global, node, placement_mut, restart_policy_mut};

fn mount(source: &str) -> impl Fn(&mut ServiceSpec) {
    move |spec| {
        restart_policy_mut(spec).delay_ns = Some(0);
        let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
        container.mounts.push(Mount {
            r#type: MountType::Volume.into(),
            source: source.to_owned(),
            target: format!("/data{}", container.mounts.len()),
            ..Mount::default()
        });
    }
}

fn first_mount(spec: &mut ServiceSpec) -> &mut Mount {
    &mut spec
        .task
        .as_mut()
        .unwrap()
        .container
        .as_mut()
        .unwrap()
        .mounts[0]
}

fn nfs(spec: &mut ServiceSpec) {
    mount("data")(spec);
    first_mount(spec).volume_options = [("device".to_owned(), ":/export".to_owned())].into();
}

fn on(node: &str) -> impl Fn(&mut ServiceSpec) {
    move |spec| placement_mut(spec).constraints = vec![format!("node.hostname=={node}")]
}

fn lab() -> Lab {
    let mut lab = Lab::new(3);
    lab.ok(Verb::RaiseLevel(RaiseLevel { level: 3 }));
    lab
}

/// Returns a swarm whose service `db` runs with the volume `data` on `n1`, the busiest node.
fn with_db() -> Lab {
    let mut lab = lab();
    lab.has("n1", "copy1");
    lab.add_service("db", 1, mount("data"));
    lab.add_service("web", 3, on("n1"));
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n1"]);
    lab
}

impl Lab {
    /// Has a node report the volume `data` with this id; none if it is empty.
    fn has(&mut self, node: &str, id: &str) {
        let mut node = self.node(node);
        let volume = ReportedVolume {
            name: "data".into(),
            id: id.into(),
            shared: false,
        };
        let volumes = (!id.is_empty()).then_some(volume).into_iter().collect();
        node.description.as_mut().unwrap().volumes = Some(ReportedVolumes {
            volumes,
            truncated: false,
        });
        self.put(node);
    }

    fn runs_on(&self, service: &str) -> Vec<String> {
        let running = self
            .live_tasks(service)
            .into_iter()
            .filter(|t| t.state() == TaskState::Running);
        running.map(|task| task.node_id).collect()
    }

    fn copies(&self) -> Vec<(&str, State)> {
        let copies = self.world.volume("data").unwrap().copies.iter();
        copies
            .map(|copy| (copy.node_id.as_str(), copy.state()))
            .collect()
    }

    fn moving(&self) -> VolumeMove {
        self.world.volume("data").unwrap().r#move.clone().unwrap()
    }

    fn ask(&mut self, action: Action) -> skep_proto::Result<WriteResponse> {
        self.run(Verb::ChangeVolume(ChangeVolume {
            name: "data".into(),
            action: Some(action),
        }))
    }

    fn tell(&mut self, event: Event) {
        let move_id = self.moving().id;
        let (name, error) = ("data".to_owned(), "disk full".to_owned());
        self.ok(Verb::ReportVolume(ReportVolume {
            name,
            event: event.into(),
            move_id,
            error,
            ..ReportVolume::default()
        }));
        self.decide();
    }

    /// Copies the volume until the target's copy is current, and its task is placed there.
    fn copy(&mut self) {
        self.tell(Event::Began);
        self.tell(Event::Copied);
        self.run_workers();
        assert_eq!(self.moving().stage(), Stage::Finishing);
        self.tell(Event::Finished);
    }

    fn explained(&self, reference: &str) -> String {
        let said = explain(&self.world, reference, self.now).unwrap();
        format!("{:?} {:?}", said.notes, said.problems)
    }
}

#[test]
fn service_returns_to_the_node_with_its_data() {
    let mut lab = with_db();
    let steps: [fn(&mut Lab); 4] = [
        |lab| lab.update_spec("db", true, |_| {}),
        |lab| {
            lab.scale("db", 0);
            lab.run_workers();
            lab.scale("db", 1);
        },
        |lab| {
            lab.set_stopped("db", true);
            lab.run_workers();
            lab.set_stopped("db", false);
        },
        |lab| {
            lab.remove(Kind::Service, "db");
            lab.run_workers();
            lab.add_service("db", 1, mount("data"));
        },
    ];
    for step in steps {
        let before = lab.task("db", 1);
        step(&mut lab);
        lab.run_workers();
        assert_ne!(lab.task("db", 1).id(), before.id());
        assert_eq!(lab.runs_on("db"), ["n1"]);
    }
}

#[test]
fn tasks_sharing_a_single_copy_run_on_its_node() {
    let mut lab = lab();
    lab.add_service("db", 1, mount("data"));
    lab.add_service("dump", 2, mount("data"));
    lab.add_service("agent", 0, |spec| {
        make_global(spec);
        mount("data")(spec);
    });
    lab.run_workers();
    let home = lab.task("db", 1).node_id;
    assert_eq!(lab.runs_on("dump"), [&*home, &*home]);
    assert_eq!(
        (lab.runs_on("agent"), lab.live_tasks("agent").len()),
        (vec![home], 1)
    );
}

#[test]
fn single_volume_confines_global_service_to_one_node() {
    let mut lab = with_db();
    lab.add_service("agent", 0, make_global);
    lab.run_workers();
    assert_eq!(lab.live_tasks("agent").len(), 3);
    lab.update_spec("agent", true, mount("data"));
    lab.run_workers();
    assert_eq!(lab.runs_on("agent"), ["n1"]);
}

#[test]
fn scale_up_keeps_single_copy_and_warns() {
    let mut lab = with_db();
    let said = lab.ok(Verb::ScaleService(ScaleService {
        service: "db".into(),
        replicas: 3,
    }));
    assert!(
        said.warnings[0].starts_with("volume data has a single copy, on n1"),
        "{said:?}"
    );
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n1"; 3]);
}

#[test]
fn replicas_return_to_nodes_that_hold_a_copy() {
    let mut lab = lab();
    lab.has("n1", "copy1");
    lab.has("n3", "copy3");
    lab.add_service("web", 3, on("n1"));
    lab.add_service("cache", 2, mount("data"));
    lab.run_workers();
    let mut nodes = lab.runs_on("cache");
    nodes.sort();
    assert_eq!(nodes, ["n1", "n3"]);
    assert_eq!(
        lab.world.volume("data").unwrap().kind(),
        VolumeKind::PerNode
    );
    lab.set_node_state("n1", NodeState::Down);
    lab.run_workers();
    assert_eq!(lab.runs_on("cache").len(), 2, "it waits for no node");
}

#[test]
fn the_swarm_can_ignore_volumes() {
    let mut lab = with_db();
    let mut cluster = lab.cluster();
    cluster.spec.get_or_insert_default().ignore_volumes = true;
    lab.put(cluster);
    lab.run_workers();
    lab.set_node_state("n1", NodeState::Down);
    lab.run_workers();
    assert_eq!(lab.runs_on("db").len(), 1);
}

#[test]
fn drain_moves_the_volume() {
    let mut lab = with_db();
    lab.set_availability("n1", Availability::Drain);
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n1"], "it runs during the copy");
    let to = lab.moving().to_node_id;
    lab.copy();
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), [&*to]);
    assert_eq!(
        lab.copies(),
        [("n1", State::Previous), (&*to, State::Current)]
    );
    lab.advance_time(5 * SECOND);
    assert_eq!(
        lab.copies(),
        [("n1", State::Discarded), (&*to, State::Current)]
    );
}

#[test]
fn failed_move_keeps_task_on_its_current_copy() {
    let mut lab = with_db();
    lab.set_availability("n1", Availability::Drain);
    lab.run_workers();
    lab.tell(Event::Began);
    lab.tell(Event::Copied);
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), [""; 0]);
    lab.tell(Event::Failed);
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n1"]);
    assert!(
        lab.explained("").contains("disk full"),
        "{}",
        lab.explained("")
    );
    let failed = lab.moving();
    lab.advance_time(failed.retry_at_ns - lab.now);
    assert_ne!(
        lab.moving().to_node_id,
        failed.to_node_id,
        "it tries another node"
    );
}

#[test]
fn drain_stops_task_that_cannot_run_elsewhere() {
    let mut lab = with_db();
    lab.update_spec("db", false, on("n1"));
    lab.set_availability("n1", Availability::Drain);
    lab.run_workers();
    assert_eq!(
        (lab.moving().stage(), lab.runs_on("db").len()),
        (Stage::Stranded, 0)
    );
    lab.set_availability("n1", Availability::Active);
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n1"]);
}

#[test]
fn the_data_follows_a_new_constraint() {
    let mut lab = with_db();
    lab.update_spec("db", false, on("n3"));
    lab.run_workers();
    lab.copy();
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n3"]);
}

#[test]
fn a_slot_continues_with_the_old_copy_if_the_target_is_lost() {
    let mut lab = with_db();
    let (id, from, to) = ("m".into(), "n1".into(), "n2".into());
    lab.ask(Action::Move(MoveVolumeRequest {
        id,
        from,
        to,
        name: String::new(),
    }))
    .unwrap();
    lab.copy();
    lab.set_node_state("n2", NodeState::Down);
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), [""; 0]);
    lab.advance_time(60 * SECOND);
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n1"]);
    assert_eq!(
        lab.copies(),
        [("n1", State::Current), ("n2", State::Outdated)]
    );
}

#[test]
fn a_lost_host_makes_the_task_wait_until_it_is_recovered() {
    let mut lab = with_db();
    let recover = || Action::BeginRecovery(BeginRecovery::default());
    assert!(
        lab.ask(recover())
            .unwrap_err()
            .message
            .contains("is not lost")
    );
    let backup = VolumeBackupFile {
        path: "/srv/db.backup".into(),
        ..VolumeBackupFile::default()
    };
    lab.ask(Action::NoteBackup(backup)).unwrap();
    lab.set_node_state("n1", NodeState::Down);
    lab.advance_time(3 * 3_600 * SECOND);
    for said in [lab.explained("db"), lab.explained("")] {
        for part in [
            "on n1, which is down",
            "is 3 h old: /srv/db.backup",
            "volume recover data",
            "volume abandon data",
        ] {
            assert!(said.contains(part), "{part}: {said}");
        }
    }
    let node = lab.ask(recover()).unwrap().related.remove(0);
    lab.has(&node, "restored");
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), [""; 0], "the restore is not complete");
    lab.ask(Action::UseCopy(UseCopy { node: node.clone() }))
        .unwrap();
    lab.decide();
    // The old task still runs, and its replacement does not yet.
    lab.set_node_state("n1", NodeState::Ready);
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), [&*node]);
    assert_eq!(
        lab.copies(),
        [("n1", State::Outdated), (&*node, State::Current)]
    );
}

#[test]
fn an_abandoned_copy_is_never_used_again() {
    let mut lab = with_db();
    lab.update_spec("db", false, on("n1"));
    lab.set_node_state("n1", NodeState::Down);
    lab.run_workers();
    lab.ask(Action::Abandon(AbandonVolume::default())).unwrap();
    lab.set_node_state("n1", NodeState::Ready);
    lab.run_workers();
    assert!(
        lab.explained("db").contains("skep volume rm n1/data"),
        "{}",
        lab.explained("db")
    );
    lab.update_spec("db", false, |spec| placement_mut(spec).constraints.clear());
    lab.run_workers();
    assert!(matches!(lab.runs_on("db").as_slice(), [node] if node != "n1"));
}

#[test]
fn a_host_that_joins_again_is_recognised_by_its_copy() {
    let mut lab = with_db();
    // A node cannot claim the copy of one that lives, not even later.
    lab.has("n2", "copy1");
    lab.run_workers();
    let said = lab.ok(Verb::RemoveNode(RemoveNode {
        node: "n1".into(),
        force: true,
    }));
    assert!(
        said.warnings[0].contains("only copy of volume data"),
        "{said:?}"
    );
    lab.has("n3", "another");
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), [""; 0]);
    lab.put(node("n4"));
    lab.has("n4", "copy1");
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n4"]);
}

#[test]
fn lost_volume_is_not_silently_recreated() {
    let mut lab = with_db();
    lab.scale("db", 0);
    lab.run_workers();
    lab.has("n1", "");
    lab.scale("db", 1);
    lab.run_workers();
    assert!(lab.explained("db").contains("the engine no longer has it"));
    lab.has("n1", "recreated");
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), [""; 0]);
    lab.remove(Kind::Service, "db");
    lab.has("n1", "");
    lab.run_workers();
    assert_eq!(
        lab.world.volume("data"),
        None,
        "nobody waits for it any more"
    );
}

#[test]
fn the_replacement_on_a_shared_volume_waits_for_the_fence() {
    let mut lab = lab();
    lab.add_service("db", 1, nfs);
    lab.run_workers();
    let old = lab.task("db", 1);
    assert_eq!(old.fence_after_ns, 15 * SECOND);
    lab.set_node_state(&old.node_id, NodeState::Down);
    lab.run_workers();
    // Nor does a new service of the same name start earlier.
    let spec = lab.world.service("db").unwrap().spec.clone().unwrap();
    lab.remove(Kind::Service, "db");
    lab.put(crate::testing::service("db2", spec, 1));
    lab.advance_time(29 * SECOND);
    lab.run_workers();
    assert_eq!(lab.runs_on("db2"), [""; 0]);
    assert!(
        lab.explained("db2").contains("may still write"),
        "{}",
        lab.explained("db2")
    );
    lab.advance_time(SECOND);
    lab.run_workers();
    assert_eq!(lab.runs_on("db2").len(), 1);
    lab.ok(Verb::ScaleService(ScaleService {
        service: "db".into(),
        replicas: 2,
    }));
    lab.run_workers();
    assert!(
        lab.live_tasks("db2")
            .iter()
            .all(|task| task.fence_after_ns == 0)
    );
}

#[test]
fn the_fence_of_a_node_without_an_engine_is_not_relied_on() {
    let mut lab = lab();
    lab.add_service("db", 1, nfs);
    lab.run_workers();
    let old = lab.task("db", 1);
    let mut node = lab.node(&old.node_id);
    let description = node.description.as_mut().unwrap();
    description.engine.get_or_insert_default().error = "no answer".into();
    lab.put(node);
    lab.set_node_state(&old.node_id, NodeState::Down);
    lab.run_workers();
    lab.advance_time(3_600 * SECOND);
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), [""; 0]);
    assert!(lab.explained("db").contains("has stopped writing"));
}

#[test]
fn other_driver_options_are_refused() {
    let mut lab = lab();
    lab.has("n1", "copy1");
    lab.add_service("db", 1, nfs);
    lab.run_workers();
    let service = lab.world.service("db").unwrap().clone();
    let mut spec = service.spec.clone().unwrap();
    first_mount(&mut spec)
        .volume_options
        .insert("device".into(), ":/other".into());
    let (service, version) = ("db".to_owned(), service.meta().version);
    let error = lab.err(Verb::UpdateService(UpdateService {
        service,
        version,
        spec: Some(spec),
        ..UpdateService::default()
    }));
    assert!(
        error.message.contains("different driver options (device)"),
        "{error}"
    );
}

#[test]
fn an_upgrade_adopts_volumes_and_replaces_no_task() {
    let mut lab = Lab::new(3);
    lab.add_service("db", 1, mount("data"));
    lab.add_service("slots", 3, mount("own-{{.Task.Slot}}"));
    lab.add_service("asleep", 1, mount("kept"));
    // Two services that have had a volume each, under one name.
    for (name, node) in [("left", "n1"), ("right", "n2")] {
        lab.add_service(name, 1, |spec| {
            mount("twin")(spec);
            on(node)(spec);
        });
    }
    lab.run_workers();
    let mut last = lab.task("asleep", 1);
    let slept_on = last.node_id.clone();
    lab.set_stopped("asleep", true);
    let status = last.status.as_mut().unwrap();
    status.set_state(TaskState::Shutdown);
    status.container.get_or_insert_default().exit_code = Some(0);
    lab.put(last);
    lab.run_workers();
    assert_eq!(
        (
            lab.world.volumes().count(),
            lab.world.schema_level_needed_for_volumes()
        ),
        (0, Some(3))
    );
    lab.ok(Verb::RaiseLevel(RaiseLevel { level: 3 }));
    assert_eq!(lab.run_workers(), "");
    let holder = |name: &str| {
        Some(
            lab.world
                .volume(name)
                .unwrap()
                .current_copy()?
                .node_id
                .clone(),
        )
    };
    assert_eq!(holder("data"), Some(lab.task("db", 1).node_id));
    assert_eq!(holder("own-2"), Some(lab.task("slots", 2).node_id));
    assert_eq!((holder("kept"), holder("twin")), (Some(slept_on), None));
}
