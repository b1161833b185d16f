//! Tests of the conversion of single keys to specs.

use skep_proto::names::NamedEnum;
use skep_proto::v1::{Condition, Kind, MountType, RestartCondition, ServiceSpec, VolumeBackup};

use super::*;

fn service(lines: &str) -> ServiceSpec {
    let text = format!(
        "services:\n  web:\n    image: nginx:1\n    {lines}\nvolumes: {{data: {{driver: nfs, labels: {{a: b}}}}, own: {{name: mine}}, out: {{external: true}}}}\n"
    );
    stack(&text).services[0].spec.clone()
}

#[test]
fn names_and_labels_match_docker() {
    let stack = stack(
        "services: {web: {image: \"nginx:1\", labels: {c: d}, deploy: {labels: {a: b}}}}\n\
         secrets: {key: {environment: PATH_OF_IT}, far: {external: true, name: elsewhere}}\n\
         configs: {site: {content: x, labels: {e: f}}, own: {content: y, name: mine}}\n"
            .replace("{environment: PATH_OF_IT}", "{content: s}")
            .as_str(),
    );
    let spec = &stack.services[0].spec;
    assert_eq!(spec.name, "shop_web");
    let label = |k: &str| spec.labels.get(k).map(String::as_str);
    assert_eq!(label("com.docker.stack.namespace"), Some("shop"));
    assert_eq!(label("com.docker.stack.image"), Some("nginx:1"));
    assert_eq!(label("a"), Some("b"));
    let labels = &spec.container().unwrap().labels;
    assert_eq!(labels.len(), 2);
    assert_eq!(
        (&*labels["c"], &*labels["com.docker.stack.namespace"]),
        ("d", "shop")
    );
    let files: Vec<String> = stack
        .files
        .iter()
        .map(|f| format!("{:?} {} {:?}", f.kind, f.spec.name, f.spec.labels))
        .collect();
    assert_eq!(
        files,
        [
            "Secret shop_key {\"com.docker.stack.namespace\": \"shop\"}",
            "Config mine {\"com.docker.stack.namespace\": \"shop\"}",
            "Config shop_site {\"com.docker.stack.namespace\": \"shop\", \"e\": \"f\"}",
        ]
    );
    assert_eq!(stack.external, [(Kind::Secret, "elsewhere".to_owned())]);
}

#[test]
fn omitted_keys_stay_unset() {
    let wanted = &stack("services: {web: {image: nginx}}").services[0];
    assert!(!wanted.counted);
    let spec = &wanted.spec;
    assert_eq!(
        (spec.replicas(), spec.update, spec.rollback),
        (1, None, None)
    );
    let task = spec.task.clone().unwrap();
    assert_eq!(
        (task.resources, task.restart, task.placement),
        (None, None, None)
    );
    let container = task.container.unwrap();
    assert_eq!(
        (container.health, container.init, container.dns),
        (None, None, None)
    );
    assert_eq!(container.stop_grace_period_ns, None);
}

#[test]
fn environment_overrides_env_files() {
    let text = "
services:
  web:
    image: x
    env_file: [a.env, {path: b.env, format: raw}, {path: no.env, required: false}, d.env]
    environment: {B: mine, HERE: , NOWHERE: }
    label_file: l.env
    labels: {y: own}
";
    let paper = paper(
        &[
            ("c.yaml", text),
            ("a.env", "A=${HERE}\nB=a\nC=\"c\"\nD=$B\n"),
            ("b.env", "\u{feff}C=\"raw\"\n"),
            ("d.env", "E=$A-$NO\n"),
            ("l.env", "x=1\ny=2\n"),
        ],
        &[("HERE", "h")],
    );
    let loaded = crate::load(&paper, &options(&["c.yaml"])).unwrap();
    let stack = crate::convert("s", &loaded, &paper).unwrap();
    let container = stack.services[0].spec.container().unwrap().clone();
    assert_eq!(
        container.env,
        [
            "A=h",
            "B=mine",
            "C=\"raw\"",
            "D=mine",
            "E=h-",
            "HERE=h",
            "NOWHERE"
        ]
    );
    let [warning] = stack.warnings.as_slice() else {
        panic!("{:?}", stack.warnings);
    };
    assert!(warning.contains("d.env:1: the variable NO is not set"));
    assert_eq!(
        (&*container.labels["x"], &*container.labels["y"]),
        ("1", "own")
    );
}

