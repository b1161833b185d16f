//! Text and files of nodes and containers have no effect on the machine that shows or copies them.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use skep_proto::v1::{EngineDescription, NodeDescription, TaskState, TaskStatus};

use super::manager::{Manager, host};
use crate::lab::Said;

/// Text that clears a terminal and sets its title.
const ESCAPES: &str = "\x1b[2J\x1b]0;title\x07visible";

pub async fn escape_sequences_stay_text(manager: &Manager<'_>) {
    let (lab, daemon) = (manager.lab, manager.daemon);
    let join = async || manager.join(host(ESCAPES)).await;
    let what = "a host name with escape sequences";
    daemon.refuses(what, "control character", join).await;

    let engine = EngineDescription {
        labels: [("note".to_owned(), ESCAPES.to_owned())].into(),
        ..EngineDescription::default()
    };
    let said = NodeDescription {
        engine: Some(engine),
        ..host("garbled")
    };
    let (mut session, task_id) = manager.worker_with_task(said).await;
    // Workers report the output of a health check as the error.
    let status = TaskStatus {
        state: TaskState::Failed.into(),
        error: ESCAPES.to_owned(),
        ..TaskStatus::default()
    };
    session.report(&task_id, status).await;
    let label = format!("note={ESCAPES}");
    let update = ["service", "update", "--detach", "--label-add", &label];
    lab.ok(1, &[&update[..], &["garbled"]].concat());
    for args in [
        ["service", "ps", "--no-trunc", "garbled"],
        ["service", "inspect", "--pretty", "garbled"],
        ["node", "inspect", "--pretty", "garbled"],
    ] {
        let what = format!("escape sequences in {}", args[..3].join(" "));
        let shown = async { on_terminal(&lab.skep_command(1, &args)) };
        let shown = daemon.stays_small(&what, shown).await;
        let is_text = !shown.contains(['\x1b', '\x07']);
        assert!(is_text && shown.contains("visible"), "{what}: {shown:?}");
    }
}

/// Returns what a command shows on a terminal, without colours. A pipe gets the data unchanged.
fn on_terminal(command: &Command) -> String {
    let said = Said::on_terminal(command);
    said.expect_ok(&format!("{command:?}"));
    said.out
}

pub async fn copied_files_lose_their_setuid_bits(manager: &Manager<'_>) {
    let lab = manager.lab;
    lab.create("web", 1, &["--constraint", "node.role==manager"]);
    let make = "echo text >/tmp/tool && chmod 6755 /tmp/tool && test -u /tmp/tool";
    lab.ok(1, &["service", "exec", "web", "sh", "-c", make]);
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("tool");
    let args = ["service", "cp", "web:/tmp/tool", copy.to_str().unwrap()];
    let what = "service cp of a setuid file";
    let copied = async { lab.ok(1, &args) };
    manager.daemon.stays_small(what, copied).await;
    let mode = std::fs::metadata(&copy).unwrap().permissions().mode();
    assert_eq!(mode & 0o7700, 0o700, "{mode:o}");
}
