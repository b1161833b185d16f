use skep_proto::v1::{
    AppArmor, Device, DnsConfig, LogDriver, Mount as MountSpec, MountType, PortConfig, Privileges,
    ResourceRequirements, SeLinuxContext, Seccomp, TaskSpec, Ulimit, app_armor, seccomp,
};

use super::*;

fn assignment(container: ContainerSpec) -> Assignment {
    Assignment {
        task_id: "t1".into(),
        generation: 7,
        service_id: "s1".into(),
        service_name: "web".into(),
        slot: 2,
        node_id: "n1".into(),
        spec: Some(TaskSpec {
            container: Some(container),
            ..TaskSpec::default()
        }),
        ..Assignment::default()
    }
}

fn request(assignment: &Assignment, api: (usize, usize)) -> Result<CreateContainerRequest> {
    let owner = ContainerOwner {
        cluster_id: "c1".into(),
        node_id: "n1".into(),
        hostname: "host-a".into(),
    };
    let engine = TargetEngine {
        api,
        hostname: "host-a",
    };
    build_create_request(assignment, &owner, engine)
}

fn body(assignment: &Assignment) -> Result<ContainerCreateBody> {
    request(assignment, (1, 45)).map(|request| request.body)
}

fn mounted(api: (usize, usize), mount: MountSpec) -> Result<HostConfig> {
    let made = request(
        &assignment(ContainerSpec {
            mounts: vec![mount],
            ..ContainerSpec::default()
        }),
        api,
    )?;
    Ok(made.body.host_config.unwrap())
}

fn words(items: &[&str]) -> Vec<String> {
    items.iter().map(|s| (*s).to_owned()).collect()
}

#[test]
fn skep_labels_override_spec_labels() {
    let labels = body(&assignment(ContainerSpec {
        image: "i".into(),
        labels: [
            ("team".to_owned(), "red".to_owned()),
            (LABEL_TASK.to_owned(), "forged".to_owned()),
        ]
        .into(),
        ..ContainerSpec::default()
    }))
    .unwrap()
    .labels
    .unwrap();
    for (key, value) in [
        ("com.docker.swarm.task", ""),
        ("com.docker.swarm.task.id", "t1"),
        ("com.docker.swarm.task.name", "web.2.t1"),
        ("com.docker.swarm.node.id", "n1"),
        ("com.docker.swarm.service.id", "s1"),
        ("com.docker.swarm.service.name", "web"),
        ("io.skep.cluster", "c1"),
        ("io.skep.generation", "7"),
        ("team", "red"),
    ] {
        assert_eq!(labels.get(key).map(String::as_str), Some(value), "{key}");
    }
}

