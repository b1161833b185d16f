//! Bodies of HTTP responses, for the APIs that are built on this client.

use std::convert::Infallible;

use futures_util::{Stream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame};

/// Response body; see [`full_body`] and [`streaming_body`].
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Returns a buffered body, as opposed to a stream.
pub fn full_body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

/// Returns a streamed body with backpressure: a chunk is polled when the client has taken the last.
pub fn streaming_body(pieces: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    StreamBody::new(pieces.map(|piece| Ok(Frame::data(piece)))).boxed_unsync()
}
