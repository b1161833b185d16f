//! Tests the rules for containers: fields, health check, mounts and ports.

use super::*;

#[test]
fn a_service_has_a_name_an_image_and_a_bounded_size() {
    for name in ["", "-a", "a-", "a.b", "a b", &"a".repeat(64), "ä"] {
        refused(spec(name), "name");
    }
    for name in ["a", "0", "a_b-c", &"a".repeat(63)] {
        assert_eq!(validate(&spec(name)), Ok(vec![]), "{name}");
    }
    refused(
        ServiceSpec {
            task: None,
            ..spec("web")
        },
        "task",
    );
    refused(task(|t| t.container = None), "task.container");
    refused(container(|c| c.image.clear()), "task.container.image");
    refused(
        container(|c| c.image = "A B".to_owned()),
        "task.container.image",
    );
    refused(container(|c| c.args = vec!["x".repeat(200 << 10); 6]), "");
    let mode = Some(Mode::Replicated(Replicated {
        replicas: REPLICAS_MAX + 1,
    }));
    refused(
        ServiceSpec {
            mode,
            ..spec("web")
        },
        "replicated.replicas",
    );
    refused(
        ServiceSpec {
            labels: [("a=b".to_owned(), String::new())].into(),
            ..spec("web")
        },
        "labels[\"a=b\"]",
    );
}

#[test]
fn container_errors_name_the_field_path() {
    refused(
        container(|c| c.args = strings(&["a", "b\0"])),
        "task.container.args[1]",
    );
    refused(
        container(|c| c.command = strings(&["\0"])),
        "task.container.command[0]",
    );
    refused(
        container(|c| c.env = strings(&["A=1", "=x"])),
        "task.container.env[1]",
    );
    refused(
        container(|c| c.env = strings(&["A={{.Nope}}"])),
        "task.container.env[0]",
    );
    refused(
        container(|c| c.dir = "work".to_owned()),
        "task.container.dir",
    );
    refused(
        container(|c| c.user = "\0".to_owned()),
        "task.container.user",
    );
    for user in ["a b", ":0", "0:", "0:0:0"] {
        refused(
            container(|c| c.user = user.to_owned()),
            "task.container.user",
        );
    }
    refused(
        container(|c| c.groups = strings(&["a b"])),
        "task.container.groups[0]",
    );
    for name in ["-a", "a b", "a..b", &"a".repeat(65), "{{.Host}}"] {
        refused(
            container(|c| c.hostname = name.to_owned()),
            "task.container.hostname",
        );
    }
    for signal in ["SIGNOPE", "0", "65", "-1", "RTMIN-1", "RTMIN+99"] {
        refused(
            container(|c| c.stop_signal = signal.to_owned()),
            "task.container.stop_signal",
        );
    }
    for value in [-1, i64::MAX] {
        refused(
            container(|c| c.stop_grace_period_ns = Some(value)),
            "task.container.stop_grace_period_ns",
        );
    }
    for line in ["db", "10.0.0.256 db", "10.0.0.1", "10.0.0.1 a\nb"] {
        refused(
            container(|c| c.hosts = strings(&[line])),
            "task.container.hosts[0]",
        );
    }
    let dns = |dns: DnsConfig| container(|c| c.dns = Some(dns));
    refused(
        dns(DnsConfig {
            nameservers: strings(&["1.1.1.1", "x"]),
            ..DnsConfig::default()
        }),
        "task.container.dns.nameservers[1]",
    );
    refused(
        dns(DnsConfig {
            search: strings(&[""]),
            ..DnsConfig::default()
        }),
        "task.container.dns.search[0]",
    );
    refused(
        container(|c| c.cap_add = strings(&["NET-ADMIN"])),
        "task.container.cap_add[0]",
    );
    refused(
        container(|c| {
            c.cap_add = strings(&["NET_ADMIN"]);
            c.cap_drop = strings(&["cap_net_admin"]);
        }),
        "task.container.cap_drop[0]",
    );
    refused(
        container(|c| c.ulimits = vec![ulimit("files", 1, 1)]),
        "task.container.ulimits[0].name",
    );
    refused(
        container(|c| c.ulimits = vec![ulimit("nofile", -2, 1)]),
        "task.container.ulimits[0].soft",
    );
    refused(
        container(|c| c.ulimits = vec![ulimit("nofile", 1, -2)]),
        "task.container.ulimits[0].hard",
    );
    refused(
        container(|c| c.ulimits = vec![ulimit("nofile", 2, 1)]),
        "task.container.ulimits[0].soft",
    );
    refused(
        container(|c| c.ulimits = vec![ulimit("nofile", 1, 1), ulimit("nofile", 2, 2)]),
        "task.container.ulimits[1]",
    );
    for auth in ["%%", "bm90IGpzb24=", "W10="] {
        refused(
            container(|c| c.registry_auth = auth.to_owned()),
            "task.container.registry_auth",
        );
    }
    assert!(
        validate(&container(|c| {
            c.registry_auth = "eyJ1c2VybmFtZSI6ImEifQ".to_owned();
            c.stop_signal = "sigrtmin+3".to_owned();
            c.hostname = "{{.Node.Hostname}}-{{.Task.Slot}}".to_owned();
            c.hosts = strings(&["10.0.0.1 db db.local", "::1 six", "host-gateway host"]);
            c.ulimits = vec![ulimit("nofile", 1, -1), ulimit("core", -1, -1)];
        }))
        .is_ok()
    );
}

