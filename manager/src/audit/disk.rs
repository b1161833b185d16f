//! Files of the audit log: length-delimited records, in files that are named after the time of
//! their first record. The oldest files are removed when all of them are too large together.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::unistd::{Uid, User};
use prost::Message as _;
use skep_proto::clock::now_ns;
use skep_proto::host;
use skep_proto::v1::AuditRecord;
use skep_proto::{Error, Result};
use tokio::sync::{broadcast, mpsc};

use super::WriterMessage;

/// Limits of the log on disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct AuditLogLimits {
    /// Maximum size of a file, bytes.
    pub file_bytes: u64,
    /// Maximum size of all files, bytes.
    pub bytes: u64,
}

/// Some hundred thousand records.
pub(super) const LIMITS: AuditLogLimits = AuditLogLimits {
    file_bytes: 4 << 20,
    bytes: 64 << 20,
};
/// Maximum records that are written at once.
const AT_ONCE_MAX: usize = 1_024;
/// Interval at which a repeated read is recorded again.
const REPEATED_NS: i64 = 60 * 1_000_000_000;
/// Maximum different reads that are remembered.
const READS_MAX: usize = 4_096;
const EXTENSION: &str = "log";

/// The thread that writes the log.
pub(super) struct AuditLogWriter {
    dir: Option<PathBuf>,
    limits: AuditLogLimits,
    live: broadcast::Sender<Arc<AuditRecord>>,
    lost: Arc<AtomicU64>,
    /// The file that is written to, and its size.
    file: Option<(File, u64)>,
    last_ns: i64,
    /// Times of recent reads, by caller, action and object.
    reads: BTreeMap<[String; 5], i64>,
    /// Names of this host's users, by id.
    users: BTreeMap<u32, String>,
    is_failing: bool,
}

impl AuditLogWriter {
    pub fn new(
        dir: Option<PathBuf>,
        limits: AuditLogLimits,
        live: broadcast::Sender<Arc<AuditRecord>>,
        lost: Arc<AtomicU64>,
    ) -> Self {
        Self {
            dir,
            limits,
            live,
            lost,
            file: None,
            last_ns: 0,
            reads: BTreeMap::new(),
            users: BTreeMap::new(),
            is_failing: false,
        }
    }

    /// Starts a thread that writes records until all handles of the log are dropped.
    pub fn start(mut self, queued: mpsc::Receiver<WriterMessage>) {
        let mut unopened = self.dir.clone();
        let started = host::spawn_batch_consumer("audit", queued, AT_ONCE_MAX, move |messages| {
            if let Some(dir) = unopened.take() {
                // If it fails, the first write begins a file.
                let _ = self.open_newest_segment(&dir);
            }
            self.handle_messages(messages);
        });
        if let Err(error) = started {
            tracing::error!(%error, "cannot start the audit log writer: audit logging is disabled");
        }
    }

