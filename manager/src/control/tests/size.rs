//! Tests lists of large swarms, which are far larger than gRPC's usual limit of 4 MB, and checks of
//! many writes.

use http_body_util::Full;
use prost::Message;
use skep_core::testing::put;
use skep_proto::access::{ANSWER_BYTES_MAX, AccessLayer};
use tonic::body::Body;
use tonic::codegen::{Service as _, http};

use super::*;

impl Lab {
    /// Adds services with a label of this size.
    fn fill(&self, count: usize, bytes: usize) {
        let service = |number: usize| {
            let mut spec = spec(&format!("s{number}"));
            spec.labels.insert("note".to_owned(), "x".repeat(bytes));
            put(skep_core::testing::service(&format!("s{number}"), spec, 1))
        };
        Arc::make_mut(&mut self.memory.state.lock()).apply(&Transaction {
            at_ns: now_ns(),
            changes: (0..count).map(service).collect(),
            outcomes: vec![],
        });
    }
}

fn services(brief: bool) -> ListRequest {
    ListRequest {
        kind: Kind::Service.into(),
        brief,
        ..ListRequest::default()
    }
}

#[tokio::test]
async fn large_service_list_works_locally_and_remotely() {
    let lab = lab().await;
    lab.fill(2_000, 10_000);
    let remote = lab.as_node("ann", PeerRole::Operator).await;
    for client in [lab.local().await, remote] {
        let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
        let whole = client.list(services(false)).await.unwrap().into_inner();
        assert_eq!(whole.objects.len(), 2_000);
        assert!(whole.encoded_len() > 20_000_000);
        let brief = client.list(services(true)).await.unwrap().into_inner();
        assert_eq!(brief.objects.len(), 2_000);
        assert!(brief.encoded_len() < 1_000_000);
    }
}

#[tokio::test]
async fn oversized_list_error_has_a_hint() {
    let lab = lab().await;
    lab.fill(70, 1 << 20);
    let mut client = lab.local().await;
    let refused = Error::from(client.list(services(false)).await.unwrap_err());
    assert_eq!(refused.code(), Code::Exhausted);
    assert!(refused.message.contains("70 objects"), "{refused}");
    assert!(refused.hint.contains("filter"), "{}", refused.hint);
    let brief = client.list(services(true)).await.unwrap().into_inner();
    assert_eq!(brief.objects.len(), 70);
}

#[tokio::test]
async fn a_check_of_too_many_writes_is_refused() {
    let lab = lab().await;
    let mut client = lab.local().await;
    let rotate = || write(Verb::RotateRootCa(RotateRootCa::default()));
    let mut check = async |count| {
        let writes = (0..count).map(|_| rotate()).collect();
        client.check(CheckRequest { writes }).await
    };
    let refused = check(2).await.unwrap().into_inner().refused;
    let [second] = &refused[..] else {
        panic!("a root is exchanged once at a time: {refused:?}");
    };
    assert_eq!(second.write, 1);
    let error = Error::from(check(10_001).await.unwrap_err());
    assert_eq!(error.field, "writes", "{error}");
}

/// Asks for a list of all services. The answer is there as soon as it begins, and nothing of it is read.
async fn ask(channel: &mut Channel) -> http::Response<Body> {
    let message = services(false).encode_to_vec();
    let mut data = vec![0];
    data.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
    data.extend(message);
    let request = http::Request::post("http://swarm-manager/skep.v1.Control/List")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Full::from(data)))
        .unwrap();
    std::future::poll_fn(|context| channel.poll_ready(context))
        .await
        .unwrap();
    channel.call(request).await.unwrap()
}

#[tokio::test]
async fn a_client_that_reads_nothing_does_not_fill_the_memory() {
    let mut lab = lab().await;
    lab.fill(34, 1 << 20);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    lab.addr = listener.local_addr().unwrap().to_string();
    let own = &lab.founding;
    let credentials = Credentials::from_pem(&own.cert_pem, &own.key_pem, &own.root_pem).unwrap();
    let served = Server::builder()
        .layer(AccessLayer::new(|_| Ok(())))
        .add_service(lab.service.server())
        .serve_with_incoming(accept(listener, credentials));
    tokio::spawn(served);

    let ann = ClientTlsMode::Credentials(lab.context("ann", ContextRole::Viewer, ""));
    let options = DialOptions::default();
    let mut channel = dial(&lab.addr, &ann, &options).await.unwrap();
    let unread = ask(&mut channel).await;
    let mut second = std::pin::pin!(ask(&mut channel));
    let soon = tokio::time::timeout(Duration::from_millis(300), &mut second);
    assert!(
        soon.await.is_err(),
        "both together are more than one caller has room for"
    );
    drop(unread);
    let answer = tokio::time::timeout(WAIT, second).await.unwrap();
    assert_eq!(answer.status(), 200);
    assert!(!answer.headers().contains_key("grpc-status"));
}