#[test]
fn every_field_of_a_container_reaches_the_engine() {
    let mut task = assignment(ContainerSpec {
        image: "nginx:1.27".into(),
        command: words(&["/entry"]),
        args: words(&["-g", "x"]),
        env: words(&["HOST={{.Node.Hostname}}", "BARE", "A=b=c"]),
        dir: "/srv".into(),
        user: "1000".into(),
        groups: words(&["audio"]),
        hostname: "{{.Service.Name}}-{{.Task.Slot}}".into(),
        tty: true,
        open_stdin: true,
        labels: [(INPUT_ONCE_LABEL.to_owned(), "true".to_owned())].into(),
        read_only: true,
        init: Some(true),
        stop_signal: "SIGINT".into(),
        stop_grace_period_ns: Some(1_500_000_000),
        health: Some(HealthCheck {
            test: words(&["CMD", "true"]),
            interval_ns: 5,
            timeout_ns: 7,
            start_period_ns: 9,
            retries: 3,
            ..HealthCheck::default()
        }),
        hosts: words(&["10.0.0.1 db other"]),
        dns: Some(DnsConfig {
            nameservers: words(&["9.9.9.9"]),
            search: words(&["lan"]),
            options: words(&["ndots:2"]),
        }),
        cap_add: words(&["NET_ADMIN"]),
        cap_drop: words(&["MKNOD"]),
        sysctls: [("net.core.somaxconn".to_owned(), "1024".to_owned())].into(),
        ulimits: vec![Ulimit {
            name: "nofile".into(),
            soft: 10,
            hard: 20,
        }],
        ..ContainerSpec::default()
    });
    let spec = task.spec.as_mut().unwrap();
    spec.resources = Some(ResourceRequirements {
        limits: Some(ResourceLimits {
            nano_cpus: 500_000_000,
            memory_bytes: 64 << 20,
            pids: 99,
            ..ResourceLimits::default()
        }),
        reservations: None,
    });
    spec.log_driver = Some(LogDriver {
        name: "json-file".into(),
        options: [("max-size".to_owned(), "1m".to_owned())].into(),
    });
    let made = body(&task).unwrap();
    assert_eq!(made.entrypoint, Some(words(&["/entry"])));
    assert_eq!(made.cmd, Some(words(&["-g", "x"])));
    assert_eq!(made.env, Some(words(&["HOST=host-a", "BARE", "A=b=c"])));
    assert_eq!(made.working_dir.as_deref(), Some("/srv"));
    assert_eq!(made.user.as_deref(), Some("1000"));
    assert_eq!(made.hostname.as_deref(), Some("web-2"));
    assert_eq!((made.tty, made.open_stdin), (Some(true), Some(true)));
    assert_eq!(made.stdin_once, Some(true));
    assert_eq!(made.stop_signal.as_deref(), Some("SIGINT"));
    assert_eq!(made.stop_timeout, Some(2), "a grace is rounded up");
    let health = made.healthcheck.unwrap();
    assert_eq!((health.interval, health.retries), (Some(5), Some(3)));
    assert_eq!((health.timeout, health.start_period), (Some(7), Some(9)));
    let host = made.host_config.unwrap();
    assert_eq!(host.extra_hosts, Some(words(&["db:10.0.0.1"])));
    assert_eq!(host.dns, Some(words(&["9.9.9.9"])));
    assert_eq!(host.dns_search, Some(words(&["lan"])));
    assert_eq!(host.dns_options, Some(words(&["ndots:2"])));
    assert_eq!(host.group_add, Some(words(&["audio"])));
    assert_eq!(host.cap_add, Some(words(&["NET_ADMIN"])));
    assert_eq!(host.cap_drop, Some(words(&["MKNOD"])));
    assert_eq!(host.memory, Some(64 << 20));
    assert_eq!(host.nano_cpus, Some(500_000_000));
    assert_eq!(host.pids_limit, Some(99));
    assert_eq!(host.init, Some(true));
    assert_eq!(host.readonly_rootfs, Some(true));
    assert_eq!(host.ulimits.unwrap().len(), 1);
    assert_eq!(host.sysctls.unwrap().len(), 1);
    assert_eq!(host.log_config.unwrap().typ.as_deref(), Some("json-file"));
    assert!(host.restart_policy.is_none(), "restarting is the swarm's");
}

#[test]
fn invalid_mount_has_a_clear_rejection() {
    let bad = [
        (
            MountType::Bind,
            "rel",
            "/x",
            "bind mount source, must be an absolute path: rel",
        ),
        (
            MountType::Bind,
            "/a",
            "x",
            "mount target, must be an absolute path: x",
        ),
        (
            MountType::Volume,
            "/a",
            "/x",
            "must not be an absolute path: /a",
        ),
        (MountType::Tmpfs, "a", "/x", "source must be empty: a"),
    ];
    for (kind, source, target, words) in bad {
        let error = body(&assignment(ContainerSpec {
            mounts: vec![MountSpec {
                r#type: kind.into(),
                source: source.into(),
                target: target.into(),
                ..MountSpec::default()
            }],
            ..ContainerSpec::default()
        }))
        .unwrap_err()
        .to_string();
        assert!(
            error.contains(words) && error.contains("mounts[0]"),
            "{error}"
        );
    }
}

#[test]
fn only_host_mode_ports_are_bound() {
    let port = |mode: PortMode, published| PortConfig {
        target_port: 80,
        published_port: published,
        mode: mode.into(),
        ..PortConfig::default()
    };
    let mut task = assignment(ContainerSpec::default());
    task.endpoint = Some(EndpointSpec {
        ports: vec![
            port(PortMode::Ingress, 8080),
            port(PortMode::Host, 8081),
            port(PortMode::Host, 0),
        ],
        ..EndpointSpec::default()
    });
    let made = body(&task).unwrap();
    assert_eq!(made.exposed_ports, Some(words(&["80/tcp"])));
    let bindings = made.host_config.unwrap().port_bindings.unwrap();
    let bound = bindings["80/tcp"].as_ref().unwrap();
    let ports: Vec<_> = bound.iter().map(|b| b.host_port.clone().unwrap()).collect();
    assert_eq!(ports, ["8081", ""]);
}

