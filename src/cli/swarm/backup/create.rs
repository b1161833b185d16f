//! `skep swarm backup [FILE]`

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use skep_client::Client;
use skep_proto::backup::{Decoder, Item};
use skep_proto::human;
use skep_proto::names::NamedEnum;
use skep_proto::v1::Kind;
use skep_proto::{Error, Result};

use super::secret::EncryptionFlags;
use crate::backup::{BackupOutput, EncryptionKey};
use crate::cli::prompt::ensure_stdout_not_terminal;
use crate::cli::values::format_count;
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Args {
    /// File to write; - or none for stdout
    #[arg(value_name = "FILE", default_value = "-", hide_default_value = true)]
    file: PathBuf,
    #[command(flatten)]
    encryption: EncryptionFlags,
    #[command(flatten)]
    scheduled: super::now::Flags,
}

/// State version, size and object counts of a finished backup.
#[derive(Default)]
struct BackupSummary {
    version: u64,
    bytes: i64,
    kinds: BTreeMap<Kind, u64>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    if args.scheduled.now {
        let client = session.client().await?;
        return Ok(args.scheduled.run(ui, &client, "", false).await?);
    }
    let is_stdout = args.file == Path::new("-");
    if is_stdout {
        ensure_stdout_not_terminal(ui, "a backup")?;
    }
    let client = session.client().await?;
    // Opens the file first, so that nobody enters a passphrase in vain.
    let output = BackupOutput::create(&args.file)?;
    let key = args.encryption.into_encryption_key().await?;
    let written = tokio::select! {
        written = write_backup(&client, output, &args.file, &key) => written?,
        _ = tokio::signal::ctrl_c() => {
            return Err(Error::precondition("interrupted: no backup was written").into());
        }
    };
    ui.status(&format!(
        "Backed up version {} of the swarm{}: {}, {}.",
        written.version,
        if is_stdout {
            String::new()
        } else {
            format!(" to {}", args.file.display())
        },
        format_object_counts(&written.kinds),
        human::bytes(written.bytes)
    ));
    Ok(())
}

async fn write_backup(
    client: &Client,
    output: BackupOutput,
    path: &Path,
    key: &EncryptionKey,
) -> Result<BackupSummary> {
    let mut parts = client.backup().await?;
    let mut sealing = key.encrypt_to(output)?;
    let (mut decoder, mut written) = (Decoder::default(), BackupSummary::default());
    while let Some(part) = parts.next_part().await? {
        sealing
            .write_all(&part.data)
            .map_err(|error| BackupOutput::write_error(path, &error))?;
        written.bytes += i64::try_from(part.data.len()).unwrap_or(0);
        decoder.push(&part.data);
        while let Some(item) = decoder.next_item()? {
            match item {
                Item::Head(head) => written.version = head.version,
                Item::Object(object) => {
                    let kind = object.kind().unwrap_or_default();
                    *written.kinds.entry(kind).or_default() += 1;
                }
            }
        }
    }
    decoder.finish().map_err(|_| {
        Error::unavailable("the manager closed the stream before the backup was complete")
            .hint("no file was created or changed; try again, or use another manager with --host")
    })?;
    sealing
        .finish()
        .map_err(|error| BackupOutput::write_error(path, &error))?
        .finish()?;
    Ok(written)
}

/// Formats object counts, such as `2 nodes, 1 service`.
pub(super) fn format_object_counts(kinds: &BTreeMap<Kind, u64>) -> String {
    let shown = kinds.iter().filter(|(kind, _)| **kind != Kind::Cluster);
    let counts = shown.map(|(kind, count)| format_count(*count, kind.word()));
    counts.collect::<Vec<_>>().join(", ")
}
