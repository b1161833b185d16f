use skep_proto::v1::{Availability, NodeState, ServiceSpec, Task, TaskState};

use super::addresses::{addr, network, on, own};
use crate::planner::testing::Lab;

/// Attaches a service to `back` with this virtual address and these task addresses.
fn at(vip: &'static str, addrs: &'static [&'static str]) -> impl FnOnce(&mut ServiceSpec) {
    |spec| {
        on(&["back"])(spec);
        let attachment = &mut spec.task.get_or_insert_default().networks[0];
        vip.clone_into(&mut attachment.virtual_addr);
        attachment.addrs = addrs.iter().map(|&a| a.to_owned()).collect();
    }
}

fn addrs(lab: &Lab, service: &str) -> Vec<String> {
    let mut tasks: Vec<Task> = lab.live_tasks(service);
    tasks.sort_by_key(|task| task.slot);
    tasks.iter().map(|task| addr(task, "back")).collect()
}

#[test]
fn static_addresses_are_reserved_for_their_slots() {
    let mut lab = Lab::new(3);
    network(&mut lab, "back", "10.9.0.0/28");
    lab.add_service(
        "db",
        2,
        at("10.9.0.4", &["10.9.0.2", "10.9.0.3", "10.9.0.5"]),
    );
    lab.add_service("web", 20, on(&["back"]));
    lab.run_workers();
    assert_eq!(addrs(&lab, "db"), ["10.9.0.2", "10.9.0.3"]);
    let db = lab.world.service("db").unwrap();
    assert_eq!(db.virtual_addresses[0].addrs, ["10.9.0.4"]);
    // Of 13 addresses, four are chosen, and one is the other service's virtual address.
    let placed = lab
        .live_tasks("web")
        .into_iter()
        .filter(|t| !t.addresses.is_empty());
    let placed: Vec<String> = placed.map(|task| addr(&task, "back")).collect();
    assert_eq!(placed.len(), 13 - 4 - 1);
    assert!(
        !placed.contains(&"10.9.0.5".to_owned()),
        "kept for the next one"
    );

    lab.scale("db", 3);
    lab.run_workers();
    assert_eq!(addrs(&lab, "db"), ["10.9.0.2", "10.9.0.3", "10.9.0.5"]);
    let first = lab.task("db", 1);
    lab.report(&first, TaskState::Failed);
    lab.run_workers();
    assert_eq!(addrs(&lab, "db"), ["10.9.0.2", "10.9.0.3", "10.9.0.5"]);
    lab.scale("db", 1);
    lab.run_workers();
    assert_eq!(addrs(&lab, "db"), ["10.9.0.2"], "the first place stays");
}

#[test]
fn ended_task_passes_its_address_to_its_successor() {
    let mut lab = Lab::new(2);
    network(&mut lab, "back", "10.9.0.0/24");
    lab.add_service("db", 1, at("", &["10.9.0.50"]));
    lab.run_workers();
    let first = lab.task("db", 1);
    lab.update_spec("db", true, |_| {});
    lab.decide();
    let waiting = |lab: &Lab| {
        let mut tasks = lab.live_tasks("db").into_iter();
        tasks.find(|task| task.node_id.is_empty()).unwrap()
    };
    let verdict = waiting(&lab).verdict.unwrap().summary;
    assert_eq!(
        verdict,
        "address 10.9.0.50 on network back is held by db.1 until that task ends"
    );
    lab.report(&first, TaskState::Shutdown);
    lab.run_workers();
    let second = lab.task("db", 1);
    assert_ne!(second.meta, first.meta);
    assert_eq!(
        (addr(&second, "back").as_str(), second.state()),
        ("10.9.0.50", TaskState::Running)
    );

    // On a drained node the task stops at once, because its successor needs its address.
    lab.set_availability(&second.node_id, Availability::Drain);
    lab.run_workers();
    let third = lab.task("db", 1);
    assert_ne!(third.node_id, second.node_id);
    assert_eq!(addr(&third, "back"), "10.9.0.50");

    // A task on a lost node may still use its address.
    lab.set_availability(&second.node_id, Availability::Active);
    lab.set_node_state(&third.node_id, NodeState::Down);
    lab.decide();
    lab.advance_time(60 * crate::planner::testing::SECOND);
    let verdict = waiting(&lab).verdict.unwrap();
    assert!(
        verdict.summary.contains("which is down"),
        "{}",
        verdict.summary
    );
    assert!(verdict.refusals[0].remedy.contains("skep node rm --force"));
}

#[test]
fn last_free_address_is_reserved_for_a_task() {
    let mut lab = Lab::new(2);
    network(&mut lab, "back", "10.9.0.0/29");
    // Of five addresses, one is the service's virtual address, and three are for tasks.
    lab.add_service("web", 3, on(&["back"]));
    lab.run_workers();
    lab.add_service("api", 1, on(&["back"]));
    lab.run_workers();
    assert_eq!(lab.task("api", 1).state(), TaskState::Running);
    assert!(own(&lab, "api").is_empty(), "its name leads to its task");
    lab.scale("web", 2);
    lab.run_workers();
    assert_eq!(own(&lab, "api"), ["back"]);
}

#[test]
fn unused_service_address_is_released_for_a_task() {
    let mut lab = Lab::new(2);
    network(&mut lab, "back", "10.9.0.0/29");
    lab.add_service("api", 0, on(&["back"]));
    lab.run_workers();
    assert_eq!(own(&lab, "api"), ["back"]);
    lab.add_service("web", 3, on(&["back"]));
    lab.run_workers();
    lab.scale("api", 1);
    lab.run_workers();
    assert_eq!(lab.task("api", 1).state(), TaskState::Running);
    assert!(own(&lab, "api").is_empty());
}

#[test]
fn a_task_may_wait_for_the_address_of_another_slot() {
    let mut lab = Lab::new(2);
    network(&mut lab, "back", "10.9.0.0/24");
    lab.add_service("db", 2, at("", &["10.9.0.50", "10.9.0.51"]));
    lab.run_workers();
    lab.update_spec("db", true, at("", &["10.9.0.51", "10.9.0.52"]));
    lab.decide();
    let first = lab.tasks("db").into_iter().find(|t| t.slot == 1).unwrap();
    lab.report(&first, TaskState::Shutdown);
    lab.decide();
    let verdict = lab.task("db", 1).verdict.unwrap().summary;
    assert_eq!(
        verdict,
        "address 10.9.0.51 on network back is held by db.2 until that task ends"
    );
}
