//! SPDY/3.1 as a server speaks it. Clients of Kubernetes' API use it for the streams of
//! `port-forward`, and of `exec`, `attach` and `cp` before `kubectl` 1.31.
//!
//! These clients neither send nor expect updates of windows, so data is not counted here: whoever
//! reads it bounds it by reading later.

mod inflate;

pub use crate::compat::spdy::*;
use inflate::Inflater;

/// Maximum size of a control frame, bytes. Those of Kubernetes' clients have about 100.
const CONTROL_BYTES_MAX: usize = 16 << 10;
/// Maximum data of a frame that is sent, bytes.
const PIECE_BYTES: usize = 64 << 10;
/// Length of a frame's head, bytes.
const HEAD_BYTES: usize = 8;
/// Flag of the last frame that its sender sends on a stream.
const LAST: u8 = 1;

/// Types of control frames.
const OPEN: u16 = 1;
const REPLY: u16 = 2;
const RESET: u16 = 3;
const PING: u16 = 6;
const GO_AWAY: u16 = 7;
const HEADERS: u16 = 8;
/// Settings, an old frame without a meaning, and updates of windows.
const IGNORED: [u16; 3] = [4, 5, 9];

/// Headers without a name, each time compressed as two blocks without compression: the empty one
/// makes the client's decoder return what it has. The first ones have the head of the zlib stream.
const ZLIB_HEAD: [u8; 2] = [0x78, 0x01];
const NO_HEADERS: [u8; 14] = [0, 4, 0, 0xfb, 0xff, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];

/// A message of the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A new stream, to be answered by [`Connection::accept_stream`] or [`reset_frame`].
    Opened(OpenedStream),
    /// Data of a stream, in pieces of any size.
    Data {
        stream: u32,
        data: Vec<u8>,
        /// Whether the client sends no more on this stream.
        is_last: bool,
    },
    /// The client has given up a stream.
    Reset(u32),
    /// To be answered by [`ping_frame`] with the same number, if that is odd.
    Ping(u32),
    /// The client opens no more streams.
    GoAway,
}

/// A stream that a client opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenedStream {
    pub stream: u32,
    /// Names, in lower case, with their values.
    pub headers: Vec<(String, String)>,
    /// Whether the client sends nothing on this stream.
    pub is_last: bool,
}

impl OpenedStream {
    /// Returns the value of a header; empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        let found = self.headers.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value)
    }
}

/// Why the bytes of a client are not SPDY.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FrameError(&'static str);

/// Why a stream is reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetReason {
    /// It was not begun, so that the client may try again.
    Refused = 3,
    /// Nobody needs it any more.
    Cancelled = 5,
}

/// Data frame that has arrived in part.
#[derive(Debug, Clone, Copy)]
struct PartialDataFrame {
    stream: u32,
    /// Bytes that are still to come.
    left: usize,
    is_last: bool,
}

/// Puts messages together from the bytes of a connection.
#[derive(Debug, Default)]
pub struct Connection {
    bytes: Vec<u8>,
    /// How many of the bytes have been read. They go when others come, because to remove some moves
    /// the rest, and a message may have thousands of frames.
    read: usize,
    body: Option<PartialDataFrame>,
    inflater: Inflater,
    /// Latest stream of the client; their numbers are odd, and grow.
    latest: u32,
    has_replied: bool,
}

impl Connection {
    /// Adds bytes in the order of their arrival.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.read);
        self.read = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the bytes that have not been read.
    fn unread_bytes(&self) -> &[u8] {
        self.bytes.get(self.read..).unwrap_or_default()
    }

    /// Returns the next message; `None` while it is incomplete.
    pub fn next_event(&mut self) -> Result<Option<Event>, FrameError> {
        loop {
            if let Some(body) = self.body.take() {
                return Ok(self.read_data_frame(body));
            }
            let Some(&head) = self.unread_bytes().first_chunk::<HEAD_BYTES>() else {
                return Ok(None);
            };
            let [a, b, c, d, flags, length @ ..] = head;
            let length = length
                .iter()
                .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
            let is_last = flags & LAST != 0;
            if a & 0x80 == 0 {
                let stream = u32::from_be_bytes([a, b, c, d]);
                self.read += HEAD_BYTES;
                self.body = Some(PartialDataFrame {
                    stream,
                    left: length,
                    is_last,
                });
                continue;
            }
            if [a, b] != [0x80, 3] {
                return Err(FrameError("not a SPDY/3 frame"));
            }
            if length > CONTROL_BYTES_MAX {
                return Err(FrameError("the SPDY frame is too long"));
            }
            let end = HEAD_BYTES + length;
            let Some(frame) = self.unread_bytes().get(HEAD_BYTES..end).map(<[u8]>::to_vec) else {
                return Ok(None);
            };
            self.read += end;
            if let Some(event) =
                self.read_control_frame(u16::from_be_bytes([c, d]), is_last, &frame)?
            {
                return Ok(Some(event));
            }
        }
    }

