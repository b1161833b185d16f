//! Queue of messages to one worker, and the response that carries them.
//!
//! The response has a body of its own instead of tonic's, which would copy every message for every
//! worker. Here messages share what they have in common, down to the connection.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::{HeaderMap, Response};
use parking_lot::Mutex;
use prost::Message as _;
use skep_proto::v1::leader_message::Message;
use skep_proto::v1::{LeaderMessage, Managers};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;

/// Maximum queued messages to a worker.
const MESSAGES_MAX: usize = 8;
/// Bytes before each message of a gRPC stream: whether it is compressed, and its length.
const PREFIX_LEN: usize = 5;

/// Sending side of the queue; an error ends the session.
pub(super) type Outbox = mpsc::Sender<Result<QueuedMessage, Status>>;

type QueuedMessageReceiver = mpsc::Receiver<Result<QueuedMessage, Status>>;

/// Receiving side of the queue, on its way to [`attach_streaming_body`] in the extensions of a response.
#[derive(Clone)]
pub(super) struct OutboxReceiver(Arc<Mutex<Option<QueuedMessageReceiver>>>);

/// Message that waits for its worker. It only refers to the list of managers and removed nodes,
/// because a changed one is queued for all workers at once; it is copied when the message is sent.
#[derive(Debug)]
pub(super) struct QueuedMessage {
    message: LeaderMessage,
    managers: Option<Arc<Managers>>,
    /// Encoded messages that are merged into this one.
    shared: Vec<Bytes>,
}

impl QueuedMessage {
    /// `managers`: the list that a welcome or a message of managers is sent with. `shared`: what
    /// other workers are sent as well, as encoded messages that the receiver merges into this one.
    pub fn new(
        message: LeaderMessage,
        managers: Option<Arc<Managers>>,
        shared: Vec<Bytes>,
    ) -> Self {
        Self {
            message,
            managers,
            shared,
        }
    }

    fn into_message(mut self) -> LeaderMessage {
        if let Some(managers) = self.managers.map(Arc::unwrap_or_clone) {
            match &mut self.message.message {
                Some(Message::Welcome(welcome)) => welcome.managers = Some(managers),
                Some(Message::Managers(list)) => *list = managers,
                _ => {}
            }
        }
        self.message
    }

    /// Encodes the message for a gRPC stream. In protobuf, messages are merged by concatenating
    /// their encodings.
    fn encode(mut self) -> Result<Vec<Bytes>, Status> {
        let shared = std::mem::take(&mut self.shared);
        let message = self.into_message();
        let own_len = message.encoded_len();
        let len = shared.iter().fold(own_len, |len, more| len + more.len());
        let len = u32::try_from(len)
            .map_err(|_| Status::out_of_range(format!("message is too large: {len} bytes")))?;
        let mut own = BytesMut::with_capacity(PREFIX_LEN + own_len);
        own.put_u8(0);
        own.put_u32(len);
        message
            .encode(&mut own)
            .map_err(|error| Status::internal(error.to_string()))?;
        Ok([vec![own.freeze()], shared].concat())
    }
}

/// Returns a new queue and its receiving side.
pub(super) fn outbox_channel() -> (Outbox, OutboxReceiver) {
    let (outbox, messages) = mpsc::channel(MESSAGES_MAX);
    (outbox, OutboxReceiver(Arc::new(Mutex::new(Some(messages)))))
}

/// Replaces the body of a response that has the receiving side of a queue in its extensions.
pub(super) fn attach_streaming_body(mut response: Response<Body>) -> Response<Body> {
    let sent = response.extensions_mut().remove::<OutboxReceiver>();
    let messages = sent.and_then(|sent| sent.0.lock().take());
    match messages {
        Some(messages) => response.map(|_| streaming_body(messages)),
        None => response,
    }
}

