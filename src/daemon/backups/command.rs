//! Backups for a command, which reads them from its standard input.

use std::fs::File;
use std::io::{self, Write};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use skep_proto::{Error, Result};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::task::AbortOnDropHandle;

use super::{BackupContent, OutputTail};

/// Environment variable with the name of the backup.
const NAME: &str = "SKEP_BACKUP_NAME";
/// How much of the end of the command's error output is kept, bytes.
const ERRORS_BYTES_MAX: usize = 300;
/// How long the error output may stay open after the command, by a process that it left behind.
const ERRORS_TIMEOUT: Duration = Duration::from_secs(1);

/// The command with its child processes, which are killed if nobody waits for them any more.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // There is no id once the command has ended.
        let id = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(id) = id
            && let Err(error) = killpg(Pid::from_raw(id), Signal::SIGKILL)
        {
            tracing::warn!(%error, "cannot kill the backup command");
        }
    }
}

/// The command's input. Notes when the command does not read it.
struct CommandStdin {
    pipe: File,
    is_unread: bool,
}

impl Write for CommandStdin {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.pipe.write(bytes);
        self.is_unread = written.is_err();
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        self.pipe.flush()
    }
}

/// Runs `command` with the backup as its input. Returns the size of the backup.
pub(super) async fn pipe_backup_to_command(
    command: &str,
    name: &str,
    content: BackupContent,
    permit: OwnedSemaphorePermit,
) -> Result<u64> {
    let cannot = |error: io::Error| {
        Error::precondition(format!("cannot run the backup command: {error}"))
            .hint("the command is run by sh, as the daemon's user")
    };
    let child = Command::new("sh")
        .args(["-c", command])
        .env(NAME, name)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn();
    let mut child = child.map_err(cannot)?;
    let (input, errors) = (child.stdin.take(), child.stderr.take());
    let (Some(input), Some(errors)) = (input, errors) else {
        return Err(Error::internal(
            "cannot open the backup command's standard input",
        ));
    };
    let input = File::from(input.into_owned_fd().map_err(cannot)?);
    // Keeps the input open until the command is killed, if it is: it must not take a part of a
    // backup for the whole. Variables are dropped in reverse order.
    let held = input.try_clone().map_err(cannot)?;
    let mut group = ProcessGroup(child);
    let errors = AbortOnDropHandle::new(tokio::spawn(read_stderr_tail(errors)));

    let written = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let mut input = CommandStdin {
            pipe: input,
            is_unread: false,
        };
        let written = content.write_encrypted(&mut input, |error| {
            Error::precondition(format!("cannot write the backup to the command: {error}"))
        });
        (written, input.is_unread)
    });
    let (written, is_unread) = written
        .await
        .map_err(|error| Error::internal(format!("failed to write the backup: {error}")))?;
    if written.is_err() && !is_unread {
        return written;
    }
    drop(held);
    let status = group.0.wait().await.map_err(cannot)?;
    if status.success() {
        return written.map_err(|_| {
            Error::precondition("the backup command exited before reading the whole backup")
                .hint("the command must read its standard input to the end")
        });
    }
    let stderr = tokio::time::timeout(ERRORS_TIMEOUT, errors).await;
    let stderr = stderr.ok().and_then(std::result::Result::ok);
    let error = exit_error(status);
    Err(stderr.unwrap_or_default().attach_to_error(error, ": "))
}

fn exit_error(status: ExitStatus) -> Error {
    let how = match status.code() {
        Some(code) => format!("the backup command failed with exit status {code}"),
        None => format!("the backup command was terminated: {status}"),
    };
    Error::precondition(how).hint("run the command manually on that host, with a file as its input")
}

async fn read_stderr_tail(mut errors: impl AsyncRead + Unpin) -> OutputTail<ERRORS_BYTES_MAX> {
    let (mut tail, mut chunk) = (OutputTail::<ERRORS_BYTES_MAX>::default(), [0; 1024]);
    while let Ok(read @ 1..) = errors.read(&mut chunk).await {
        tail.append(chunk.get(..read).unwrap_or_default());
    }
    tail
}
