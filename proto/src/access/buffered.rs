//! Buffered HTTP bodies of unary calls: a request's can be replayed, and a response's holds permits
//! for the memory that it uses.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response, response};
use http_body::Frame;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio_stream::Stream;
use tonic::Status;
use tonic::body::Body;

use super::body::bytes_with_guard;
use crate::Error;
use crate::response_queue::{ResponseStream, response_channel};

/// Maximum size of a request that is copied, bytes. A longer one, such as a large dry run, is refused at
/// once if its response exceeds the memory budget.
const COPY_BYTES_MAX: usize = 16 << 10;

/// Copy of a request's data; `None` if it is too long.
#[derive(Debug, Clone)]
pub(super) struct RequestBodyRecorder(Arc<Mutex<Option<Vec<u8>>>>);

impl RequestBodyRecorder {
    /// Wraps the body of a request, so that it is copied while it is read.
    pub fn record(body: Body) -> (Body, Self) {
        let copy = Self(Arc::new(Mutex::new(Some(Vec::new()))));
        let recorder = copy.clone();
        let body = body.map_frame(move |frame| {
            if let Some(data) = frame.data_ref() {
                recorder.append(data);
            }
            frame
        });
        (Body::new(body), copy)
    }

    fn append(&self, data: &[u8]) {
        let mut copy = self.0.lock();
        match copy.as_mut() {
            Some(copy) if copy.len() + data.len() <= COPY_BYTES_MAX => copy.extend(data),
            _ => *copy = None,
        }
    }

    /// Returns the body to send again, unless it is too long.
    pub fn replay_body(&self) -> Option<Body> {
        let copy = self.0.lock();
        let data = Bytes::from(copy.clone()?);
        Some(Body::new(BufferedBody([Frame::data(data)].into())))
    }
}

/// Body in memory.
pub(super) struct BufferedBody(pub VecDeque<Frame<Bytes>>);

impl http_body::Body for BufferedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.0.pop_front().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }
}

/// Response whose message is encoded.
pub(super) struct BufferedResponse {
    head: response::Parts,
    frames: VecDeque<Frame<Bytes>>,
}

impl BufferedResponse {
    /// Reads a response with one message to its end.
    pub async fn collect(response: Response<Body>) -> Self {
        let (mut head, mut body) = response.into_parts();
        let mut frames = VecDeque::new();
        while let Some(frame) = body.frame().await {
            match frame {
                Ok(frame) => frames.push_back(frame),
                Err(status) => {
                    head = status.into_http::<Body>().into_parts().0;
                    frames.clear();
                    break;
                }
            }
        }
        Self { head, frames }
    }

    pub fn size_bytes(&self) -> usize {
        let data = self.frames.iter().filter_map(Frame::data_ref);
        data.map(Bytes::len).sum()
    }

    /// Returns the response, which holds the permits until its data is sent.
    pub fn into_response(self, mut permit: OwnedSemaphorePermit) -> Response<Body> {
        let frames = self.frames.into_iter().map(|frame| {
            frame.map_data(|data| {
                let permit = permit.split(data.len());
                bytes_with_guard(data, permit)
            })
        });
        Response::from_parts(self.head, Body::new(BufferedBody(frames.collect())))
    }
}

/// Returns the response in pieces of a size, each with its share of the permits. What the connection has not
/// taken yet is dropped if the reader takes nothing for `pause`.
pub(super) fn chunked_response(
    response: BufferedResponse,
    mut permit: OwnedSemaphorePermit,
    size: usize,
    pause: Duration,
) -> Response<Body> {
    let BufferedResponse { head, frames } = response;
    let mut pieces = Vec::new();
    for frame in frames {
        match frame.into_data() {
            // Copies, because slices would keep all of the response until the last one is sent.
            Ok(data) => pieces.extend(data.chunks(size).map(|piece| {
                let permit = permit.split(piece.len());
                Frame::data(bytes_with_guard(Bytes::copy_from_slice(piece), permit))
            })),
            Err(trailers) => pieces.push(trailers),
        }
    }
    let (writer, waiting) = response_channel(1, pause);
    tokio::spawn(async move {
        for piece in pieces {
            if !writer.send(piece).await {
                return;
            }
        }
    });
    let pieces = ChunkedBody {
        waiting,
        ended: false,
    };
    Response::from_parts(head, Body::new(pieces))
}

/// Body of a long response.
struct ChunkedBody {
    waiting: ResponseStream<Frame<Bytes>>,
    ended: bool,
}

impl http_body::Body for ChunkedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let frame = match ready!(Pin::new(&mut self.waiting).poll_next(cx)) {
            Some(frame) => Ok(frame),
            None => dropped_response_trailers(),
        };
        self.ended = !matches!(&frame, Ok(frame) if frame.is_data());
        Poll::Ready(Some(frame))
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }
}

/// Returns the end of a response that was dropped.
fn dropped_response_trailers() -> Result<Frame<Bytes>, Status> {
    let error = Error::timeout("the response was dropped because it was not read in time")
        .hint("retry, and read the response without delay");
    let mut trailers = HeaderMap::new();
    Status::from(error).add_header(&mut trailers)?;
    Ok(Frame::trailers(trailers))
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn long_response_keeps_only_unsent_chunks() {
        let kept = Arc::new(());
        let data = bytes_with_guard(Bytes::from(vec![7; 100]), kept.clone());
        let response = Response::new(Body::new(BufferedBody([Frame::data(data)].into())));
        let response = BufferedResponse::collect(response).await;
        let budget = Arc::new(Semaphore::new(100));
        let permit = budget.clone().try_acquire_many_owned(100).unwrap();
        let _unread = chunked_response(response, permit, 10, Duration::from_secs(60));
        assert_eq!(Arc::strong_count(&kept), 1, "its data were copied");
        assert_eq!(budget.available_permits(), 0, "the copies hold its permits");
    }
}
