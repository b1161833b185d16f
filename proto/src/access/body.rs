//! HTTP bodies: a request's limits the size of messages, a response's counts calls in flight.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use tonic::Status;
use tonic::body::Body;

use super::memory_estimate::MemoryEstimator;
use super::table::Method;
use super::usage::InFlightCallGuard;
use crate::{Error, Result};

/// Length of the header before each gRPC message: a compression flag, and the message's size.
const HEADER_BYTES: u8 = 5;

/// Body of a request. If a message is too large, it ends with an error right
/// after that message's header, before the message itself is buffered. If a message contains too many
/// others, it ends before the message is decoded.
pub(super) struct LimitedBody {
    body: Body,
    method: &'static Method,
    /// Remaining bytes of the current message.
    rest: usize,
    /// Number of header bytes that were read, and their value so far.
    header: (u8, u64),
    /// Counter of the messages within the current one.
    nested: MemoryEstimator,
}

impl LimitedBody {
    pub fn new(body: Body, method: &'static Method) -> Self {
        Self {
            body,
            method,
            rest: 0,
            header: (0, 0),
            nested: MemoryEstimator::for_method(method.path),
        }
    }

    fn check_message_size(&mut self, mut data: &[u8]) -> Result<()> {
        while data.has_remaining() {
            if self.rest > 0 {
                let (part, later) = data.split_at(self.rest.min(data.len()));
                self.nested.feed(part)?;
                self.rest -= part.len();
                data = later;
                continue;
            }
            let (read, value) = self.header;
            let (read, value) = (read + 1, value << 8 | u64::from(data.get_u8()));
            if read < HEADER_BYTES {
                self.header = (read, value);
                continue;
            }
            self.header = (0, 0);
            self.rest = usize::try_from(value & u64::from(u32::MAX)).unwrap_or(usize::MAX);
            let limit = self.method.message_bytes_max;
            if self.rest > limit {
                let (bytes, path) = (self.rest, self.method.path);
                let why = format!("is {bytes} bytes long; {path} accepts at most {limit}");
                return Err(Error::invalid("message", why));
            }
            self.nested.start_next_message();
        }
        Ok(())
    }
}

impl http_body::Body for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(data) = frame.data_ref()
            && let Err(error) = self.check_message_size(data)
        {
            return Poll::Ready(Some(Err(error.into())));
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Data in memory that something belongs to.
struct GuardedBytes<T> {
    data: Bytes,
    _with: T,
}

impl<T> AsRef<[u8]> for GuardedBytes<T> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Returns the data, which keep `with` until they have gone to the connection or are dropped. A body is
/// dropped earlier: HTTP/2 buffers what a client does not read.
pub fn bytes_with_guard(data: Bytes, with: impl Send + 'static) -> Bytes {
    Bytes::from_owner(GuardedBytes { data, _with: with })
}

/// Wraps the body of a response. The call counts as open until all data have gone or are dropped.
pub(super) fn attach_call_guard(body: Body, open: Arc<InFlightCallGuard>) -> Body {
    Body::new(
        body.map_frame(move |frame| frame.map_data(|data| bytes_with_guard(data, open.clone()))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::find_method;

    fn message(size: u32) -> Vec<u8> {
        let mut data = vec![0];
        data.extend(size.to_be_bytes());
        data
    }

    #[test]
    fn message_is_rejected_by_header_with_any_chunking() {
        let method = find_method("/skep.v1.Identity/RootCertificate").unwrap();
        let mut stream = message(3);
        stream.extend([255; 3]);
        stream.extend(message(0));
        stream.extend(message(1025));
        for length in 1..=stream.len() {
            let mut body = LimitedBody::new(Body::empty(), method);
            let checked: Vec<Result<()>> = stream
                .chunks(length)
                .map(|data| body.check_message_size(data))
                .collect();
            let (last, before) = checked.split_last().unwrap();
            assert!(before.iter().all(Result::is_ok));
            let refused = last.clone().unwrap_err();
            assert!(refused.message.contains("1025 bytes"), "{refused}");
            assert!(refused.message.contains("at most 1024"), "{refused}");
        }
    }

    #[test]
    fn very_many_empty_reports_are_refused_before_they_are_decoded() {
        let method = find_method("/skep.v1.Dispatch/Session").unwrap();
        let send = |reports: usize| {
            // Field 2 of a worker's message has the statuses, whose field 2 has the reports.
            let reports = [0x12, 0].repeat(reports);
            let mut batch = vec![0x12];
            prost::encode_length_delimiter(reports.len(), &mut batch).unwrap();
            batch.extend(reports);
            let mut body = LimitedBody::new(Body::empty(), method);
            body.check_message_size(&message(u32::try_from(batch.len()).unwrap()))?;
            body.check_message_size(&batch)
        };
        send(10_000).unwrap();
        let refused = send(3 << 20).unwrap_err();
        assert!(refused.message.contains("128 MiB of memory"), "{refused}");
    }
}
