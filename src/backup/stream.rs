//! Encrypted content: chunks of 64 KiB, each authenticated with its number and whether it is the
//! last one.

use std::io::{self, BufRead, Read, Write};

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

use super::KEY_BYTES;

/// Plaintext size of a chunk, bytes.
const PIECE_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// Key of one file's content, and the number of the next chunk.
struct Pieces {
    key: LessSafeKey,
    next: u64,
}

impl Pieces {
    fn new(key: [u8; KEY_BYTES]) -> io::Result<Self> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &key)
            .map_err(|_| io::Error::other("invalid encryption key"))?;
        Ok(Self {
            key: LessSafeKey::new(key),
            next: 0,
        })
    }

    /// Returns a new nonce for the next chunk: its number in 11 bytes, and whether it is the last.
    fn nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; 12];
        let number = self.next.to_be_bytes();
        for (to, from) in nonce.iter_mut().skip(3).zip(number) {
            *to = from;
        }
        if let Some(last) = nonce.last_mut() {
            *last = u8::from(is_last);
        }
        self.next += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Writer that encrypts a backup. Its output is incomplete without [`Sealing::finish`].
pub struct Sealing<W> {
    inner: W,
    pieces: Pieces,
    piece: Vec<u8>,
}

impl<W: Write> Sealing<W> {
    pub(super) fn new(inner: W, key: [u8; KEY_BYTES]) -> io::Result<Self> {
        Ok(Self {
            inner,
            pieces: Pieces::new(key)?,
            piece: Vec::with_capacity(PIECE_BYTES + TAG_BYTES),
        })
    }

    fn put(&mut self, is_last: bool) -> io::Result<()> {
        let nonce = self.pieces.nonce(is_last);
        self.pieces
            .key
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut self.piece)
            .map_err(|_| io::Error::other("cannot encrypt a chunk"))?;
        self.inner.write_all(&self.piece)?;
        self.piece.clear();
        Ok(())
    }

    /// Writes the last chunk. Returns the inner writer, not flushed.
    pub fn finish(mut self) -> io::Result<W> {
        self.put(true)?;
        Ok(self.inner)
    }
}

impl<W: Write> Write for Sealing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Only the last chunk may be shorter, and it may not be empty.
        if self.piece.len() == PIECE_BYTES && !bytes.is_empty() {
            self.put(false)?;
        }
        let room = (PIECE_BYTES - self.piece.len()).min(bytes.len());
        self.piece.extend(bytes.iter().take(room));
        Ok(room)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reader that decrypts a backup's content.
pub struct Opening<R> {
    inner: R,
    pieces: Pieces,
    plain: Vec<u8>,
    at: usize,
    ended: bool,
}

impl<R: BufRead> Opening<R> {
    pub(super) fn new(inner: R, key: [u8; KEY_BYTES]) -> io::Result<Self> {
        Ok(Self {
            inner,
            pieces: Pieces::new(key)?,
            plain: Vec::new(),
            at: 0,
            ended: false,
        })
    }

    fn next(&mut self) -> io::Result<()> {
        self.plain.clear();
        self.at = 0;
        let sealed = (PIECE_BYTES + TAG_BYTES) as u64;
        self.inner
            .by_ref()
            .take(sealed)
            .read_to_end(&mut self.plain)?;
        self.ended = self.inner.fill_buf()?.is_empty();
        let is_first = self.pieces.next == 0;
        let nonce = self.pieces.nonce(self.ended);
        let opened = self
            .pieces
            .key
            .open_in_place(nonce, Aad::empty(), &mut self.plain);
        let length = opened.map(|plain| plain.len()).map_err(|_| broken())?;
        if length == 0 && !is_first {
            return Err(broken());
        }
        self.plain.truncate(length);
        Ok(())
    }
}

fn broken() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the backup is damaged: data is modified or missing",
    )
}

impl<R: BufRead> Read for Opening<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.at == self.plain.len() && !self.ended {
            self.next()?;
        }
        let rest = self.plain.get(self.at..).unwrap_or_default();
        let length = rest.len().min(into.len());
        for (to, from) in into.iter_mut().zip(rest) {
            *to = *from;
        }
        self.at += length;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u8; KEY_BYTES] = [7; KEY_BYTES];

    fn sealed(content: &[u8]) -> Vec<u8> {
        let mut sealing = Sealing::new(Vec::new(), KEY).unwrap();
        for piece in content.chunks(10_000) {
            sealing.write_all(piece).unwrap();
        }
        sealing.finish().unwrap()
    }

    fn opened(sealed: &[u8]) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        Opening::new(sealed, KEY)?.read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn content_of_any_length_comes_back() {
        for length in [
            0,
            1,
            PIECE_BYTES - 1,
            PIECE_BYTES,
            PIECE_BYTES + 1,
            3 * PIECE_BYTES,
        ] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let sealed = sealed(&content);
            let pieces = length.div_ceil(PIECE_BYTES).max(1);
            assert_eq!(sealed.len(), length + pieces * TAG_BYTES);
            assert_eq!(opened(&sealed).unwrap(), content);
        }
    }

    #[test]
    fn no_piece_may_change_move_or_be_missing() {
        let whole = sealed(&vec![5; 3 * PIECE_BYTES + 9]);
        let piece = PIECE_BYTES + TAG_BYTES;
        for length in [0, 9, piece, 2 * piece, 3 * piece, whole.len() - 1] {
            assert!(opened(&whole[..length]).is_err(), "{length} bytes");
        }
        for at in [0, piece + 1, whole.len() - 1] {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            assert!(opened(&changed).is_err(), "changed at {at}");
        }
        let moved = [
            &whole[piece..2 * piece],
            &whole[..piece],
            &whole[2 * piece..],
        ];
        assert!(opened(&moved.concat()).is_err());
        assert!(opened(&[whole, vec![0]].concat()).is_err());
    }
}
