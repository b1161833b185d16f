//! Scheduled backups on a manager's host: serves the file of one, and tries their destination.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::stream;
use nix::fcntl::OFlag;
use skep_proto::v1::{ReadBackup, TryBackupDestination};
use tokio::process::Command;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::pack::open_nofollow;
use super::{ChunkWriter, PIECE_BYTES_MAX, PIECES_MAX, disk};
use crate::runtime::reached::{ContainerStreams, OutputChunk};
use crate::runtime::{Result, RuntimeError};

/// First line of a file in the format of age.
const ENCRYPTED: &[u8] = b"age-encryption.org/v1\n";
/// Timeout for a trial of the destination.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Streams the file of a volume's scheduled backup.
pub async fn stream_backup(asked: ReadBackup) -> Result<ContainerStreams> {
    let path = PathBuf::from(&asked.path);
    let failed = move |error: io::Error| RuntimeError::Refused(format!("{}: {error}", asked.path));
    let file = disk::run_with_timeout(move || open_backup_file(&path))
        .await?
        .map_err(&failed)?;
    let (out, pieces) = mpsc::channel(PIECES_MAX);
    tokio::spawn(async move {
        let mut file = io::BufReader::with_capacity(PIECE_BYTES_MAX, file);
        let mut gather = ChunkWriter(out.clone());
        let sent = disk::run_blocking(move || io::copy(&mut file, &mut gather)).await;
        if let Err(error) = sent.and_then(|sent| sent.map_err(failed)) {
            // An error means that nobody reads any more.
            let _ = out.send(Err(error)).await;
        }
    });
    Ok(ContainerStreams::from_output(ReceiverStream::new(pieces)))
}

/// Opens a regular file that is named as a volume's scheduled backup and is encrypted, and no other.
fn open_backup_file(path: &Path) -> io::Result<File> {
    let other = || io::Error::other("the file is not a scheduled volume backup");
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_named = path.is_absolute() && name.starts_with("volume-") && name.ends_with(".backup");
    if !is_named || !fs::symlink_metadata(path)?.is_file() {
        return Err(other());
    }
    let mut file = open_nofollow(path, OFlag::empty())?;
    let mut first = [0; ENCRYPTED.len()];
    if !file.metadata()?.is_file() || file.read_exact(&mut first).is_err() || first != ENCRYPTED {
        return Err(other());
    }
    file.rewind()?;
    Ok(file)
}

/// Answers with the reason why backups cannot go to the destination; with nothing if none is found.
pub async fn check_destination(asked: TryBackupDestination) -> ContainerStreams {
    let reason = if asked.directory.is_empty() {
        let tried = tokio::time::timeout(TRIAL_TIMEOUT, check_backup_command(&asked.command));
        tried.await.unwrap_or_default()
    } else {
        let tried = tokio::time::timeout(TRIAL_TIMEOUT, check_directory_writable(asked.directory));
        let late = |_| {
            Some(format!(
                "the destination disk did not respond within {TRIAL_TIMEOUT:?}"
            ))
        };
        tried.await.unwrap_or_else(late)
    };
    let output = reason.map(|text| Ok(OutputChunk::stdout(text.into())));
    ContainerStreams::from_output(stream::iter(output))
}

async fn check_directory_writable(directory: String) -> Option<String> {
    /// One trial at a time, because a dead disk keeps its thread.
    static TRIAL: Semaphore = Semaphore::const_new(1);
    let place = TRIAL.acquire().await.ok()?;
    let written = tokio::task::spawn_blocking(move || {
        let _place = place;
        let path = Path::new(&directory).join(format!(".skep-trial-{:x}", rand::random::<u64>()));
        let written = File::create_new(&path)?.write_all(b"\n");
        written.and(fs::remove_file(path))
    });
    let error = written.await.ok()?.err()?;
    Some(match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => "no such directory".to_owned(),
        _ => error.to_string(),
    })
}

/// Checks a command's syntax, and that its first program exists. Runs nothing of it.
async fn check_backup_command(command: &str) -> Option<String> {
    if !shell_command_succeeds(&["-n", "-c", command]).await? {
        return Some("the command has a shell syntax error".to_owned());
    }
    let program = command.split_whitespace().next()?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_./-".contains(c);
    // With a parenthesis, the word may name a function that the command defines.
    let is_program = program.chars().all(is_plain) && !command.contains('(');
    let is_missing =
        is_program && !shell_command_succeeds(&["-c", "command -v -- \"$0\"", program]).await?;
    is_missing.then(|| format!("program {program} not found"))
}

/// Returns whether `sh` succeeds with these arguments; `None` if it cannot be started.
async fn shell_command_succeeds(args: &[&str]) -> Option<bool> {
    let mut sh = Command::new("sh");
    sh.args(args).kill_on_drop(true).stdin(Stdio::null());
    let status = sh.stdout(Stdio::null()).stderr(Stdio::null()).status();
    Some(status.await.ok()?.success())
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    async fn whole(streams: ContainerStreams) -> Vec<u8> {
        let pieces = streams.output.map(|piece| piece.unwrap().data.to_vec());
        pieces.concat().await
    }

    #[tokio::test]
    async fn only_an_encrypted_backup_of_a_volume_is_served() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let read = |name: &str| {
            stream_backup(ReadBackup {
                path: at(name).display().to_string(),
                ..ReadBackup::default()
            })
        };
        let content = [ENCRYPTED, &[7; 200_000]].concat();
        fs::write(at("volume-a.backup"), &content).unwrap();
        assert_eq!(whole(read("volume-a.backup").await.unwrap()).await, content);

        fs::write(at("swarm-a.backup"), &content).unwrap();
        fs::write(at("volume-plain.backup"), [7; 100]).unwrap();
        fs::create_dir(at("volume-folder.backup")).unwrap();
        std::os::unix::fs::symlink("swarm-a.backup", at("volume-link.backup")).unwrap();
        for name in ["swarm-a", "volume-plain", "volume-folder", "volume-link"] {
            let error = read(&format!("{name}.backup")).await.unwrap_err();
            assert!(error.to_string().contains("not a scheduled"), "{error}");
        }
    }

    #[tokio::test]
    async fn destination_check_reports_errors_and_leaves_no_files() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().display().to_string();
        let tried = async |directory: &str, command: &str| {
            let asked = TryBackupDestination {
                directory: directory.to_owned(),
                command: command.to_owned(),
            };
            String::from_utf8(whole(check_destination(asked).await).await).unwrap()
        };
        assert_eq!(tried(&path, "").await, "");
        let missing = tried(&format!("{path}/missing"), "").await;
        assert_eq!(missing, "no such directory");
        assert_eq!(tried("", &format!("cat > {path}/file")).await, "");
        assert_eq!(tried("", "A=1 cat").await, "");
        assert!(tried("", "cat 'open").await.contains("syntax"));
        let missing = tried("", "no-such-tool cp -").await;
        assert_eq!(missing, "program no-such-tool not found");
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
    }
}
