//! Container settings of a service take effect inside its containers.

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Runs a shell command in the only container of `service` on host 1.
fn inside(lab: &Lab, service: &str, line: &str) -> String {
    let container = lab.until_containers(&[1], service, 1).remove(0);
    lab.docker(1, &["exec", &container.id, "sh", "-c", line])
}

#[test]
fn containers_match_spec_and_swarm_settings() {
    let Some(lab) = Lab::swarm(1, 1) else { return };
    a_container_is_as_its_spec_says(&lab);
    a_missing_source_is_told_with_its_node_and_the_swarms_log_driver_is_used(&lab);
}

fn a_container_is_as_its_spec_says(lab: &Lab) {
    let profile = lab.data(1).join("seccomp.json");
    std::fs::write(&profile, "{\"defaultAction\": \"SCMP_ACT_ALLOW\"}").unwrap();
    let seccomp = format!("seccomp={}", profile.display());
    lab.create(
        "all",
        1,
        &[
            "--user",
            "7:8",
            "--group",
            "9",
            "--hostname",
            "{{.Service.Name}}-{{.Task.Slot}}",
            "--domainname",
            "example.com",
            "--workdir",
            "/tmp",
            "--env",
            "GREETING=hello",
            "--read-only",
            "--mount",
            "type=tmpfs,target=/small,tmpfs-size=1m,tmpfs-mode=1777",
            "--mount",
            "type=tmpfs,target=/worded,tmpfs-options=exec,tmpfs-options=noatime",
            "--mount",
            "type=volume,source=data-{{.Task.Slot}},target=/volume,volume-label=slot={{.Task.Slot}}",
            "--mount",
            "type=bind,source=/tmp,target=/bind,ro,bind-propagation=private",
            "--ulimit",
            "nofile=123:456",
            "--sysctl",
            "kernel.msgmax=4096",
            "--cap-drop",
            "ALL",
            "--cap-add",
            "NET_ADMIN",
            "--shm-size",
            "1m",
            "--dns",
            "10.0.0.2",
            "--dns-search",
            "lan",
            "--dns-option",
            "ndots:2",
            "--host",
            "db:10.0.0.7",
            "--limit-pids",
            "99",
            "--limit-memory",
            "64m",
            "--memory-swap",
            "0",
            "--oom-score-adj",
            "321",
            "--security-opt",
            "no-new-privileges",
            "--security-opt",
            &seccomp,
            "--stop-signal",
            "SIGTERM",
            "--container-label",
            "team=red",
        ],
    );
    let see = |line: &str| inside(lab, "all", line);
    assert_eq!(see("id").trim(), "uid=7 gid=8 groups=8,9");
    assert_eq!(see("hostname").trim(), "all-1");
    assert_eq!(see("cat /proc/sys/kernel/domainname").trim(), "example.com");
    assert_eq!(see("pwd; echo $GREETING").trim(), "/tmp\nhello");
    assert!(see("echo x 2>&1 > /x || true; test -e /x || echo no").contains("no"));
    let mounts = see("cat /proc/self/mounts");
    let mounted = |target: &str| {
        mounts
            .lines()
            .find(|line| line.split(' ').nth(1) == Some(target))
            .unwrap_or_else(|| panic!("{target} is not mounted:\n{mounts}"))
    };
    assert!(mounted("/small").contains("size=1024k"));
    assert!(mounted("/worded").contains("noatime") && !mounted("/worded").contains("noexec"));
    assert!(mounted("/bind").contains(" ro,"));
    assert!(mounted("/dev/shm").contains("size=1024k"));
    mounted("/volume");
    let label = [
        "volume",
        "inspect",
        "--format",
        "{{.Labels.slot}}",
        "data-1",
    ];
    assert_eq!(lab.docker(1, &label).trim(), "1");
    // Limits of the container's main process. Those of an exec'd process differ now and then,
    // because runc sets them while Go's runtime raises them.
    let limits = see("cat /proc/1/limits");
    assert!(limits.contains("123                  456"), "{limits}");
    assert_eq!(see("cat /proc/sys/kernel/msgmax").trim(), "4096");
    let status = see("cat /proc/1/status");
    // Capability bounding set with NET_ADMIN only (bit 12).
    assert!(status.contains("CapBnd:\t0000000000001000"), "{status}");
    assert!(status.contains("NoNewPrivs:\t1"), "{status}");
    let names = see("cat /etc/resolv.conf /etc/hosts");
    for words in ["10.0.0.2", "search lan", "ndots:2", "10.0.0.7\tdb"] {
        assert!(names.contains(words), "{words}: {names}");
    }
    assert_eq!(see("cat /proc/1/oom_score_adj").trim(), "321");
    let container = lab.until_containers(&[1], "all", 1).remove(0);
    let format = "{{.HostConfig.PidsLimit}} {{.HostConfig.Memory}} {{.HostConfig.MemorySwap}} \
                  {{.Config.Labels.team}} {{.Config.StopSignal}}";
    let made = lab.docker(1, &["inspect", "--format", format, &container.id]);
    assert_eq!(made.trim(), "99 67108864 67108864 red SIGTERM");

    // `inspect --pretty` shows the settings as they were given.
    let pretty = lab.ok(1, &["service", "inspect", "--pretty", "all"]);
    for words in [
        "Domainname:\texample.com",
        "Groups:\t9",
        "Read Only:\ttrue",
        "Seccomp:\tcustom",
        "Shm Size:\t1MiB",
    ] {
        assert!(pretty.contains(words), "{words}: {pretty}");
    }
    // Adding a capability again is idempotent; a removed setting is gone.
    lab.ok(1, &["service", "update", "--cap-add", "NET_ADMIN", "all"]);
    assert_eq!(lab.until_containers(&[1], "all", 1)[0].id, container.id);
    lab.ok(
        1,
        &[
            "service",
            "update",
            "--mount-rm",
            "/small",
            "--host-rm",
            "db",
            "--ulimit-rm",
            "nofile",
            "all",
        ],
    );
    assert!(!see("cat /proc/self/mounts /etc/hosts").contains("/small"));
    assert!(!see("cat /etc/hosts").contains("10.0.0.7"));
}

