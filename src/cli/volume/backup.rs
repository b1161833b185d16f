//! `skep volume backup`

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap_complete::ArgValueCandidates;
use skep_client::{Client, ContainerMessage, NodeVolume, VolumeCopyGuard, split_volume};
use skep_proto::human;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::reach::What;
use skep_proto::v1::{ReadVolume, VolumeBackupFile};
use skep_proto::{Error, Result};

use super::task_flags::{Flags, stderr_writer};
use crate::backup::{BackupOutput, EncryptingWriter};
use crate::cli::prompt::ensure_stdout_not_terminal;
use crate::cli::swarm::backup::now;
use crate::cli::swarm::backup::secret::EncryptionFlags;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::{Progress, Ui};

/// Minimum time between two updates of the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Back up a volume to a file, from whichever node has it
///
/// The backup is a tar archive, compressed with zstd and encrypted in the format of age. It has the
/// owners, modes, times, links, extended attributes and holes of all files.
///
/// Files that are written meanwhile may not fit together. --stop lets the tasks stand still, and
/// --before runs a database's own dump or freeze in its task.
#[derive(Debug, clap::Args)]
#[command(mut_arg("now", |now| now.conflicts_with_all(["before", "after", "stop", "no_encryption"])))]
pub struct Args {
    #[command(flatten)]
    hooks: Flags,
    #[command(flatten)]
    encryption: EncryptionFlags,
    /// Do not encrypt the backup: tar --zstd -xf FILE opens it
    #[arg(long, conflicts_with_all = ["passphrase_file", "recipient"])]
    no_encryption: bool,
    #[command(flatten)]
    scheduled: now::Flags,
    /// Print nothing but errors and warnings
    #[arg(long, short)]
    quiet: bool,
    /// NAME, or NODE/NAME where several nodes have one
    #[arg(value_name = "VOLUME", add = ArgValueCandidates::new(completion::complete_volume_names))]
    volume: String,
    /// File to write; - or none for stdout
    #[arg(value_name = "FILE", default_value = "-", hide_default_value = true)]
    file: PathBuf,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let (node, name) = split_volume(&args.volume);
    if args.scheduled.now {
        if node.is_some() || name.is_empty() {
            let error = Error::invalid("VOLUME", "--now requires a volume name without a node");
            return Err(error.hint("skep volume ls lists the volumes").into());
        }
        let client = session.client().await?;
        return Ok(args.scheduled.run(ui, &client, name, args.quiet).await?);
    }
    let is_stdout = args.file == Path::new("-");
    if is_stdout {
        ensure_stdout_not_terminal(ui, "a backup")?;
    }
    let client = session.client().await?;
    let held = client.volume(&args.volume, false).await?;
    match held.require_current_copy() {
        Ok(()) => {}
        Err(error) if node.is_some() => ui.warning(&error.message),
        Err(error) => {
            let hint = format!(
                "to back up the volume anyway, specify the node: {}/{name}",
                held.node
            );
            return Err(error.hint(hint).into());
        }
    }
    // Opens the file first, so that nobody enters a passphrase in vain.
    let output = BackupOutput::create(&args.file)?;
    let output = if args.no_encryption {
        ArchiveWriter::Plain(output)
    } else {
        ArchiveWriter::Sealed(Box::new(
            args.encryption
                .into_encryption_key()
                .await?
                .encrypt_to(output)?,
        ))
    };
    let at_ns = ui.now_ns();
    let mut guard = VolumeCopyGuard::new(&client, args.hooks.into(), Some(held.clone()));
    let written = tokio::select! {
        written = write_archive(&client, &held, &mut guard, output, &args.file, ui, args.quiet) => written,
        _ = tokio::signal::ctrl_c() => {
            Err(Error::precondition("interrupted: no backup was written"))
        }
    };
    let ended = guard.after_copy(stderr_writer(ui)).await;
    let (output, bytes) = written?;
    output.finish(&args.file)?;
    if !is_stdout && held.volume.record.is_some() {
        record_backup(&client, &held, &args.file, at_ns).await;
    }
    ended?;
    if !args.quiet {
        ui.status(&format!(
            "Backed up volume {} from {}{}: {}.",
            held.volume.name,
            held.node,
            if is_stdout {
                String::new()
            } else {
                format!(" to {}", args.file.display())
            },
            human::bytes(bytes)
        ));
    }
    Ok(())
}

