use skep_proto::kube::KubeKey;
use skep_proto::names::{KUBE_LABEL, KUBE_OBJECT_LABEL, KUBE_SPACE_LABEL};
use skep_proto::objects::SecretOrConfig;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    Change, Cluster, CreateFile, FileReference, FileSpec, FilterTerm, GetRequest, Kind,
    ListRequest, RaiseLevel, RemoveFile, ServiceSpec, TimeShift, Transaction, UpdateFile,
    UpdateService, WriteRequest, change, object,
};

use super::*;
use crate::level::{downgrade_changes, newest_unsupported_field};
use crate::read::{self, LiveManagerStatus};
use crate::state::file;
use crate::testing::{Swarm, container, create, spec};

const CONFIG: i32 = Kind::Config as i32;

fn swarm_at_level_2() -> Swarm {
    let mut swarm = Swarm::founded();
    swarm.put(Cluster {
        level: 2,
        ..swarm.cluster()
    });
    swarm
}

fn object_spec(kind: &str, namespace: &str, data: &str) -> FileSpec {
    let name = "key";
    let key = KubeKey {
        kind,
        namespace,
        name,
    };
    FileSpec {
        name: format!("{kind}.{namespace}"),
        data: data.into(),
        ..label_form::config_spec_for_kube_key(key, None)
    }
}

fn create_config(spec: FileSpec) -> Verb {
    Verb::CreateFile(CreateFile {
        kind: CONFIG,
        spec: Some(spec),
    })
}

fn update_config(swarm: &Swarm, spec: FileSpec) -> Verb {
    let found = swarm
        .world
        .config_or_kube_object_by_name(&spec.name)
        .unwrap();
    Verb::UpdateFile(UpdateFile {
        kind: CONFIG,
        reference: spec.name.clone(),
        version: found.meta().version,
        spec: Some(spec),
        keep_services: true,
    })
}

fn workload_spec(workload: &str) -> ServiceSpec {
    let mut spec = spec("web");
    label_form::set_workload_label(&mut spec, workload.to_owned());
    spec
}

fn update_workload(swarm: &Swarm, workload: &str) -> UpdateService {
    UpdateService {
        service: "web".into(),
        version: swarm.service("web").meta().version,
        spec: Some(workload_spec(workload)),
        ..UpdateService::default()
    }
}

/// Returns a swarm at level 2 with a Secret, and a workload that was updated once.
fn populated() -> Swarm {
    let mut swarm = swarm_at_level_2();
    swarm.ok(create_config(object_spec("Secret", "shop", "one")));
    swarm.ok(create(workload_spec("first")));
    swarm.ok(Verb::UpdateService(update_workload(&swarm, "second")));
    swarm
}

fn reloaded(world: &World) -> World {
    let mut loaded = World::default();
    world.records().for_each(|record| loaded.load(record));
    loaded
}

fn list(world: &World, kind: Kind, labels: &[&str]) -> Vec<Object> {
    let filters = labels.iter().map(|label| FilterTerm {
        key: "label".into(),
        value: (*label).into(),
    });
    let request = ListRequest {
        kind: kind.into(),
        filters: filters.collect(),
        ..ListRequest::default()
    };
    let listed = read::list(world, &LiveManagerStatus::default(), &request);
    listed.unwrap().objects
}

/// Returns the Secret and the service of [`populated`] as clients get them.
fn responses(world: &World) -> [Object; 2] {
    [(Kind::Config, "Secret.shop"), (Kind::Service, "web")].map(|(kind, name)| {
        let request = GetRequest {
            kind: kind.into(),
            reference: name.into(),
            version: 0,
        };
        read::get(world, &LiveManagerStatus::default(), &request).unwrap()
    })
}

#[test]
fn level_2_is_stored_in_the_label_form_and_held_in_the_typed_form() {
    let swarm = populated();
    let stored: Vec<Object> = swarm.world.objects().collect();
    assert!(responses(&swarm.world).iter().all(|o| stored.contains(o)));
    for world in [&swarm.world, &reloaded(&swarm.world)] {
        assert_eq!((world.configs.len(), world.kube_objects.len()), (0, 1));
        let service = world.service_named("web").unwrap();
        let (spec, previous) = (service.spec.as_ref(), service.previous_spec.as_ref());
        assert_eq!(spec.unwrap().kube_workload(), "second");
        assert_eq!(previous.unwrap().kube_workload(), "first");
        assert!(spec.unwrap().labels.is_empty());
        assert!(world.records().eq(swarm.world.records()));
    }
}

#[test]
fn raising_the_level_changes_the_stored_form_and_nothing_that_clients_see() {
    let mut swarm = populated();
    let before = responses(&swarm.world);
    swarm.ok(Verb::RaiseLevel(RaiseLevel { level: 3 }));
    let stored = format!("{:?}", swarm.world.objects().collect::<Vec<_>>());
    assert!(stored.contains("KubeObject") && !stored.contains("io.skep.kubernetes"));
    assert_eq!(responses(&swarm.world), before);
    assert_eq!(responses(&reloaded(&swarm.world)), before);
}

