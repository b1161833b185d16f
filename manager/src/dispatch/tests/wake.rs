use skep_proto::v1::write_request::Verb;
use skep_proto::v1::*;

use crate::dispatch::testkit::*;

/// Returns a service that scales to zero while nobody connects.
fn from_zero(id: &str, min: u64) -> Change {
    put_object(Service {
        meta: Some(Meta {
            id: id.to_owned(),
            ..Meta::default()
        }),
        spec: Some(ServiceSpec {
            name: id.to_owned(),
            mode: Some(service_spec::Mode::Replicated(Replicated { replicas: 0 })),
            scaling: Some(Scaling {
                min,
                max: 3,
                ..Scaling::default()
            }),
            ..ServiceSpec::default()
        }),
        scaled: Some(Scaled::default()),
        ..Service::default()
    })
}

fn held(service_id: &str, waited_ns: i64) -> HeldService {
    HeldService {
        service_id: service_id.to_owned(),
        client: "192.0.2.7".to_owned(),
        port: 8080,
        waited_ns,
    }
}

#[tokio::test]
async fn a_held_connection_starts_the_first_task() {
    let swarm = FakeSwarm::new_as_leader([
        put_object(cluster()),
        put_node("n1"),
        from_zero("web", 0),
        from_zero("done", 0),
        from_zero("other", 1),
    ]);
    let manager = Manager::start(swarm.clone()).await;
    let (worker, _) = Worker::open_session(&manager, "n1").await;
    let services = vec![
        held("gone", 0),
        held("other", 0),
        held("web", 0),
        held("done", 5),
    ];
    let message = worker_message::Message::Held(HeldConnections { services });
    worker.send(message).await;
    let by_load = || -> Vec<ScaleByLoad> {
        let verbs = swarm.recorded_writes().into_iter();
        let by_load = verbs.filter_map(|verb| match verb {
            Verb::ScaleByLoad(verb) if verb.service != "other" => Some(verb),
            _ => None,
        });
        by_load.collect()
    };
    wait_until("both are committed", || by_load().len() >= 2).await;
    let mut verbs = by_load();
    verbs.sort_by(|a, b| a.service.cmp(&b.service));
    assert_eq!((verbs[0].service.as_str(), verbs[0].waited_ns), ("done", 5));
    let first = &verbs[1];
    assert_eq!(
        (first.service.as_str(), first.from, first.replicas),
        ("web", 0, 1)
    );
    assert_eq!(first.cause, "192.0.2.7 connected to port 8080");
}