/// Records a file as the volume's newest backup, if the copy is still the current one. The backup is
/// complete without this, so failures are ignored.
async fn record_backup(client: &Client, held: &NodeVolume, file: &Path, at_ns: i64) -> Option<()> {
    let name = &held.volume.name;
    let now = client
        .volume(&format!("{}/{name}", held.node_id), false)
        .await;
    held.require_current_copy().ok()?;
    now.ok()?.require_current_copy().ok()?;
    let file = VolumeBackupFile {
        at_ns,
        node_id: String::new(),
        host: crate::cli::hostname::local_hostname().unwrap_or_default(),
        path: file.canonicalize().ok()?.to_str()?.to_owned(),
        bytes: file.metadata().ok()?.len(),
    };
    let noted = client
        .update_volume_record(name, Action::NoteBackup(file))
        .await;
    noted.ok().map(|_| ())
}

/// Destination of the archive.
enum ArchiveWriter {
    Plain(BackupOutput),
    Sealed(Box<EncryptingWriter<BackupOutput>>),
}

impl ArchiveWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(output) => output.write_all(data),
            Self::Sealed(output) => output.write_all(data),
        }
    }

    /// Completes the file.
    fn finish(self, path: &Path) -> Result<()> {
        let output = match self {
            Self::Plain(output) => output,
            Self::Sealed(output) => output
                .finish()
                .map_err(|e| BackupOutput::write_error(path, &e))?,
        };
        output.finish()
    }
}

/// Writes the archive. Returns its compressed size.
async fn write_archive(
    client: &Client,
    held: &NodeVolume,
    guard: &mut VolumeCopyGuard<'_>,
    mut output: ArchiveWriter,
    path: &Path,
    ui: &mut Ui,
    quiet: bool,
) -> Result<(ArchiveWriter, i64)> {
    guard.before_copy(stderr_writer(ui)).await?;
    let read = ReadVolume {
        name: held.volume.name.clone(),
        ..ReadVolume::default()
    };
    let mut line = client
        .open_node_stream(&held.node_id, What::ReadVolume(read))
        .await?;
    let (mut bytes, mut notes) = (0_i64, Vec::new());
    let mut shown = CopyProgress::new(ui.progress(quiet), &held.volume.name);
    let copied = async {
        loop {
            match line.from.next().await? {
                ContainerMessage::Data(data) if data.stderr => notes.extend_from_slice(&data.data),
                ContainerMessage::Data(data) => {
                    output
                        .write(&data.data)
                        .map_err(|error| BackupOutput::write_error(path, &error))?;
                    bytes += i64::try_from(data.data.len()).unwrap_or(0);
                    shown.set_bytes(bytes);
                }
                ContainerMessage::End(_) => return Ok::<_, Error>(()),
            }
        }
    };
    let copied = tokio::select! {
        copied = copied => copied,
        lost = guard.wait_until_hold_lost() => Err(lost),
    };
    shown.finish();
    copied?;
    if !notes.is_empty() {
        ui.warning(&format!(
            "{}; for a consistent copy, use --stop, or run the database's own dump with --before",
            String::from_utf8_lossy(&notes)
        ));
    }
    Ok((output, bytes))
}

/// Number of copied bytes, live on a terminal.
pub(super) struct CopyProgress<'a> {
    progress: Progress<'a>,
    name: String,
    last: Instant,
}

impl<'a> CopyProgress<'a> {
    pub fn new(progress: Progress<'a>, name: &str) -> Self {
        Self {
            progress,
            name: name.to_owned(),
            last: Instant::now(),
        }
    }

    pub fn set_bytes(&mut self, bytes: i64) {
        if self.progress.is_interactive() && self.last.elapsed() > PROGRESS_INTERVAL {
            self.last = Instant::now();
            let text = format!("{}: {}", self.name, human::bytes(bytes));
            self.progress
                .set_rows(&BTreeMap::from([(self.name.clone(), text)]));
        }
    }

    pub fn finish(self) {
        self.progress.finish();
    }
}
