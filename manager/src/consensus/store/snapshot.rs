//! Snapshot file of the state: a magic number, a header (the log position it covers), the records,
//! each length-delimited, and a SHA-256 of all that. This is the format on the network; on disk it
//! is inside an encrypted file ([`super::sealed_file`]).
//!
//! A file gets its final name only when it is complete and on disk.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use skep_core::state::World;
use skep_proto::Error;
use skep_proto::v1::{RaftSnapshotHeader, Record};
use tempfile::TempPath;

use super::sealed_file::{EncryptedFile, EncryptedFileWriter, FRAME_BYTES};
use super::{StoreCipher, StoreLocation};
use crate::consensus::convert::{
    invalid_data_error, snapshot_meta_from_proto, snapshot_meta_to_proto,
};
use crate::consensus::types::SnapshotMeta;

/// Magic number, which ends with the format.
const MARK: &[u8; 8] = b"SKEPSNP1";
/// Maximum accepted size of a snapshot record, bytes.
const RECORD_BYTES_MAX: u64 = 16 << 20;
/// Maximum size of a snapshot received over the network, bytes.
pub const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;

/// A complete snapshot on disk. Stays readable after a newer one has replaced it.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    path: PathBuf,
    file: Arc<EncryptedFile>,
    /// Removes a received file with the last clone, unless it has been renamed by then.
    _temporary: Option<Arc<TempPath>>,
}

impl SnapshotFile {
    /// Opens a snapshot file; its content is still unverified.
    pub fn open(path: &Path, sealer: &StoreCipher) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            file: Arc::new(EncryptedFile::open(path, sealer)?),
            _temporary: None,
        })
    }

    /// Opens a received file, which is removed unless it gets installed.
    pub(in crate::consensus) fn open_temporary(
        path: TempPath,
        sealer: &StoreCipher,
    ) -> io::Result<Self> {
        let opened = Self::open(&path, sealer)?;
        Ok(Self {
            _temporary: Some(Arc::new(path)),
            ..opened
        })
    }

    /// Returns the unencrypted size of the snapshot, in bytes.
    pub fn length(&self) -> u64 {
        self.file.length()
    }

    /// Returns up to `length` decrypted bytes from `offset`; fewer only at the end.
    pub fn read_chunk(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let left = self.length().saturating_sub(offset);
        let length = usize::try_from(left).map_or(length, |left| left.min(length));
        let mut chunk = vec![0; length];
        self.file.read_exact_at(&mut chunk, offset)?;
        Ok(chunk.into())
    }

    /// Verifies the snapshot's format and checksum, and returns its header.
    pub fn verify(&self) -> io::Result<SnapshotMeta> {
        let body = self.body_len()?;
        self.check_magic()?;
        let mut sum = Context::new(&SHA256);
        let mut reader = self.section_reader(0, body);
        let mut buffer = vec![0; 64 << 10];
        loop {
            let read = reader.read(&mut buffer)?;
            if read == 0 {
                break;
            }
            sum.update(buffer.get(..read).unwrap_or_default());
        }
        let mut expected = [0; SHA256_OUTPUT_LEN];
        self.file.read_exact_at(&mut expected, body)?;
        if sum.finish().as_ref() != expected {
            let text = format!("snapshot {}: checksum mismatch", self.path.display());
            return Err(invalid_data_error(text));
        }
        Ok(self.read_header()?.0)
    }

    /// Reads the replicated state. Call [`Self::verify`] first.
    pub fn read_state(&self) -> io::Result<World> {
        let (_, mut reader) = self.read_header()?;
        let mut world = World::default();
        while let Some(bytes) = read_delimited(&mut reader)? {
            let record = Record::decode(bytes.as_slice())
                .map_err(|error| invalid_data_error(format!("snapshot record: {error}")))?;
            world.load(record);
        }
        Ok(world)
    }

    fn body_len(&self) -> io::Result<u64> {
        self.length()
            .checked_sub(SHA256_OUTPUT_LEN as u64)
            .filter(|body| *body > MARK.len() as u64)
            .ok_or_else(|| self.truncated_error())
    }

    fn truncated_error(&self) -> io::Error {
        invalid_data_error(format!("snapshot {} is truncated", self.path.display()))
    }

    fn section_reader(&self, from: u64, until: u64) -> BufReader<SectionReader> {
        let section = SectionReader {
            file: self.file.clone(),
            from,
            until,
        };
        BufReader::with_capacity(FRAME_BYTES, section)
    }

    /// Refuses a file of another format, the rest of which may have any structure.
    fn check_magic(&self) -> io::Result<()> {
        let mut mark = [0; MARK.len()];
        self.file.read_exact_at(&mut mark, 0)?;
        if &mark == MARK {
            return Ok(());
        }
        let (path, [name @ .., format]) = (self.path.display(), mark);
        if !MARK.starts_with(&name) {
            return Err(invalid_data_error(format!("{path} is not a snapshot")));
        }
        let newer = Error::unsupported(format!(
            "{path} is a snapshot of format {}; skep {} supports formats up to 1",
            char::from(format).escape_default(),
            env!("CARGO_PKG_VERSION")
        ));
        Err(io::Error::other(newer.hint(
            "nothing was changed: install the version of skep that wrote it, or a newer one",
        )))
    }

    fn read_header(&self) -> io::Result<(SnapshotMeta, BufReader<SectionReader>)> {
        self.check_magic()?;
        let mut reader = self.section_reader(MARK.len() as u64, self.body_len()?);
        let header = read_delimited(&mut reader)?.ok_or_else(|| self.truncated_error())?;
        let header = RaftSnapshotHeader::decode(header.as_slice())
            .map_err(|error| invalid_data_error(format!("snapshot header: {error}")))?;
        Ok((snapshot_meta_from_proto(header)?, reader))
    }
}

