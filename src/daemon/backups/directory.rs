//! Backups as files of a directory, of which the newest are kept.

use std::fs;
use std::path::Path;

use skep_core::state::backup::{KEEP_DEFAULT, obsolete_files_with_aliases};
use skep_proto::v1::BackupSchedule;
use skep_proto::{Error, Result};

use super::BackupContent;
use crate::backup::BackupOutput;

/// Writes a file, then removes those that it replaces, which may be named like `aliases`. Returns its
/// size.
pub(super) fn write_backup_file(
    schedule: &BackupSchedule,
    name: &str,
    aliases: &[String],
    content: BackupContent,
) -> Result<u64> {
    let folder = Path::new(&schedule.directory);
    if !folder.is_dir() {
        // Not created, because it may be the mount point of a disk that is missing.
        return Err(Error::precondition(format!(
            "directory {} does not exist on this host",
            folder.display()
        ))
        .hint(
            "create or mount it on every manager, or choose another one: skep swarm update \
             --backup-to DIRECTORY",
        ));
    }
    let path = folder.join(name);
    let mut output = BackupOutput::create(&path)?;
    let bytes = content.write_encrypted(&mut output, |e| BackupOutput::write_error(&path, e))?;
    output.finish()?;
    let keep = schedule.keep.unwrap_or(KEEP_DEFAULT);
    if let Err(error) = prune_old_backups(folder, name, aliases, keep) {
        tracing::warn!(%error, folder = %folder.display(), "cannot remove old backups");
    }
    Ok(bytes)
}

fn prune_old_backups(
    folder: &Path,
    written: &str,
    aliases: &[String],
    keep: u64,
) -> std::io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if let Ok(name) = entry.file_name().into_string()
            && entry.file_type()?.is_file()
        {
            names.push(name);
        }
    }
    for name in obsolete_files_with_aliases(&names, written, aliases, keep) {
        fs::remove_file(folder.join(name))?;
    }
    Ok(())
}
