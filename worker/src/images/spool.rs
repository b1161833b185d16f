//! Spool of image blobs in transit, in files named by their digests. They can be read while they
//! are still being written, so that a host relays what it has received so far. Unused blobs are
//! removed after a while.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::try_unfold;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::digest::{Digest, Hasher};

/// Maximum bytes per read and per message.
const CHUNK_BYTES: usize = 256 << 10;
/// Maximum chunks buffered for the disk.
const WAITING_MAX: usize = 8;
/// How long an unused blob is kept.
const KEEP: Duration = Duration::from_secs(120);
/// How long an incomplete blob of an earlier run of the daemon is kept, to be resumed.
const KEEP_LEFTOVERS: Duration = Duration::from_secs(3600);

/// Progress of writing a blob.
#[derive(Debug, Clone, Default)]
pub struct WriteProgress {
    /// Total size in bytes, once it is known.
    pub size: Option<u64>,
    /// Bytes that can be read.
    pub written: u64,
    /// Result: complete and matching its digest, or the error; `None` while the blob grows.
    pub end: Option<Result<(), String>>,
}

/// Spool file of one blob: a layer, or an image's configuration.
#[derive(Debug)]
pub struct SpooledBlob {
    path: PathBuf,
    state: watch::Sender<WriteProgress>,
}

impl SpooledBlob {
    fn new(path: PathBuf, state: WriteProgress) -> Arc<Self> {
        let state = watch::Sender::new(state);
        Arc::new(Self { path, state })
    }

    /// Whether the blob is complete and matches its digest.
    pub fn is_complete(&self) -> bool {
        matches!(self.state.borrow().end, Some(Ok(())))
    }

    /// Subscribes to the blob's progress.
    pub fn watch_progress(&self) -> watch::Receiver<WriteProgress> {
        self.state.subscribe()
    }

    /// Waits until the blob's size is known.
    pub async fn size(&self) -> io::Result<u64> {
        let mut state = self.watch_progress();
        let known = state.wait_for(|s| s.size.is_some() || matches!(s.end, Some(Err(_))));
        let known = known.await.map_err(|_| blob_missing_error())?;
        match &known.end {
            Some(Err(why)) => Err(io::Error::other(why.clone())),
            _ => known.size.ok_or_else(blob_missing_error),
        }
    }

    /// Streams the blob from `offset` to the end, following the writer while it grows.
    pub fn read(self: &Arc<Self>, offset: u64) -> impl Stream<Item = io::Result<Bytes>> + use<> {
        let start = (self.clone(), self.watch_progress(), None::<File>, offset);
        try_unfold(start, |(part, mut state, file, offset)| async move {
            let now = state
                .wait_for(|s| s.written > offset || s.end.is_some())
                .await
                .map_err(|_| blob_missing_error())?
                .clone();
            if let Some(Err(why)) = now.end {
                return Err(io::Error::other(why));
            }
            if now.written <= offset {
                return Ok(None);
            }
            let room = usize::try_from(now.written - offset).unwrap_or(CHUNK_BYTES);
            let path = part.path.clone();
            let read = tokio::task::spawn_blocking(move || -> io::Result<(File, Bytes)> {
                let file = file.map_or_else(|| File::open(path), Ok)?;
                let mut data = vec![0; room.min(CHUNK_BYTES)];
                file.read_exact_at(&mut data, offset)?;
                Ok((file, data.into()))
            });
            let (file, data) = read.await.map_err(io::Error::other)??;
            let next = offset + len_as_u64(&data);
            Ok(Some((data, (part, state, Some(file), next))))
        })
    }
}

fn blob_missing_error() -> io::Error {
    io::Error::other("the image blob no longer exists")
}

fn len_as_u64(data: &[u8]) -> u64 {
    u64::try_from(data.len()).unwrap_or(u64::MAX)
}