#[test]
fn health_check_needs_known_kind_and_valid_durations() {
    refused(health(&["PING"], 0, 0), "task.container.health.test[0]");
    refused(health(&["NONE", "x"], 0, 0), "task.container.health.test");
    refused(health(&["CMD"], 0, 0), "task.container.health.test");
    refused(
        health(&["CMD-SHELL", "a", "b"], 0, 0),
        "task.container.health.test",
    );
    refused(
        health(&["NONE"], 999_999, 0),
        "task.container.health.interval_ns",
    );
    refused(
        health(&["NONE"], -1, 0),
        "task.container.health.interval_ns",
    );
    refused(health(&["NONE"], 0, -1), "task.container.health.retries");
    let error = validate(&health(&["NONE"], 0, 1 << 31)).unwrap_err();
    assert_eq!(
        error.message,
        "must be between 0 and 2147483647, got 2147483648"
    );
    assert!(validate(&health(&["CMD-SHELL", "true"], 1_000_000, 3)).is_ok());
    for wrong in [
        &["HTTP"][..],
        &["HTTP", "80"],
        &["HTTP", "web", "/"],
        &["HTTP", "80", "health"],
        &["HTTP", "80", "/a b"],
        &["TCP", "0"],
        &["TCP", "80", "/"],
    ] {
        refused(health(wrong, 0, 0), "task.container.health.test");
    }
    assert!(validate(&health(&["HTTP", "80", "/health?full=1"], 0, 0)).is_ok());
    assert!(validate(&health(&["TCP", "65535"], 0, 0)).is_ok());
    assert!(validate(&health(&[], 0, 0)).is_ok());
}

#[test]
fn mounts_need_one_valid_source_per_target() {
    refused(
        mounts(vec![mount(9, "/a", "/b")]),
        "task.container.mounts[0].type",
    );
    refused(
        mounts(vec![mount(0, "a", "/b")]),
        "task.container.mounts[0].source",
    );
    refused(
        mounts(vec![mount(0, "/a", "b")]),
        "task.container.mounts[0].target",
    );
    refused(
        mounts(vec![mount(0, "/a", "/b/../c")]),
        "task.container.mounts[0].target",
    );
    refused(
        mounts(vec![mount(0, "/a", "//.")]),
        "task.container.mounts[0].target",
    );
    refused(
        mounts(vec![mount(1, "/a", "/b")]),
        "task.container.mounts[0].source",
    );
    refused(
        mounts(vec![mount(1, "a", "/b")]),
        "task.container.mounts[0].source",
    );
    refused(
        mounts(vec![mount(2, "x", "/b")]),
        "task.container.mounts[0].source",
    );
    refused(
        mounts(vec![mount(1, "{{.Oops}}", "/b")]),
        "task.container.mounts[0].source",
    );
    let tmpfs = |size, mode| Mount {
        tmpfs_size_bytes: size,
        tmpfs_mode: mode,
        ..mount(2, "", "/b")
    };
    refused(
        mounts(vec![tmpfs(-1, 0)]),
        "task.container.mounts[0].tmpfs_size_bytes",
    );
    refused(
        mounts(vec![tmpfs(0, 0o10000)]),
        "task.container.mounts[0].tmpfs_mode",
    );
    let bind = Mount {
        tmpfs_mode: 0o700,
        ..mount(0, "/a", "/b")
    };
    refused(mounts(vec![bind]), "task.container.mounts[0].tmpfs_mode");
    let twice = mounts(vec![
        mount(0, "/a", "/b"),
        mount(2, "", "/c"),
        mount(1, "vol", "/b/"),
    ]);
    let error = validate(&twice).unwrap_err();
    assert_eq!(error.field, "task.container.mounts[2].target");
    assert!(
        error.message.contains("task.container.mounts[0].target"),
        "{error}"
    );
    assert!(
        validate(&mounts(vec![
            tmpfs(1, 0o1777),
            mount(1, "", "/x"),
            mount(1, "v-{{.Task.Slot}}", "/y")
        ]))
        .is_ok()
    );
}

