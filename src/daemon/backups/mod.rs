//! Writes the scheduled backups of this host's manager, encrypted, to a directory or a command.

mod command;
mod directory;
mod volumes;

use std::io::{self, Write};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use skep_manager::backups::{SwarmBackupDestination, SwarmBackupJob};
use skep_proto::backup::Decoder;
use skep_proto::v1::{BackupPart, BackupSchedule};
use skep_proto::{Error, Result};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::backup::{EncryptionKey, Recipient};

pub use volumes::VolumeBackupWriter;

/// Destination of the schedule: a directory or a command on this host.
pub struct ScheduledBackupWriter {
    /// One backup at a time. A write to a dead disk cannot be interrupted, and keeps its place.
    place: Arc<Semaphore>,
}

impl Default for ScheduledBackupWriter {
    fn default() -> Self {
        Self {
            place: Arc::new(Semaphore::new(1)),
        }
    }
}

impl SwarmBackupDestination for ScheduledBackupWriter {
    fn write(&self, backup: SwarmBackupJob) -> BoxFuture<'_, Result<u64>> {
        let decoder = Some(Decoder::default());
        Box::pin(self.write_backup(
            backup.schedule,
            backup.name,
            Vec::new(),
            backup.content,
            decoder,
        ))
    }
}

impl ScheduledBackupWriter {
    /// Writes a backup. Without a decoder, which checks that the swarm's state is complete, the end of
    /// `parts` is that of the content.
    async fn write_backup(
        &self,
        schedule: BackupSchedule,
        name: String,
        aliases: Vec<String>,
        parts: BoxStream<'static, Result<BackupPart>>,
        decoder: Option<Decoder>,
    ) -> Result<u64> {
        let place = self.place.clone().try_acquire_owned().map_err(|_| {
            Error::precondition("the previous backup is still blocked on disk I/O")
                .hint("check that the disk on that host is responding")
        })?;
        let stop = CancellationToken::new();
        let _stops = stop.clone().drop_guard();
        let content = BackupContent {
            key: encryption_for_schedule(&schedule)?,
            parts,
            decoder,
            runtime: Handle::current(),
            stop,
        };
        if schedule.directory.is_empty() {
            return command::pipe_backup_to_command(&schedule.command, &name, content, place).await;
        }
        let written = tokio::task::spawn_blocking(move || {
            let _place = place;
            directory::write_backup_file(&schedule, &name, &aliases, content)
        });
        written
            .await
            .map_err(|error| Error::internal(format!("failed to write the backup: {error}")))?
    }
}

fn encryption_for_schedule(schedule: &BackupSchedule) -> Result<EncryptionKey> {
    let keys = schedule.recipients.iter().map(|key| key.parse());
    let keys: Vec<Recipient> = keys.collect::<Result<_>>()?;
    if keys.is_empty() {
        return Err(Error::invalid(
            "recipients",
            "must not be empty: a public key is required to encrypt the backup",
        ));
    }
    Ok(EncryptionKey::Recipients(keys))
}

/// Content of a backup, on its way from the manager.
struct BackupContent {
    key: EncryptionKey,
    parts: BoxStream<'static, Result<BackupPart>>,
    decoder: Option<Decoder>,
    runtime: Handle,
    /// Cancelled when nobody waits for the backup any more.
    stop: CancellationToken,
}

impl BackupContent {
    /// Writes the whole content to `to`, encrypted. Blocks. Returns the number of bytes written.
    fn write_encrypted(
        mut self,
        to: impl Write,
        failed: impl Fn(&io::Error) -> Error,
    ) -> Result<u64> {
        let mut encrypted = self.key.encrypt_to(CountingWriter { to, bytes: 0 })?;
        while let Some(part) = self.next_part()? {
            encrypted.write_all(&part.data).map_err(|e| failed(&e))?;
            if let Some(decoder) = &mut self.decoder {
                decoder.push(&part.data);
                while decoder.next_item()?.is_some() {}
            }
        }
        let complete = self.decoder.as_ref().map_or(Ok(()), Decoder::finish);
        complete.map_err(|_| {
            Error::unavailable("backup aborted: the destination accepted no data for a minute")
                .hint("check that host for a hung disk or backup command")
        })?;
        Ok(encrypted.finish().map_err(|e| failed(&e))?.bytes)
    }

    fn next_part(&mut self) -> Result<Option<BackupPart>> {
        let (stop, parts) = (&self.stop, &mut self.parts);
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = stop.cancelled() => Err(Error::unavailable("the backup was aborted")),
                part = parts.next() => part.transpose(),
            }
        })
    }
}

/// Counts the bytes that are written.
struct CountingWriter<W> {
    to: W,
    bytes: u64,
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// The last `BYTES_MAX` bytes of a command's output.
#[derive(Default)]
struct OutputTail<const BYTES_MAX: usize>(Vec<u8>);

impl<const BYTES_MAX: usize> OutputTail<BYTES_MAX> {
    fn append(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        let excess = self.0.len().saturating_sub(BYTES_MAX);
        self.0.drain(..excess);
    }

    /// Appends the output, unless it is blank, to an error's message: in one line, after `separator`.
    fn attach_to_error(&self, mut error: Error, separator: &str) -> Error {
        let text = String::from_utf8_lossy(&self.0);
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        if !text.is_empty() {
            error.message = format!("{}{separator}{text}", error.message);
        }
        error
    }
}

#[cfg(test)]
mod tests;
