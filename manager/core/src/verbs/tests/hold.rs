use super::*;

const SECOND: i64 = 1_000_000_000;

/// Returns a swarm of two nodes, and a service whose slot 1 is at home on the first.
fn swarm() -> Swarm {
    let mut swarm = Swarm::founded();
    swarm.join("n2", Role::Worker);
    swarm.ok(create(container(|container| {
        container.mounts = vec![Mount {
            r#type: MountType::Volume.into(),
            source: "data-{{.Task.Slot}}".into(),
            target: "/data".into(),
            ..Mount::default()
        }];
    })));
    swarm.place("t1", "web", 1, NODE, TaskState::Running);
    swarm
}

fn hold(holder: &str, seconds: i64, renew: bool) -> Verb {
    Verb::HoldSlot(HoldSlot {
        service: "web".into(),
        slot: 1,
        holder: holder.into(),
        for_ns: seconds * SECOND,
        renew,
        ..HoldSlot::default()
    })
}

fn moved(holder: &str) -> Verb {
    Verb::HoldSlot(HoldSlot {
        service: "web".into(),
        slot: 1,
        holder: holder.into(),
        home: "n2".into(),
        ..HoldSlot::default()
    })
}

#[test]
fn slot_hold_is_exclusive_and_expires_unless_renewed() {
    let mut swarm = swarm();
    assert!(
        swarm
            .err(hold("a", 30, true))
            .message
            .contains("running again")
    );
    swarm.ok(hold("a", 30, false));
    let since = swarm.service("web").holds[0].since_ns;
    assert!(
        swarm
            .err(hold("b", 30, false))
            .message
            .contains("another client")
    );
    swarm.ok(hold("a", 30, true));
    assert_eq!(swarm.service("web").holds[0].since_ns, since);
    swarm.now += 31 * SECOND;
    assert!(
        swarm
            .err(hold("a", 30, true))
            .message
            .contains("running again")
    );
    swarm.ok(hold("b", 30, false));
    swarm.ok(hold("b", 0, false));
    assert!(swarm.service("web").holds[0].until_ns <= swarm.now);
}

#[test]
fn a_slot_moves_only_while_it_is_held_and_empty() {
    let mut swarm = swarm();
    assert!(swarm.err(moved("a")).message.contains("running again"));
    swarm.ok(hold("a", 30, false));
    assert!(swarm.err(moved("b")).message.contains("another client"));
    assert!(
        swarm
            .err(moved("a"))
            .message
            .contains("may still be running")
    );
    assert_eq!(swarm.service("web").homes, []);
}