#[test]
fn security_options_reach_the_engine() {
    let made = body(&assignment(ContainerSpec {
        privileges: Some(Privileges {
            no_new_privileges: true,
            seccomp: Some(Seccomp {
                mode: seccomp::Mode::Custom.into(),
                profile: b"{\"defaultAction\":\"SCMP_ACT_ALLOW\"}".to_vec(),
            }),
            apparmor: Some(AppArmor {
                mode: app_armor::Mode::Disabled.into(),
            }),
            selinux: Some(SeLinuxContext {
                level: "s0:c1,c2".into(),
                r#type: "svirt_t".into(),
                ..SeLinuxContext::default()
            }),
        }),
        privileged: true,
        domainname: "example.com".into(),
        oom_score_adj: -500,
        shm_size_bytes: Some(128 << 20),
        devices: vec![Device {
            source: "/dev/fuse".into(),
            permissions: "rw".into(),
            ..Device::default()
        }],
        ..ContainerSpec::default()
    }))
    .unwrap();
    assert_eq!(made.domainname.as_deref(), Some("example.com"));
    let host = made.host_config.unwrap();
    assert_eq!(
        host.security_opt,
        Some(words(&[
            "no-new-privileges=true",
            "seccomp={\"defaultAction\":\"SCMP_ACT_ALLOW\"}",
            "apparmor=unconfined",
            "label=type:svirt_t",
            "label=level:s0:c1,c2",
        ]))
    );
    assert_eq!(host.privileged, Some(true));
    assert_eq!(host.oom_score_adj, Some(-500));
    assert_eq!(host.shm_size, Some(128 << 20));
    let device = host.devices.unwrap().remove(0);
    assert_eq!(device.path_in_container.as_deref(), Some("/dev/fuse"));
    assert_eq!(device.cgroup_permissions.as_deref(), Some("rw"));
}

#[test]
fn swap_is_counted_with_the_memory() {
    let limits = |swap_bytes| ResourceLimits {
        memory_bytes: 64 << 20,
        swap_bytes,
        swappiness: Some(10),
        ..ResourceLimits::default()
    };
    for (swap, both) in [
        (None, None),
        (Some(0), Some(64 << 20)),
        (Some(32 << 20), Some(96 << 20)),
        (Some(-1), Some(-1)),
    ] {
        let host = host_config(&ContainerSpec::default(), Some(&limits(swap))).unwrap();
        assert_eq!(host.memory_swap, both);
        assert_eq!(host.memory_swappiness, Some(10));
    }
}

#[test]
fn cdi_device_name_is_passed_to_the_engine() {
    let task = assignment(ContainerSpec {
        devices: vec![Device {
            source: "vendor.com/net=eth1".into(),
            ..Device::default()
        }],
        ..ContainerSpec::default()
    });
    let error = request(&task, (1, 41)).unwrap_err().to_string();
    assert!(
        error.contains("vendor.com/net=eth1 needs Docker Engine 25.0")
            && error.contains("host-a supports API 1.41"),
        "{error}"
    );
    let host = body(&task).unwrap().host_config.unwrap();
    let asked = host.device_requests.unwrap().remove(0);
    assert_eq!(asked.driver.as_deref(), Some("cdi"));
    assert_eq!(asked.device_ids, Some(words(&["vendor.com/net=eth1"])));
}

#[test]
fn external_health_check_replaces_the_image_check() {
    let of = |test: &[&str]| {
        let task = assignment(ContainerSpec {
            health: Some(HealthCheck {
                test: words(test),
                ..HealthCheck::default()
            }),
            ..ContainerSpec::default()
        });
        let body = body(&task).unwrap();
        let label = body.labels.unwrap().remove("io.skep.health");
        (body.healthcheck.unwrap().test.unwrap(), label.is_some())
    };
    assert_eq!(of(&["HTTP", "80", "/"]), (words(&["NONE"]), true));
    assert_eq!(of(&["CMD", "true"]), (words(&["CMD", "true"]), false));
}

#[test]
fn unsupported_start_interval_is_noted() {
    let task = assignment(ContainerSpec {
        health: Some(HealthCheck {
            start_interval_ns: 7,
            ..HealthCheck::default()
        }),
        ..ContainerSpec::default()
    });
    let interval = |request: &CreateContainerRequest| {
        request.body.healthcheck.as_ref().unwrap().start_interval
    };
    let new = request(&task, (1, 44)).unwrap();
    assert_eq!((interval(&new), new.notes.len()), (Some(7), 0));
    let old = request(&task, (1, 41)).unwrap();
    assert_eq!(interval(&old), None);
    assert!(
        old.notes[0].contains("health-start-interval needs Docker Engine 25.0"),
        "{:?}",
        old.notes
    );
}