type Edit<'a> = &'a dyn Fn(&mut Mount);

#[test]
fn each_kind_of_mount_has_options_of_its_own() {
    let at = |name: &str| format!("task.container.mounts[0].{name}");
    let bind = || mount(0, "/a", "/b");
    let volume = || mount(1, "vol", "/b");
    let tmpfs = || mount(2, "", "/b");
    let one = |mount: Mount, edit: &dyn Fn(&mut Mount)| {
        let mut mount = mount;
        edit(&mut mount);
        mounts(vec![mount])
    };
    let of_another_kind: &[(Mount, Edit<'_>, &str)] = &[
        (
            volume(),
            &|m| m.propagation = "shared".into(),
            "propagation",
        ),
        (tmpfs(), &|m| m.non_recursive = true, "non_recursive"),
        (
            volume(),
            &|m| m.create_mountpoint = true,
            "create_mountpoint",
        ),
        (bind(), &|m| m.volume_no_copy = true, "volume_no_copy"),
        (
            tmpfs(),
            &|m| m.volume_subpath = "a".into(),
            "volume_subpath",
        ),
        (
            bind(),
            &|m| m.volume_driver = "local".into(),
            "volume_driver",
        ),
        (volume(), &|m| m.tmpfs_size_bytes = 1, "tmpfs_size_bytes"),
        (
            bind(),
            &|m| m.tmpfs_options = "exec".into(),
            "tmpfs_options",
        ),
    ];
    let out_of_range: &[(Mount, Edit<'_>, &str)] = &[
        (bind(), &|m| m.propagation = "wide".into(), "propagation"),
        (
            bind(),
            &|m| m.consistency = "eventual".into(),
            "consistency",
        ),
        (
            bind(),
            &|m| m.read_only_non_recursive = true,
            "read_only_non_recursive",
        ),
        (
            bind(),
            &|m| {
                m.read_only = true;
                m.read_only_force_recursive = true;
                m.propagation = "shared".into();
            },
            "read_only_force_recursive",
        ),
        (
            bind(),
            &|m| {
                m.read_only = true;
                m.non_recursive = true;
                m.read_only_force_recursive = true;
            },
            "read_only_force_recursive",
        ),
        (
            volume(),
            &|m| m.volume_subpath = "/a".into(),
            "volume_subpath",
        ),
        (
            volume(),
            &|m| m.volume_subpath = "a/../..".into(),
            "volume_subpath",
        ),
        (
            volume(),
            &|m| {
                m.source.clear();
                m.volume_subpath = "a".into();
            },
            "volume_subpath",
        ),
        (
            volume(),
            &|m| m.volume_driver = "a b".into(),
            "volume_driver",
        ),
        (
            volume(),
            &|m| m.volume_options = [("o".to_owned(), "{{.Nope}}".to_owned())].into(),
            "volume_options[\"o\"]",
        ),
        (
            tmpfs(),
            &|m| m.tmpfs_size_bytes = i64::MAX,
            "tmpfs_size_bytes",
        ),
        (
            tmpfs(),
            &|m| m.tmpfs_options = "exec,fast".into(),
            "tmpfs_options",
        ),
        (
            tmpfs(),
            &|m| m.tmpfs_options = "uid=me".into(),
            "tmpfs_options",
        ),
    ];
    for (mount, edit, field) in of_another_kind.iter().chain(out_of_range) {
        refused(one(mount.clone(), edit), &at(field));
    }
    let sound = mounts(vec![
        Mount {
            read_only: true,
            read_only_force_recursive: true,
            propagation: "rprivate".into(),
            create_mountpoint: true,
            ..mount(0, "/a", "/1")
        },
        Mount {
            volume_subpath: "a/b".into(),
            volume_driver: "local".into(),
            volume_options: [("device".to_owned(), "/{{.Task.Slot}}".to_owned())].into(),
            ..mount(1, "vol", "/2")
        },
        Mount {
            tmpfs_options: "exec,uid=7".into(),
            ..mount(2, "", "/3")
        },
    ]);
    assert_eq!(validate(&sound), Ok(vec![]));
}

#[test]
fn conflicting_shm_sizes_are_rejected() {
    for size in [-1, i64::MAX] {
        refused(
            container(|c| c.shm_size_bytes = Some(size)),
            "task.container.shm_size_bytes",
        );
    }
    let twice = validate(&container(|c| {
        c.shm_size_bytes = Some(1 << 20);
        c.mounts = vec![mount(2, "", "/dev/shm/")];
    }))
    .unwrap_err();
    assert_eq!(twice.field, "task.container.shm_size_bytes");
    assert!(
        twice.message.contains("task.container.mounts[0].target"),
        "{twice}"
    );
}

#[test]
fn ports_are_in_range_and_published_once() {
    refused(ports(&[(0, 80, 1)]), "endpoint.ports[0].target_port");
    refused(ports(&[(65_536, 80, 1)]), "endpoint.ports[0].target_port");
    refused(
        ports(&[(80, 65_536, 1)]),
        "endpoint.ports[0].published_port",
    );
    refused(ports(&[(80, 80, 5)]), "endpoint.ports[0].mode");
    let twice = validate(&ports(&[
        (80, 8080, 1),
        (81, 0, 1),
        (82, 0, 1),
        (83, 8080, 1),
    ]))
    .unwrap_err();
    assert_eq!(twice.field, "endpoint.ports[3].published_port");
    assert!(
        twice.message.contains("endpoint.ports[0].published_port"),
        "{twice}"
    );
    // As many as there are numbers to choose from.
    let mut unnumbered = ports(&[(80, 0, 0); 2_768]);
    assert_eq!(validate(&unnumbered), Ok(vec![]));
    let all = &mut unnumbered.endpoint.as_mut().unwrap().ports;
    all.push(all[0].clone());
    refused(unnumbered.clone(), "endpoint.ports");
    let all = &mut unnumbered.endpoint.as_mut().unwrap().ports;
    all[0].protocol = skep_proto::v1::PortProtocol::Udp.into();
    assert_eq!(validate(&unnumbered), Ok(vec![]));
    let mut everywhere = ports(&[(80, 8080, 0)]);
    assert_eq!(validate(&everywhere), Ok(vec![]));
    let endpoint = everywhere.endpoint.as_mut().unwrap();
    endpoint.mode = skep_proto::v1::EndpointMode::Dnsrr.into();
    let error = validate(&everywhere).unwrap_err();
    assert!(error.message.contains("can't be used with dnsrr mode"));
    assert!(error.hint.contains("mode=host,target=80,published=8080"));
    let bound_in = |mode: i32, bind: &str| {
        let mut spec = ports(&[(80, 8080, mode)]);
        spec.endpoint.as_mut().unwrap().ports[0].bind = bind.into();
        validate(&spec).map_err(|e| e.field)
    };
    let bound = |bind: &str| bound_in(0, bind);
    for sound in [
        "10.0.0.1",
        "10.0.0.0/8",
        "eth0",
        "br-lan.100",
        "2001:db8::1",
        "2001:db8::/32",
    ] {
        assert_eq!(bound(sound), Ok(vec![]), "{sound}");
    }
    assert_eq!(bound_in(1, "10.0.0.1"), Ok(vec![]));
    for of_one_address in ["10.0.0.0/8", "eth0"] {
        assert!(
            bound_in(1, of_one_address).is_err(),
            "an engine would open it on all"
        );
    }
    for wrong in [
        "fe80::1",
        "10.0.0.0/99",
        "2001:db8::/199",
        "2001:db8::1/32",
        "::",
        "10.0.0.1/8",
        "10.0.0",
        "0.0.0.0",
        "0.0.0.0/0",
        "eth*",
        "eth0 }; flush ruleset",
        "a-very-long-interface",
    ] {
        assert_eq!(
            bound(wrong),
            Err("endpoint.ports[0].bind".into()),
            "{wrong}"
        );
    }
}
