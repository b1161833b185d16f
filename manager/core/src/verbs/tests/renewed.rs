//! Tests that clients of Docker's API see a new version after each update, and the specs that they
//! wrote.

use skep_proto::names::FORM_LABEL;

use super::*;
use crate::testing::spec;

/// Executes `verb` for a client that expects a new object version.
fn renew(swarm: &mut Swarm, verb: Verb) -> WriteResponse {
    let request = WriteRequest {
        renew: true,
        verb: Some(verb),
        ..WriteRequest::default()
    };
    let execution = execute(&swarm.world, &request, swarm.now, Seed(7)).unwrap();
    swarm.apply(execution.changes);
    assert_eq!(execution.response.version, swarm.world.version());
    execution.response
}

#[test]
fn no_op_update_bumps_the_version_on_request() {
    let mut swarm = Swarm::founded();
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(spec("web")),
    }));
    let update = |swarm: &Swarm| {
        Verb::UpdateService(UpdateService {
            service: "web".into(),
            version: swarm.service("web").meta().version,
            spec: Some(spec("web")),
            ..UpdateService::default()
        })
    };
    let first = swarm.service("web");
    swarm.ok(update(&swarm));
    assert_eq!(swarm.service("web"), first);
    let verb = update(&swarm);
    let answer = renew(&mut swarm, verb.clone());
    let second = swarm.service("web");
    assert_eq!(second.meta().version, swarm.world.version());
    assert!(second.meta().version > first.meta().version);
    assert_eq!(second.spec, first.spec);
    assert_eq!(second.template_version, first.template_version);
    assert_eq!(
        answer.object.unwrap().as_identified().unwrap().meta(),
        second.meta()
    );
    // The update refers to the first version, which is outdated.
    assert_eq!(swarm.err(verb).code(), skep_proto::Code::OutOfSequence);
}

#[test]
fn nodes_and_the_swarm_get_new_versions_too() {
    let mut swarm = Swarm::founded();
    let (node, cluster) = (swarm.node(NODE), swarm.cluster());
    renew(
        &mut swarm,
        Verb::UpdateNode(UpdateNode {
            node: NODE.into(),
            version: node.meta().version,
            spec: node.spec.clone(),
        }),
    );
    renew(
        &mut swarm,
        Verb::UpdateCluster(UpdateCluster {
            version: cluster.meta().version,
            spec: cluster.spec.clone(),
            ..UpdateCluster::default()
        }),
    );
    assert!(swarm.node(NODE).meta().version > node.meta().version);
    assert_eq!(swarm.node(NODE).spec, node.spec);
    assert!(swarm.cluster().meta().version > cluster.meta().version);
    assert_eq!(swarm.cluster().spec, cluster.spec);
}

fn update_to(swarm: &Swarm, spec: ServiceSpec) -> UpdateService {
    UpdateService {
        service: "web".into(),
        version: swarm.service("web").meta().version,
        spec: Some(spec),
        ..UpdateService::default()
    }
}

#[test]
fn renewed_no_op_update_sets_the_previous_spec() {
    let mut swarm = Swarm::founded();
    let spec = spec("web");
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(spec.clone()),
    }));
    let mut labelled = spec;
    labelled.labels.insert("a".into(), "b".into());
    for is_repeated in [false, true] {
        let verb = Verb::UpdateService(update_to(&swarm, labelled.clone()));
        renew(&mut swarm, verb);
        let service = swarm.service("web");
        assert_eq!(service.previous_spec == service.spec, is_repeated);
    }
    // Docker's client waits for the end of a rollback, even if it changes nothing.
    let rollback = Verb::UpdateService(UpdateService {
        rollback: true,
        ..update_to(&swarm, labelled.clone())
    });
    renew(&mut swarm, rollback);
    let service = swarm.service("web");
    assert_eq!(service.spec.unwrap().labels, labelled.labels);
    assert!(service.update_status.is_some());
}

#[test]
fn other_clients_preserve_wording_of_unchanged_fields() {
    let mut swarm = Swarm::founded();
    let mut written = spec("web");
    written.endpoint = Some(EndpointSpec::default());
    written.labels.insert(FORM_LABEL.into(), "{}".into());
    let container = written.task.as_mut().unwrap().container.as_mut().unwrap();
    container.env = vec!["B=1".into(), "A=1".into()];
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(written.clone()),
    }));
    let mut edited = swarm.service("web").spec.unwrap();
    assert!(!edited.labels.contains_key(FORM_LABEL));
    for spec in [&mut edited, &mut written] {
        spec.labels.insert("a".into(), "b".into());
    }
    swarm.ok(Verb::UpdateService(update_to(&swarm, edited.clone())));
    swarm.ok(Verb::RestartService(RestartService {
        service: "web".into(),
    }));
    let kept = swarm.service("web").wording.unwrap();
    assert_eq!(kept.labels, written.labels);
    assert_eq!(kept.endpoint, written.endpoint);
    assert_eq!(kept.container().unwrap().env, ["B=1", "A=1"]);

    let verb = Verb::UpdateService(update_to(&swarm, edited));
    renew(&mut swarm, verb);
    assert_eq!(swarm.service("web").wording, None);
}
