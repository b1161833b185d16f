//! WebSocket messages (RFC 6455) as a server reads and writes them. `kubectl exec` uses them: the
//! first byte of each message is the channel.

use std::fmt;

/// Maximum size of a message, bytes; kubectl sends at most 32 KiB.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Text that a server appends to the client's key before it hashes it.
pub const ACCEPT: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// A complete message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Text or binary data.
    Data(Vec<u8>),
    /// To be answered by [`pong`] with the same bytes.
    Ping(Vec<u8>),
    Close,
}

/// Why the bytes of a client are not WebSocket frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed(&'static str);

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Malformed {}

/// Puts messages together from the bytes of a connection.
#[derive(Debug, Default)]
pub struct Reader {
    bytes: Vec<u8>,
    /// Payload of the frames so far of a message in several frames.
    begun: Option<Vec<u8>>,
}

impl Reader {
    /// Adds bytes in the order of their arrival.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next message; `None` while it is incomplete.
    pub fn message(&mut self) -> Result<Option<Message>, Malformed> {
        while let Some((head, payload)) = self.next_frame()? {
            let is_last = head & 0x80 != 0;
            match head & 0x0f {
                0x8 => return Ok(Some(Message::Close)),
                0x9 => return Ok(Some(Message::Ping(payload))),
                0xa => {}
                code @ 0..=2 => {
                    let mut whole = match (self.begun.take(), code) {
                        (Some(begun), 0) => begun,
                        (None, 1 | 2) => Vec::new(),
                        _ => return Err(Malformed("unexpected or missing continuation frame")),
                    };
                    whole.extend_from_slice(&payload);
                    if whole.len() > MESSAGE_BYTES_MAX {
                        return Err(Malformed("the message is too long"));
                    }
                    if is_last {
                        return Ok(Some(Message::Data(whole)));
                    }
                    self.begun = Some(whole);
                }
                _ => return Err(Malformed("unknown frame type")),
            }
        }
        Ok(None)
    }

    /// Removes the next frame; returns its first byte and its payload.
    fn next_frame(&mut self) -> Result<Option<(u8, Vec<u8>)>, Malformed> {
        let [head, short, rest @ ..] = self.bytes.as_slice() else {
            return Ok(None);
        };
        if short & 0x80 == 0 {
            return Err(Malformed("the frame is not masked"));
        }
        let long = match short & 0x7f {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        let Some((length, rest)) = rest.split_at_checked(long) else {
            return Ok(None);
        };
        let length = match long {
            0 => u64::from(short & 0x7f),
            _ => length
                .iter()
                .fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
        };
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > MESSAGE_BYTES_MAX {
            return Err(Malformed("the frame is too long"));
        }
        let Some((mask, payload)) = rest.split_at_checked(4) else {
            return Ok(None);
        };
        let Some(payload) = payload.get(..length) else {
            return Ok(None);
        };
        let clear = payload.iter().zip(mask.iter().cycle());
        let frame = (*head, clear.map(|(byte, mask)| byte ^ mask).collect());
        self.bytes.drain(..2 + long + 4 + length);
        Ok(Some(frame))
    }
}

fn encode_frame(head: u8, payload: &[&[u8]]) -> Vec<u8> {
    let length: usize = payload.iter().map(|part| part.len()).sum();
    let mut out = vec![0x80 | head];
    match (u8::try_from(length), u16::try_from(length)) {
        (Ok(short @ 0..126), _) => out.push(short),
        (_, Ok(long)) => {
            out.push(126);
            out.extend_from_slice(&long.to_be_bytes());
        }
        _ => {
            out.push(127);
            let length = u64::try_from(length).unwrap_or(u64::MAX);
            out.extend_from_slice(&length.to_be_bytes());
        }
    }
    out.extend(payload.iter().copied().flatten());
    out
}

/// Returns the frame of a message on a channel.
pub fn data(channel: u8, payload: &[u8]) -> Vec<u8> {
    encode_frame(0x2, &[&[channel], payload])
}

/// Returns the frame of a message without a channel, as tunnels use them.
pub fn binary(payload: &[u8]) -> Vec<u8> {
    encode_frame(0x2, &[payload])
}

/// Returns the answer to a ping.
pub fn pong(payload: &[u8]) -> Vec<u8> {
    encode_frame(0xa, &[payload])
}

/// Returns the frame that ends the connection in order.
pub fn close() -> Vec<u8> {
    encode_frame(0x8, &[&1000_u16.to_be_bytes()])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Encodes a frame as clients do, with a mask.
    fn masked(head: u8, payload: &[u8]) -> Vec<u8> {
        let mut out = encode_frame(head & 0x7f, &[payload]);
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
    fn messages_may_come_in_frames_and_frames_in_pieces() {
        let bytes = [
            masked(0x02, b"\0ab"),
            masked(0x89, b"p"),
            masked(0x80, b"cd"),
            masked(0x82, &[7; 70_000]),
            masked(0x88, b""),
        ]
        .concat();
        for piece in [1, 3, bytes.len()] {
            let mut reader = Reader::default();
            let mut got = Vec::new();
            for chunk in bytes.chunks(piece) {
                reader.feed(chunk);
                while let Some(message) = reader.message().unwrap() {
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
    fn answers_have_the_shortest_length_and_no_mask() {
        assert_eq!(data(1, b"hi"), [0x82, 3, 1, b'h', b'i']);
        assert_eq!(data(1, &[0; 200])[..4], [0x82, 126, 0, 201]);
        assert_eq!(data(1, &[0; 70_000])[..2], [0x82, 127]);
        assert_eq!(binary(b"hi"), [0x82, 2, b'h', b'i']);
        assert_eq!(close(), [0x88, 2, 3, 0xe8]);
        assert_eq!(pong(b"x"), [0x8a, 1, b'x']);
    }

    #[test]
    fn what_breaks_the_protocol_is_refused() {
        let refused = |bytes: &[u8]| {
            let mut reader = Reader::default();
            reader.feed(bytes);
            reader.message().unwrap_err().0
        };
        assert!(refused(&[0x82, 1, 0]).contains("masked"));
        assert!(refused(&masked(0x80, b"x")).contains("continuation frame"));
        assert!(refused(&masked(0x83, b"x")).contains("unknown frame type"));
        assert!(refused(&[0x82, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0]).contains("too long"));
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
            let (mut reader, mut got) = (Reader::default(), Vec::new());
            for bytes in frames.collect::<Vec<u8>>().chunks(piece) {
                reader.feed(bytes);
                while let Some(message) = reader.message().unwrap() {
                    got.push(message);
                }
            }
            let wanted = sent.iter().map(|parts| Message::Data(parts.concat()));
            prop_assert_eq!(got, wanted.collect::<Vec<_>>());
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let mut reader = Reader::default();
            reader.feed(&bytes);
            while let Ok(Some(_)) = reader.message() {}
        }
    }
}
