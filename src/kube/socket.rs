//! WebSocket messages (RFC 6455) as a server reads and writes them. `kubectl exec` uses them: the
//! first byte of each message is the channel.

use std::collections::VecDeque;
use std::io;

use tungstenite::error::ProtocolError;
use tungstenite::protocol::frame::Frame;
use tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tungstenite::{Error, Message as Received, WebSocket};

pub use crate::compat::socket::*;

/// Maximum size of a message, bytes; kubectl sends at most 32 KiB.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Initial size of a connection's read buffer, bytes.
const BUFFER_BYTES: usize = 4 << 10;

/// A complete message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Text or binary data.
    Data(Vec<u8>),
    /// To be answered by [`pong_frame`] with the same bytes.
    Ping(Vec<u8>),
    Close,
}

/// Why the bytes of a client are not WebSocket frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FrameError(&'static str);

/// Received bytes as a non-blocking stream. Discards tungstenite's own replies, because the
/// callers of [`MessageReader`] send theirs.
#[derive(Debug, Default)]
struct ReceiveBuffer(VecDeque<u8>);

impl io::Read for ReceiveBuffer {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer)? {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            length => Ok(length),
        }
    }
}

impl io::Write for ReceiveBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Puts messages together from the bytes of a connection.
#[derive(Debug)]
pub struct MessageReader(WebSocket<ReceiveBuffer>);

impl Default for MessageReader {
    fn default() -> Self {
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .max_frame_size(Some(MESSAGE_BYTES_MAX))
            .max_message_size(Some(MESSAGE_BYTES_MAX));
        Self(WebSocket::from_raw_socket(
            ReceiveBuffer::default(),
            Role::Server,
            Some(config),
        ))
    }
}

impl MessageReader {
    /// Adds bytes in the order of their arrival. Ignores those after [`Message::Close`].
    pub fn feed(&mut self, bytes: &[u8]) {
        if self.0.can_read() {
            self.0.get_mut().0.extend(bytes);
        }
    }

    /// Returns the next message; `None` while it is incomplete.
    pub fn next_message(&mut self) -> Result<Option<Message>, FrameError> {
        use ProtocolError::{ExpectedFragment, UnexpectedContinueFrame};
        let reason = loop {
            break match self.0.read() {
                Ok(Received::Pong(_)) => continue,
                Ok(Received::Ping(data)) => return Ok(Some(Message::Ping(data.into()))),
                Ok(Received::Close(_)) => return Ok(Some(Message::Close)),
                Ok(message) => return Ok(Some(Message::Data(message.into_data().into()))),
                Err(Error::Io(_) | Error::ConnectionClosed | Error::AlreadyClosed) => {
                    return Ok(None);
                }
                Err(Error::Capacity(_)) => "the WebSocket message is too long",
                Err(Error::Protocol(error)) => match error {
                    ProtocolError::UnmaskedFrameFromClient => "the WebSocket frame is not masked",
                    ProtocolError::InvalidOpcode(_) => "unknown frame type in the WebSocket stream",
                    ExpectedFragment(_) | UnexpectedContinueFrame => {
                        "unexpected or missing WebSocket continuation frame"
                    }
                    _ => "invalid WebSocket frame",
                },
                Err(_) => "the WebSocket text message is not valid UTF-8",
            };
        };
        Err(FrameError(reason))
    }
}

fn encode_frame(frame: Frame) -> Vec<u8> {
    let mut out = Vec::with_capacity(frame.len());
    // Writing to a vector cannot fail.
    let _ = frame.format(&mut out);
    out
}

/// Returns the frame of a message on a channel.
pub fn channel_frame(channel: u8, payload: &[u8]) -> Vec<u8> {
    binary_frame(&[&[channel], payload].concat())
}

/// Returns the frame of a message without a channel, as tunnels use them.
pub fn binary_frame(payload: &[u8]) -> Vec<u8> {
    encode_frame(Frame::message(
        payload.to_vec(),
        OpCode::Data(Data::Binary),
        true,
    ))
}

/// Returns the answer to a ping.
pub fn pong_frame(payload: &[u8]) -> Vec<u8> {
    encode_frame(Frame::pong(payload.to_vec()))
}

