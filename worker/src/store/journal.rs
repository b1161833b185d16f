//! Journal of the leader's network tables, so that names and routes are available after a restart
//! without a manager. Changes are appended at a cost proportional to their size; from time to time
//! a snapshot replaces the file.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use skep_proto::host;
use skep_proto::v1::NetworkTables;
use tokio::sync::Notify;

use super::files::{checksum, ignore_missing};

const FILE: &str = "networks";
/// Maximum bytes of queued messages; beyond that a snapshot of the network tables replaces them.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// Minimum total size of the changes in the journal before a snapshot replaces them.
const CHANGES_BYTES_MIN: usize = 1 << 20;
/// Size of the header before each message: its length and checksum.
const HEADER_BYTES: usize = 4 + 8;
/// Retry interval after a failed write.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct PendingWrites {
    /// Encoded messages, in the order received.
    messages: Vec<Vec<u8>>,
    bytes: usize,
    /// Whether the first message has the full network tables, which start a new file.
    is_full: bool,
    /// Whether to write a snapshot of the current network tables instead.
    is_whole: bool,
}

/// Journal of network tables, with the messages that [`Journal::run`] has yet to write.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    waiting: Mutex<PendingWrites>,
    changed: Notify,
}

impl Journal {
    /// Opens the journal in `folder` and reads its messages, up to the first damaged one.
    pub fn open(folder: &Path) -> (Self, Vec<NetworkTables>) {
        let path = folder.join(FILE);
        let bytes = fs::read(&path).unwrap_or_default();
        let mut rest = bytes.as_slice();
        let mut changes = Vec::new();
        while let Some((message, next)) = split_message(rest)
            && let Ok(tables) = NetworkTables::decode(message)
        {
            changes.push(tables);
            rest = next;
        }
        let journal = Self {
            path,
            waiting: Mutex::default(),
            changed: Notify::new(),
        };
        if !rest.is_empty() {
            // Messages appended after the damage could not be read, so a snapshot is written first.
            journal.waiting.lock().is_whole = !changes.is_empty();
        }
        (journal, changes)
    }

    /// Queues a leader's change of the network tables for writing.
    pub fn enqueue(&self, change: &NetworkTables) {
        let message = change.encode_to_vec();
        let mut waiting = self.waiting.lock();
        if change.full {
            *waiting = PendingWrites::default();
            waiting.is_full = true;
        }
        waiting.bytes += message.len();
        waiting.messages.push(message);
        if waiting.bytes > WAITING_BYTES_MAX && !change.full {
            *waiting = PendingWrites::default();
            waiting.is_whole = true;
        }
        drop(waiting);
        self.changed.notify_one();
    }

    /// Writes queued messages until it is aborted. `snapshot` returns the tables after all of them.
    pub async fn run(
        self: Arc<Self>,
        snapshot: impl Fn() -> NetworkTables + Clone + Send + 'static,
    ) {
        let mut size = (0, 0);
        let mut is_failing = false;
        loop {
            self.changed.notified().await;
            let (journal, snapshot) = (self.clone(), snapshot.clone());
            let written = host::spawn_blocking(move || journal.flush(snapshot, size)).await;
            match written {
                Ok(Ok(now)) => {
                    size = now;
                    is_failing = false;
                }
                Ok(Err(error)) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::error!(%error, path = %self.path.display(),
                            "cannot save the network tables to disk: after a daemon restart, name \
                             resolution will wait for a leader");
                    }
                    self.waiting.lock().is_whole = true;
                    tokio::time::sleep(RETRY).await;
                    self.changed.notify_one();
                }
                Err(_) => return,
            }
        }
    }

    /// Writes the queued messages. Takes and returns the bytes in the file: those of the snapshot
    /// at its beginning, and those of the changes after it.
    fn flush(
        &self,
        snapshot: impl Fn() -> NetworkTables,
        (beginning, changes): (usize, usize),
    ) -> io::Result<(usize, usize)> {
        let mut waiting = std::mem::take(&mut *self.waiting.lock());
        let is_long = changes + waiting.bytes > CHANGES_BYTES_MIN.max(beginning * 4);
        if waiting.is_whole || (is_long && !waiting.is_full) {
            // The snapshot has messages queued in the meantime; replaying them is idempotent.
            let all = snapshot().encode_to_vec();
            waiting = PendingWrites {
                bytes: all.len(),
                messages: vec![all],
                is_full: true,
                is_whole: false,
            };
        }
        let mut bytes = Vec::with_capacity(waiting.bytes + waiting.messages.len() * HEADER_BYTES);
        for message in &waiting.messages {
            let length = u32::try_from(message.len()).map_err(io::Error::other)?;
            bytes.extend(length.to_le_bytes());
            bytes.extend(checksum(message).to_le_bytes());
            bytes.extend(message);
        }
        let mut options = OpenOptions::new();
        options.create(true).mode(0o600);
        if !waiting.is_full {
            let mut file = options.append(true).open(&self.path)?;
            file.write_all(&bytes)?;
            return Ok((beginning, changes + bytes.len()));
        }
        let temporary = self.path.with_extension("tmp");
        let mut file = options.write(true).truncate(true).open(&temporary)?;
        file.write_all(&bytes)?;
        drop(file);
        fs::rename(&temporary, &self.path)?;
        Ok((bytes.len(), 0))
    }
}

