//! Tests generated names for services without one.

use super::*;

#[tokio::test]
async fn unnamed_service_gets_an_unused_name() {
    let lab = lab().await;
    let mut client = lab.local().await;
    let named = |made: WriteResponse| {
        let world = lab.memory.world();
        world.service(&made.id).unwrap().name().to_owned()
    };
    let nameless = |id: &str| WriteRequest {
        request_id: id.to_owned(),
        ..create("")
    };
    let made = client.write(nameless("r1")).await.unwrap().into_inner();
    let first = named(made);
    assert!(first.contains('_'), "{first}");
    // Same request id, but its first name is taken in this manager's world.
    let made = client.write(nameless("r1")).await.unwrap().into_inner();
    assert_eq!(named(made), first, "the leader replays its response");
    let verbs = [0, 1].map(|index| lab.stubs.written.lock()[index].verb.clone());
    assert_ne!(verbs[0], verbs[1], "another name was proposed");
    // The name is taken on the leader, whose World is newer than this manager's.
    *lab.stubs.taken.lock() = 2;
    let made = client.write(nameless("r2")).await.unwrap().into_inner();
    let tried: Vec<String> = lab.stubs.written.lock()[2..]
        .iter()
        .map(|request| match &request.verb {
            Some(Verb::CreateService(verb)) => verb.spec.as_ref().unwrap().name.clone(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!((tried.len(), &named(made)), (3, &tried[2]));
    *lab.stubs.taken.lock() = usize::MAX;
    let error = Error::from(client.write(nameless("r3")).await.unwrap_err());
    assert_eq!(error.code(), Code::Exists);
}
