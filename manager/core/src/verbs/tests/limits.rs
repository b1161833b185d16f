//! Tests the limits on what a write may add to a service.

use prost::Message;
use skep_proto::Code;
use skep_proto::v1::service_spec::Mode;

use super::*;
use crate::state::SERVICE_BYTES_MAX;
use crate::verbs::limits::{CHANGE_BYTES_MAX, HOMES_MAX, PORTS_MAX, check_change_limits};
use crate::verbs::size_budget::HOME_BYTES;

fn update(swarm: &Swarm, spec: ServiceSpec) -> Verb {
    Verb::UpdateService(UpdateService {
        service: spec.name.clone(),
        version: swarm.service(&spec.name).meta().version,
        spec: Some(spec),
        ..UpdateService::default()
    })
}

fn scale(replicas: u64) -> Verb {
    Verb::ScaleService(ScaleService {
        service: "web".to_owned(),
        replicas,
    })
}

fn volume(source: &str) -> Mount {
    Mount {
        r#type: MountType::Volume.into(),
        source: source.to_owned(),
        target: "/data".to_owned(),
        ..Mount::default()
    }
}

/// Returns a service with a volume for each slot.
fn with_volumes(replicas: u64) -> ServiceSpec {
    ServiceSpec {
        mode: Some(Mode::Replicated(Replicated { replicas })),
        ..container(|c| c.mounts = vec![volume("data-{{.Task.Slot}}")])
    }
}

/// Returns a service whose volumes are backed up.
fn backed_up(replicas: u64) -> ServiceSpec {
    let mut spec = with_volumes(replicas);
    spec.volume_backups = vec![VolumeBackup {
        volume: "data-{{.Task.Slot}}".to_owned(),
        cron: "0 4 * * *".to_owned(),
        ..VolumeBackup::default()
    }];
    spec
}

fn task_with(edit: impl FnOnce(&mut TaskSpec)) -> ServiceSpec {
    let mut spec = spec("web");
    edit(spec.task.get_or_insert_default());
    spec
}

fn placed(placement: Placement) -> ServiceSpec {
    task_with(|t| t.placement = Some(placement))
}

fn constrained(bytes: usize) -> ServiceSpec {
    let label = "node.labels.zone==";
    placed(Placement {
        constraints: vec![format!("{label}{}", "x".repeat(bytes - label.len()))],
        ..Placement::default()
    })
}