/// Removes the journal file. Idempotent.
pub fn remove_journal(folder: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_file(folder.join(FILE)))
}

/// Splits off the journal's first message; `None` if it is damaged or incomplete.
fn split_message(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (sum, rest) = rest.split_first_chunk::<8>()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (message, rest) = rest.split_at_checked(length)?;
    (u64::from_le_bytes(*sum) == checksum(message)).then_some((message, rest))
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Backends, BackendsKey, Endpoint, HostNetwork};
    use tokio::sync::watch;

    use super::*;
    use crate::network::tables::Tables;

    fn service(name: &str, task: &str) -> Backends {
        Backends {
            key: Some(BackendsKey {
                network_id: "n1".into(),
                service_id: name.into(),
            }),
            service_name: name.into(),
            endpoints: vec![Endpoint {
                task_id: task.into(),
                ..Endpoint::default()
            }],
            partial: true,
            ..Backends::default()
        }
    }

    fn full() -> NetworkTables {
        NetworkTables {
            full: true,
            revision: 5,
            networks: vec![HostNetwork {
                id: "n1".into(),
                ..HostNetwork::default()
            }],
            backends: vec![service("web", "w1")],
            ..NetworkTables::default()
        }
    }

    fn change(revision: u64) -> NetworkTables {
        NetworkTables {
            revision,
            backends: vec![service("web", &format!("w{revision}"))],
            ..NetworkTables::default()
        }
    }

    fn apply_all(said: Vec<NetworkTables>) -> Tables {
        let mut tables = Tables::default();
        for word in said {
            tables.apply_change(word).unwrap();
        }
        tables
    }

    /// A journal, and network tables that receive the same messages.
    struct Host(
        tempfile::TempDir,
        Journal,
        watch::Sender<Tables>,
        (usize, usize),
    );

    impl Host {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let (journal, said) = Journal::open(folder.path());
            assert!(said.is_empty());
            Self(folder, journal, watch::Sender::default(), (0, 0))
        }

        fn tell(&mut self, word: NetworkTables) {
            self.1.enqueue(&word);
            self.2
                .send_modify(|tables| tables.apply_change(word).unwrap());
        }

        fn flush(&mut self) {
            let snapshot = || self.2.borrow().clone().to_snapshot();
            self.3 = self.1.flush(snapshot, self.3).unwrap();
        }

        fn reopened(&self) -> Tables {
            apply_all(Journal::open(self.0.path()).1)
        }
    }

    #[test]
    fn journal_is_replayed_on_reopen() {
        let mut host = Host::new();
        host.tell(full());
        host.tell(change(6));
        host.flush();
        host.tell(change(7));
        host.flush();
        assert_eq!(host.reopened(), *host.2.borrow());
        assert_eq!(host.reopened().revision, 7);
        // A new leader's full network tables start a new journal file.
        host.tell(full());
        host.flush();
        assert_eq!(host.reopened(), apply_all(vec![full()]));
        remove_journal(host.0.path()).unwrap();
        assert_eq!(host.reopened(), Tables::default());
    }

    #[test]
    fn long_journal_is_compacted() {
        let mut host = Host::new();
        host.tell(full());
        host.flush();
        let mut largest = 0;
        for revision in 6..300 {
            let mut word = change(revision);
            word.backends[0].endpoints[0].task_id = "w2".into();
            word.backends[0].endpoints[0].name = format!("{revision}{}", "x".repeat(16 << 10));
            host.tell(word);
            host.flush();
            let size = fs::metadata(host.0.path().join(FILE)).unwrap().len();
            largest = largest.max(size);
        }
        assert!(largest < 2 << 20, "{largest} bytes");
        assert_eq!(host.reopened(), *host.2.borrow());
    }

    #[test]
    fn torn_record_is_skipped_and_repaired() {
        let mut host = Host::new();
        host.tell(full());
        host.tell(change(6));
        host.flush();
        let path = host.0.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes.truncate(bytes.len() - 3);
        fs::write(&path, bytes).unwrap();
        let (journal, said) = Journal::open(host.0.path());
        assert_eq!(said, [full()]);
        (host.1, host.2) = (journal, watch::Sender::new(apply_all(said)));
        host.tell(change(8));
        host.flush();
        assert_eq!(host.reopened(), *host.2.borrow());
        assert_eq!(host.reopened().revision, 8);
    }
}
