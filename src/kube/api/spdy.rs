//! SPDY connections of clients: their streams, each with a queue of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Bytes;
use skep_client::{ContainerMessage, ContainerReceiver, ContainerSender};
use skep_proto::{Error, Result};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use crate::socket::{self, Message, MessageReader};
use crate::spdy::{self, Connection, Event, OpenedStream, ResetReason};

/// Maximum concurrent streams of a connection; further ones are refused.
const STREAMS_MAX: usize = 512;
/// Maximum pieces that wait in a stream's queue, and the maximum size of each in bytes.
const WAITING_MAX: usize = 8;
const CHUNK_BYTES: usize = 32 << 10;
/// Read buffer of a connection, bytes.
const BUFFER_BYTES: usize = 16 << 10;
/// Time without a byte from the client after which it is asked for one. It has as long to answer.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// Number of the pings to the client; even, because odd ones are its own.
const PING: u32 = 2;

/// Sending half of a connection, which all its streams share.
pub(super) struct FrameWriter {
    to: Mutex<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Whether the frames are sent in WebSocket messages.
    is_tunnel: bool,
}

impl FrameWriter {
    pub fn new(to: impl AsyncWrite + Send + Unpin + 'static, is_tunnel: bool) -> Self {
        Self {
            to: Mutex::new(Box::new(to)),
            is_tunnel,
        }
    }

    async fn send(&self, frames: &[u8]) -> Result<()> {
        if self.is_tunnel {
            self.write(&socket::binary_frame(frames)).await
        } else {
            self.write(frames).await
        }
    }

    /// Writes bytes as they are, also to a tunnel.
    pub async fn write(&self, bytes: &[u8]) -> Result<()> {
        let mut to = self.to.lock().await;
        to.write_all(bytes).await.map_err(disconnect_error)?;
        to.flush().await.map_err(disconnect_error)
    }
}

pub(super) fn closed_error() -> Error {
    Error::unavailable("the client closed its connection")
}

pub(super) fn disconnect_error(error: std::io::Error) -> Error {
    Error::unavailable(format!("the client disconnected: {error}"))
}

/// A stream that a client has opened.
pub(super) struct Stream {
    pub opened: OpenedStream,
    pub from: StreamReceiver,
    pub to: StreamSender,
    /// Cancelled when the client gives up the stream.
    pub gone: CancellationToken,
}

/// Data that the client sends on a stream.
pub(super) struct StreamReceiver(mpsc::Receiver<Option<Bytes>>);

impl StreamReceiver {
    /// Returns the next piece; `None` after the last one.
    pub async fn next(&mut self) -> Option<Bytes> {
        self.0.recv().await.flatten()
    }

    /// Passes the stream on as the input of a container, until either of them ends.
    pub async fn forward_to(&mut self, container: &ContainerSender) {
        while let Some(piece) = self.next().await {
            // The container's side has ended, and its output tells how.
            if container.send_data(piece).await.is_err() {
                return;
            }
        }
        let _ = container.close_input().await;
    }
}

/// Sends to the client on a stream.
pub(super) struct StreamSender {
    stream: u32,
    writer: Arc<FrameWriter>,
}

impl StreamSender {
    pub async fn send(&self, data: &[u8]) -> Result<()> {
        let frames = spdy::data_frames(self.stream, data, false);
        self.writer.send(&frames).await
    }

    /// Closes the server's side of the stream.
    pub async fn close(&self) -> Result<()> {
        let frames = spdy::data_frames(self.stream, &[], true);
        self.writer.send(&frames).await
    }
}

/// Sends a container's output to the streams that the client has opened for it. Returns its exit code.
pub(super) async fn relay_output(
    mut receiver: ContainerReceiver,
    stdout: Option<&StreamSender>,
    stderr: Option<&StreamSender>,
) -> Result<i32> {
    loop {
        match receiver.next().await? {
            ContainerMessage::Data(data) => {
                if let Some(to) = if data.stderr { stderr } else { stdout } {
                    to.send(&data.data).await?;
                }
            }
            ContainerMessage::End(code) => return Ok(code),
        }
    }
}

/// Stream as its connection sees it.
struct StreamQueue {
    data: mpsc::Sender<Option<Bytes>>,
    gone: CancellationToken,
}

/// A client's connection. Streams get data only while [`Session::next_stream`] is awaited.
pub(super) struct Session {
    from: Box<dyn AsyncRead + Send + Unpin>,
    buffer: Vec<u8>,
    is_open: bool,
    /// Puts together the WebSocket messages of a tunnel.
    messages: Option<MessageReader>,
    connection: Connection,
    streams: BTreeMap<u32, StreamQueue>,
    writer: Arc<FrameWriter>,
}

