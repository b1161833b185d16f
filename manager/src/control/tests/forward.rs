//! Tests requests that another manager forwards to the one that it takes for the leader.

use skep_proto::transport::FORWARDED_METADATA;

use super::*;
use crate::proposer::{Proposer, TransactionCommitter};

#[tokio::test]
async fn forwarded_write_is_not_forwarded_again() {
    let lab = lab().await;
    lab.node("manager2", Role::Manager);
    lab.memory.leadership.send_replace(leads("manager2", false));
    let mut manager = lab.as_node("manager2", PeerRole::Manager).await;
    let forwarded = |request| {
        let mut request = tonic::Request::new(request);
        request
            .metadata_mut()
            .insert(FORWARDED_METADATA, "1".parse().unwrap());
        request
    };
    let refused = Error::from(manager.write(forwarded(create("web"))).await.unwrap_err());
    assert!(refused.is_retryable(), "{refused}");
    assert!(lab.stubs.written.lock().is_empty());
    // The manager is elected but not ready yet, so the write waits until it leads.
    let own = lab.founding.node_id.clone();
    lab.memory.leadership.send_replace(Leadership::default());
    let memory = lab.memory.clone();
    let settle = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(20)).await;
        memory.leadership.send_replace(leads(&own, true));
    });
    manager.write(forwarded(create("web"))).await.unwrap();
    settle.await.unwrap();
    let asked = LogsRequest {
        reference: "web".to_owned(),
        stdout: true,
        ..LogsRequest::default()
    };
    manager.logs(forwarded_logs(asked.clone())).await.unwrap();
    lab.local().await.logs(asked).await.unwrap();
    let asked = lab.stubs.asked_logs.lock().clone();
    let id = lab
        .memory
        .world()
        .service_named("web")
        .unwrap()
        .id()
        .to_owned();
    let as_asked: Vec<_> = asked
        .iter()
        .map(|(r, forwarded)| (r.reference.as_str(), *forwarded))
        .collect();
    assert_eq!(as_asked, [("web", true), (id.as_str(), false)]);
}

#[tokio::test]
async fn a_forwarded_write_is_valid_only_in_the_term_of_its_leader() {
    struct Follower;
    impl TransactionCommitter for Follower {
        fn propose(
            &self,
            _: Transaction,
            _: u64,
        ) -> BoxFuture<'_, Result<Arc<AppliedTransaction>>> {
            panic!("a follower proposes nothing")
        }
    }
    let (leader, follower) = (lab().await, lab().await);
    let mut known = leads(&leader.founding.node_id, false);
    known.leader.as_mut().unwrap().addr = leader.addr.clone();
    follower.memory.leadership.send_replace(known.clone());
    let own = &leader.founding;
    let credentials = Credentials::from_pem(&own.cert_pem, &own.key_pem, &own.root_pem).unwrap();
    let (follow, shutdown) = (follower.memory.clone(), follower.shutdown.clone());
    let proposer = Proposer::start(follow, Arc::new(Follower), credentials, shutdown);

    let written = proposer.write(create("web"), Instant::now() + WAIT);
    written.await.unwrap();

    assert_eq!(leader.stubs.written.lock()[0].term, known.term);
}

fn forwarded_logs(request: LogsRequest) -> tonic::Request<LogsRequest> {
    let mut request = tonic::Request::new(request);
    request
        .metadata_mut()
        .insert(FORWARDED_METADATA, "1".parse().unwrap());
    request
}
