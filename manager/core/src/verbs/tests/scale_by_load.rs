//! Tests autoscaling: changes of the number of replicas by load.

use super::*;

fn scaled(replicas: u64) -> ServiceSpec {
    ServiceSpec {
        mode: Some(service_spec::Mode::Replicated(Replicated { replicas })),
        scaling: Some(Scaling {
            min: 2,
            max: 10,
            cpu_percent: 70,
            ..Scaling::default()
        }),
        ..spec("web")
    }
}

fn by_load(swarm: &Swarm, from: u64, replicas: u64) -> Verb {
    Verb::ScaleByLoad(ScaleByLoad {
        service: swarm.service("web").id().to_owned(),
        from,
        replicas,
        cause: "CPU use is 90%, target 70%".to_owned(),
        ..ScaleByLoad::default()
    })
}

/// Returns a service that scales to zero while nobody connects to its port.
fn from_zero() -> ServiceSpec {
    ServiceSpec {
        mode: None,
        scaling: Some(Scaling::default()),
        endpoint: Some(EndpointSpec {
            ports: vec![PortConfig {
                target_port: 80,
                published_port: 8080,
                ..PortConfig::default()
            }],
            ..EndpointSpec::default()
        }),
        ..spec("web")
    }
}

#[test]
fn service_scales_to_zero_and_records_what_woke_it() {
    let mut swarm = Swarm::founded();
    swarm.ok(create(from_zero()));
    let web = swarm.service("web");
    assert_eq!(web.replicas(), 1, "it is tried out at first");
    let rule = web.spec.unwrap().scaling.unwrap();
    assert_eq!((rule.min, rule.max), (0, 1));
    swarm.ok(by_load(&swarm, 1, 0));
    swarm.ok(by_load(&swarm, 0, 1));
    let waited = |swarm: &Swarm, waited_ns| {
        Verb::ScaleByLoad(ScaleByLoad {
            service: swarm.service("web").id().to_owned(),
            waited_ns,
            ..ScaleByLoad::default()
        })
    };
    swarm.ok(waited(&swarm, 1_400_000_000));
    swarm.ok(waited(&swarm, 9_000_000_000));
    let web = swarm.service("web");
    assert_eq!(web.replicas(), 1);
    assert_eq!(web.scaled.unwrap().waited_ns, 1_400_000_000, "the first");
}

#[test]
fn scale_to_zero_is_rejected_if_nothing_can_wake_it() {
    let mut swarm = Swarm::founded();
    let mut refused = |edit: fn(&mut ServiceSpec), field: &str| {
        let mut spec = from_zero();
        edit(&mut spec);
        assert_eq!(swarm.err(create(spec)).field, field);
    };
    refused(|s| s.endpoint = None, "scaling.min");
    refused(
        |s| s.endpoint.as_mut().unwrap().ports[0].set_mode(PortMode::Host),
        "scaling.min",
    );
    refused(
        |s| s.scaling.as_mut().unwrap().wake_timeout_ns = Some(0),
        "scaling.wake_timeout_ns",
    );
}

#[test]
fn load_changes_replica_count_and_records_why() {
    let mut swarm = Swarm::founded();
    swarm.ok(create(scaled(2)));
    swarm.ok(by_load(&swarm, 2, 5));
    let web = swarm.service("web");
    assert_eq!(web.replicas(), 5);
    let why = web.scaled.unwrap();
    assert_eq!((why.from, why.to), (2, 5));
    assert_eq!(why.cause, "CPU use is 90%, target 70%");
    assert!(web.previous_spec.is_none(), "nothing to roll back to");
    let error = swarm.err(by_load(&swarm, 2, 6));
    assert!(error.message.contains("changed in the meantime"), "{error}");
}

#[test]
fn spec_without_replicas_keeps_the_autoscaled_count() {
    let mut swarm = Swarm::founded();
    let unset = ServiceSpec {
        mode: None,
        ..scaled(0)
    };
    swarm.ok(create(unset.clone()));
    assert_eq!(swarm.service("web").replicas(), 2, "the minimum at first");
    swarm.ok(by_load(&swarm, 2, 7));
    let found = swarm.service("web");
    swarm.ok(Verb::UpdateService(UpdateService {
        service: "web".to_owned(),
        version: found.meta().version,
        spec: Some(unset),
        ..UpdateService::default()
    }));
    assert_eq!(swarm.service("web").replicas(), 7);
}