fn a_missing_source_is_told_with_its_node_and_the_swarms_log_driver_is_used(lab: &Lab) {
    lab.ok(
        1,
        &[
            "service",
            "create",
            "--detach",
            "--name",
            "missing",
            "--restart-condition",
            "none",
            "--mount",
            "type=bind,source=/not/there,target=/x",
            IMAGE,
        ],
    );
    let node = lab.name(1);
    eventually(CONVERGE, "the task is rejected", || {
        let said = lab.ok(1, &["service", "ps", "--no-trunc", "missing"]);
        if said.contains("bind source path does not exist: /not/there") && said.contains(&node) {
            Ok(())
        } else {
            Err(said)
        }
    });
    lab.ok(1, &["service", "rm", "missing"]);
    lab.create("rotated", 1, &[]);
    let container = lab.until_containers(&[1], "rotated", 1).remove(0);
    let format = "{{.HostConfig.LogConfig.Config}}";
    let made = lab.docker(1, &["inspect", "--format", format, &container.id]);
    assert_eq!(made.trim(), "map[max-file:5 max-size:20m]");
    let set = [
        "swarm",
        "update",
        "--log-driver",
        "json-file",
        "--log-opt",
        "max-size=1m",
    ];
    lab.ok(1, &set);
    lab.create("logged", 1, &[]);
    let container = lab.until_containers(&[1], "logged", 1).remove(0);
    let format =
        "{{.HostConfig.LogConfig.Type}} {{index .HostConfig.LogConfig.Config \"max-size\"}}";
    let made = lab.docker(1, &["inspect", "--format", format, &container.id]);
    assert_eq!(made.trim(), "json-file 1m");
}
