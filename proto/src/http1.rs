//! HTTP/1 client for one request per connection.

use hyper::body::{Body, Incoming};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends a request and returns the head of the response; the caller sets the deadline and limits
/// the body. The connection closes when this future, the response or its upgrade is dropped.
pub async fn send_request<S, B>(stream: S, request: Request<B>) -> hyper::Result<Response<Incoming>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    B: Body<Data: Send, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The response and its body report the connection's errors, too.
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn giving_up_on_a_stalled_server_closes_the_connection() {
        for sent in ["", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf"] {
            let (client, mut server) = duplex(1024);
            let server = tokio::spawn(async move {
                server.read_u8().await.unwrap();
                server.write_all(sent.as_bytes()).await.unwrap();
                server.read_to_end(&mut Vec::new()).await.unwrap();
            });
            let response = send_request(client, Request::new(String::new()));
            drop(timeout(Duration::from_millis(200), response).await);
            timeout(Duration::from_secs(30), server)
                .await
                .unwrap()
                .unwrap();
        }
    }
}