/// Returns a body that ends with the first error, or without one when the queue is closed.
fn streaming_body(messages: QueuedMessageReceiver) -> Body {
    let end = stream::iter([Err(Status::ok(""))]);
    let frames = ReceiverStream::new(messages).chain(end).flat_map(|queued| {
        let frames = match queued.and_then(QueuedMessage::encode) {
            Ok(parts) => parts.into_iter().map(Frame::data).collect(),
            Err(status) => vec![Frame::trailers(status_to_trailers(&status))],
        };
        stream::iter(frames.into_iter().map(Ok::<_, Infallible>))
    });
    Body::new(StreamBody::new(frames))
}

fn status_to_trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    // Fails only for a text that no header can have, and after the code was added.
    let _ = status.add_header(&mut trailers);
    trailers
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use skep_proto::v1::{NetworkTables, Peer, StatusAck, Welcome};

    use super::*;

    fn message(message: Message) -> LeaderMessage {
        LeaderMessage {
            term: 7,
            message: Some(message),
        }
    }

    fn received(sent: OutboxReceiver) -> Body {
        let mut response = Response::new(Body::empty());
        response.extensions_mut().insert(sent);
        attach_streaming_body(response).into_body()
    }

    async fn data(body: &mut Body) -> Bytes {
        body.frame().await.unwrap().unwrap().into_data().unwrap()
    }

    #[tokio::test]
    async fn the_list_of_managers_is_copied_only_when_it_is_sent() {
        let list = Arc::new(Managers {
            removed: vec!["n1".to_owned()],
            ..Managers::default()
        });
        let (outbox, sent) = outbox_channel();
        let messages = [
            Message::Welcome(Welcome::default()),
            Message::Managers(Managers::default()),
            Message::StatusAck(StatusAck { sequence: 1 }),
        ];
        for one in messages {
            let queued = QueuedMessage::new(message(one), Some(list.clone()), Vec::new());
            outbox.try_send(Ok(queued)).unwrap();
        }
        assert_eq!(Arc::strong_count(&list), 4, "the queue has no copies");
        let mut body = received(sent);
        let mut next = async || {
            let data = data(&mut body).await;
            LeaderMessage::decode(&data[PREFIX_LEN..]).unwrap().message
        };
        let Some(Message::Welcome(welcome)) = next().await else {
            panic!("no welcome");
        };
        assert_eq!(welcome.managers.as_ref(), Some(&*list));
        assert_eq!(next().await, Some(Message::Managers((*list).clone())));
        let ack = StatusAck { sequence: 1 };
        assert_eq!(next().await, Some(Message::StatusAck(ack)));
    }

    #[tokio::test]
    async fn shared_payload_is_merged_without_copying() {
        let tables = |ids: &[&str]| NetworkTables {
            peers: ids
                .iter()
                .map(|&id| Peer {
                    node_id: id.to_owned(),
                    ..Peer::default()
                })
                .collect(),
            ..NetworkTables::default()
        };
        let shared = LeaderMessage {
            message: Some(Message::Networks(tables(&["n2", "n3"]))),
            ..LeaderMessage::default()
        };
        let shared = Bytes::from(shared.encode_to_vec());
        let (outbox, sent) = outbox_channel();
        let own = message(Message::Networks(tables(&["n1"])));
        let queued = QueuedMessage::new(own, None, vec![shared.clone()]);
        outbox.try_send(Ok(queued)).unwrap();
        outbox.try_send(Err(Status::aborted("moved"))).unwrap();
        let mut body = received(sent);
        let own = data(&mut body).await;
        let same = data(&mut body).await;
        assert_eq!(same.as_ptr(), shared.as_ptr());
        let whole = [&own[..], &same[..]].concat();
        let len = u32::from_be_bytes(whole[1..PREFIX_LEN].try_into().unwrap());
        assert_eq!(len as usize, whole.len() - PREFIX_LEN);
        let whole = LeaderMessage::decode(&whole[PREFIX_LEN..]).unwrap();
        let all = tables(&["n1", "n2", "n3"]);
        assert_eq!(whole, message(Message::Networks(all)));
        let end = body.frame().await.unwrap().unwrap();
        let end = end.into_trailers().unwrap();
        let status = Status::from_header_map(&end).unwrap();
        assert_eq!(
            (status.code(), status.message()),
            (tonic::Code::Aborted, "moved")
        );
    }
}
