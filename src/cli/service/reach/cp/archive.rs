//! Packs and unpacks local files as a streamed tar archive, on a blocking thread.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use hyper::body::Bytes;
use skep_archive::BoundedTarReader;
use skep_proto::{Error, Result};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinHandle;

/// Maximum chunks queued for the disk or the network.
const CHUNKS_MAX: usize = 8;
/// Size of the archive's write buffer, in bytes.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum number of folders within each other. The time to make them safely grows with its cube.
const DEPTH_MAX: usize = 256;

/// Unpacks an archive with a single file or directory at its top level. If `to` is a directory, the
/// copy goes into it under its own name, else it gets the name `to`.
pub fn unpack_archive(to: &Path) -> Result<(Sender<Bytes>, JoinHandle<Result<()>>)> {
    let target = UnpackTarget::from_path(to)?;
    let (pieces, received) = channel(CHUNKS_MAX);
    let place = to.display().to_string();
    let unpacked = tokio::task::spawn_blocking(move || {
        let reader = ChunkReader {
            received,
            current: Bytes::new(),
        };
        let failed = |e: io::Error| Error::precondition(format!("cannot copy to {place}: {e}"));
        target.extract(reader).map_err(failed)
    });
    Ok((pieces, unpacked))
}

/// Destination of a copy.
pub(crate) enum UnpackTarget {
    /// An existing directory.
    Into(PathBuf),
    /// A new name in an existing directory.
    As { folder: PathBuf, name: OsString },
}

impl UnpackTarget {
    /// Returns the destination for `to`, depending on whether that is a directory.
    pub(crate) fn from_path(to: &Path) -> Result<Self> {
        if to.is_dir() {
            return Ok(Self::Into(to.to_owned()));
        }
        let folder = match to.parent() {
            Some(parent) if parent != Path::new("") => parent,
            _ => Path::new("."),
        };
        match to.file_name() {
            Some(name) if folder.is_dir() => Ok(Self::As {
                folder: folder.to_owned(),
                name: name.to_owned(),
            }),
            _ => Err(
                Error::invalid("DEST", format!("no such directory: {}", folder.display()))
                    .hint("create the directory first"),
            ),
        }
    }

    /// Unpacks the tar archive in `reader` to this destination.
    pub(crate) fn extract(self, reader: impl Read) -> io::Result<()> {
        // Entries whose path leads out of the target directory are not unpacked.
        let mut archive = tar::Archive::new(BoundedTarReader::new(reader));
        // Permission bits only, no setuid: a container's file must not run as root here.
        archive.set_preserve_permissions(false);
        match self {
            Self::Into(folder) => unpack_into(&folder, archive),
            Self::As { folder, name } => {
                let aside = tempfile::Builder::new()
                    .prefix(".skep-cp-")
                    .tempdir_in(&folder)?;
                unpack_into(aside.path(), archive)?;
                let first = std::fs::read_dir(aside.path())?.next();
                let first = first.ok_or(io::ErrorKind::UnexpectedEof)??;
                std::fs::rename(first.path(), folder.join(name))
            }
        }
    }
}

fn unpack_into(folder: &Path, mut archive: tar::Archive<impl Read>) -> io::Result<()> {
    let folder = folder.canonicalize()?;
    // Folders last, as their permissions may forbid to write into them; inner ones first.
    let mut folders = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.path()?.components().count() > DEPTH_MAX {
            let what = format!("a file is nested more than {DEPTH_MAX} directories deep");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        if entry.header().entry_type().is_dir() {
            folders.push(entry);
        } else {
            entry.unpack_in(&folder)?;
        }
    }
    folders.sort_by(|a, b| b.path_bytes().cmp(&a.path_bytes()));
    for mut entry in folders {
        entry.unpack_in(&folder)?;
    }
    Ok(())
}

/// Packs `from` into an archive, in which it is called `name`.
pub fn pack_archive(from: &Path, name: OsString) -> (Receiver<Bytes>, JoinHandle<Result<()>>) {
    let (out, pieces) = channel(CHUNKS_MAX);
    let from = from.to_owned();
    let packed = tokio::task::spawn_blocking(move || {
        let failed = |e: io::Error| Error::invalid("SRC", format!("{}: {e}", from.display()));
        let gathered = io::BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(out));
        let mut archive = tar::Builder::new(gathered);
        archive.follow_symlinks(false);
        let add = if from.is_dir() && !from.is_symlink() {
            archive.append_dir_all(&name, &from)
        } else {
            archive.append_path_with_name(&from, &name)
        };
        add.and_then(|()| archive.into_inner()?.flush())
            .map_err(failed)
    });
    (pieces, packed)
}