#[test]
fn rollback_keeps_the_replica_count() {
    let mut swarm = Swarm::founded();
    swarm.ok(create(scaled(2)));
    let mut newer = scaled(2);
    newer.labels.insert("a".to_owned(), "b".to_owned());
    let update = |swarm: &Swarm, spec: Option<ServiceSpec>| {
        Verb::UpdateService(UpdateService {
            service: "web".to_owned(),
            version: swarm.service("web").meta().version,
            rollback: spec.is_none(),
            spec,
            ..UpdateService::default()
        })
    };
    swarm.ok(update(&swarm, Some(newer)));
    swarm.ok(by_load(&swarm, 2, 6));
    swarm.ok(update(&swarm, None));
    let web = swarm.service("web");
    assert_eq!(web.replicas(), 6);
    assert!(web.spec.unwrap().labels.is_empty());
}

#[test]
fn rules_that_could_never_work_are_refused() {
    let mut swarm = Swarm::founded();
    let mut refused = |edit: fn(&mut ServiceSpec), field: &str| {
        let mut spec = scaled(2);
        edit(&mut spec);
        assert_eq!(swarm.err(create(spec)).field, field);
    };
    fn rule(spec: &mut ServiceSpec) -> &mut Scaling {
        spec.scaling.as_mut().unwrap()
    }
    refused(|s| rule(s).min = 0, "scaling.min");
    refused(|s| rule(s).max = 1, "scaling.max");
    refused(|s| rule(s).cpu_percent = 0, "scaling");
    refused(|s| rule(s).memory_percent = 80, "scaling.memory_percent");
    refused(
        |s| s.mode = Some(service_spec::Mode::Global(Global {})),
        "scaling",
    );
    refused(
        |s| {
            rule(s).prometheus = Some(PrometheusMeasure {
                url: "prometheus:9090".to_owned(),
                query: "up".to_owned(),
                per_task: 1.0,
                ..PrometheusMeasure::default()
            });
        },
        "scaling.prometheus.url",
    );
    refused(
        |s| {
            rule(s).peaks = vec![ScalePeak {
                cron: "at eight".to_owned(),
                timezone: String::new(),
                min: 3,
            }];
        },
        "scaling.peaks[0].cron",
    );
}

#[test]
fn prometheus_credentials_need_an_existing_secret() {
    let mut swarm = Swarm::founded();
    let measured = |edit: fn(&mut PrometheusMeasure)| {
        let mut spec = scaled(2);
        let mut measure = PrometheusMeasure {
            url: "https://prometheus".to_owned(),
            query: "up".to_owned(),
            per_task: 1.0,
            user: "skep".to_owned(),
            secret: "password".to_owned(),
            ..PrometheusMeasure::default()
        };
        edit(&mut measure);
        spec.scaling.as_mut().unwrap().prometheus = Some(measure);
        create(spec)
    };
    let error = swarm.err(measured(|_| {}));
    assert_eq!(error.field, "scaling.prometheus.secret");
    let file = FileSpec {
        name: "password".to_owned(),
        data: b"x".to_vec(),
        ..FileSpec::default()
    };
    swarm.ok(Verb::CreateFile(CreateFile {
        kind: Kind::Secret.into(),
        spec: Some(file),
    }));
    let error = swarm.err(measured(|m| m.url = "https://skep:x@prometheus".to_owned()));
    assert!(error.hint.contains("secret="), "{error:?}");
    let error = swarm.err(measured(|m| m.secret.clear()));
    assert_eq!(error.field, "scaling.prometheus.user");
    let error = swarm.err(measured(|m| m.ca = "root".to_owned()));
    assert_eq!(error.field, "scaling.prometheus.ca");
    swarm.ok(measured(|_| {}));
    let error = swarm.err(Verb::RemoveFile(RemoveFile {
        kind: Kind::Secret.into(),
        reference: "password".to_owned(),
    }));
    assert!(error.message.contains("autoscaling web"), "{error}");
}