#[derive(Debug)]
struct SpoolEntry {
    part: Arc<SpooledBlob>,
    /// Images that contain the blob; other nodes may read it only as part of one of them.
    images: BTreeSet<Digest>,
    used: Instant,
}

/// Blobs in transit on this host.
#[derive(Debug)]
pub struct Spool {
    folder: PathBuf,
    parts: Mutex<BTreeMap<Digest, SpoolEntry>>,
    /// Incremented for every blob that is added.
    added: watch::Sender<u64>,
}

impl Spool {
    /// Opens the spool in `folder`, which is created on demand. Recent incomplete blobs in it can
    /// be resumed.
    pub fn open(folder: PathBuf) -> Arc<Self> {
        let spool = Self {
            folder,
            parts: Mutex::default(),
            added: watch::Sender::default(),
        };
        spool.remove_stale_partial_blobs(KEEP_LEFTOVERS);
        Arc::new(spool)
    }

    /// Removes incomplete blobs of an earlier run whose transfer was not resumed within `keep`.
    fn remove_stale_partial_blobs(&self, keep: Duration) {
        let parts = self.parts.lock();
        let is_known = |path: &Path| parts.values().any(|entry| entry.part.path == path);
        let files = std::fs::read_dir(&self.folder).into_iter().flatten();
        for path in files.flatten().map(|file| file.path()) {
            let touched = path.metadata().and_then(|m| m.modified());
            let age = touched.map(|at| at.elapsed().unwrap_or_default());
            if !is_known(&path) && age.map_or(true, |age| age >= keep) {
                let _ = std::fs::remove_file(path);
            }
        }
    }

    /// Returns the blob's spool file, complete or still arriving.
    pub fn get(&self, digest: &Digest) -> Option<Arc<SpooledBlob>> {
        let mut parts = self.parts.lock();
        let entry = parts.get_mut(digest)?;
        entry.used = Instant::now();
        Some(entry.part.clone())
    }

    /// Records that the image contains the blob.
    pub fn link_blob_to_image(&self, digest: &Digest, image: &Digest) {
        if let Some(entry) = self.parts.lock().get_mut(digest)
            && entry.images.insert(image.clone())
        {
            self.added.send_modify(|count| *count += 1);
        }
    }

    /// Returns the blob's spool file, if an image with one of these ids contains the blob.
    pub fn find_image_blob(
        &self,
        ids: &BTreeSet<Digest>,
        digest: &Digest,
    ) -> Option<Arc<SpooledBlob>> {
        let is_id = ids.contains(digest);
        let is_part = |entry: &SpoolEntry| is_id || !entry.images.is_disjoint(ids);
        let known = self.parts.lock().get(digest).is_some_and(is_part);
        known.then(|| self.get(digest)).flatten()
    }

    /// Waits until the blob exists in an image with one of these ids, and `fits`.
    pub async fn wait_for_blob(
        &self,
        ids: &BTreeSet<Digest>,
        digest: &Digest,
        fits: impl Fn(&SpooledBlob) -> bool,
    ) -> Arc<SpooledBlob> {
        let mut added = self.added.subscribe();
        loop {
            if let Some(part) = self.find_image_blob(ids, digest).filter(|part| fits(part)) {
                return part;
            }
            // Cannot fail, because `self` has the sender.
            let _ = added.changed().await;
        }
    }

    fn insert(&self, digest: &Digest, part: &Arc<SpooledBlob>) {
        let mut parts = self.parts.lock();
        let before = parts.remove(digest);
        let entry = SpoolEntry {
            part: part.clone(),
            images: before.map(|entry| entry.images).unwrap_or_default(),
            used: Instant::now(),
        };
        parts.insert(digest.clone(), entry);
        drop(parts);
        self.added.send_modify(|count| *count += 1);
    }