#[test]
fn writes_need_no_new_level_and_their_log_entries_lose_nothing_at_level_2() {
    let mut swarm = populated();
    let mut follower = swarm.world.clone();
    for verb in [
        Verb::UpdateService(update_workload(&swarm, "third")),
        update_config(&swarm, object_spec("Secret", "shop", "two")),
    ] {
        let request = WriteRequest {
            verb: Some(verb.clone()),
            ..WriteRequest::default()
        };
        assert_eq!(newest_unsupported_field(&request, 2), None);
        let (changes, is_whole) = downgrade_changes(swarm.execute(verb).unwrap().changes, 2);
        assert!(is_whole);
        let entry = format!("{changes:?}");
        assert!(!entry.contains("KubeObject") && !entry.contains("kube_workload: Some"));
        follower.apply(&Transaction {
            at_ns: swarm.now,
            changes,
            outcomes: Vec::new(),
        });
        assert!(follower.records().eq(swarm.world.records()));
    }
}

/// An older manager applies these changes as it does those of any config, so that is the reference.
#[test]
fn objects_have_the_same_revisions_and_metadata_as_configs() {
    let history = |is_kube: [bool; 4]| {
        let mut swarm = swarm_at_level_2();
        let mut states = Vec::new();
        for (step, data) in ["one", "two", "", "three"].into_iter().enumerate() {
            let mut spec = object_spec("Secret", "shop", data);
            spec.labels.insert("step".into(), step.to_string());
            if !is_kube[step] {
                spec.labels.remove(KUBE_LABEL);
                spec.labels.remove(KUBE_SPACE_LABEL);
            } else {
                spec.labels.insert(KUBE_SPACE_LABEL.into(), String::new());
            }
            if step == 0 {
                swarm.ok(create_config(spec));
                // Keeps the first revision.
                swarm.ok(create(container(|container| {
                    container.configs.push(FileReference {
                        name: "Secret.shop".into(),
                        target: "/file".into(),
                        ..FileReference::default()
                    });
                })));
            } else {
                swarm.ok(update_config(&swarm, spec));
            }
            let shift = change::Change::Shift(TimeShift { by_ns: 5 });
            swarm.apply(vec![Change {
                change: Some(shift),
            }]);
            let newest = swarm
                .world
                .config_or_kube_object_by_name("secret.shop")
                .unwrap();
            let is_typed = swarm.world.kube_object(newest.id()).is_some();
            assert_eq!(is_typed, is_kube[step]);
            for config in swarm.world.configs_and_kube_objects(|_, _| true) {
                let (_, mounted) = file::secret_or_config_by_id(&swarm.world, config.id()).unwrap();
                let revision = (config.revision, config.superseded_by.clone());
                states.push((config.meta.clone(), revision, mounted.file().data.clone()));
            }
        }
        states
    };
    let reference = history([false; 4]);
    assert_eq!(reference.len(), 7);
    for subset in 1..16 {
        let is_kube = [0, 1, 2, 3].map(|step| subset >> step & 1 == 1);
        assert_eq!(history(is_kube), reference, "{is_kube:?}");
    }
}

#[test]
fn label_filters_find_objects_and_workloads() {
    let mut swarm = populated();
    swarm.ok(create_config(object_spec("Secret", "bank", "x")));
    swarm.ok(create_config(object_spec("Service", "shop", "x")));
    swarm.step();
    let count = |kind, labels: &[&str]| list(&swarm.world, kind, labels).len();
    let secrets = format!("{KUBE_LABEL}=Secret");
    let shop = format!("{KUBE_SPACE_LABEL}=shop");
    assert_eq!(count(Kind::Config, &[]), 0);
    assert_eq!(count(Kind::Config, &[&shop]), 0);
    assert_eq!(count(Kind::Config, &[KUBE_LABEL]), 3);
    assert_eq!(count(Kind::Config, &[&secrets]), 2);
    assert_eq!(count(Kind::Config, &[KUBE_LABEL, &shop]), 2);
    assert_eq!(count(Kind::Config, &[&secrets, &shop]), 1);
    for kind in [Kind::Service, Kind::Task] {
        assert_eq!(count(kind, &[KUBE_OBJECT_LABEL]), 1);
        assert_eq!(count(kind, &[&format!("{KUBE_OBJECT_LABEL}=first")]), 0);
    }
    for listed in list(&swarm.world, Kind::Config, &[KUBE_LABEL]) {
        assert!(
            matches!(listed.object, Some(object::Object::Config(c)) if c.file().data.is_empty())
        );
    }
}

#[test]
fn a_rollback_restores_the_workload() {
    let mut swarm = populated();
    swarm.ok(Verb::UpdateService(UpdateService {
        rollback: true,
        spec: None,
        ..update_workload(&swarm, "")
    }));
    assert_eq!(swarm.service("web").spec.unwrap().kube_workload(), "first");
}

#[test]
fn a_removed_object_leaves_nothing_and_followers_of_a_snapshot_see_it_go() {
    let mut swarm = populated();
    let before = swarm.world.clone();
    swarm.ok(Verb::RemoveFile(RemoveFile {
        kind: CONFIG,
        reference: "Secret.shop".into(),
    }));
    let (world, index) = (&swarm.world, &swarm.world.index);
    assert!(world.kube_objects.is_empty());
    assert!(index.kube_objects_by_kind.is_empty() && index.config_by_name.is_empty());
    let changes = world.changes_since(&before);
    assert!(matches!(changes[..], [ObjectChange::Config(Some(_), None)]));
}
