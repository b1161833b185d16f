//! Every field of a container spec, applied by a real engine and read back from it.

use super::*;
use bollard::models::HostConfig;
use skep_proto::v1::leader_message::Message as Down;
use skep_proto::v1::{
    AppArmor, Device, DnsConfig, LogDriver, LogLine, Privileges, Seccomp, Ulimit, app_armor,
    seccomp,
};

async fn host_config(host: &Host, name: &str) -> HostConfig {
    let docker = host.engine.docker().await;
    let inspected = docker.inspect_container(name, None).await.unwrap();
    inspected.host_config.unwrap()
}

fn words(words: &[&str]) -> Option<Vec<String>> {
    Some(words.iter().map(|word| (*word).to_owned()).collect())
}

/// Script that prints what the container sees of its own settings.
const LOOK: &str = "id; hostname; pwd; echo $NAME; cat /etc/hosts /etc/resolv.conf; \
     cat /proc/self/limits /proc/self/status /proc/self/mounts; \
     echo oom $(cat /proc/self/oom_score_adj); \
     echo msgmax $(cat /proc/sys/kernel/msgmax); \
     test -c /dev/gate && echo gate; echo x > /root-file || echo read-only; exec sleep 1000";

fn everything(bind: &std::path::Path) -> Assignment {
    let mut all = task("all", LOOK);
    let mount = |kind: MountType, source: &str, target: &str| Mount {
        r#type: kind.into(),
        source: source.into(),
        target: target.into(),
        ..Mount::default()
    };
    *container(&mut all) = ContainerSpec {
        env: vec!["NAME={{.Task.Name}}".into()],
        dir: "/tmp".into(),
        user: "7:8".into(),
        groups: vec!["9".into()],
        hostname: "here".into(),
        read_only: true,
        init: None,
        stop_signal: "SIGUSR1".into(),
        stop_grace_period_ns: Some(1_000_000_000),
        hosts: vec!["10.0.0.7 db".into()],
        dns: Some(DnsConfig {
            nameservers: vec!["10.0.0.2".into()],
            search: vec!["lan".into()],
            options: vec!["ndots:2".into()],
        }),
        mounts: vec![
            Mount {
                read_only: true,
                create_mountpoint: true,
                ..mount(
                    MountType::Bind,
                    &bind.join("made/{{.Task.Slot}}").to_string_lossy(),
                    "/bind",
                )
            },
            Mount {
                volume_no_copy: true,
                volume_labels: [("slot".to_owned(), "{{.Task.Slot}}".to_owned())].into(),
                ..mount(MountType::Volume, "data-{{.Task.Slot}}", "/volume")
            },
            Mount {
                tmpfs_size_bytes: 1 << 20,
                tmpfs_mode: 0o1777,
                ..mount(MountType::Tmpfs, "", "/small")
            },
            Mount {
                tmpfs_options: "exec,noatime".into(),
                ..mount(MountType::Tmpfs, "", "/worded")
            },
        ],
        cap_add: vec!["CAP_NET_ADMIN".into()],
        cap_drop: vec!["CAP_CHOWN".into()],
        sysctls: [("kernel.msgmax".to_owned(), "4096".to_owned())].into(),
        ulimits: vec![Ulimit {
            name: "nofile".into(),
            soft: 123,
            hard: 456,
        }],
        privileges: Some(Privileges {
            no_new_privileges: true,
            seccomp: Some(Seccomp {
                mode: seccomp::Mode::Custom.into(),
                profile: b"{\"defaultAction\":\"SCMP_ACT_ALLOW\"}".to_vec(),
            }),
            apparmor: Some(AppArmor {
                mode: app_armor::Mode::Disabled.into(),
            }),
            selinux: None,
        }),
        oom_score_adj: 321,
        shm_size_bytes: Some(1 << 20),
        devices: vec![Device {
            source: "/dev/null".into(),
            target: "/dev/gate".into(),
            permissions: "rw".into(),
        }],
        health: Some(HealthCheck {
            test: vec!["CMD".into(), "/bin/test".into(), "-d".into(), "/tmp".into()],
            interval_ns: 200_000_000,
            start_interval_ns: 100_000_000,
            ..HealthCheck::default()
        }),
        ..container(&mut all).clone()
    };
    let spec = all.spec.as_mut().unwrap();
    spec.resources = Some(ResourceRequirements {
        limits: Some(ResourceLimits {
            nano_cpus: 500_000_000,
            memory_bytes: 64 << 20,
            pids: 99,
            swap_bytes: Some(0),
            swappiness: None,
        }),
        reservations: None,
    });
    spec.log_driver = Some(LogDriver {
        name: "json-file".into(),
        options: [("max-size", "1m"), ("env", "NAME")]
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into(),
    });
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn container_matches_every_spec_field() {
    if !dockerd::is_possible() {
        return;
    }
    let host = Host::new().await;
    let worker = host.worker().await;
    let folder = tempfile::tempdir().unwrap();
    host.leader.put(everything(folder.path()));
    host.leader.until_state("all", TaskState::Running).await;

    // Engines before API 1.44 have no start interval of health checks. The status message
    // says so.
    let message = host.leader.status("all").message;
    let old = host.engine.docker().await.client_version().minor_version < 44;
    assert_eq!(
        message.contains("health-start-interval needs"),
        old,
        "{message}"
    );

    let made = host_config(&host, "web.1.all").await;
    assert_eq!(made.cap_add, words(&["CAP_NET_ADMIN"]));
    assert_eq!(made.cap_drop, words(&["CAP_CHOWN"]));
    assert_eq!(made.dns_search, words(&["lan"]));
    assert_eq!(made.group_add, words(&["9"]));
    assert_eq!(made.memory, Some(64 << 20));
    assert_eq!(
        (made.nano_cpus, made.pids_limit),
        (Some(500_000_000), Some(99))
    );
    assert_eq!(
        (made.shm_size, made.oom_score_adj),
        (Some(1 << 20), Some(321))
    );
    assert_eq!(made.readonly_rootfs, Some(true));
    let log = made.log_config.unwrap();
    assert_eq!(log.typ.as_deref(), Some("json-file"));
    assert_eq!(log.config.unwrap()["max-size"], "1m");
    let security = made.security_opt.unwrap().join("\n");
    for word in ["no-new-privileges", "SCMP_ACT_ALLOW", "apparmor=unconfined"] {
        assert!(security.contains(word), "{security}");
    }
    assert!(folder.path().join("made/1").is_dir(), "the source was made");
    let docker = host.engine.docker().await;
    let volume = docker.inspect_volume("data-1").await.unwrap();
    assert_eq!(volume.labels["slot"], "1");

    host.leader.send(Down::Logs(LogSubscription {
        id: "l1".into(),
        task_ids: vec!["all".into()],
        follow: true,
        stdout: true,
        stderr: true,
        details: true,
        ..LogSubscription::default()
    }));
    host.leader
        .until("the last line", |seen| {
            printed(&seen.lines).contains("read-only\n")
        })
        .await;
    let text = host.leader.seen(|seen| printed(&seen.lines));
    host.leader.seen(|seen| {
        let name = |line: &LogLine| line.details.get("NAME").cloned();
        let names: Vec<_> = seen.lines.iter().map(name).collect();
        assert!(
            names.iter().all(|n| n.as_deref() == Some("web.1.all")),
            "{names:?}"
        );
    });
    for line in [
        "uid=7 gid=8 groups=8,9",
        "here",
        "/tmp",
        "web.1.all",
        "10.0.0.7\tdb",
        "search lan",
        "ndots:2",
        "Max open files            123                  456",
        "NoNewPrivs:\t1",
        "oom 321",
        "msgmax 4096",
        "gate",
    ] {
        assert!(text.contains(line), "{line:?} is not in\n{text}");
    }
    let mounted = |target: &str| {
        text.lines()
            .find(|line| line.split(' ').nth(1) == Some(target))
            .unwrap_or_else(|| panic!("{target} is not mounted:\n{text}"))
            .to_owned()
    };
    assert!(mounted("/bind").contains(" ro,"));
    assert!(mounted("/small").contains("size=1024k"));
    assert!(mounted("/dev/shm").contains("size=1024k"));
    assert!(mounted("/worded").contains("noatime") && !mounted("/worded").contains("noexec"));
    worker.stop(Duration::from_secs(5)).await.unwrap();
}

fn printed(lines: &[skep_proto::v1::LogLine]) -> String {
    lines
        .iter()
        .map(|line| String::from_utf8_lossy(&line.data).into_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_settings_are_rejected_before_start() {
    if !dockerd::is_possible() {
        return;
    }
    let host = Host::new().await;
    let worker = host.worker().await;
    let old = host.engine.docker().await.client_version().minor_version < 44;
    let mut missing = task("missing", "exit 0");
    container(&mut missing).mounts = vec![Mount {
        r#type: MountType::Bind.into(),
        source: "/does/not/exist".into(),
        target: "/x".into(),
        ..Mount::default()
    }];
    host.leader.put(missing);
    host.leader
        .until_state("missing", TaskState::Rejected)
        .await;
    let error = host.leader.status("missing").error;
    assert_eq!(
        error,
        "bind source path does not exist: /does/not/exist on node host-a: create it there, or set \
         bind-create-src"
    );
    if old {
        let mut named = task("named", "exit 0");
        container(&mut named).devices = vec![Device {
            source: "vendor.com/gpu=0".into(),
            ..Device::default()
        }];
        host.leader.put(named);
        host.leader.until_state("named", TaskState::Rejected).await;
        let error = host.leader.status("named").error;
        assert!(
            error.contains("vendor.com/gpu=0 needs Docker Engine 25.0"),
            "{error}"
        );
    }
    let mut privileged = task("privileged", &format!("cat /proc/self/status; {SERVE}"));
    container(&mut privileged).privileged = true;
    host.leader.put(privileged);
    // Whether it also starts depends on this host's kernel.
    until("the privileged container is made", || async {
        let made = host.engine.containers().await;
        made.iter().any(|(name, _)| name == "web.1.privileged")
    })
    .await;
    assert_eq!(
        host_config(&host, "web.1.privileged").await.privileged,
        Some(true)
    );
    worker.stop(Duration::from_secs(5)).await.unwrap();
}