    /// Returns the blob's spool file, and the sole right to write it if this call created it.
    pub fn claim_blob(
        self: &Arc<Self>,
        digest: &Digest,
    ) -> (Arc<SpooledBlob>, Option<BlobWriteLock>) {
        if let Some(part) = self.get(digest) {
            return (part, None);
        }
        let part = SpooledBlob::new(self.folder.join(digest.hex()), WriteProgress::default());
        self.insert(digest, &part);
        let claim = BlobWriteLock {
            spool: self.clone(),
            digest: digest.clone(),
            part: part.clone(),
        };
        (part, Some(claim))
    }

    /// Creates a file for a blob whose digest is only known at its end.
    pub fn create_temp_file(&self) -> io::Result<(PathBuf, File)> {
        std::fs::create_dir_all(&self.folder)?;
        let name = format!("draft-{:016x}", rand::random::<u64>());
        let path = self.folder.join(name);
        let file = File::create(&path)?;
        Ok((path, file))
    }

    /// Turns a draft into the blob with this digest. Replaces a blob that is still arriving, so
    /// that no reader waits for data that this host already has.
    pub fn commit_temp_file(&self, draft: &Path, digest: &Digest, size: u64) -> io::Result<()> {
        if self.get(digest).is_some_and(|part| part.is_complete()) {
            return std::fs::remove_file(draft);
        }
        let path = self.folder.join(digest.hex());
        std::fs::rename(draft, &path)?;
        let state = WriteProgress {
            size: Some(size),
            written: size,
            end: Some(Ok(())),
        };
        self.insert(digest, &SpooledBlob::new(path, state));
        Ok(())
    }

    /// Adds a small blob whose content is known.
    pub fn put_blob(&self, digest: &Digest, data: &[u8]) -> io::Result<()> {
        let (path, mut file) = self.create_temp_file()?;
        file.write_all(data)?;
        self.commit_temp_file(&path, digest, len_as_u64(data))
    }

    /// Removes unused blobs periodically, until it is aborted.
    pub async fn run_cleanup(self: Arc<Self>) {
        loop {
            tokio::time::sleep(KEEP / 4).await;
            self.remove_unused(KEEP);
            self.remove_stale_partial_blobs(KEEP_LEFTOVERS);
        }
    }

    fn remove_unused(&self, keep: Duration) {
        self.parts.lock().retain(|_, entry| {
            let idle = entry.used.elapsed() >= keep && Arc::strong_count(&entry.part) == 1;
            if idle {
                let _ = std::fs::remove_file(&entry.part.path);
            }
            !idle
        });
    }
}

/// Exclusive right to write a blob. If dropped before the blob is complete, all readers fail; the
/// data stays on disk, to be resumed.
#[derive(Debug)]
pub struct BlobWriteLock {
    spool: Arc<Spool>,
    digest: Digest,
    part: Arc<SpooledBlob>,
}

impl Drop for BlobWriteLock {
    fn drop(&mut self) {
        self.part.state.send_if_modified(|state| {
            let open = state.end.is_none();
            if open {
                state.end = Some(Err("the image transfer was aborted".to_owned()));
            }
            open
        });
        if matches!(self.part.state.borrow().end, Some(Err(_))) {
            let mut parts = self.spool.parts.lock();
            let ours = parts.get(&self.digest);
            if ours.is_some_and(|entry| Arc::ptr_eq(&entry.part, &self.part)) {
                parts.remove(&self.digest);
            }
        }
    }
}

impl BlobWriteLock {
    /// Removes the blob's file, unless a complete blob has replaced it.
    fn discard(&self) {
        let parts = self.spool.parts.lock();
        let now = parts.get(&self.digest);
        if now.is_none_or(|entry| Arc::ptr_eq(&entry.part, &self.part)) {
            let _ = std::fs::remove_file(&self.part.path);
        }
    }

