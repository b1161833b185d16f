//! Encrypted file with random access: a magic number, a file id, and frames of one size. Each frame
//! is authenticated together with the file id, its number and whether it is the last, so that none
//! can be changed, moved, left out or cut off.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use skep_proto::seal::{Key, KeyId, OVERHEAD_BYTES, random_bytes};

use super::StoreCipher;
use crate::consensus::convert::invalid_data_error;

const MARK: &[u8; 8] = b"SKEPSLD1";
const ID_BYTES: usize = 16;
const HEAD_BYTES: usize = MARK.len() + ID_BYTES;
/// Plaintext size of a frame, bytes.
pub(super) const FRAME_BYTES: usize = 64 << 10;
const SEALED_FRAME_BYTES: usize = FRAME_BYTES + OVERHEAD_BYTES;

type FileId = [u8; ID_BYTES];

fn frame_associated_data(id: &FileId, index: u64, last: bool) -> Vec<u8> {
    let number = index.to_be_bytes();
    [b"file/".as_slice(), id, &number, &[u8::from(last)]].concat()
}

/// An open encrypted file.
#[derive(Debug)]
pub(super) struct EncryptedFile {
    path: PathBuf,
    file: File,
    /// Own copy of the key, so that an open file stays readable even if the key is dropped.
    key: Key,
    id: FileId,
    frames: u64,
    length: u64,
}

impl EncryptedFile {
    /// Opens the file; its content is still unverified.
    pub fn open(path: &Path, sealer: &StoreCipher) -> io::Result<Self> {
        let wrong = |what: &str| invalid_data_error(format!("{} {what}", path.display()));
        let file = File::open(path)?;
        let sealed = file.metadata()?.len();
        let mut head = [0; HEAD_BYTES + OVERHEAD_BYTES];
        file.read_exact_at(&mut head, 0)
            .map_err(|_| wrong("is truncated"))?;
        let (mark, rest) = head.split_at(MARK.len());
        let Some((id, rest)) = rest.split_first_chunk() else {
            return Err(wrong("is truncated"));
        };
        if mark != MARK {
            return Err(wrong(
                "is not encrypted, but the Raft store requires encryption",
            ));
        }
        let key = sealer.decryption_key_for(rest).map_err(|why| wrong(&why))?;
        let body = sealed.saturating_sub(HEAD_BYTES as u64);
        let frames = body.div_ceil(SEALED_FRAME_BYTES as u64);
        let length = body
            .checked_sub(frames.saturating_mul(OVERHEAD_BYTES as u64))
            .ok_or_else(|| wrong("is truncated"))?;
        Ok(Self {
            path: path.to_owned(),
            file,
            key,
            id: *id,
            frames,
            length,
        })
    }

    /// Returns the size of the content, bytes.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the id of the key that encrypts the file.
    pub fn key_id(&self) -> KeyId {
        self.key.id()
    }

    /// Decrypts one frame; all but the last are full.
    fn read_frame(&self, index: u64) -> io::Result<Vec<u8>> {
        let last = index + 1 >= self.frames;
        let from = index.saturating_mul(FRAME_BYTES as u64);
        let content = self.length.saturating_sub(from).min(FRAME_BYTES as u64);
        let size = usize::try_from(content).unwrap_or(FRAME_BYTES) + OVERHEAD_BYTES;
        let mut sealed = vec![0; size];
        let at = HEAD_BYTES as u64 + index.saturating_mul(SEALED_FRAME_BYTES as u64);
        self.file.read_exact_at(&mut sealed, at)?;
        let place = frame_associated_data(&self.id, index, last);
        self.key.open(&place, &sealed).ok_or_else(|| {
            let why = "was modified, truncated or damaged: integrity check failed";
            invalid_data_error(format!("{} {why}", self.path.display()))
        })
    }

    /// Reads from `offset` to the end of its frame, or as much as fits. 0: end of the file.
    pub fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset >= self.length {
            return Ok(0);
        }
        let frame = self.read_frame(offset / FRAME_BYTES as u64)?;
        let skip = usize::try_from(offset % FRAME_BYTES as u64).unwrap_or(0);
        let mut content = frame.get(skip..).unwrap_or_default();
        io::Read::read(&mut content, into)
    }

    /// Fills `into` with content of the file from `offset` on.
    pub fn read_exact_at(&self, mut into: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !into.is_empty() {
            let read = self.read_at(into, offset)?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            into = into.get_mut(read..).unwrap_or_default();
            offset += read as u64;
        }
        Ok(())
    }
}

/// Writes an encrypted file. It is complete only after [`EncryptedFileWriter::finish`].
#[derive(Debug)]
pub struct EncryptedFileWriter {
    file: File,
    key: Key,
    id: FileId,
    frames: u64,
    content: Vec<u8>,
}

impl EncryptedFileWriter {
    /// Creates the file, replacing an existing one.
    pub fn create(path: &Path, sealer: &StoreCipher) -> io::Result<Self> {
        let id = random_bytes().map_err(io::Error::other)?;
        let mut file = File::create(path)?;
        file.write_all(MARK)?;
        file.write_all(&id)?;
        Ok(Self {
            file,
            key: sealer.current_key(),
            id,
            frames: 0,
            content: Vec::with_capacity(FRAME_BYTES),
        })
    }

    /// Writes the last frame; the file is on disk on return.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_frame(true)?;
        self.file.sync_all()
    }

    fn write_frame(&mut self, last: bool) -> io::Result<()> {
        let place = frame_associated_data(&self.id, self.frames, last);
        let sealed = self.key.seal(&place, &self.content);
        let sealed = sealed.map_err(io::Error::other)?;
        self.content.clear();
        self.frames += 1;
        self.file.write_all(&sealed)
    }
}

impl Write for EncryptedFileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full frame is held back, because it may be the last.
        if self.content.len() == FRAME_BYTES && !bytes.is_empty() {
            self.write_frame(false)?;
        }
        let length = bytes.len().min(FRAME_BYTES - self.content.len());
        self.content
            .extend_from_slice(bytes.get(..length).unwrap_or_default());
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
