//! Files in a worker's folder. Each holds a checksum and a message, to detect torn and foreign
//! files.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use prost::Message;

use super::{KnownManagers, StoredTask};

const TASKS: &str = "tasks";
const KNOWN: &str = "managers";
const DAMAGED: &str = "damaged";
const TEMPORARY: &str = ".tmp";

/// Creates the worker's folders, readable by their owner only.
pub fn create_directories(folder: &Path) -> io::Result<()> {
    create_private_dir(&folder.join(TASKS))
}

/// Creates a directory that only its owner can access, with its parents.
pub(crate) fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn task_path(folder: &Path, task_id: &str) -> io::Result<PathBuf> {
    // The task id becomes a file name, so path traversal must be prevented.
    let is_safe = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    if !(1..=128).contains(&task_id.len()) || !task_id.bytes().all(is_safe) {
        let why = format!("invalid task id \"{task_id}\"");
        return Err(io::Error::new(ErrorKind::InvalidInput, why));
    }
    Ok(folder.join(TASKS).join(task_id))
}

/// Reads all task files; moves damaged ones aside.
pub fn read_tasks(folder: &Path) -> io::Result<Vec<StoredTask>> {
    let mut tasks = Vec::new();
    let mut entries: Vec<PathBuf> = fs::read_dir(folder.join(TASKS))?
        .filter_map(|entry| entry.ok().map(|e| e.path()))
        .collect();
    entries.sort();
    for path in entries {
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.unwrap_or_default();
        if name.ends_with(TEMPORARY) {
            let _ = fs::remove_file(&path);
            continue;
        }
        let is_its =
            |task: &StoredTask| task.assignment.as_ref().is_some_and(|a| a.task_id == name);
        match read_checksummed::<StoredTask>(&path) {
            Ok(stored) if is_its(&stored) => tasks.push(stored),
            Ok(_) => quarantine_file(folder, &path, "the file belongs to another task"),
            Err(error) => quarantine_file(folder, &path, &error.to_string()),
        }
    }
    Ok(tasks)
}

/// Reads the file of known managers; returns the default if it cannot be read.
pub fn read_managers(folder: &Path) -> KnownManagers {
    let path = folder.join(KNOWN);
    read_checksummed(&path).unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            quarantine_file(folder, &path, &error.to_string());
        }
        KnownManagers::default()
    })
}

/// Replaces a task's file atomically.
pub fn write_task(folder: &Path, task_id: &str, bytes: &[u8]) -> io::Result<()> {
    write_checksummed(&task_path(folder, task_id)?, bytes, false)
}

/// Replaces the file of known managers atomically, also across a power loss.
pub fn write_managers(folder: &Path, bytes: &[u8]) -> io::Result<()> {
    write_checksummed(&folder.join(KNOWN), bytes, true)
}

/// Removes a task's file. Idempotent.
pub fn remove_task(folder: &Path, task_id: &str) -> io::Result<()> {
    ignore_missing(fs::remove_file(task_path(folder, task_id)?))
}

/// Removes all files of the worker from its folder.
pub fn remove_all_files(folder: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(folder.join(TASKS)))?;
    ignore_missing(fs::remove_dir_all(folder.join(DAMAGED)))?;
    ignore_missing(fs::remove_file(folder.join(KNOWN)))
}

/// Treats the removal of a file or folder that does not exist as a success.
pub(crate) fn ignore_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn read_checksummed<M: Message + Default>(path: &Path) -> io::Result<M> {
    let bytes = fs::read(path)?;
    let damaged = || io::Error::new(ErrorKind::InvalidData, "the file is truncated or corrupt");
    let (sum, message) = bytes.split_first_chunk::<8>().ok_or_else(damaged)?;
    if u64::from_le_bytes(*sum) != checksum(message) {
        return Err(damaged());
    }
    M::decode(message).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
}

fn write_checksummed(path: &Path, message: &[u8], sync: bool) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(TEMPORARY);
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)?;
    file.write_all(&checksum(message).to_le_bytes())?;
    file.write_all(message)?;
    if sync {
        file.sync_data()?;
    }
    drop(file);
    fs::rename(&temporary, path)
}

/// FNV-1a hash: detects torn writes, not tampering.
pub(super) fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn quarantine_file(folder: &Path, path: &Path, why: &str) {
    tracing::warn!(
        file = %path.display(),
        why,
        "cannot read a state file; moved it to the quarantine directory"
    );
    let place = folder.join(DAMAGED);
    let moved = fs::create_dir_all(&place).and_then(|()| match path.file_name() {
        Some(name) => fs::rename(path, place.join(name)),
        None => Ok(()),
    });
    if moved.is_err() {
        let _ = fs::remove_file(path);
    }
}