#[test]
fn each_kind_of_mount_has_its_options() {
    let bind = MountSpec {
        r#type: MountType::Bind.into(),
        source: "/srv".into(),
        target: "/data".into(),
        read_only: true,
        propagation: "rshared".into(),
        create_mountpoint: true,
        ..MountSpec::default()
    };
    let host = mounted((1, 45), bind.clone()).unwrap();
    let options = host.mounts.unwrap().remove(0).bind_options.unwrap();
    assert_eq!(options.create_mountpoint, Some(true));
    assert_eq!(options.propagation.unwrap().to_string(), "rshared");
    let old = mounted((1, 41), bind.clone()).unwrap();
    assert_eq!(old.binds, Some(words(&["/srv:/data:ro,rshared"])));
    assert_eq!(old.mounts, Some(vec![]));

    let volume = MountSpec {
        r#type: MountType::Volume.into(),
        source: "v-{{.Task.Slot}}".into(),
        target: "/data".into(),
        volume_no_copy: true,
        volume_driver: "local".into(),
        volume_options: [("device".to_owned(), "srv:/{{.Service.Name}}".to_owned())].into(),
        volume_labels: [("slot".to_owned(), "{{.Task.Slot}}".to_owned())].into(),
        ..MountSpec::default()
    };
    let made = mounted((1, 41), volume.clone())
        .unwrap()
        .mounts
        .unwrap()
        .remove(0);
    assert_eq!(made.source.as_deref(), Some("v-2"));
    let options = made.volume_options.unwrap();
    assert_eq!(options.no_copy, Some(true));
    assert_eq!(options.labels.unwrap()["slot"], "2");
    let driver = options.driver_config.unwrap();
    assert_eq!(driver.name.as_deref(), Some("local"));
    assert_eq!(driver.options.unwrap()["device"], "srv:/web");
    let below = MountSpec {
        volume_subpath: "a/b".into(),
        ..volume
    };
    assert!(mounted((1, 41), below.clone()).is_ok());
    assert!(mounted((1, 45), below).is_ok());

    let tmpfs = MountSpec {
        r#type: MountType::Tmpfs.into(),
        target: "/tmp".into(),
        tmpfs_size_bytes: 4096,
        tmpfs_mode: 0o1770,
        ..MountSpec::default()
    };
    let made = mounted((1, 41), tmpfs.clone()).unwrap();
    let options = made.mounts.unwrap().remove(0).tmpfs_options.unwrap();
    assert_eq!(
        (options.size_bytes, options.mode),
        (Some(4096), Some(0o1770))
    );
    let with_words = MountSpec {
        tmpfs_options: "exec,noatime".into(),
        ..tmpfs
    };
    let made = mounted((1, 41), with_words).unwrap();
    assert_eq!(
        made.tmpfs.unwrap()["/tmp"],
        "size=4096,mode=1770,exec,noatime"
    );
}

#[test]
fn read_only_mount_is_never_silently_weakened() {
    let bind = |non_recursive, force| MountSpec {
        r#type: MountType::Bind.into(),
        source: "/srv".into(),
        target: "/data".into(),
        read_only: true,
        read_only_non_recursive: non_recursive,
        read_only_force_recursive: force,
        ..MountSpec::default()
    };
    for (mount, word) in [
        (bind(true, false), "writable"),
        (bind(false, true), "readonly"),
    ] {
        let error = mounted((1, 43), mount.clone()).unwrap_err().to_string();
        assert!(error.contains(&format!("bind-recursive={word}")), "{error}");
        assert!(mounted((1, 44), mount).is_ok());
    }
}

#[test]
fn assigned_resources_become_env_and_device_requests() {
    let mut task = assignment(ContainerSpec {
        env: words(&["A=1"]),
        ..ContainerSpec::default()
    });
    let own = |kind: &str, names: &[&str]| skep_proto::v1::GenericResource {
        kind: kind.into(),
        count: 0,
        names: words(names),
    };
    task.generic = vec![
        own("gpu", &["nvidia.com/gpu=1", "0"]),
        own("fpga", &["x", "y"]),
    ];
    let made = body(&task).unwrap();
    assert_eq!(
        made.env.unwrap(),
        [
            "A=1",
            "DOCKER_RESOURCE_GPU=nvidia.com/gpu=1,0",
            "DOCKER_RESOURCE_FPGA=x,y"
        ]
    );
    // Generic resources set only environment variables, so no devices are requested.
    assert_eq!(made.host_config.unwrap().device_requests, None);
    task.spec.as_mut().unwrap().gpus = Some(skep_proto::v1::GpuRequest {
        count: 2,
        ids: Vec::new(),
    });
    let requests = body(&task)
        .unwrap()
        .host_config
        .unwrap()
        .device_requests
        .unwrap();
    assert_eq!(requests[0].driver.as_deref(), Some("cdi"));
    assert_eq!(requests[0].device_ids, Some(words(&["nvidia.com/gpu=1"])));
    assert_eq!(requests[1].driver.as_deref(), Some("nvidia"));
    assert_eq!(requests[1].device_ids, Some(words(&["0"])));
    let error = request(&task, (1, 43)).unwrap_err().to_string();
    assert!(
        error.starts_with("GPU nvidia.com/gpu=1 needs Docker Engine 25.0"),
        "{error}"
    );
}
