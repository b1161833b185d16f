//! HTTP/1 server side of one connection, for the APIs that are built on this client.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::body::Body;

/// Returns the settings of a server that waits this long for the head of each request.
pub fn http1_builder(head_timeout: Duration) -> Builder {
    let mut settings = Builder::new();
    settings
        .timer(TokioTimer::new())
        .header_read_timeout(head_timeout);
    settings
}

/// Responds to the requests of a connection until it is closed or upgraded.
pub async fn serve<F: Future<Output = Response<Body>>>(
    settings: &Builder,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    respond: impl Fn(Request<Incoming>) -> F,
) -> io::Result<()> {
    let service = service_fn(|request| respond(request).map(Ok::<_, Infallible>));
    let connection = settings.serve_connection(TokioIo::new(stream), service);
    connection.with_upgrades().await.map_err(io::Error::other)
}
