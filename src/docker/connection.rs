//! Client connections. Requests with a route are answered by the router; the first one without
//! takes the rest of the connection to the engine.

use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::Request;
use hyper::body::{Bytes, Incoming};
use skep_client::engine::Engine;
use skep_client::server;
use skep_client::stall::{WriteTimeoutExemption, WriteTimeoutStream};
use skep_proto::Error;
use skep_proto::transport::{DelegatedCaller, Peer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, join, split};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::head::{MalformedRequest, RequestHead, RequestHeadParser};
use super::listener::{ClientStream, Listener, peer_identity};
use super::relay::relay;
use super::response::finalise_response;
use super::router::{MatchedRoute, Router};
use super::routes::ReplyMode;
use super::wire::{CHUNK_TIMEOUT, SerializedResponse, with_chunk_timeout};

/// Maximum concurrent connections; more wait to be accepted.
const CONNECTIONS_MAX: usize = 4_096;
/// Initial size of the buffer for a request's head, bytes; enough for a usual one.
const HEAD_BYTES: usize = 4 << 10;
/// Buffer capacity kept between two requests of a connection, bytes.
const BUFFER_BYTES: usize = 16 << 10;
/// Maximum body size that is buffered before the request is handled, bytes; larger ones are
/// streamed.
const BUFFERED_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a request's head, bytes: Go's default, and so Docker's.
const HEAD_BYTES_MAX: usize = 1 << 20;
/// Timeout for a request's head, as in Docker.
const HEAD_TIMEOUT: Duration = Duration::from_mins(5);
/// Pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Connection of a client.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Another API that shares the listeners and the authentication of this one.
pub trait SecondaryApi: Send + Sync {
    /// Whether a request with this path and user agent is for that API.
    fn handles(&self, path: &str, user_agent: &[u8]) -> bool;

    /// Serves the rest of a connection. `engine` has the rights of the caller.
    fn serve(
        &self,
        stream: Box<dyn Stream>,
        caller: Option<DelegatedCaller>,
        engine: Engine,
    ) -> BoxFuture<'static, io::Result<()>>;
}

/// Accepts and serves clients until `shutdown`.
pub async fn serve(listener: Listener, router: Arc<Router>, shutdown: CancellationToken) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let accepted = async {
            let slot = slots.clone().acquire_owned().await.ok()?;
            Some((listener.accept().await, slot))
        };
        let (client, slot) = tokio::select! {
            () = shutdown.cancelled() => return,
            accepted = accepted => match accepted {
                Some((Ok(client), slot)) => (client, slot),
                Some((Err(error), _)) => {
                    tracing::warn!(%error, "cannot accept a Docker API connection; retrying");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
                None => return,
            },
        };
        let router = router.clone();
        tokio::spawn(async move {
            let _slot = slot;
            let served = async {
                let (client, caller) = client.handshake().await?;
                serve_client(client, &router.for_caller(caller)).await
            };
            if let Err(error) = served.await {
                tracing::debug!(%error, "Docker client connection failed");
            }
        });
    }
}

/// Serves a connection on which another listener has verified the certificate of `context`.
pub async fn serve_authenticated_connection(
    stream: impl Stream + 'static,
    context: Peer,
    remote: SocketAddr,
    router: Arc<Router>,
) {
    let router = router.for_caller(peer_identity(context, remote));
    if let Err(error) = serve_client(Box::pin(stream), &router).await {
        tracing::debug!(%remote, %error, "connection to a remote API client failed");
    }
}

