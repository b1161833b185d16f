//! Tests the room for answers with a service that answers every call with as many bytes as it is asked
//! for.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame};

use super::*;
use crate::access::buffered::BufferedBody;
use crate::access::find_method;
use crate::transport::{Peer, PeerRole};

const SOON: Duration = Duration::from_millis(50);
const LATE: Duration = Duration::from_secs(30);

const SMALL: ResponseLimits = ResponseLimits {
    short_bytes_max: 10,
    short: 20,
    long: 100,
    writes: 100,
    write: 60,
    wait: LATE,
    pause: LATE,
};

async fn next(body: &mut Body) -> Option<Frame<Bytes>> {
    let frame = poll_fn(|context| Pin::new(&mut *body).poll_frame(context));
    let frame = tokio::time::timeout(LATE, frame).await.unwrap();
    frame.map(|frame| frame.unwrap())
}

async fn size(mut body: Body) -> usize {
    let mut bytes = 0;
    while let Some(frame) = next(&mut body).await {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
    bytes
}

struct Lab {
    unread: ResponseMemoryBudgets,
    /// Number of calls that the service has answered.
    calls: Arc<AtomicUsize>,
}

impl Lab {
    fn new(limits: ResponseLimits) -> Self {
        Self {
            unread: ResponseMemoryBudgets::new(limits),
            calls: Arc::default(),
        }
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }

    /// Calls a method of the control service, whose answer has as many bytes as the request.
    fn call(
        &self,
        name: &str,
        path: &str,
        bytes: usize,
    ) -> impl Future<Output = Response<Body>> + Send + use<> {
        let peer = Peer {
            node_id: name.to_owned(),
            role: PeerRole::Viewer,
            cluster_id: "c".to_owned(),
            not_after_ns: i64::MAX,
        };
        let caller = Caller::Certified(peer, ([10, 0, 0, 1], 1).into());
        let method = find_method(&format!("/skep.v1.Control/{path}")).unwrap();
        let room = self.unread.budget_for(method, &caller).unwrap();
        let calls = self.calls.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let calls = calls.clone();
            async move {
                let data = Bytes::from(vec![7; size(request.into_body()).await]);
                calls.fetch_add(1, Ordering::SeqCst);
                let answer = [Frame::data(data), Frame::trailers(HeaderMap::new())];
                Ok::<_, Infallible>(Response::new(Body::new(BufferedBody(answer.into()))))
            }
        });
        let asked = Frame::data(Bytes::from(vec![0; bytes]));
        let request = Request::new(Body::new(BufferedBody([asked].into())));
        async move {
            let answer = room.respond(service, request);
            tokio::time::timeout(LATE, answer).await.unwrap()
        }
    }
}

fn refusal(response: &Response<Body>) -> Error {
    Status::from_header_map(response.headers()).unwrap().into()
}

#[tokio::test]
async fn response_waits_unbuffered_until_earlier_ones_are_read() {
    let lab = Lab::new(SMALL);
    let unread = lab.call("ann", "List", 70).await;
    let waiting = tokio::spawn(lab.call("ann", "Explain", 71));
    while lab.calls() < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(size(lab.call("ann", "Get", 9).await.into_body()).await, 9);
    assert_eq!(
        size(lab.call("bob", "List", 99).await.into_body()).await,
        99
    );
    assert!(!waiting.is_finished());
    assert_eq!(size(unread.into_body()).await, 70);
    let answer = waiting.await.unwrap();
    assert_eq!(lab.calls(), 5, "it was made again");
    assert_eq!(size(answer.into_body()).await, 71);
    // One that is larger than the room is alone in it.
    let answer = lab.call("ann", "List", 1_000).await;
    assert_eq!(size(answer.into_body()).await, 1_000);
}

#[tokio::test]
async fn data_counts_against_the_budget_until_sent() {
    let lab = Lab::new(ResponseLimits {
        wait: SOON,
        ..SMALL
    });
    let mut buffered = Vec::new();
    for _ in 0..2 {
        let mut body = lab.call("ann", "Get", 10).await.into_body();
        let data = next(&mut body).await.unwrap().into_data().unwrap();
        assert!(next(&mut body).await.unwrap().is_trailers());
        buffered.push(data);
    }
    let refused = refusal(&lab.call("ann", "Get", 1).await);
    assert_eq!(refused.code(), Code::Exhausted);
    assert!(
        refused.message.contains("ann has too many unread"),
        "{refused}"
    );
    buffered.pop();
    assert_eq!(size(lab.call("ann", "Get", 1).await.into_body()).await, 1);
}

#[tokio::test]
async fn long_unread_response_is_dropped() {
    let lab = Lab::new(ResponseLimits {
        pause: SOON,
        ..SMALL
    });
    let mut unread = lab.call("ann", "List", 100).await.into_body();
    let room = lab.unread.long.semaphore_for("ann".to_owned());
    let free = async {
        while room.available_permits() < 100 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(LATE, free).await.unwrap();
    let end = next(&mut unread).await.unwrap().into_trailers().unwrap();
    let end = Error::from(Status::from_header_map(&end).unwrap());
    assert_eq!(end.code(), Code::Timeout, "{end}");
    assert!(next(&mut unread).await.is_none());
}

#[tokio::test]
async fn write_reserves_capacity_before_it_starts() {
    let lab = Lab::new(ResponseLimits {
        wait: SOON,
        ..SMALL
    });
    let _unread = lab.call("ann", "Write", 41).await;
    let refused = refusal(&lab.call("ann", "Write", 1).await);
    assert!(refused.message.contains("was not applied"), "{refused}");
    assert_eq!(lab.calls(), 1);
    assert_eq!(
        size(lab.call("ann", "List", 99).await.into_body()).await,
        99
    );
}

#[test]
fn budgeted_methods_exist_and_fit_one_response() {
    assert!(READS.iter().all(|path| find_method(path).is_some()));
    assert!(find_method(WRITE).is_some());
    let limits = ResponseMemoryBudgets::default().limits;
    assert!(limits.long >= crate::access::ANSWER_BYTES_MAX && limits.writes >= limits.write);
}
