//! A manager whose disk fills up is shown as unhealthy, and recovers by itself.

use crate::lab::Lab;
use crate::view::{CONVERGE, PATIENT};
use crate::wait::eventually;

#[test]
fn manager_with_full_disk_is_unhealthy_until_freed() {
    let Some(lab) = Lab::swarm(3, 3) else {
        return;
    };
    let data = lab.data(3).display().to_string();
    let on_third = |script: &str| lab.inside(3, &["sh", "-ec", script, "sh", &data]);
    lab.run(&["stop-daemon", "3"]);
    on_third(
        r#"mv "$1" "$1.old"; mkdir "$1"; mount -t tmpfs -o size=64m,mode=700 small "$1"
        cp -a "$1.old/." "$1"; rm -r "$1.old""#,
    );
    lab.run(&["start-daemon", "3"]);
    lab.until_manager(1, 3);
    lab.until_node(1, 3, "Status", "Ready");
    lab.create("web", 3, PATIENT);
    let web = lab.until_containers(&[1, 2, 3], "web", 3);

    let fill =
        || on_third(r#"dd if=/dev/zero bs=4k count=16384 >>"$1/filler" 2>/dev/null || true"#);
    fill();
    for host in [1, 2] {
        eventually(CONVERGE, "explain names the full disk", || {
            let said = lab.skep(host, &["explain"]);
            let words = ["its disk is full", "would not survive"];
            let is_named = said.code == 1 && words.iter().all(|word| said.out.contains(word));
            is_named.then_some(()).ok_or(said.to_string())
        });
        lab.until_node(host, 3, "ManagerStatus", "Unreachable");
    }
    lab.skep(1, &["node", "demote", &lab.name(2)])
        .expect_refusal(1, &["quorum"]);

    // The store has reserved some space, so it takes a few writes to fail.
    let content = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&content, vec![b'x'; 400_000]).unwrap();
    let (path, mut count) = (content.path().to_str().unwrap(), 0);
    let is_stopped = || {
        let said = lab.skep(3, &["info"]).to_string();
        let is_stopped = said.contains("manager has stopped") && said.contains("No space left");
        is_stopped.then_some(()).ok_or(said)
    };
    eventually(CONVERGE, "the store fails", || {
        count += 1;
        lab.ok(1, &["config", "create", &format!("c{count}"), path]);
        is_stopped()
    });
    lab.run(&["kill-daemon", "3"]);
    // Closing the store may have released the space that it had reserved.
    fill();
    lab.run(&["start-daemon", "3"]);
    eventually(CONVERGE, "the node starts without its manager", is_stopped);
    lab.skep(3, &["swarm", "leave"])
        .expect_refusal(1, &["manager has stopped"]);
    lab.until_node(1, 3, "Status", "Ready");

    on_third(r#"rm "$1/filler""#);
    lab.until_manager(1, 3);
    assert_eq!(lab.until_containers(&[1, 2, 3], "web", 3), web);
    lab.run(&["kill-daemon", "2"]);
    lab.ok(3, &["config", "create", "after", path]);
}