/// Reader over the received chunks.
struct ChunkReader {
    received: Receiver<Bytes>,
    current: Bytes,
}

impl Read for ChunkReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.received.blocking_recv() {
                Some(piece) => self.current = piece,
                None => return Ok(0),
            }
        }
        let piece = self.current.split_to(into.len().min(self.current.len()));
        piece.as_ref().read(into)
    }
}

/// Writer that sends each write as a chunk.
struct ChunkWriter(Sender<Bytes>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(bytes);
        let sent = self.0.blocking_send(piece);
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Copies a file or directory through an archive.
    async fn copy(from: &Path, name: &str, to: &Path) -> Result<()> {
        let (mut pieces, packed) = pack_archive(from, name.into());
        let (out, unpacked) = unpack_archive(to)?;
        while let Some(piece) = pieces.recv().await {
            out.send(piece).await.unwrap();
        }
        drop(out);
        packed.await.unwrap()?;
        unpacked.await.unwrap()
    }

    #[tokio::test]
    async fn copy_goes_into_a_directory_or_takes_the_given_name() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        std::fs::create_dir_all(from.join("deep")).unwrap();
        let big = vec![7; 3 * CHUNK_BYTES + 1];
        std::fs::write(from.join("deep/big"), &big).unwrap();
        let there = dir.path().join("there");
        std::fs::create_dir(&there).unwrap();
        copy(&from, "from", &there).await.unwrap();
        assert_eq!(std::fs::read(there.join("from/deep/big")).unwrap(), big);
        copy(&from, "from", &dir.path().join("new")).await.unwrap();
        assert_eq!(std::fs::read(dir.path().join("new/deep/big")).unwrap(), big);
        let file = from.join("deep/big");
        copy(&file, "big", &dir.path().join("one")).await.unwrap();
        assert_eq!(std::fs::read(dir.path().join("one")).unwrap(), big);
        let error = copy(&file, "big", &dir.path().join("no/such")).await;
        assert_eq!(error.unwrap_err().field, "DEST");
    }

    #[tokio::test]
    async fn archive_cannot_escape_the_destination() {
        let dir = tempfile::tempdir().unwrap();
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(4);
        header.set_mode(0o644);
        // Sets the name directly, since the tar builder refuses a path outside the archive.
        header.as_old_mut().name[..9].copy_from_slice(b"../outsid");
        header.set_cksum();
        archive.append(&header, &b"evil"[..]).unwrap();
        let bytes = archive.into_inner().unwrap();
        let inner = dir.path().join("inner");
        std::fs::create_dir(&inner).unwrap();
        let (out, unpacked) = unpack_archive(&inner).unwrap();
        out.send(bytes.into()).await.unwrap();
        drop(out);
        let _ = unpacked.await.unwrap();
        assert!(!dir.path().join("outsid").exists());
    }

    #[tokio::test]
    async fn very_long_path_is_handled_quickly() {
        let dir = tempfile::tempdir().unwrap();
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        archive
            .append_data(&mut header, "a/".repeat(2000) + "file", &b""[..])
            .unwrap();
        let (out, unpacked) = unpack_archive(dir.path()).unwrap();
        out.send(archive.into_inner().unwrap().into())
            .await
            .unwrap();
        drop(out);
        let error = unpacked.await.unwrap().unwrap_err();
        assert!(error.message.contains("256 directories"), "{error}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn oversized_name_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::GNULongName);
        header.set_size(1 << 33);
        header.set_cksum();
        archive.append(&header, io::empty()).unwrap();
        let (out, unpacked) = unpack_archive(dir.path()).unwrap();
        out.send(archive.into_inner().unwrap().into())
            .await
            .unwrap();
        drop(out);
        let error = unpacked.await.unwrap().unwrap_err();
        assert!(error.message.contains("8589934592 bytes"), "{error}");
    }

    #[tokio::test]
    async fn setuid_and_setgid_bits_are_stripped() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(2);
        header.set_mode(0o6755);
        archive
            .append_data(&mut header, "tool", &b"ok"[..])
            .unwrap();
        let (out, unpacked) = unpack_archive(dir.path()).unwrap();
        out.send(archive.into_inner().unwrap().into())
            .await
            .unwrap();
        drop(out);
        unpacked.await.unwrap().unwrap();
        let mode = dir
            .path()
            .join("tool")
            .metadata()
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o7000, 0);
        assert_ne!(mode & 0o100, 0, "it can be run");
    }
}