/// Reader for a part of a file, with its own position.
struct SectionReader {
    file: Arc<EncryptedFile>,
    from: u64,
    until: u64,
}

impl Read for SectionReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.until.saturating_sub(self.from)).unwrap_or(usize::MAX);
        let length = left.min(buffer.len());
        let part = buffer.get_mut(..length).unwrap_or_default();
        let read = self.file.read_at(part, self.from)?;
        self.from += read as u64;
        Ok(read)
    }
}

/// Reads one length-delimited message; `None` at the end.
fn read_delimited(reader: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let invalid_length = || invalid_data_error("snapshot record has an invalid length");
    let (mut length, mut shift) = (0u64, 0);
    loop {
        let mut byte = [0u8];
        if reader.read(&mut byte)? == 0 {
            return if shift == 0 {
                Ok(None)
            } else {
                Err(invalid_data_error("snapshot record is truncated"))
            };
        }
        let [byte] = byte;
        length |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            break;
        }
        shift += 7;
        if shift > 56 {
            return Err(invalid_length());
        }
    }
    if length > RECORD_BYTES_MAX {
        return Err(invalid_length());
    }
    let mut bytes = Vec::new();
    reader.by_ref().take(length).read_to_end(&mut bytes)?;
    if bytes.len() as u64 != length {
        return Err(invalid_data_error("snapshot record is truncated"));
    }
    Ok(Some(bytes))
}

/// Writes a snapshot of the state and makes it the newest. Blocks.
pub fn write_snapshot(
    place: &StoreLocation,
    meta: &SnapshotMeta,
    world: &World,
) -> io::Result<SnapshotFile> {
    let name = format!("{}.part", snapshot_file_name(meta));
    let unfinished = place.snapshot_dir().join(name);
    let mut file = EncryptedFileWriter::create(&unfinished, place.sealer())?;
    let mut sum = Context::new(&SHA256);
    let mut append = |bytes: &[u8]| {
        sum.update(bytes);
        file.write_all(bytes)
    };
    append(MARK)?;
    append(&snapshot_meta_to_proto(meta).encode_length_delimited_to_vec())?;
    for record in world.records() {
        append(&record.encode_length_delimited_to_vec())?;
    }
    file.write_all(sum.finish().as_ref())?;
    file.finish()?;
    let whole = SnapshotFile::open(&unfinished, place.sealer())?;
    commit_snapshot_file(place, &whole, meta)
}

