//! Error reporting: every command that shows a failing service gives the reason.

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Command that fails like a misconfigured program: with an error message.
const FATAL: &str = "sh -c 'echo starting; echo no DATABASE_URL; exit 1'";
const CAUSE: &str = "non-zero exit (1): no DATABASE_URL (skep service logs";

#[test]
fn root_cause_of_a_failure_is_shown_everywhere() {
    let Some(lab) = Lab::swarm(1, 1) else { return };
    let told = lab.ok(1, &["explain"]);
    assert!(told.starts_with("nothing is wrong\n"), "{told}");
    assert!(told.contains("1 manager"), "{told}");

    // The reason of a failed update survives the automatic rollback.
    let back = ["--update-failure-action", "rollback"];
    let watched = ["--update-monitor", "2s", "--rollback-monitor", "1s"];
    lab.create("web", 1, &[&back[..], &watched].concat());
    // A busy machine may take seconds to tell that a task has ended.
    let update = ["service", "update", "--update-monitor", "1m", "--args"];
    let said = lab.skep(1, &[&update[..], &[FATAL, "web"]].concat());
    said.expect_refusal(4, &["was rolled back", CAUSE]);
    let status = "{{.UpdateStatus.State}}: {{.UpdateStatus.Message}}";
    for args in [
        &["service", "inspect", "--format", status, "web"][..],
        &["service", "inspect", "--pretty", "web"],
        &["service", "ps", "--no-trunc", "web"],
        &["explain", "web"],
    ] {
        let told = lab.ok(1, args);
        assert!(told.contains(CAUSE), "{args:?}: {told}");
    }

    // Creates a service whose containers crash immediately, again and again.
    let create = ["service", "create", "--restart-delay", "0s", "--name"];
    let crashing = ["sh", "-c", "echo no DATABASE_URL >&2; exit 1"];
    let patience = ["crash", "--converge-timeout", "15s", IMAGE];
    let said = lab.skep(1, &[&create[..], &patience, &crashing].concat());
    said.expect_refusal(4, &["0 of 1 tasks run", CAUSE]);

    // A missing image ends the wait long before the timeout.
    let missing = "127.0.0.1:1/missing:1";
    let flags = ["gone", "--no-resolve-image", missing];
    let said = lab.skep(1, &[&create[..], &flags].concat());
    said.expect_refusal(4, &["failed to start after", "attempts", missing]);

    // The engine may die while a task of the crash loop runs, which counts from its third failure.
    eventually(CONVERGE, "the crash loop has begun", || {
        let told = lab.ok(1, &["explain", "crash"]);
        let is_loop = told.contains(" times in a row") && !told.contains("failed 2 times");
        is_loop.then_some(()).ok_or(told)
    });

    // `explain` lists all problems of the swarm, and those of a host whose engine is down.
    lab.run(&["kill-engine", "1"]);
    eventually(CONVERGE, "all that is wrong is listed", || {
        let said = lab.skep(1, &["explain"]);
        let words = [
            "service web: ",
            "the last update was rolled back",
            "service crash: ",
            "service gone: ",
            "its engine cannot be used",
        ];
        let lacks = words.iter().find(|word| !said.out.contains(**word));
        match (said.code, lacks) {
            (1, None) => Ok(()),
            (_, lacks) => Err(format!("{lacks:?}: {said}")),
        }
    });
    let told = lab.ok(1, &["explain", &lab.name(1)]);
    assert!(told.contains("its engine cannot be used"), "{told}");
    // One may have been under way when the engine died.
    let log = lab.daemon_log(1);
    assert!(log.matches("cannot update all").count() <= 1, "{log}");
}
