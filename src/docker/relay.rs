//! Relays a client's connection to this host's Docker Engine, unread.

use std::io;
use std::pin::pin;
use std::time::Duration;

use skep_proto::platform::UnixStream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, copy_buf, split};

/// Size of the relay buffer for each direction of a connection, bytes.
const BUFFER_BYTES: usize = 64 << 10;
/// How long a client may go on sending after the engine has closed its side.
const LINGER: Duration = Duration::from_secs(10);

/// Relays bytes in both directions until both are closed. Closing one direction is passed on as a
/// half-close and leaves the other one open. Backpressure applies: nothing is read that the other
/// side has no room for.
pub(super) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    engine: UnixStream,
) -> io::Result<()> {
    let (from_client, mut to_client) = split(client);
    let (from_engine, mut to_engine) = engine.into_split();
    let up = async {
        let mut from = BufReader::with_capacity(BUFFER_BYTES, from_client);
        let copied = copy_buf(&mut from, &mut to_engine).await;
        let _ = to_engine.shutdown().await;
        copied
    };
    let down = async {
        let mut from = BufReader::with_capacity(BUFFER_BYTES, from_engine);
        let copied = copy_buf(&mut from, &mut to_client).await;
        let _ = to_client.shutdown().await;
        copied
    };
    let (mut up, mut down) = (pin!(up), pin!(down));
    tokio::select! {
        // An engine that refuses an upload halfway still sends its error.
        _ = &mut up => { down.await?; }
        response = &mut down => {
            response?;
            let _ = tokio::time::timeout(LINGER, up).await;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    fn relayed() -> (UnixStream, UnixStream) {
        let (client, near) = UnixStream::pair().unwrap();
        let (engine, far) = UnixStream::pair().unwrap();
        tokio::spawn(relay(near, far));
        (client, engine)
    }

    #[tokio::test]
    async fn half_close_leaves_the_other_direction_open() {
        let (mut client, mut engine) = relayed();
        client.write_all(b"all of stdin").await.unwrap();
        client.shutdown().await.unwrap();
        let mut got = String::new();
        engine.read_to_string(&mut got).await.unwrap();
        assert_eq!(got, "all of stdin");
        engine.write_all(b"answer to all of it").await.unwrap();
        drop(engine);
        got.clear();
        client.read_to_string(&mut got).await.unwrap();
        assert_eq!(got, "answer to all of it");
    }

    #[tokio::test]
    async fn engine_rejection_mid_upload_reaches_the_client() {
        let (mut client, mut engine) = relayed();
        client.write_all(b"the first half").await.unwrap();
        let mut half = [0; 14];
        engine.read_exact(&mut half).await.unwrap();
        engine.write_all(b"no").await.unwrap();
        engine.shutdown().await.unwrap();
        let mut got = String::new();
        client.read_to_string(&mut got).await.unwrap();
        assert_eq!(got, "no");
    }

    #[tokio::test]
    async fn client_is_read_no_faster_than_the_engine_accepts() {
        let (client, _engine) = relayed();
        let block = vec![0; 64 << 10];
        let mut sent = 0;
        // Fills the kernel's socket buffers and one of the relay's; then backpressure stops it.
        loop {
            client.writable().await.unwrap();
            match client.try_write(&block) {
                Ok(bytes) => sent += bytes,
                Err(_) => {
                    let more = client.writable();
                    if tokio::time::timeout(Duration::from_millis(200), more)
                        .await
                        .is_err()
                    {
                        break;
                    }
                }
            }
            assert!(
                sent < 16 << 20,
                "{sent} bytes were taken, and nobody reads them"
            );
        }
    }
}
