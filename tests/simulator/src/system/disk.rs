//! Disks that lose what was not synced. Files are real, in a temporary folder; every write to one is
//! recorded until its `fsync`, so that a power loss can undo it.
//!
//! Of each file's unsynced writes, a power loss keeps a random number in order, and a part of the next.
//! Creating, renaming and removing a file take effect at once.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};

use crate::dice::Dice;

/// Condition of one host's disk.
#[derive(Debug, Default)]
pub struct Disk {
    /// Whether writes that need more space fail.
    pub is_full: bool,
    /// Number of writes and syncs that the host's process has left before it dies.
    pub calls_left: Option<u64>,
    /// Whether only syncs count towards that.
    pub counts_syncs_only: bool,
    /// Whether the count begins only with the next write to a snapshot of the manager's state.
    pub awaits_snapshot: bool,
    /// Whether the process has died. Its code runs on to the end of the turn, without effect.
    pub is_dead: bool,
}

/// A file with writes that are not synced.
struct DirtyFile {
    host: usize,
    /// Keeps the inode from being reused.
    file: File,
    /// Orders files by their first write; the numbers of inodes differ from run to run.
    serial: u64,
    writes: Vec<UnsyncedWrite>,
}

struct UnsyncedWrite {
    at: u64,
    length: u64,
    overwritten: Vec<u8>,
    size_before: u64,
}

struct Disks {
    disks: BTreeMap<usize, Disk>,
    /// By inode.
    dirty: BTreeMap<u64, DirtyFile>,
    serial: u64,
}

/// Shared with RocksDB's threads, whose syncs count as well.
static DISKS: Mutex<Disks> = Mutex::new(Disks {
    disks: BTreeMap::new(),
    dirty: BTreeMap::new(),
    serial: 0,
});

fn disks() -> MutexGuard<'static, Disks> {
    DISKS.lock()
}

/// Reads or changes the condition of a host's disk.
pub fn with_disk<T>(host: usize, access: impl FnOnce(&mut Disk) -> T) -> T {
    access(disks().disks.entry(host).or_default())
}

pub fn is_full(host: usize) -> bool {
    with_disk(host, |disk| disk.is_full)
}

pub fn is_dead(host: usize) -> bool {
    with_disk(host, |disk| disk.is_dead)
}

/// Counts a call towards the death of the process. Returns whether it is dead.
fn count_down_to_crash(host: usize, is_sync: bool) -> bool {
    with_disk(host, |disk| {
        if (is_sync || !disk.counts_syncs_only) && !disk.awaits_snapshot {
            disk.is_dead |= disk.calls_left == Some(0);
            disk.calls_left = disk.calls_left.and_then(|left| left.checked_sub(1));
        }
        disk.is_dead
    })
}

/// Records a write that is about to be made, or returns its `errno`. `at`: its offset, if it names one.
pub(super) fn before_write(fd: BorrowedFd<'_>, at: Option<u64>, length: usize) -> Option<i32> {
    let host = super::current_host()?;
    let mut file = File::from(fd.try_clone_to_owned().ok()?);
    let metadata = file.metadata().ok().filter(fs::Metadata::is_file)?;
    let path = format!("/proc/self/fd/{}", fd.as_raw_fd());
    if with_disk(host, |disk| disk.awaits_snapshot) && is_snapshot(&path) {
        with_disk(host, |disk| disk.awaits_snapshot = false);
    }
    if count_down_to_crash(host, false) {
        return Some(libc::EIO);
    }
    let (size, length) = (metadata.len(), length as u64);
    let at = match at {
        Some(at) => at,
        None if is_appending(fd) => size,
        None => file.stream_position().ok()?,
    };
    if at + length > size && is_full(host) {
        return Some(libc::ENOSPC);
    }
    let mut disks = disks();
    if !disks.dirty.contains_key(&metadata.ino()) {
        let file = File::options().read(true).write(true).open(path).ok()?;
        disks.serial += 1;
        let dirty = DirtyFile {
            host,
            file,
            serial: disks.serial,
            writes: Vec::new(),
        };
        if disks.serial.is_multiple_of(256) {
            disks.dirty.retain(|_, dirty| dirty.exists());
        }
        disks.dirty.insert(metadata.ino(), dirty);
    }
    let dirty = disks.dirty.get_mut(&metadata.ino())?;
    let mut overwritten = vec![0; size.saturating_sub(at).min(length) as usize];
    dirty.file.read_exact_at(&mut overwritten, at).ok()?;
    dirty.writes.push(UnsyncedWrite {
        at,
        length,
        overwritten,
        size_before: size,
    });
    None
}

fn is_snapshot(link: &str) -> bool {
    fs::read_link(link).is_ok_and(|path| path.parent().is_some_and(|p| p.ends_with("snapshots")))
}

#[allow(unsafe_code)]
fn is_appending(fd: BorrowedFd<'_>) -> bool {
    // Safety: only reads the flags of an open descriptor.
    unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_GETFL) & libc::O_APPEND != 0 }
}

/// Makes the writes to a file durable, or returns an `errno`.
pub(super) fn sync(fd: BorrowedFd<'_>) -> Option<i32> {
    if super::current_host().is_some_and(|host| count_down_to_crash(host, true)) {
        return Some(libc::EIO);
    }
    let file = File::from(fd.try_clone_to_owned().ok()?);
    disks().dirty.remove(&file.metadata().ok()?.ino());
    None
}

/// Loses unsynced writes of a host whose process has ended. Returns the number of damaged files.
pub fn lose_power(host: usize, dice: &mut Dice) -> io::Result<usize> {
    let mut lost: Vec<DirtyFile> = {
        let mut disks = disks();
        let own = disks.dirty.extract_if(.., |_, dirty| dirty.host == host);
        own.map(|(_, dirty)| dirty).collect()
    };
    lost.sort_by_key(|dirty| dirty.serial);
    // A generator of its own, because RocksDB's threads may or may not have removed a file by now.
    let seed = dice.roll(u64::MAX);
    let mut damaged = 0;
    for dirty in lost.iter().filter(|dirty| dirty.exists()) {
        damaged += usize::from(dirty.undo_some(&mut Dice::new(seed ^ dirty.serial))?);
    }
    Ok(damaged)
}

impl DirtyFile {
    fn exists(&self) -> bool {
        self.file.metadata().is_ok_and(|found| found.nlink() > 0)
    }

    fn undo_some(&self, dice: &mut Dice) -> io::Result<bool> {
        let kept = if dice.percent(40) {
            0
        } else {
            dice.roll(self.writes.len() as u64 + 1) as usize
        };
        for (index, write) in self.writes.iter().enumerate().skip(kept).rev() {
            let is_torn = index == kept && dice.percent(50);
            let part = if is_torn { dice.roll(write.length) } else { 0 };
            let restored = write.overwritten.get(part as usize..).unwrap_or_default();
            self.file.write_all_at(restored, write.at + part)?;
            let size = write.size_before.max(write.at + part);
            self.file.set_len(size.min(self.file.metadata()?.len()))?;
        }
        Ok(kept < self.writes.len())
    }
}

/// Replaces the folder `to` with a copy of `from`.
pub fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
