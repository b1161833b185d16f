//! Dry runs: the effects of a change, shown in advance.

use crate::lab::{IMAGE, Lab};

#[test]
fn plan_matches_the_actual_update() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    let create = [
        "service",
        "create",
        "--name",
        "web",
        "--replicas",
        "3",
        "--update-monitor",
        "100ms",
        "--stop-grace-period",
        "0s",
        IMAGE,
        "sleep",
        "infinity",
    ];
    // A dry run changes nothing.
    let said = lab.skep(1, &[&create[..2], &["--dry-run"], &create[2..]].concat());
    assert_eq!(said.code, 1, "{said}");
    assert!(said.out.contains("Tasks: 3 new"), "{said}");
    assert_eq!(lab.ok(1, &["service", "ls", "-q"]), "");
    lab.ok(1, &create);

    let nothing = lab.skep(1, &["service", "plan", "web"]);
    assert_eq!(
        (nothing.code, nothing.out.as_str()),
        (0, "web: nothing would change\n"),
        "{nothing}"
    );

    let planned = lab.skep(1, &["service", "plan", "--env-add", "A=1", "web"]);
    assert_eq!(planned.code, 1, "{planned}");
    assert!(planned.out.contains("+ task.container.env[A]"), "{planned}");
    assert!(planned.out.contains("Tasks: 3 replaced"), "{planned}");
    let version = planned
        .err
        .split("--check-version ")
        .nth(1)
        .and_then(|rest| rest.split_whitespace().next())
        .unwrap_or_else(|| panic!("it names a version: {planned}"))
        .to_owned();

    // Tasks that cannot be placed give an exit status of their own, and the reason.
    let too_much = lab.skep(1, &["service", "plan", "--reserve-memory", "900g", "web"]);
    assert_eq!(too_much.code, 2, "{too_much}");
    assert!(too_much.out.contains("memory"), "{too_much}");
    let refused = lab.skep(1, &["service", "plan", "--limit-cpu", "0.00001", "web"]);
    assert_eq!((refused.code, refused.out.as_str()), (255, ""), "{refused}");
    let json = lab.skep(
        1,
        &[
            "service",
            "scale",
            "--dry-run",
            "--plan-format",
            "json",
            "web=5",
        ],
    );
    assert_eq!(json.code, 1, "{json}");
    let json: serde_json::Value = serde_json::from_str(&json.out).unwrap();
    assert_eq!(json["Fields"][0]["Path"], "replicated.replicas");
    assert_eq!(json["Unplaced"], 0);

    // Optimistic concurrency: the version check admits the planned change once, and refuses
    // it after another change.
    let update = ["service", "update", "--check-version", &version];
    lab.ok(1, &[&update[..], &["--env-add", "A=1", "web"]].concat());
    let late = lab.skep(1, &[&update[..], &["--env-add", "A=2", "web"]].concat());
    late.expect_refusal(1, &["out of sequence"]);
}