    /// Returns what has arrived of a data frame.
    fn read_data_frame(&mut self, mut body: PartialDataFrame) -> Option<Event> {
        let unread = self.unread_bytes();
        if body.left > 0 && unread.is_empty() {
            self.body = Some(body);
            return None;
        }
        let here = body.left.min(unread.len());
        let data = unread.get(..here).unwrap_or_default().to_vec();
        self.read += here;
        body.left -= here;
        let is_complete = body.left == 0;
        if !is_complete {
            self.body = Some(body);
        }
        Some(Event::Data {
            stream: body.stream,
            data,
            is_last: body.is_last && is_complete,
        })
    }

    fn read_control_frame(
        &mut self,
        kind: u16,
        is_last: bool,
        frame: &[u8],
    ) -> Result<Option<Event>, FrameError> {
        if IGNORED.contains(&kind) {
            return Ok(None);
        }
        let (whole, rest) = split_leading_u32(frame)?;
        // The first bit is reserved in all but pings.
        let number = whole & 0x7fff_ffff;
        Ok(Some(match kind {
            OPEN => {
                if number % 2 == 0 || number <= self.latest {
                    return Err(FrameError(
                        "invalid or reused stream id on the SPDY connection",
                    ));
                }
                self.latest = number;
                // Related stream and priority.
                let headers = rest.get(6..).ok_or(SHORT)?;
                let headers = parse_headers(&self.inflater.inflate_block(headers)?)?;
                Event::Opened(OpenedStream {
                    stream: number,
                    headers,
                    is_last,
                })
            }
            HEADERS => {
                // Inflated even though nobody needs them, because later ones may copy from them.
                self.inflater.inflate_block(rest)?;
                Event::Data {
                    stream: number,
                    data: Vec::new(),
                    is_last,
                }
            }
            RESET => Event::Reset(number),
            PING => Event::Ping(whole),
            GO_AWAY => Event::GoAway,
            _ => return Err(FrameError("unknown frame type on the SPDY connection")),
        }))
    }

    /// Returns the frame that accepts a stream. To be sent in the order of the calls.
    pub fn accept_stream(&mut self, stream: u32) -> Vec<u8> {
        let head = if self.has_replied {
            &[]
        } else {
            &ZLIB_HEAD[..]
        };
        self.has_replied = true;
        control_frame(REPLY, &[&stream.to_be_bytes(), head, &NO_HEADERS])
    }
}

const SHORT: FrameError = FrameError("the SPDY frame is too short");

/// Splits a number off the front.
fn split_leading_u32(bytes: &[u8]) -> Result<(u32, &[u8]), FrameError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(SHORT)?;
    Ok((u32::from_be_bytes(*number), rest))
}

/// Parses an inflated header block: a count, then names and values, each after its length.
fn parse_headers(block: &[u8]) -> Result<Vec<(String, String)>, FrameError> {
    fn split_leading_string(block: &[u8]) -> Result<(String, &[u8]), FrameError> {
        let (length, rest) = split_leading_u32(block)?;
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let (text, rest) = rest.split_at_checked(length).ok_or(SHORT)?;
        Ok((String::from_utf8_lossy(text).into_owned(), rest))
    }
    let (count, mut rest) = split_leading_u32(block)?;
    let mut headers = Vec::new();
    for _ in 0..count {
        let (name, after) = split_leading_string(rest)?;
        let (value, after) = split_leading_string(after)?;
        headers.push((name.to_ascii_lowercase(), value));
        rest = after;
    }
    Ok(headers)
}

fn encode_frame(first: [u8; 4], flags: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let [_, length @ ..] = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
    let mut out = first.to_vec();
    out.push(flags);
    out.extend(length);
    out.extend(parts.iter().copied().flatten());
    out
}

fn control_frame(kind: u16, parts: &[&[u8]]) -> Vec<u8> {
    let [high, low] = kind.to_be_bytes();
    encode_frame([0x80, 3, high, low], 0, parts)
}

/// Returns the frames with data of a stream; `is_last` closes the server's side of it.
pub fn data_frames(stream: u32, data: &[u8], is_last: bool) -> Vec<u8> {
    let stream = stream.to_be_bytes();
    let mut out = Vec::new();
    for piece in data.chunks(PIECE_BYTES) {
        out.extend(encode_frame(stream, 0, &[piece]));
    }
    if is_last {
        out.extend(encode_frame(stream, LAST, &[]));
    }
    out
}

/// Returns the frame that ends both sides of a stream at once.
pub fn reset_frame(stream: u32, reason: ResetReason) -> Vec<u8> {
    control_frame(
        RESET,
        &[&stream.to_be_bytes(), &(reason as u32).to_be_bytes()],
    )
}

/// Returns a ping. The client answers even numbers, and expects its own odd ones back.
pub fn ping_frame(number: u32) -> Vec<u8> {
    control_frame(PING, &[&number.to_be_bytes()])
}

#[cfg(test)]
mod tests;