    fn handle_messages(&mut self, messages: Vec<WriterMessage>) {
        let mut records = Vec::new();
        let mut syncs = Vec::new();
        for message in messages {
            match message {
                WriterMessage::Read(record) if self.is_duplicate_record(&record) => {}
                WriterMessage::Write(record) | WriterMessage::Read(record) => {
                    records.push(self.fill_in_time_and_user(record));
                }
                WriterMessage::Sync(sync) => syncs.push(sync),
            }
        }
        let lost = self.lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            let manager = records.first().map(|record| record.manager.clone());
            records.push(self.fill_in_time_and_user(AuditRecord {
                action: "audit".to_owned(),
                refused: format!("{lost} audit records were dropped: too many arrived at once"),
                manager: manager.unwrap_or_default(),
                ..AuditRecord::default()
            }));
        }
        self.write(&records);
        for record in records {
            // Fails while nobody follows the log.
            let _ = self.live.send(Arc::new(record));
        }
        for sync in syncs {
            let _ = sync.send(());
        }
    }

    /// Adds the time and the name of a local user.
    fn fill_in_time_and_user(&mut self, mut record: AuditRecord) -> AuditRecord {
        self.last_ns = now_ns().max(self.last_ns + 1);
        record.at_ns = self.last_ns;
        let uid = record.user.strip_prefix("uid=");
        if let Some(uid) = uid.and_then(|uid| uid.parse::<u32>().ok()) {
            let name = self.users.entry(uid).or_insert_with(|| {
                let user = User::from_uid(Uid::from_raw(uid)).ok().flatten();
                user.map_or_else(|| format!("uid={uid}"), |user| user.name)
            });
            record.user.clone_from(name);
        }
        record
    }

    fn is_duplicate_record(&mut self, record: &AuditRecord) -> bool {
        let now = now_ns();
        if self.reads.len() >= READS_MAX {
            self.reads.retain(|_, at_ns| now - *at_ns < REPEATED_NS);
        }
        if self.reads.len() >= READS_MAX {
            return false;
        }
        let texts = [
            &record.user,
            &record.via,
            &record.action,
            &record.object,
            &record.refused,
        ];
        let at_ns = self.reads.entry(texts.map(String::clone)).or_insert(0);
        let is_repeated = now - *at_ns < REPEATED_NS;
        if !is_repeated {
            *at_ns = now;
        }
        is_repeated
    }

    fn write(&mut self, records: &[AuditRecord]) {
        let (Some(dir), false) = (self.dir.clone(), records.is_empty()) else {
            return;
        };
        let written = self.append(&dir, records);
        if let Err(error) = &written
            && !self.is_failing
        {
            let dir = dir.display();
            tracing::error!(%error, %dir, "cannot write the audit log: records are being lost");
        }
        self.is_failing = written.is_err();
        if written.is_err() {
            self.file = None;
        }
    }

    /// Continues the newest file, so that a daemon that often restarts does not leave many small ones.
    /// One that ends with part of a record, or in the future, is left as it is.
    fn open_newest_segment(&mut self, dir: &Path) -> std::io::Result<()> {
        let Some(path) = list_segments(Some(dir), i64::MAX).pop() else {
            return Ok(());
        };
        let data = fs::read(&path)?;
        let (records, rest) = decode_records(&data);
        let last_ns = records.last().map_or(0, |record| record.at_ns);
        if rest.is_empty() && last_ns <= now_ns() {
            self.last_ns = self.last_ns.max(last_ns);
            let file = File::options().append(true).open(path)?;
            self.file = Some((file, data.len() as u64));
        }
        Ok(())
    }

    fn append(&mut self, dir: &Path, records: &[AuditRecord]) -> std::io::Result<()> {
        if self.file.is_none() {
            // A newest file that cannot be read must not stop the log: the next one is begun.
            let _ = self.open_newest_segment(dir);
        }
        let mut data = Vec::new();
        for record in records {
            let record_data = record.encode_length_delimited_to_vec();
            let size = (data.len() + record_data.len()) as u64;
            let has_room = |(_, used): &(File, u64)| used + size <= self.limits.file_bytes;
            if !self.file.as_ref().is_some_and(has_room) {
                self.flush(&mut data)?;
                self.file = Some((create_segment(dir, record.at_ns, self.limits)?, 0));
            }
            data.extend(record_data);
        }
        self.flush(&mut data)
    }

    fn flush(&mut self, data: &mut Vec<u8>) -> std::io::Result<()> {
        if let Some((file, size)) = &mut self.file {
            file.write_all(data)?;
            *size += data.len() as u64;
            data.clear();
        }
        Ok(())
    }
}

/// Creates a file for records from `at_ns` on, and removes the oldest ones until there is room for it.
fn create_segment(dir: &Path, at_ns: i64, limits: AuditLogLimits) -> std::io::Result<File> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)?;
    let mut files: Vec<(PathBuf, u64)> = Vec::new();
    for path in list_segments(Some(dir), 0) {
        let size = fs::metadata(&path)?.len();
        files.push((path, size));
    }
    let mut total: u64 = files.iter().map(|(_, size)| size).sum();
    for (path, size) in files {
        if total + limits.file_bytes <= limits.bytes {
            break;
        }
        fs::remove_file(path)?;
        total -= size;
    }
    File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(dir.join(format!("{at_ns:020}.{EXTENSION}")))
}

/// Returns the files that may have records since `since_ns`, oldest first.
pub(super) fn list_segments(dir: Option<&Path>, since_ns: i64) -> Vec<PathBuf> {
    let Some(entries) = dir.and_then(|dir| fs::read_dir(dir).ok()) else {
        return Vec::new();
    };
    let begins_at = |path: &Path| -> Option<i64> {
        let is_log = path.extension().is_some_and(|ending| ending == EXTENSION);
        path.file_stem().filter(|_| is_log)?.to_str()?.parse().ok()
    };
    let mut files: Vec<(i64, PathBuf)> = entries
        .filter_map(|entry| {
            let path = entry.ok()?.path();
            Some((begins_at(&path)?, path))
        })
        .collect();
    files.sort();
    // The last file that begins before `since_ns` may have later records.
    let first = files.partition_point(|(begins_ns, _)| *begins_ns <= since_ns);
    let files = files.into_iter().skip(first.saturating_sub(1));
    files.map(|(_, path)| path).collect()
}

/// Reads a file. It may end with part of a record, if the daemon was killed or is writing it.
pub(super) fn read_segment(path: &Path) -> Result<Vec<AuditRecord>> {
    match fs::read(path) {
        Ok(data) => Ok(decode_records(&data).0),
        // It was the oldest, and has just been removed.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => {
            let text = format!("cannot read the audit log: {}: {error}", path.display());
            Err(Error::internal(text))
        }
    }
}

/// Returns the records, and the rest of the data from the first part on that is none.
fn decode_records(data: &[u8]) -> (Vec<AuditRecord>, &[u8]) {
    let (mut rest, mut records) = (data, Vec::new());
    while !rest.is_empty() {
        let mut next = rest;
        match AuditRecord::decode_length_delimited(&mut next) {
            Ok(record) => records.push(record),
            Err(_) => break,
        }
        rest = next;
    }
    (records, rest)
}