/// Puts a complete, verified snapshot in place, and removes older ones. A file in this folder is
/// renamed, unless it is encrypted with a key that is being dropped; any other is copied.
pub fn commit_snapshot_file(
    place: &StoreLocation,
    whole: &SnapshotFile,
    meta: &SnapshotMeta,
) -> io::Result<SnapshotFile> {
    let _adopting = place.adopting.lock();
    let _sealing = place.sealer().lock_shared();
    let (folder, name) = (place.snapshot_dir(), snapshot_file_name(meta));
    let path = folder.join(&name);
    let ours = whole.path.parent() == Some(folder.as_path());
    if ours && whole.file.key_id() == place.sealer().current_key().id() {
        fs::rename(&whole.path, &path)?;
    } else {
        let mut content = whole.section_reader(0, whole.length());
        write_encrypted(&mut content, &path, place.sealer())?;
    }
    File::open(&folder)?.sync_all()?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let other = entry.file_name().to_string_lossy().into_owned();
        // Names sort by log position. A newer snapshot may have arrived while this one was built.
        if other.ends_with(".snapshot") && other < name {
            fs::remove_file(entry.path())?;
        }
    }
    SnapshotFile::open(&path, place.sealer())
}

/// Encrypts the content into a new file and atomically replaces `path`.
fn write_encrypted(content: &mut impl Read, path: &Path, sealer: &StoreCipher) -> io::Result<()> {
    let unfinished = path.with_extension("part");
    let mut file = EncryptedFileWriter::create(&unfinished, sealer)?;
    io::copy(content, &mut file)?;
    file.finish()?;
    fs::rename(unfinished, path)
}

/// Re-encrypts every snapshot with the newest key. Unencrypted ones of an older version are
/// accepted if `plain`.
pub fn reencrypt_all(place: &StoreLocation, plain: bool) -> io::Result<()> {
    let (_alone, sealer) = (place.sealer().lock_exclusive(), place.sealer());
    let folder = place.snapshot_dir();
    for entry in fs::read_dir(&folder)? {
        let path = entry?.path();
        if path.extension().is_none_or(|e| e != "snapshot") {
            continue;
        }
        let mut mark = [0; MARK.len()];
        let mut file = File::open(&path)?;
        file.read_exact(&mut mark)?;
        if plain && &mark == MARK {
            write_encrypted(&mut mark.chain(file), &path, sealer)?;
            continue;
        }
        let snapshot = SnapshotFile::open(&path, sealer)?;
        if snapshot.file.key_id() != sealer.current_key().id() {
            let mut content = snapshot.section_reader(0, snapshot.length());
            write_encrypted(&mut content, &path, sealer)?;
        }
    }
    File::open(&folder)?.sync_all()
}

/// Returns the newest complete snapshot of a folder. Removes unfinished files.
pub fn find_latest(place: &StoreLocation) -> io::Result<Option<(SnapshotMeta, SnapshotFile)>> {
    let mut newest: Option<(SnapshotMeta, SnapshotFile)> = None;
    for entry in fs::read_dir(place.snapshot_dir())? {
        let path = entry?.path();
        match path.extension().and_then(|e| e.to_str()) {
            Some("part") => fs::remove_file(&path)?,
            Some("snapshot") => {
                let file = SnapshotFile::open(&path, place.sealer())?;
                let meta = file.verify()?;
                if newest
                    .as_ref()
                    .is_none_or(|(other, _)| other.last_log_id < meta.last_log_id)
                {
                    newest = Some((meta, file));
                }
            }
            _ => {}
        }
    }
    Ok(newest)
}

fn snapshot_file_name(meta: &SnapshotMeta) -> String {
    let (term, index) = meta
        .last_log_id
        .map_or((0, 0), |id| (id.leader_id.term, id.index));
    format!("{term:020}-{index:020}.snapshot")
}
