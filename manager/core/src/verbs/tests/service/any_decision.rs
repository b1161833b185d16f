//! Property test: with any accepted spec, the planner converges, the
//! invariants hold after each step, and another service still gets its tasks.

use std::cell::Cell;

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, TestRunner};

use super::super::with_planner::{Leader, Step};
use super::any_spec::any_service;
use super::every_field::bases;
use super::reflect::LEAVES;
use super::*;

/// Generates a valid service with all kinds of fields, rarely with resources that no node has.
fn sound() -> impl Strategy<Value = ServiceSpec> {
    let rare = prop::bool::weighted(0.2);
    (prop::sample::select(bases()), rare, 0u64..5).prop_map(|(mut spec, rare, replicas)| {
        if !rare && let Some(task) = &mut spec.task {
            task.generic_resources.clear();
            task.container.get_or_insert_default().devices.clear();
        }
        if let Some(service_spec::Mode::Replicated(mode)) = &mut spec.mode {
            mode.replicas = replicas;
        }
        spec
    })
}

/// Generates any spec that an operator may send, with up to two fields set to arbitrary
/// values.
fn wild() -> impl Strategy<Value = ServiceSpec> {
    let wounds = prop::collection::vec((any::<Index>(), any::<Index>()), 0..3);
    let spec = prop_oneof![any_service().boxed(), sound().boxed()];
    (spec, wounds).prop_map(|(spec, wounds)| {
        let wounded = wounds.iter().fold(spec, |spec, (leaf, value)| {
            let leaf = leaf.get(&LEAVES);
            leaf.set(&spec, value.get(&leaf.extremes()).clone())
        });
        ServiceSpec {
            name: "wild".to_owned(),
            ..wounded
        }
    })
}

/// Generates the steps that the swarm goes through.
fn events() -> impl Strategy<Value = Vec<Step>> {
    let lost = prop::sample::select(vec![0, 1, 3]);
    let event = prop_oneof![
        6 => (0u8..6).prop_map(Step::Work),
        3 => (1u8..9).prop_map(Step::Pass),
        1 => (0u8..4, lost).prop_map(|(node, state)| Step::Lost(node, state)),
        1 => (0u8..4, 0..3).prop_map(|(node, to)| Step::Availability(node, to)),
        1 => (0u8..4).prop_map(Step::Seen),
    ];
    prop::collection::vec(event, 0..12)
}

#[test]
fn every_accepted_spec_is_safe_for_the_engine() {
    let accepted = Cell::new(0);
    let config = Config {
        cases: 200,
        failure_persistence: None,
        ..Config::default()
    };
    let strategy = (wild(), events(), wild(), events());
    TestRunner::new(config)
        .run(&strategy, |(one, first, two, then)| {
            let mut leader = Leader::new();
            for verb in files() {
                leader.say(verb);
            }
            leader.say(create(spec("db")));
            leader.say(create(one));
            let found = leader.swarm.world.service_named("wild").cloned();
            for step in &first {
                leader.step(step);
            }
            if let Some(found) = found {
                accepted.set(accepted.get() + 1);
                let version = leader.swarm.service("wild").meta().version;
                leader.say(Verb::UpdateService(UpdateService {
                    service: found.id().to_owned(),
                    version,
                    spec: Some(two),
                    ..UpdateService::default()
                }));
            }
            for step in &then {
                leader.step(step);
            }
            leader.say(create(ServiceSpec {
                mode: Some(service_spec::Mode::Replicated(Replicated { replicas: 2 })),
                ..spec("plain")
            }));
            leader.bring_nodes_back();
            for _ in 0..8 {
                leader.step(&Step::Work(0));
            }
            let plain = leader.swarm.service("plain");
            let tasks = leader.swarm.world.tasks_of_service(plain.id());
            let running = tasks.filter(|t| t.state() == TaskState::Running).count();
            prop_assert_eq!(running, 2);
            Ok(())
        })
        .unwrap();
    // By chance about a quarter are accepted; with far fewer the test would cover nothing.
    let accepted = accepted.get();
    assert!(accepted > 20, "only {accepted} of 200 specs were accepted");
}