    /// Opens the blob's file, to append to the data of an earlier attempt.
    pub async fn open(self) -> io::Result<BlobWriter> {
        let path = self.part.path.clone();
        let opened = tokio::task::spawn_blocking(move || {
            if let Some(folder) = path.parent() {
                std::fs::create_dir_all(folder)?;
            }
            reopen_partial_blob(&path)
        });
        let (mut file, mut hasher, written) = opened.await.map_err(io::Error::other)??;
        let (chunks, mut waiting) = mpsc::channel::<Bytes>(WAITING_MAX);
        let part = self.part.clone();
        part.state.send_modify(|state| state.written = written);
        let thread = tokio::task::spawn_blocking(move || {
            while let Some(data) = waiting.blocking_recv() {
                file.write_all(&data)?;
                hasher.update(&data);
                part.state
                    .send_modify(|state| state.written += len_as_u64(&data));
            }
            Ok(hasher.finish())
        });
        Ok(BlobWriter {
            claim: self,
            written,
            chunks,
            thread,
        })
    }
}

/// Returns the free space for files in `folder`, bytes.
fn free_space(folder: &Path) -> io::Result<u64> {
    let disk = nix::sys::statvfs::statvfs(folder)?;
    Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
}

fn reopen_partial_blob(path: &Path) -> io::Result<(File, Hasher, u64)> {
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(path)?;
    let (hasher, written) = copy_and_hash(&mut file, &mut io::sink())?;
    Ok((file, hasher, written))
}

/// Copies all data; returns the hasher that has read it, and its size.
pub fn copy_and_hash(from: &mut impl Read, to: &mut impl Write) -> io::Result<(Hasher, u64)> {
    let (mut hasher, mut size) = (Hasher::default(), 0);
    let mut data = vec![0; CHUNK_BYTES];
    loop {
        let count = from.read(&mut data)?;
        let Some(data) = data.get(..count).filter(|data| !data.is_empty()) else {
            return Ok((hasher, size));
        };
        to.write_all(data)?;
        hasher.update(data);
        size += len_as_u64(data);
    }
}

/// Writes and hashes a blob on its own thread.
pub struct BlobWriter {
    claim: BlobWriteLock,
    written: u64,
    chunks: mpsc::Sender<Bytes>,
    thread: JoinHandle<io::Result<Digest>>,
}

impl BlobWriter {
    /// Returns the number of bytes written, including those of earlier attempts.
    pub fn bytes_written(&self) -> u64 {
        self.written
    }

    /// Sets the blob's size as stated by the sender; fails if the disk has no room for it.
    pub fn set_expected_size(&self, size: u64) -> io::Result<()> {
        let room = self.claim.part.path.parent().map(free_space).transpose()?;
        if size.saturating_sub(self.written) > room.unwrap_or(u64::MAX) {
            let text = format!("not enough disk space for {size} bytes");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        let known = self.claim.part.state.borrow().size;
        if known.is_some_and(|known| known != size) || self.written > size {
            // The next transfer of the blob starts from the beginning.
            self.claim.discard();
            return Err(io::Error::other(
                "cannot resume the download: the image blob's size has changed",
            ));
        }
        let state = &self.claim.part.state;
        state.send_if_modified(|state| state.size.replace(size).is_none());
        Ok(())
    }

    /// Writes the next bytes; waits if the disk is too slow (backpressure).
    pub async fn write(&mut self, data: Bytes) -> io::Result<()> {
        let size = self.claim.part.state.borrow().size.unwrap_or(u64::MAX);
        self.written += len_as_u64(&data);
        if self.written > size {
            return Err(io::Error::other("received more image data than expected"));
        }
        // An error means that the thread has ended; `finish` returns the reason.
        let _ = self.chunks.send(data).await;
        Ok(())
    }

    /// Verifies the blob's digest; removes the file if it does not match.
    pub async fn finish(self) -> io::Result<()> {
        let claim = self.claim;
        drop(self.chunks);
        let found = self.thread.await.map_err(io::Error::other)??;
        let end = if found == claim.digest {
            Ok(())
        } else {
            claim.discard();
            Err(format!("expected digest {}, got {found}", claim.digest))
        };
        let progress = &claim.part.state;
        progress.send_modify(|state| state.end = Some(end.clone()));
        end.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests;