/// Answers requests until one needs the connection for itself: a streamed one, or one for the
/// engine.
async fn serve_client(mut stream: ClientStream, router: &Arc<Router>) -> io::Result<()> {
    let mut bytes = Vec::new();
    let head = loop {
        let first = tokio::time::timeout(HEAD_TIMEOUT, read_head(&mut stream, &mut bytes)).await;
        let Some(head) = first.unwrap_or(Ok(None))? else {
            return Ok(());
        };
        if let Some(api) = router.secondary_api_for_request(head.path(), head.user_agent()) {
            let stream = Box::new(prepend_buffered_bytes(stream, bytes));
            let served = api.serve(stream, router.caller_identity(), router.engine().clone());
            return tokio::select! {
                served = served => served,
                () = router.wait_until_access_revoked() => Ok(()),
            };
        }
        let Some(matched) = MatchedRoute::find(&head.method, head.path()) else {
            break head;
        };
        match head.fixed_body_length() {
            Some(length)
                if length <= BUFFERED_BYTES_MAX && matched.reply_mode() != ReplyMode::Streamed =>
            {
                let body = take_body(&mut stream, &mut bytes, head.length, length).await?;
                let permit = router.acquire_read_permit(&matched).await;
                let response = match &permit {
                    Ok(_) => router.respond_buffered(&matched, &head, body).await,
                    Err(error) => {
                        let response = finalise_response(Err(error.clone().into()));
                        SerializedResponse::new(response, &head.method).await
                    }
                };
                response.write(&mut stream).await?;
            }
            _ => return serve_request_and_close(stream, bytes, router, Ok(matched)).await,
        }
    };
    tracing::debug!(request = %head, "forwarding a request to the Docker Engine");
    let admitted = match router.check_access_not_revoked().await {
        Ok(()) => router.engine().connect().await,
        Err(error) => Err(error),
    };
    let mut engine = match admitted {
        Ok(engine) => engine,
        Err(error) => return serve_request_and_close(stream, bytes, router, Err(error)).await,
    };
    engine.write_all(&head.encode_for_engine()).await?;
    engine
        .write_all(bytes.get(head.length..).unwrap_or_default())
        .await?;
    tokio::select! {
        relayed = relay(stream, engine) => relayed,
        () = router.wait_until_access_revoked() => Ok(()),
    }
}

/// Returns the stream with the bytes in front of it that were read already.
fn prepend_buffered_bytes(stream: ClientStream, bytes: Vec<u8>) -> impl Stream + 'static {
    let (read, write) = split(stream);
    join(Cursor::new(bytes).chain(read), write)
}

/// Answers the last request of a connection: by its route, or with the error if the engine cannot
/// be reached.
async fn serve_request_and_close(
    stream: ClientStream,
    bytes: Vec<u8>,
    router: &Arc<Router>,
    matched: Result<MatchedRoute, Error>,
) -> io::Result<()> {
    let permit = match &matched {
        Ok(matched) => router.acquire_read_permit(matched).await,
        Err(_) => Ok(None),
    };
    // People read streams at their own pace.
    let exemption = WriteTimeoutExemption::default();
    exemption.set(matches!(&matched, Ok(matched) if matched.reply_mode() == ReplyMode::Streamed));
    let matched = matched.and_then(|matched| match &permit {
        Ok(_) => Ok(matched),
        Err(error) => Err(error.clone()),
    });
    let io = WriteTimeoutStream::new(
        prepend_buffered_bytes(stream, bytes),
        exemption,
        CHUNK_TIMEOUT,
    );
    let respond = |request: Request<Incoming>| async {
        match &matched {
            Ok(matched) => {
                router
                    .respond(matched, request.map(BodyExt::boxed_unsync))
                    .await
            }
            Err(error) => finalise_response(Err(error.clone().into())),
        }
    };
    let mut settings = server::http1_builder(HEAD_TIMEOUT);
    // No keepalive, because the next request may be for the engine.
    settings.keep_alive(false).title_case_headers(true);
    tokio::select! {
        served = server::serve(&settings, io, respond) => served,
        // Also ends a stream that the engine has a part in, such as events.
        () = router.wait_until_access_revoked() => Ok(()),
    }
}

/// Takes the first request out of `bytes`, which begin with its head, and returns its body.
async fn take_body(
    stream: &mut ClientStream,
    bytes: &mut Vec<u8>,
    head_length: usize,
    body_length: usize,
) -> io::Result<Bytes> {
    let end = head_length + body_length;
    while bytes.len() < end {
        if with_chunk_timeout(stream.read_buf(bytes)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let body = bytes.get(head_length..end).unwrap_or_default();
    let body = Bytes::copy_from_slice(body);
    bytes.drain(..end);
    bytes.shrink_to(BUFFER_BYTES);
    Ok(body)
}

const BAD_REQUEST: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\n\
    Connection: close\r\n\r\n400 Bad Request";

/// Reads until `bytes` begin with a complete head. Returns `None` if the connection was closed before
/// that, or after refusing a malformed head.
async fn read_head(
    stream: &mut ClientStream,
    bytes: &mut Vec<u8>,
) -> io::Result<Option<RequestHead>> {
    let mut partial = RequestHeadParser::default();
    loop {
        match partial.parse(bytes) {
            Ok(Some(head)) => return Ok(Some(head)),
            Ok(None) if bytes.len() < HEAD_BYTES_MAX => {}
            Ok(None) | Err(MalformedRequest) => {
                return stream.write_all(BAD_REQUEST).await.map(|()| None);
            }
        }
        bytes.reserve(HEAD_BYTES);
        if stream.read_buf(bytes).await? == 0 {
            return Ok(None);
        }
    }
}