impl Session {
    /// Takes over a connection; with `is_tunnel`, WebSocket messages carry its bytes.
    pub fn new(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        is_tunnel: bool,
    ) -> Self {
        let (from, to) = split(stream);
        Self {
            from: Box::new(from),
            buffer: vec![0; BUFFER_BYTES],
            is_open: true,
            messages: is_tunnel.then(MessageReader::default),
            connection: Connection::default(),
            streams: BTreeMap::new(),
            writer: Arc::new(FrameWriter::new(to, is_tunnel)),
        }
    }

    /// Returns the next stream that the client opens; `None` when it ends the connection.
    pub async fn next_stream(&mut self) -> Result<Option<Stream>> {
        loop {
            let event = self.connection.next_event();
            match event.map_err(|malformed| Error::invalid("frame", malformed.to_string()))? {
                Some(Event::Opened(opened)) => {
                    if let Some(stream) = self.open_stream(opened).await? {
                        return Ok(Some(stream));
                    }
                }
                Some(Event::Data {
                    stream,
                    data,
                    is_last,
                }) => self.enqueue_data(stream, data.into(), is_last).await?,
                Some(Event::Reset(stream)) => {
                    if let Some(queue) = self.streams.remove(&stream) {
                        queue.gone.cancel();
                    }
                }
                Some(Event::Ping(number)) => {
                    if number % 2 == 1 {
                        self.writer.send(&spdy::ping_frame(number)).await?;
                    }
                }
                // Kubernetes' clients have given up all streams before.
                Some(Event::GoAway) => return Ok(None),
                None if !self.is_open => return Ok(None),
                None => self.read().await?,
            }
        }
    }

    /// Serves the streams until the client ends the connection, and returns why.
    pub async fn serve_until_closed(&mut self) -> Error {
        loop {
            match self.next_stream().await {
                Ok(Some(_)) => {}
                Ok(None) => return closed_error(),
                Err(error) => return error,
            }
        }
    }

    async fn open_stream(&mut self, opened: OpenedStream) -> Result<Option<Stream>> {
        self.streams.retain(|_, queue| !queue.data.is_closed());
        if self.streams.len() >= STREAMS_MAX {
            let refusal = spdy::reset_frame(opened.stream, ResetReason::Refused);
            self.writer.send(&refusal).await?;
            return Ok(None);
        }
        let reply = self.connection.accept_stream(opened.stream);
        self.writer.send(&reply).await?;
        let (data, from) = mpsc::channel(WAITING_MAX);
        if opened.is_last {
            let _ = data.try_send(None);
        }
        let gone = CancellationToken::new();
        let queue = StreamQueue {
            data,
            gone: gone.clone(),
        };
        self.streams.insert(opened.stream, queue);
        Ok(Some(Stream {
            from: StreamReceiver(from),
            to: StreamSender {
                stream: opened.stream,
                writer: self.writer.clone(),
            },
            gone,
            opened,
        }))
    }

    /// Puts data into the stream's queue. While that is full, nothing is read of the connection:
    /// Kubernetes' clients have no other flow control.
    async fn enqueue_data(&mut self, stream: u32, mut data: Bytes, is_last: bool) -> Result<()> {
        let Some(queue) = self.streams.get(&stream) else {
            return Ok(());
        };
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(CHUNK_BYTES));
            push_chunk(queue, Some(piece), &self.writer).await?;
        }
        if is_last {
            push_chunk(queue, None, &self.writer).await?;
        }
        Ok(())
    }

    /// Reads what has come from the client.
    async fn read(&mut self) -> Result<()> {
        let mut is_asked = false;
        let length = loop {
            match tokio::time::timeout(IDLE_TIMEOUT, self.from.read(&mut self.buffer)).await {
                Ok(read) => break read.map_err(disconnect_error)?,
                Err(_) if is_asked => {
                    return Err(Error::timeout("the client is not responding"));
                }
                Err(_) => {
                    is_asked = true;
                    self.writer.send(&spdy::ping_frame(PING)).await?;
                }
            }
        };
        self.is_open = length > 0;
        let bytes = self.buffer.get(..length).unwrap_or_default();
        let Some(messages) = &mut self.messages else {
            self.connection.feed(bytes);
            return Ok(());
        };
        messages.feed(bytes);
        loop {
            let message = messages.next_message();
            match message.map_err(|malformed| Error::invalid("message", malformed.to_string()))? {
                None => return Ok(()),
                Some(Message::Data(data)) => self.connection.feed(&data),
                Some(Message::Ping(data)) => self.writer.write(&socket::pong_frame(&data)).await?,
                Some(Message::Close) => self.is_open = false,
            }
        }
    }
}