/// Returns the frame that ends the connection in order.
pub fn close_frame() -> Vec<u8> {
    let (code, reason) = (CloseCode::Normal, "".into());
    encode_frame(Frame::close(Some(CloseFrame { code, reason })))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Encodes a frame as clients do, with a mask.
    fn masked(head: u8, payload: &[u8]) -> Vec<u8> {
        let mut out = binary_frame(payload);
        out[0] = head;
        let start = out.len() - payload.len();
        out[1] |= 0x80;
        let mask = [1, 2, 3, 4];
        let masked = payload
            .iter()
            .zip(mask.iter().cycle())
            .map(|(byte, mask)| byte ^ mask);
        let payload: Vec<u8> = mask.iter().copied().chain(masked).collect();
        out.splice(start.., payload);
        out
    }

    #[test]
    fn fragmented_messages_and_frames_are_reassembled() {
        let bytes = [
            masked(0x02, b"\0ab"),
            masked(0x89, b"p"),
            masked(0x80, b"cd"),
            masked(0x82, &[7; 70_000]),
            masked(0x88, b""),
        ]
        .concat();
        for piece in [1, 3, bytes.len()] {
            let mut reader = MessageReader::default();
            let mut got = Vec::new();
            for chunk in bytes.chunks(piece) {
                reader.feed(chunk);
                while let Some(message) = reader.next_message().unwrap() {
                    got.push(message);
                }
            }
            let ping = Message::Ping(b"p".to_vec());
            let first = Message::Data(b"\0abcd".to_vec());
            let long = Message::Data(vec![7; 70_000]);
            assert_eq!(got, [ping, first, long, Message::Close]);
        }
    }

    #[test]
    fn responses_use_minimal_length_and_no_mask() {
        assert_eq!(channel_frame(1, b"hi"), [0x82, 3, 1, b'h', b'i']);
        assert_eq!(channel_frame(1, &[0; 200])[..4], [0x82, 126, 0, 201]);
        assert_eq!(channel_frame(1, &[0; 70_000])[..2], [0x82, 127]);
        assert_eq!(binary_frame(b"hi"), [0x82, 2, b'h', b'i']);
        assert_eq!(close_frame(), [0x88, 2, 3, 0xe8]);
        assert_eq!(pong_frame(b"x"), [0x8a, 1, b'x']);
    }

    #[test]
    fn protocol_violations_are_rejected() {
        let refused = |bytes: &[u8]| {
            let mut reader = MessageReader::default();
            reader.feed(bytes);
            reader.next_message().unwrap_err().0
        };
        assert!(refused(&[0x82, 1, 0]).contains("masked"));
        assert!(refused(&masked(0x80, b"x")).contains("continuation frame"));
        assert!(refused(&masked(0x83, b"x")).contains("unknown frame type"));
        assert!(refused(&[0x82, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4]).contains("too long"));
        let half = vec![0; MESSAGE_BYTES_MAX / 2 + 1];
        assert!(refused(&[masked(0x02, &half), masked(0x00, &half)].concat()).contains("too long"));
        assert!(refused(&masked(0x89, &[0; 126])).contains("invalid"));
        assert!(refused(&masked(0x81, &[0xff])).contains("UTF-8"));
    }

    #[test]
    fn nothing_is_read_or_kept_after_the_close() {
        let mut reader = MessageReader::default();
        reader.feed(&[masked(0x88, b""), masked(0x82, b"late")].concat());
        assert_eq!(reader.next_message(), Ok(Some(Message::Close)));
        for _ in 0..3 {
            reader.feed(&masked(0x82, b"later"));
            assert_eq!(reader.next_message(), Ok(None));
        }
        assert!(reader.0.get_ref().0.is_empty());
    }

    proptest! {
        #[test]
        fn messages_arrive_as_they_were_sent(
            sent in prop::collection::vec(
                prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 1..4), 0..6,
            ),
            piece in 1..500_usize,
        ) {
            // Each message is sent in one frame or more.
            let frames = sent.iter().flat_map(|parts| {
                let last = parts.len() - 1;
                parts.iter().enumerate().flat_map(move |(index, part)| {
                    let kind = if index == 0 { 2 } else { 0 };
                    let end = if index == last { 0x80 } else { 0 };
                    masked(end | kind, part)
                })
            });
            let (mut reader, mut got) = (MessageReader::default(), Vec::new());
            for bytes in frames.collect::<Vec<u8>>().chunks(piece) {
                reader.feed(bytes);
                while let Some(message) = reader.next_message().unwrap() {
                    got.push(message);
                }
            }
            let wanted = sent.iter().map(|parts| Message::Data(parts.concat()));
            prop_assert_eq!(got, wanted.collect::<Vec<_>>());
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let mut reader = MessageReader::default();
            reader.feed(&bytes);
            while let Ok(Some(_)) = reader.next_message() {}
        }
    }
}
