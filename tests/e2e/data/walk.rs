//! A service with a plain named volume goes through ordinary operations in a random order, and finds
//! its data after each. `SKEP_SEED` chooses the order.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::volumes::nodes_with;
use crate::lab::Lab;
use crate::view::CONVERGE;
use crate::wait::eventually;

/// An operation, given the host that has the data and the other worker.
type Step = (&'static str, fn(&Lab, usize, usize));

const STEPS: [Step; 7] = [
    ("restart", |lab, _, _| run(lab, "service restart notes")),
    ("scale to zero", |lab, _, _| {
        run(lab, "service scale notes=0");
        run(lab, "service scale notes=1");
    }),
    ("remove and create", |lab, _, _| {
        run(lab, "service rm notes");
        create(lab);
    }),
    ("move while stopped", |lab, _, other| {
        run(lab, "service stop notes");
        run(lab, &format!("volume move notes {}", lab.name(other)));
        run(lab, "service start notes");
    }),
    ("change the constraint", |lab, home, _| {
        let away = format!("node.hostname!={}", lab.name(home));
        run(
            lab,
            &format!("service update --constraint-add {away} notes"),
        );
        run(lab, &format!("service update --constraint-rm {away} notes"));
    }),
    ("drain while the leader dies", |lab, home, other| {
        let availability = |word: &str| {
            run(
                lab,
                &format!("node update --availability {word} {}", lab.name(home)),
            )
        };
        availability("drain");
        lab.run(&["kill-daemon", "1"]);
        lab.run(&["start-daemon", "1"]);
        eventually(CONVERGE, "the task has left the drained node", || {
            let running = lab.running(1, "notes")?;
            let has_left = running.iter().any(|task| task.node == lab.name(other));
            has_left.then_some(()).ok_or(format!("{running:?}"))
        });
        availability("active");
    }),
    ("leave and join again", |lab, home, _| {
        let name = lab.name(home);
        lab.ok(home, &["swarm", "leave"]);
        let removed = lab.skep(1, &["node", "rm", "--force", &name]);
        assert!(
            removed.err.contains("only copy of volume notes"),
            "{removed}"
        );
        let said = lab.skep(1, &["explain", "notes"]);
        for part in [
            "0 of 1 running",
            &name,
            "volume recover notes",
            "volume abandon notes",
        ] {
            assert!(said.out.contains(part), "{part}: {said}");
        }
        lab.join(home, &lab.token("worker")).expect_ok("join");
    }),
];

#[track_caller]
fn run(lab: &Lab, line: &str) {
    lab.ok(1, &line.split(' ').collect::<Vec<_>>());
}

fn create(lab: &Lab) {
    let flags = "--mount type=volume,source=notes,target=/data --constraint node.role==worker --update-monitor 1s";
    lab.create("notes", 1, &flags.split(' ').collect::<Vec<_>>());
}

#[test]
fn a_service_finds_its_data_after_any_operation() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    let seed = std::env::var("SKEP_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut steps = STEPS;
    steps.shuffle(&mut StdRng::seed_from_u64(seed));
    let shell = |line: &str| {
        eventually(CONVERGE, "the task runs a command", || {
            let said = lab.skep(1, &["service", "exec", "notes", "sh", "-c", line]);
            if said.code == 0 {
                Ok(said.out)
            } else {
                Err(said)
            }
        })
    };
    create(&lab);
    let mut written = String::new();
    for (name, step) in steps {
        println!("{name}");
        shell(&format!("echo {name} >>/data/steps"));
        written += &format!("{name}\n");
        let node = lab.until_running(1, "notes", 1).remove(0).node;
        let (home, other) = if node == lab.name(2) { (2, 3) } else { (3, 2) };
        step(&lab, home, other);
        let node = lab.until_running(1, "notes", 1).remove(0).node;
        assert_eq!(shell("cat /data/steps || true"), written, "after: {name}");
        eventually(CONVERGE, "one copy is left", || {
            let nodes = nodes_with(&lab, "notes");
            (nodes == BTreeSet::from([node.clone()]))
                .then_some(())
                .ok_or(format!("{nodes:?}"))
        });
    }
}
