//! Tests the swarm's default log driver, for services that name none.

use skep_proto::v1::{ClusterSpec, LogDriver, UpdateCluster};

use super::*;

fn driver(name: &str) -> Option<LogDriver> {
    Some(LogDriver {
        name: name.to_owned(),
        ..LogDriver::default()
    })
}

fn set_default(swarm: &mut Swarm, name: &str) {
    let cluster = swarm.cluster();
    swarm.ok(Verb::UpdateCluster(UpdateCluster {
        version: cluster.meta().version,
        spec: Some(ClusterSpec {
            log_driver: driver(name),
            ..cluster.spec.clone().unwrap()
        }),
        ..UpdateCluster::default()
    }));
}

fn with_driver(name: &str) -> ServiceSpec {
    let mut spec = spec("web");
    spec.task.as_mut().unwrap().log_driver = driver(name).filter(|d| !d.name.is_empty());
    spec
}

fn used(swarm: &Swarm) -> (u64, String) {
    let service = swarm.service("web");
    let template = service.current_template().unwrap();
    let driver = template.task.as_ref().unwrap().log_driver.clone();
    (template.version, driver.unwrap_or_default().name)
}

#[test]
fn default_log_driver_applies_without_changing_the_spec() {
    let mut swarm = Swarm::founded();
    set_default(&mut swarm, "local");
    swarm.ok(create(spec("web")));
    assert_eq!(used(&swarm).1, "local");
    let stored = swarm.service("web").spec.unwrap();
    assert_eq!(stored.task.unwrap().log_driver, None);
}

#[test]
fn new_default_log_driver_applies_on_next_replacement() {
    let mut swarm = Swarm::founded();
    set_default(&mut swarm, "local");
    swarm.ok(create(spec("web")));
    let first = used(&swarm);
    set_default(&mut swarm, "journald");
    assert_eq!(used(&swarm), first);
    let mut labelled = spec("web");
    labelled.labels.insert("a".to_owned(), "b".to_owned());
    swarm.ok(update(&swarm, "web", labelled.clone()));
    assert_eq!(used(&swarm), first, "a label alone");
    let mut forced = labelled;
    forced.task.as_mut().unwrap().force_update = 1;
    swarm.ok(update(&swarm, "web", forced));
    let second = used(&swarm);
    assert!(second.0 > first.0);
    assert_eq!(second.1, "journald");
}

#[test]
fn service_log_driver_overrides_default_until_removed() {
    let mut swarm = Swarm::founded();
    set_default(&mut swarm, "local");
    swarm.ok(create(with_driver("syslog")));
    let first = used(&swarm);
    assert_eq!(first.1, "syslog");
    swarm.ok(update(&swarm, "web", with_driver("")));
    let second = used(&swarm);
    assert!(second.0 > first.0, "its tasks are replaced");
    assert_eq!(second.1, "local");
    // If the spec names the driver that is already in use, no task is replaced.
    swarm.ok(update(&swarm, "web", with_driver("local")));
    assert_eq!(used(&swarm), second);
}