#[test]
fn mounts_refer_to_stack_volumes() {
    let spec = service(
        "volumes: [\"data:/a\", \"own:/b:nocopy\", \"out:/c\", \"./d:/d:ro,rslave\", /e, \
         {type: tmpfs, target: /f, tmpfs: {size: 1m, mode: 01777}}, \
         {type: bind, source: /g, target: /g, bind: {create_host_path: true, recursive: readonly}}]\n    \
         tmpfs: [\"/h:size=2m,mode=700,noexec\"]",
    );
    let mounts = &spec.container().unwrap().mounts;
    let seen: Vec<(MountType, &str, &str)> = mounts
        .iter()
        .map(|m| (m.r#type(), m.source.as_str(), m.target.as_str()))
        .collect();
    assert_eq!(
        seen,
        [
            (MountType::Volume, "shop_data", "/a"),
            (MountType::Volume, "mine", "/b"),
            (MountType::Volume, "out", "/c"),
            (MountType::Bind, "/srv/app/d", "/d"),
            (MountType::Volume, "", "/e"),
            (MountType::Tmpfs, "", "/f"),
            (MountType::Bind, "/g", "/g"),
            (MountType::Tmpfs, "", "/h"),
        ]
    );
    assert_eq!(
        (&*mounts[0].volume_driver, &*mounts[0].volume_labels["a"]),
        ("nfs", "b")
    );
    assert_eq!(
        mounts[0].volume_labels["com.docker.stack.namespace"],
        "shop"
    );
    assert!(mounts[1].volume_no_copy && mounts[2].volume_labels.is_empty());
    assert!(mounts[3].read_only && mounts[3].propagation == "rslave");
    assert_eq!(
        (mounts[5].tmpfs_size_bytes, mounts[5].tmpfs_mode),
        (1 << 20, 0o1777)
    );
    assert!(mounts[6].create_mountpoint && mounts[6].read_only_force_recursive);
    assert_eq!(
        (
            mounts[7].tmpfs_size_bytes,
            mounts[7].tmpfs_mode,
            &*mounts[7].tmpfs_options
        ),
        (2 << 20, 0o700, "noexec")
    );
}

#[test]
fn legacy_restart_limit_and_gpu_keys_are_supported() {
    let restart = |lines: &str| {
        let restart = service(lines).task.unwrap().restart;
        restart.map(|r| (r.condition().word(), r.max_attempts))
    };
    assert_eq!(restart("restart: \"no\""), Some(("none", 0)));
    assert_eq!(restart("restart: unless-stopped"), Some(("any", 0)));
    assert_eq!(restart("restart: on-failure:3"), Some(("on-failure", 3)));
    assert_eq!(
        restart("restart: always\n    deploy: {restart_policy: {condition: none}}"),
        Some((RestartCondition::None.word(), 0))
    );
    let task = service(
        "cpus: 0.5\n    mem_limit: 1g\n    memswap_limit: 3g\n    mem_swappiness: 10\n    \
         mem_reservation: 64m\n    pids_limit: -1\n    gpus: all",
    )
    .task
    .unwrap();
    let resources = task.resources.unwrap();
    let limits = resources.limits.unwrap();
    assert_eq!(
        (limits.nano_cpus, limits.memory_bytes, limits.pids),
        (500_000_000, 1 << 30, 0)
    );
    assert_eq!(
        (limits.swap_bytes, limits.swappiness),
        (Some(2 << 30), Some(10))
    );
    assert_eq!(resources.reservations.unwrap().memory_bytes, 64 << 20);
    assert_eq!(task.gpus.unwrap().count, -1);
    let task = service(
        "deploy: {resources: {limits: {cpus: 2}, reservations: {generic_resources: \
         [{discrete_resource_spec: {kind: SSD, value: 2}}], devices: [{capabilities: [gpu], \
         device_ids: [\"0\", \"1\"]}]}}}",
    )
    .task
    .unwrap();
    assert_eq!(
        (
            &*task.generic_resources[0].kind,
            task.generic_resources[0].count
        ),
        ("SSD", 2)
    );
    assert_eq!(task.gpus.unwrap().ids, ["0", "1"]);
}

#[test]
fn services_wait_in_the_order_of_the_file() {
    let stack = stack(
        "services:\n  a: {image: x, depends_on: {b: {condition: service_healthy}, c: }}\n  \
         b: {image: x, depends_on: {c: {condition: service_completed_successfully}}}\n  \
         c: {image: x, deploy: {mode: replicated-job, replicas: 3}}\n",
    );
    let names: Vec<&str> = stack
        .services
        .iter()
        .map(|s| s.spec.name.as_str())
        .collect();
    assert_eq!(names, ["shop_c", "shop_b", "shop_a"]);
    let last = &stack.services[2].spec.depends_on;
    assert_eq!(
        (&*last[0].service, last[0].condition()),
        ("shop_b", Condition::Healthy)
    );
    assert_eq!(
        (&*last[1].service, last[1].condition()),
        ("shop_c", Condition::Started)
    );
    assert_eq!(
        stack.services[1].spec.depends_on[0].condition(),
        Condition::Completed
    );
    assert_eq!(stack.services[0].spec.total_completions(), 3);
}

#[test]
fn what_is_left_alone_is_said_once_for_each_key() {
    let stack = stack(
        "services:\n  a: {image: x, container_name: n, build: {ssh: []}, networks: [back], restart: always, \
         deploy: {endpoint_mode: vip, restart_policy: {delay: 1s}}, ports: [{target: 80, app_protocol: http}]}\n  \
         b: {image: x, container_name: m, links: [a], volumes: [{type: bind, source: /a, target: /a, bind: {selinux: z}}]}\n\
         networks: {back: {driver: overlay}}\nsecrets: {k: {content: x, driver: d}}\n",
    );
    insta::assert_snapshot!(stack.warnings.join("\n"));
    assert_eq!(
        super::stack("services: {a: {image: x, networks: [default]}}").warnings,
        [""; 0]
    );
}

#[test]
fn service_sharing_a_network_stack_becomes_a_sidecar() {
    let text = "
services:
  web: {image: web:1, depends_on: [db], ports: [\"80:80\"]}
  proxy: {image: proxy:1, network_mode: \"service:web\", depends_on: [cache],
    deploy: {replicas: 3, resources: {limits: {memory: 64M}}}}
  b-first: {image: web:1, network_mode: \"service:web\", x-skep: {role: init, container: first}}
  a-second: {image: web:1, network_mode: \"service:web\", x-skep: {role: init},
    depends_on: {b-first: {condition: service_completed_successfully}}}
  db: {image: db:1}
  cache: {image: cache:1}
  tests: {image: tests:1, depends_on: [proxy]}
";
    let stack = stack(text);
    let names: Vec<&str> = stack.services.iter().map(|s| &*s.spec.name).collect();
    assert_eq!(names, ["shop_cache", "shop_db", "shop_web", "shop_tests"]);
    let spec = &stack.services[2].spec;
    let companions = &spec.task.as_ref().unwrap().companions;
    let found: Vec<(&str, &str)> = companions
        .iter()
        .map(|c| (&*c.name, c.kind().word()))
        .collect();
    let wanted = [
        ("first", "init"),
        ("a-second", "init"),
        ("proxy", "sidecar"),
    ];
    assert_eq!(found, wanted);
    let proxy = &companions[2];
    assert_eq!(proxy.container.as_ref().unwrap().image, "proxy:1");
    let limits = proxy.resources.unwrap().limits.unwrap();
    assert_eq!(limits.memory_bytes, 64 << 20);
    let waits = |service: usize| -> Vec<&str> {
        let spec = &stack.services[service].spec;
        spec.depends_on.iter().map(|d| &*d.service).collect()
    };
    assert_eq!(waits(2), ["shop_db", "shop_cache"]);
    assert_eq!(waits(3), ["shop_web"]);
    assert_eq!(
        stack.warnings,
        [
            "deploy.replicas is ignored (proxy): this container runs in the tasks of service web, \
             whose settings apply"
        ]
    );
}

#[test]
fn service_inherits_dependencies_of_its_companions() {
    let stack = stack(
        "services:\n  app: {image: a, depends_on: [ground]}\n  store: {image: s, depends_on: [ground]}\n  \
         ground: {image: g}\n  proxy: {image: p, network_mode: \"service:app\", \
         depends_on: {store: , ground: {condition: service_healthy}}}\n",
    );
    let names: Vec<&str> = stack.services.iter().map(|s| &*s.spec.name).collect();
    assert_eq!(names, ["shop_ground", "shop_store", "shop_app"]);
    let waits = stack.services[2].spec.depends_on.iter();
    let waits: Vec<_> = waits.map(|d| (&*d.service, d.condition())).collect();
    let wanted = [
        ("shop_ground", Condition::Healthy),
        ("shop_store", Condition::Started),
    ];
    assert_eq!(waits, wanted, "the stricter condition counts");

    let error = refused(
        "services:\n  app: {image: a}\n  proxy: {image: p, network_mode: \"service:app\", depends_on: [store]}\n  \
         store: {image: s, depends_on: [app]}\n",
    );
    assert!(
        error.message.contains("among services app, store"),
        "{error}"
    );
    assert!(error.hint.contains("network_mode"), "{}", error.hint);
}

#[test]
fn companion_container_has_no_network_of_its_own() {
    let with = |lines: &str| {
        let text = format!("services: {{web: {{image: w}}, proxy: {{image: p, {lines}}}}}");
        refused(&text).to_string()
    };
    let error = with("network_mode: \"service:web\", ports: [80]");
    assert!(error.contains("shares the network of web"), "{error}");
    let error = with("network_mode: \"service:wbe\"");
    assert!(error.contains("web"), "{error}");
    let error = with("network_mode: \"service:proxy\"");
    assert!(error.contains("in a cycle"), "{error}");
    let error = with("x-skep: {role: init}");
    assert!(error.contains("network_mode: service:NAME"), "{error}");
}

#[test]
fn a_volume_is_backed_up_with_the_services_that_write_it() {
    let stack = stack(
        "services:
  db: {image: d, volumes: [\"data:/data\", \"logs:/logs\"]}
  report: {image: r, volumes: [\"data:/data:ro\"]}
  dump: {image: e, network_mode: \"service:db\", volumes: [\"far:/far\"]}
volumes:
  data: {x-skep: {backup: {schedule: 0 4 * * *, timezone: Europe/Berlin, keep: 3, stop: true}}}
  logs:
  far: {external: true, name: elsewhere, x-skep: {backup: \"@weekly\"}}
",
    );
    let backups = |name: &str| {
        let service = stack.services.iter().find(|s| s.spec.name == name);
        service.unwrap().spec.volume_backups.clone()
    };
    let data = VolumeBackup {
        volume: "shop_data".into(),
        cron: "0 4 * * *".into(),
        timezone: "Europe/Berlin".into(),
        keep: Some(3),
        stop: true,
        ..VolumeBackup::default()
    };
    let far = VolumeBackup {
        volume: "elsewhere".into(),
        cron: "@weekly".into(),
        ..VolumeBackup::default()
    };
    assert_eq!(backups("shop_db"), [data, far]);
    assert_eq!(backups("shop_report"), []);
    let error = refused("services: {a: {image: a}}\nvolumes: {b: {x-skep: {backup: {keep: 3}}}}\n");
    assert!(error.message.contains("schedule is missing"), "{error}");
}

#[test]
fn a_volume_declares_its_kind_for_every_mount() {
    let file = |kind: &str| {
        format!(
            "services: {{db: {{image: d, volumes: [\"a:/a\", \"b:/b\", \"c:/c\"]}}}}\n\
             volumes: {{a: {{x-skep: {{kind: {kind}}}}}, \
             b: {{external: true, x-skep: {{kind: shared}}}}, c: {{}}}}\n"
        )
    };
    let stack = stack(&file("per-node"));
    let mounts = &stack.services[0].spec.container().unwrap().mounts;
    let kinds: Vec<&str> = mounts.iter().map(|m| m.volume_kind().word()).collect();
    assert_eq!(kinds, ["per-node", "shared", "default"]);
    let error = refused(&file("local")).to_string();
    assert!(error.contains("expected single, per-node"), "{error}");
}