async fn push_chunk(queue: &StreamQueue, piece: Option<Bytes>, writer: &FrameWriter) -> Result<()> {
    loop {
        tokio::select! {
            place = queue.data.reserve() => {
                // Without a receiver, nobody needs the rest of the stream.
                if let Ok(place) = place {
                    place.send(piece);
                }
                return Ok(());
            }
            // Fails if the client is gone, which nobody would see otherwise.
            () = tokio::time::sleep(IDLE_TIMEOUT) => writer.send(&spdy::ping_frame(PING)).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    /// Returns the frame of a client that opens a stream without headers.
    fn opening(stream: u16) -> Vec<u8> {
        let mut frame = b"\x80\x03\0\x01\0\0\0".to_vec();
        let head: &[u8] = if stream == 1 { b"\x78\x01" } else { b"" };
        let block = b"\0\x04\0\xfb\xff\0\0\0\0";
        frame.push(u8::try_from(10 + head.len() + block.len()).unwrap());
        frame.extend(u32::from(stream).to_be_bytes());
        frame.extend([0; 6]);
        frame.extend(head.iter().chain(block));
        frame
    }

    /// Returns the next frame that the client gets: its first bytes, and what follows its length.
    async fn frame(client: &mut DuplexStream) -> (Vec<u8>, Vec<u8>) {
        let mut head = vec![0; 8];
        client.read_exact(&mut head).await.unwrap();
        let mut body = vec![0; usize::from(head[6]) << 8 | usize::from(head[7])];
        client.read_exact(&mut body).await.unwrap();
        head.truncate(5);
        (head, body)
    }

    #[tokio::test]
    async fn stream_is_bidirectional_until_reset() {
        let (mut client, server) = duplex(64 << 10);
        let mut session = Session::new(server, false);
        let sent = [
            opening(1),
            spdy::data_frames(1, b"hello", true),
            spdy::ping_frame(1),
            spdy::reset_frame(1, ResetReason::Cancelled),
            opening(3),
        ];
        client.write_all(&sent.concat()).await.unwrap();
        let mut stream = session.next_stream().await.unwrap().unwrap();
        assert!(!stream.gone.is_cancelled());
        assert!(session.next_stream().await.unwrap().is_some());
        assert_eq!(stream.from.next().await.unwrap(), "hello");
        assert_eq!(stream.from.next().await, None);
        assert!(stream.gone.is_cancelled());
        stream.to.send(b"bye").await.unwrap();
        stream.to.close().await.unwrap();

        let reply = frame(&mut client).await;
        assert_eq!(reply.0, [0x80, 3, 0, 2, 0]);
        let ping = (vec![0x80, 3, 0, 6, 0], vec![0, 0, 0, 1]);
        assert_eq!(frame(&mut client).await, ping);
        assert_eq!(frame(&mut client).await.0, reply.0);
        let data = (vec![0, 0, 0, 1, 0], b"bye".to_vec());
        assert_eq!(frame(&mut client).await, data);
        assert_eq!(frame(&mut client).await, (vec![0, 0, 0, 1, 1], vec![]));
        drop(client);
        assert!(session.next_stream().await.unwrap().is_none());
    }

    #[tokio::test]
    async fn too_many_streams_are_refused_one_by_one() {
        let (mut client, server) = duplex(1 << 20);
        let mut session = Session::new(server, false);
        let mut streams = Vec::new();
        let mut number = 1;
        for _ in 0..STREAMS_MAX {
            client.write_all(&opening(number)).await.unwrap();
            streams.push(session.next_stream().await.unwrap().unwrap());
            frame(&mut client).await;
            number += 2;
        }
        client.write_all(&opening(number)).await.unwrap();
        let refused = async {
            let refused = frame(&mut client).await;
            // One that has ended makes place for another.
            streams.pop();
            client.write_all(&opening(number + 2)).await.unwrap();
            refused
        };
        let (refused, next) = tokio::join!(refused, session.next_stream());
        assert_eq!(refused.0, [0x80, 3, 0, 3, 0]);
        assert!(next.unwrap().is_some());
    }
}
