use skep_proto::objects::Identified;
use skep_proto::v1::{CompanionStatus, NodeState, RestartCondition, TaskState};

use super::home::own_volume;
use crate::explain::explain;
use crate::planner::testing::{Lab, SECOND, placement_mut, restart_policy_mut};

#[test]
fn pending_tasks_are_explained_with_a_remedy() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 3, |s| {
        placement_mut(s).max_replicas = 1;
        restart_policy_mut(s).delay_ns = Some(0);
    });
    lab.run_workers();
    let explanation = explain(&lab.world, "web", lab.now).unwrap();
    assert_eq!(
        explanation.headline,
        "web: 2 of 3 running; 1 waits for a node"
    );
    assert_eq!(
        explanation.notes,
        [
            "web.3: no suitable node: 2 nodes have reached max replicas per node (1)",
            "try: skep service update --replicas-max-per-node MORE web",
        ]
    );
}

#[test]
fn volume_wait_explanation_matches_the_scheduler() {
    let mut lab = Lab::new(3);
    lab.add_service("db", 3, own_volume);
    lab.run_workers();
    let home = lab.task("db", 3).node_id;
    lab.set_node_state(&home, NodeState::Down);
    lab.run_workers();
    let verdict = lab.task("db", 3).verdict.unwrap();
    assert_eq!(verdict.nodes, 3);
    let notes = explain(&lab.world, "db", lab.now).unwrap().notes;
    assert_eq!(notes[0], format!("db.3: {}", verdict.summary));
}

#[test]
fn a_failed_sidecar_is_named_while_its_task_runs() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, |_| {});
    lab.run_workers();
    let mut task = lab.task("web", 1);
    let failed = CompanionStatus {
        name: "proxy".into(),
        state: TaskState::Failed.into(),
        error: "task: non-zero exit (4)".into(),
        ..CompanionStatus::default()
    };
    task.status.as_mut().unwrap().companions = vec![failed];
    lab.put(task);
    let notes = explain(&lab.world, "web", lab.now).unwrap().notes;
    assert_eq!(notes, ["web.1: container proxy ended: non-zero exit (4)"]);
}

#[test]
fn pending_restart_is_shown_with_its_time() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, |_| {});
    lab.run_workers();
    lab.report(&lab.task("web", 1), TaskState::Failed);
    lab.run_workers();
    lab.now += SECOND;
    let explanation = explain(&lab.world, "web", lab.now).unwrap();
    assert_eq!(
        explanation.headline,
        "web: 0 of 1 running; 1 waits to restart"
    );
    assert_eq!(explanation.notes, ["web.1: restarts in 4.0 s: failed"]);
    let task = explain(&lab.world, lab.task("web", 1).id(), lab.now).unwrap();
    assert_eq!(task.headline, "web.1 is ready on n1");
}

#[test]
fn ended_tasks_and_unresponsive_nodes_are_explained() {
    let mut lab = Lab::new(2);
    lab.add_service("job", 2, |s| {
        restart_policy_mut(s).condition = RestartCondition::None.into()
    });
    lab.run_workers();
    lab.report(&lab.task("job", 1), TaskState::Complete);
    lab.decide();
    let node = lab.task("job", 2).node_id;
    lab.set_node_state(&node, NodeState::Suspect);
    lab.decide();
    lab.now += 2 * SECOND;
    let notes = explain(&lab.world, "job", lab.now).unwrap().notes;
    assert_eq!(
        notes,
        [
            "job.1: is complete and will not be restarted: restart condition none".to_owned(),
            format!(
                "{node} lost its connection 2.0 s ago: its tasks are left alone until it reconnects or is marked down"
            ),
        ]
    );
}

#[test]
fn unknown_reference_is_not_found() {
    let lab = Lab::new(0);
    assert!(
        explain(&lab.world, "x", 0)
            .unwrap_err()
            .message
            .contains("not found")
    );
}

#[test]
fn all_problems_are_listed_with_their_cause() {
    let mut lab = Lab::new(2);
    lab.add_service("well", 2, |_| {});
    lab.add_service("db", 1, |s| {
        let label = ("com.docker.stack.namespace".to_owned(), "shop".to_owned());
        s.labels.extend([label]);
        placement_mut(s).constraints = vec!["node.labels.zone==eu".into()];
    });
    lab.run_workers();
    let find = |lab: &Lab, id: &str| explain(&lab.world, id, lab.now).unwrap();
    let all = find(&lab, "");
    assert_eq!(all.notes, ["checked 2 services, 2 nodes"]);
    let [db] = &all.problems[..] else {
        panic!("{all:?}");
    };
    assert_eq!(
        (db.about.as_str(), db.what.as_str()),
        ("service db", "0 of 1 running; 1 waits for a node")
    );
    assert!(
        db.notes[0].contains("node.labels.zone==eu not met"),
        "{db:?}"
    );

    let shop = find(&lab, "shop");
    assert_eq!(shop.headline, "shop: 0 of 1 services are healthy");
    assert_eq!(shop.problems, all.problems);

    let id = lab.world.nodes().next().unwrap().id().to_owned();
    lab.set_node_state(&id, NodeState::Down);
    lab.now += 3 * SECOND;
    let down = find(&lab, "").problems.remove(0);
    assert_eq!(down.about, format!("node {id}"));
    assert!(down.what.starts_with("has been down for 3.0 s"), "{down:?}");
    let node = find(&lab, &id);
    assert!(
        node.headline.starts_with(&format!("{id} is down")),
        "{node:?}"
    );
}

#[test]
fn crash_loop_is_reported_while_task_is_running() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, |s| restart_policy_mut(s).delay_ns = Some(0));
    lab.run_workers();
    let problems = |lab: &Lab| explain(&lab.world, "", lab.now).unwrap().problems;
    for _ in 0..3 {
        assert!(problems(&lab).is_empty(), "a few restarts are no loop");
        lab.now += 30 * SECOND;
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.run_workers();
    }
    let told = ["web.1: is running again, but failed 3 times in a row, last: failed"];
    let web = problems(&lab).remove(0);
    assert_eq!(web.what, "1 of 1 running");
    assert_eq!(web.notes, told);
    assert_eq!(explain(&lab.world, "web", lab.now).unwrap().notes, told);

    lab.now += 61 * SECOND;
    assert!(problems(&lab).is_empty(), "it has run well");
}
