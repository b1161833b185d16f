use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{Kind, MessageDescriptor};
use skep_proto::v1::{Cluster, ManagerStatus, Node, NodeSeen, RaiseLevel};

use super::*;
use crate::testing::{NODE, Swarm, create, put, spec};

fn write(verb: Verb) -> WriteRequest {
    WriteRequest {
        verb: Some(verb),
        ..WriteRequest::default()
    }
}

/// Collects the fields of a message and of all messages in it.
fn collect(message: &MessageDescriptor, all: &mut BTreeMap<String, Vec<String>>) {
    let name = short_type_name(message.full_name()).to_owned();
    if all.contains_key(&name) {
        return;
    }
    let names = message.fields().map(|field| field.name().to_owned());
    all.insert(name, names.collect());
    for field in message.fields() {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                if let Kind::Message(inner) = entry.map_entry_value_field().kind() {
                    collect(&inner, all);
                }
            }
            Kind::Message(inner) => collect(&inner, all),
            _ => {}
        }
    }
}

fn fields() -> BTreeMap<String, Vec<String>> {
    let mut all = BTreeMap::new();
    for name in ["Transaction", "WriteRequest", "Record"] {
        let kind = POOL
            .as_ref()
            .unwrap()
            .get_message_by_name(&format!("skep.v1.{name}"));
        collect(&kind.unwrap(), &mut all);
    }
    all
}

#[test]
fn every_field_has_a_level() {
    let known: BTreeSet<(&str, &str)> = LEVELS.keys().copied().collect();
    assert_eq!(
        known.len(),
        parse_level_table(FIELDS).count(),
        "a field has two levels"
    );
    let all = fields();
    let there = all.iter().flat_map(|(message, fields)| {
        fields
            .iter()
            .map(|field| (message.as_str(), field.as_str()))
    });
    let there: BTreeSet<(&str, &str)> = there.collect();
    let gone: Vec<_> = known.difference(&there).collect();
    assert!(gone.is_empty(), "fields are never removed: {gone:?}");
    let mut added = BTreeMap::<&str, String>::new();
    for (message, field) in there.difference(&known) {
        *added.entry(message).or_default() += &format!(" {field}");
    }
    let rows: String = added
        .iter()
        .map(|(message, fields)| format!("{LEVEL} {message}:{fields}\n"))
        .collect();
    if std::env::var_os("SKEP_REWRITE").is_some() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/level/fields.txt");
        std::fs::write(path, format!("{FIELDS}{rows}")).unwrap();
        return;
    }
    assert!(
        rows.is_empty(),
        "fields without a level; SKEP_REWRITE=1 adds them to manager/core/src/level/fields.txt:\n{rows}"
    );
}

#[test]
fn fields_report_the_level_they_require() {
    let request = write(create(spec("web")));
    assert_eq!(
        newest_unsupported_field(&request, 1),
        None,
        "level 1 has all of it"
    );
    // Below the first level, every field is newer.
    let newer = newest_unsupported_field(&request, 0).unwrap();
    assert_eq!((newer.level, newer.path.as_str()), (1, "create_service"));
    let raise = write(Verb::RaiseLevel(RaiseLevel { level: 2 }));
    assert_eq!(
        newest_unsupported_field(&raise, 1).map(|newer| newer.level),
        Some(2)
    );
    assert_eq!(newest_unsupported_field(&raise, 2), None);
    let seen = write(Verb::NodeSeen(NodeSeen::default()));
    assert_eq!(
        newest_unsupported_field(&seen, 0),
        None,
        "a report raises nothing"
    );
}

#[test]
fn a_schedule_of_several_expressions_needs_level_3() {
    let needs = |cron: &str| {
        let mut job = spec("report");
        job.schedule.get_or_insert_default().cron = cron.to_owned();
        newest_unsupported_field(&write(create(job)), 2).map(|newer| newer.level)
    };
    assert_eq!(needs("@daily"), None);
    assert_eq!(needs("@daily; 0 15 * * *"), Some(3));
}

#[test]
fn the_highest_level_is_found_without_decoding() {
    let highest =
        |message: &Node| scan::highest_field_level("skep.v1.Node", &message.encode_to_vec());
    let mut node = crate::testing::node("n1");
    let spec = node.spec.get_or_insert_default();
    spec.labels.insert("zone".to_owned(), "eu".to_owned());
    assert_eq!(highest(&node), Some(1));
    node.manager.get_or_insert_default().level = 2;
    assert_eq!(highest(&node), Some(2));
    assert_eq!(scan::highest_field_level("skep.v1.Node", b"\xff"), None);
}

#[test]
fn only_newer_fields_are_left_out_of_changes() {
    let node = |level| Node {
        manager: Some(ManagerStatus {
            raft_id: 7,
            level,
            ..ManagerStatus::default()
        }),
        ..crate::testing::node("n1")
    };
    let cluster = Cluster {
        level: 2,
        ..crate::testing::cluster()
    };
    let changes = vec![put(node(2)), put(cluster.clone())];
    let old = vec![put(node(0)), put(cluster)];
    assert_eq!(downgrade_changes(changes.clone(), 1), (old.clone(), false));
    assert_eq!(downgrade_changes(old.clone(), 1), (old, true));
    assert_eq!(downgrade_changes(changes.clone(), LEVEL), (changes, true));
}

#[test]
fn level_rises_once_all_managers_support_it() {
    let mut swarm = Swarm::founded();
    assert_eq!(
        swarm.world.level(),
        LEVEL,
        "a new swarm begins with the newest"
    );
    let mut cluster = Cluster::clone(swarm.world.cluster().unwrap());
    cluster.level = 0;
    swarm.put(cluster);
    assert_eq!(swarm.world.level(), 1);
    swarm.ok(Verb::RaiseLevel(RaiseLevel { level: LEVEL }));
    assert_eq!(swarm.world.level(), LEVEL);
    swarm.ok(Verb::RaiseLevel(RaiseLevel { level: 1 }));
    assert_eq!(swarm.world.level(), LEVEL, "it never falls");
    let too_new = swarm.err(Verb::RaiseLevel(RaiseLevel { level: LEVEL + 1 }));
    assert_eq!(too_new.field, "level");
    swarm.world.check_level().unwrap();
}

#[test]
fn outdated_hosts_are_listed() {
    let mut swarm = Swarm::founded();
    let mut node = Node::clone(swarm.world.node(NODE).unwrap());
    node.manager.get_or_insert_default().raft_id = 7;
    node.description.get_or_insert_default().skep_version = "0.1.0".to_owned();
    node.spec.get_or_insert_default().name = "alpha".to_owned();
    swarm.put(node);
    let known = BTreeMap::from([(7, 1), (8, 0), (9, 2)]);
    let behind = outdated_managers(&swarm.world, &known, 2);
    assert_eq!(
        behind,
        [
            "alpha (skep 0.1.0)",
            "a joining manager (cannot be reached)"
        ]
    );
    let newer = UnsupportedField {
        level: 2,
        path: "create_service.spec.task.gpus".to_owned(),
    };
    let error = outdated_managers_error(&newer, &behind);
    assert_eq!(error.field, "task.gpus");
    assert!(error.message.contains("alpha (skep 0.1.0)"), "{error}");
}