/// A limit: its field, its maximum, and a function that returns a spec with a given amount.
type Case = (&'static str, usize, fn(usize) -> ServiceSpec);

const CASES: &[Case] = &[
    ("task.container.mounts", 1_000, |count| {
        let mount = |i| Mount {
            r#type: MountType::Tmpfs.into(),
            target: format!("/m{i}"),
            ..Mount::default()
        };
        container(|c| c.mounts = (0..count).map(mount).collect())
    }),
    ("task.container.hosts", 1_000, |count| {
        container(|c| c.hosts = (0..count).map(|i| format!("10.0.0.1 h{i}")).collect())
    }),
    ("task.container.groups", 1_000, |count| {
        container(|c| c.groups = (0..count).map(|i| i.to_string()).collect())
    }),
    ("task.container.dns", 100, |count| {
        let config = DnsConfig {
            nameservers: vec!["10.0.0.1".to_owned()],
            search: vec!["internal".to_owned()],
            options: (2..count).map(|i| format!("ndots:{i}")).collect(),
        };
        container(|c| c.dns = Some(config))
    }),
    ("task.placement.constraints", 500, constrained),
    ("task.placement.affinities", 500, |bytes| {
        placed(Placement {
            affinities: vec![Affinity {
                service: "db".to_owned(),
                topology: format!("node.labels.{}", "x".repeat(bytes - 12)),
                ..Affinity::default()
            }],
            ..Placement::default()
        })
    }),
    ("task.placement.platforms", 8 << 10, |bytes| {
        placed(Placement {
            platforms: vec![Platform {
                os: "linux".to_owned(),
                architecture: "x".repeat(bytes - 9),
            }],
            ..Placement::default()
        })
    }),
    ("task.generic_resources", 8 << 10, |bytes| {
        let wanted = GenericResource {
            kind: "disk".to_owned(),
            names: vec!["a".to_owned(), "x".repeat(bytes - 5)],
            ..GenericResource::default()
        };
        task_with(|t| t.generic_resources = vec![wanted])
    }),
    ("task.gpus.ids", 8 << 10, |bytes| {
        let wanted = GpuRequest {
            ids: vec!["x".repeat(bytes - 2)],
            ..GpuRequest::default()
        };
        task_with(|t| t.gpus = Some(wanted))
    }),
    ("task.log_driver.name", 255, |bytes| {
        let driver = LogDriver {
            name: "x".repeat(bytes),
            ..LogDriver::default()
        };
        task_with(|t| t.log_driver = Some(driver))
    }),
    ("task.container.mounts", 255, |bytes| {
        let mount = Mount {
            volume_driver: "x".repeat(bytes),
            ..volume("data")
        };
        container(|c| c.mounts = vec![mount])
    }),
    ("endpoint.ports", 255, |bytes| {
        let port = PortConfig {
            name: "x".repeat(bytes),
            target_port: 80,
            ..PortConfig::default()
        };
        let mut spec = spec("web");
        spec.endpoint.get_or_insert_default().ports = vec![port];
        spec
    }),
    ("replicated.replicas", HOMES_MAX, |count| {
        with_volumes(count.try_into().unwrap())
    }),
    ("volume_backups", 2_000, |count| {
        backed_up(count.try_into().unwrap())
    }),
    ("endpoint.ports", 4_500, |count| {
        let port = |target_port| PortConfig {
            target_port,
            mode: PortMode::Host.into(),
            ..PortConfig::default()
        };
        let mut spec = spec("web");
        let ports = (1..=u32::try_from(count).unwrap()).map(port);
        spec.endpoint.get_or_insert_default().ports = ports.collect();
        spec
    }),
];

#[test]
fn per_service_limits_are_enforced() {
    for (field, most, with) in CASES {
        let mut swarm = Swarm::founded();
        let error = swarm.err(create(with(most + 1)));
        assert_eq!(error.field, *field, "{error}");
        let (has, allowed) = (format!("has {} ", most + 1), format!("at most {most} are"));
        assert!(error.message.contains(&has), "{error}");
        assert!(error.message.contains(&allowed), "{error}");
        assert_eq!(error.object, "service web");
        swarm.ok(create(with(*most)));
    }
}

#[test]
fn service_over_a_limit_can_change_but_not_grow() {
    let mut swarm = Swarm::founded();
    let version = swarm.world.version() + 1;
    swarm.put(crate::testing::service("w", constrained(600), version));
    let mut other = constrained(600);
    other.labels = [("tier".to_owned(), "front".to_owned())].into();
    swarm.ok(update(&swarm, other));
    let error = swarm.err(update(&swarm, constrained(601)));
    assert_eq!(error.field, "task.placement.constraints");
    swarm.ok(update(&swarm, constrained(550)));

    let mut swarm = Swarm::founded();
    swarm.put(crate::testing::service("w", with_volumes(60_000), version));
    let error = swarm.err(scale(60_001));
    assert_eq!(error.field, "replicated.replicas");
    swarm.ok(scale(50_000));
    swarm.ok(update(&swarm, with_volumes(40_000)));
    swarm.ok(scale(3));

    let mut swarm = Swarm::founded();
    swarm.ok(create(backed_up(2_000)));
    swarm.ok(scale(2_100));
    let mut more = backed_up(2_100);
    let task = more.task.get_or_insert_default();
    let container = task.container.get_or_insert_default();
    container.mounts.push(Mount {
        target: "/logs".to_owned(),
        ..volume("logs-{{.Task.Slot}}")
    });
    let mut logs = more.volume_backups[0].clone();
    logs.volume = "logs-{{.Task.Slot}}".to_owned();
    more.volume_backups.push(logs);
    let error = swarm.err(update(&swarm, more));
    assert_eq!(error.field, "volume_backups");
}

#[test]
fn autoscaling_cannot_exceed_the_volume_slot_limit() {
    let mut spec = with_volumes(1);
    spec.scaling = Some(Scaling {
        min: 1,
        max: 20_001,
        cpu_percent: 70,
        ..Scaling::default()
    });
    let error = Swarm::founded().err(create(spec));
    assert_eq!(error.field, "replicated.replicas");
}

#[test]
fn slot_homes_do_not_block_service_updates() {
    let mut swarm = Swarm::founded();
    let mut large = crate::testing::service("w", with_volumes(3), swarm.world.version() + 1);
    // Three long names take as much room as the homes of 50,000 slots.
    let home = |slot| SlotHome {
        slot,
        node_id: "n".repeat(570_000),
    };
    large.homes = (1..=3).map(home).collect();
    assert!(large.encoded_len() > CHANGE_BYTES_MAX);
    swarm.put(large);
    swarm.ok(scale(1));
    swarm.ok(update(&swarm, with_volumes(2)));

    let home = SlotHome {
        slot: 100_000,
        node_id: "n".repeat(25),
    };
    assert!(home.encoded_len() + 2 <= HOME_BYTES);
    let bytes = (home.encoded_len() + 2) * HOMES_MAX;
    assert!(CHANGE_BYTES_MAX + bytes < SERVICE_BYTES_MAX, "{bytes}");
}

#[test]
fn service_size_limit_reserves_space_for_slot_homes() {
    let with = |letter: &str| {
        container(|c| {
            c.args = vec![letter.repeat(130 << 10); 3];
            c.mounts = vec![volume("data-{{.Task.Slot}}")];
        })
    };
    let mut swarm = Swarm::founded();
    swarm.ok(create(with("a")));
    swarm.place("t1", "web", 1, NODE, TaskState::Running);
    swarm.ok(update(&swarm, with("b")));
    swarm.place("t2", "web", 2, NODE, TaskState::Running);
    swarm.ok(restart());
    let with_homes = |swarm: &Swarm| swarm.service("web").encoded_len() + 20_000 * HOME_BYTES;
    assert!(with_homes(&swarm) > SERVICE_BYTES_MAX);
    swarm.ok(scale(20_000));
    assert!(with_homes(&swarm) < SERVICE_BYTES_MAX);
}

#[test]
fn port_limit_fits_five_times_in_the_size_limit() {
    let port = PortConfig {
        protocol: PortProtocol::Udp.into(),
        target_port: 65_535,
        published_port: 65_535,
        ..PortConfig::default()
    };
    assert!((port.encoded_len() + 2) * PORTS_MAX * 5 < SERVICE_BYTES_MAX);
    let swarm = Swarm::founded();
    let with = |ports: usize, virtual_ports: usize| {
        let mut spec = spec("web");
        spec.endpoint = Some(EndpointSpec {
            ports: vec![port.clone(); ports],
            virtual_ports: vec![port.clone(); virtual_ports],
            ..EndpointSpec::default()
        });
        let service = crate::testing::service("w", spec, 1);
        check_change_limits(&swarm.world, &[put_change(service)])
    };
    assert!(with(PORTS_MAX - 1, 1).is_ok());
    let error = with(PORTS_MAX, 1).unwrap_err();
    assert!(error.message.contains("has 40001 ports"), "{error}");
}

/// Returns a service with an argument that is three times as many KiB long.
fn large(letter: &str, kib: usize) -> ServiceSpec {
    container(|c| c.args = vec![letter.repeat(kib << 10); 3])
}

fn roll_back(swarm: &Swarm) -> Verb {
    Verb::UpdateService(UpdateService {
        service: "web".to_owned(),
        version: swarm.service("web").meta().version,
        rollback: true,
        ..UpdateService::default()
    })
}

fn restart() -> Verb {
    Verb::RestartService(RestartService {
        service: "web".to_owned(),
    })
}

#[test]
fn large_service_updates_and_rolls_back_with_old_tasks() {
    let mut swarm = Swarm::founded();
    swarm.ok(create(large("a", 150)));
    swarm.place("t1", "web", 1, NODE, TaskState::Running);
    swarm.ok(update(&swarm, large("b", 150)));
    swarm.place("t2", "web", 2, NODE, TaskState::Running);
    let verbs: [fn(&Swarm) -> Verb; 3] = [roll_back, |_| scale(300), |_| restart()];
    for verb in verbs {
        let verb = verb(&swarm);
        swarm.ok(verb);
        let service = swarm.service("web");
        assert!(service.encoded_len() > CHANGE_BYTES_MAX);
        assert!(service.previous_spec.is_some() && service.templates.len() > 1);
    }
}

#[test]
fn update_drops_previous_spec_if_log_entry_is_full() {
    let mut swarm = Swarm::founded();
    swarm.ok(create(large("a", 255)));
    swarm.place("t1", "web", 1, NODE, TaskState::Running);
    let verbs: [fn(&Swarm) -> Verb; 3] = [
        |_| scale(3),
        |_| restart(),
        |swarm| update(swarm, large("b", 255)),
    ];
    for verb in verbs {
        let verb = verb(&swarm);
        let answer = swarm.ok(verb);
        let mut warnings = answer.warnings.iter();
        assert!(warnings.any(|text| text.contains("cannot be rolled back")));
        assert_eq!(swarm.service("web").previous_spec, None);
    }
    assert_eq!(swarm.service("web").templates.len(), 2);

    // Tasks of three templates at the same time are too much, but only while they run.
    swarm.place("t2", "web", 2, NODE, TaskState::Running);
    assert_eq!(swarm.err(restart()).code(), Code::Exhausted);
    swarm.ok(scale(2));
    let ended = crate::testing::report(&swarm.task("t1"), TaskState::Shutdown, swarm.now);
    swarm.apply(vec![ended]);
    swarm.ok(restart());
    let service = swarm.service("web");
    assert_eq!(service.templates.len(), 2);
    assert!(
        service
            .template(swarm.task("t2").template_version)
            .is_some()
    );
}
