//! Runs the functions of `host.sh` on a host, through the system's `ssh`.
//!
//! Invariant: a number is all that varies in the remote command line. The script and its arguments
//! travel on stdin, so no login shell interprets them, and no process list or log of sudo has them.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use skep_proto::{Error, Result, shell};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

const SCRIPT: &str = include_str!("host.sh");
/// First output of the script. Anything before it is from the login shell's startup files.
const MARKER: &str = "--- skep swarm setup ---\n";
/// Deadline of a step without an upload.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// Deadline of an upload with its installation, which may fetch Docker Engine.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Maximum output of a step that is kept, bytes.
const OUTPUT_BYTES_MAX: u64 = 8 << 20;
/// Number of lines from the end of stderr that an error shows.
const ERROR_LINES_MAX: usize = 10;
/// Exit status of `ssh` after an error of its own.
const SSH_FAILED: i32 = 255;

/// Options for `ssh`.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "ssh")]
pub(super) struct Ssh {
    /// Configuration file for ssh [default: ~/.ssh/config]
    #[arg(long, value_name = "FILE")]
    ssh_config: Option<PathBuf>,
    /// Option for ssh, such as StrictHostKeyChecking=accept-new (can be repeated)
    #[arg(long, short = 'o', value_name = "KEY=VALUE")]
    ssh_option: Vec<String>,
}

/// Checks a destination of `ssh`, which may pass its parts on to a `ProxyCommand`.
pub(super) fn parse_destination(text: &str) -> Result<String, String> {
    let url = text.strip_prefix("ssh://");
    let is_word = |word: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-:[]".contains(c);
        !word.is_empty() && !word.starts_with('-') && word.chars().all(is_allowed)
    };
    if !url.unwrap_or(text).split('@').all(is_word) {
        return Err("expected [USER@]HOST or ssh://[USER@]HOST[:PORT]".into());
    }
    if url.is_none() && text.matches(':').count() == 1 {
        return Err(format!("to specify a port, use ssh://{text}"));
    }
    Ok(text.to_owned())
}

impl Ssh {
    /// Calls a function of the script, and returns its output.
    pub(super) async fn call_script_function(&self, host: &str, words: &[&str]) -> Result<String> {
        self.run_script(host, words, tokio::io::empty(), STEP_TIMEOUT)
            .await
    }

    /// Calls a function of the script with a file on its stdin.
    pub(super) async fn upload(&self, host: &str, words: &[&str], path: &Path) -> Result<String> {
        let file = tokio::fs::File::open(path)
            .await
            .map_err(|e| Error::precondition(format!("cannot read {}: {e}", path.display())))?;
        self.run_script(host, words, file, UPLOAD_TIMEOUT).await
    }

    /// Returns the name or address that `ssh` connects to for a destination.
    pub(super) async fn resolve_hostname(&self, host: &str) -> Option<String> {
        let mut command = self.base_command();
        command.args(["-G", "--", host]);
        let (_, settings, _) = run_with_timeout(command, tokio::io::empty(), STEP_TIMEOUT)
            .await
            .ok()?;
        let mut lines = settings.lines();
        lines.find_map(|line| Some(line.strip_prefix("hostname ")?.to_owned()))
    }

    fn base_command(&self) -> Command {
        let mut command = Command::new("ssh");
        if let Some(path) = &self.ssh_config {
            command.arg("-F").arg(path);
        }
        // Of several values for an option, ssh takes the first.
        let fixed = ["BatchMode=yes", "RemoteCommand=none"];
        let defaults = [
            "ConnectTimeout=10",
            "ServerAliveInterval=10",
            "ClearAllForwardings=yes",
        ];
        let given = self.ssh_option.iter().map(String::as_str);
        for option in fixed.into_iter().chain(given).chain(defaults) {
            command.args(["-o", option]);
        }
        command.args(["-T", "-a", "-x"]);
        command
    }

    async fn run_script(
        &self,
        host: &str,
        words: &[&str],
        upload: impl AsyncRead + Unpin,
        timeout: Duration,
    ) -> Result<String> {
        let script = build_script(words);
        let mut command = self.base_command();
        command.args(["--", host, &root_bootstrap_command(script.len())]);
        let input = script.as_bytes().chain(upload);
        let (status, out, err) = run_with_timeout(command, input, timeout).await?;
        match out.split_once(MARKER) {
            Some((_, out)) if status.success() => Ok(out.to_owned()),
            started => Err(error_from_stderr(
                host,
                status.code(),
                started.is_some(),
                &err,
            )),
        }
    }
}

/// Returns the command that runs the first `bytes` of stdin as root, and leaves the rest to them.
/// It means the same in sh, csh and fish.
fn root_bootstrap_command(bytes: usize) -> String {
    format!(
        "sh -c '[ \"$(id -u)\" = 0 ] || exec sudo -n sh -c \"$0\"; exec sh -c \"$0\"' \
         'eval \"$(dd bs=1 count={bytes} 2>/dev/null)\"'"
    )
}

/// Returns the script with a call at its end. The braces keep a part of it from running.
fn build_script(words: &[&str]) -> String {
    let words: Vec<String> = words.iter().copied().map(shell::quote).collect();
    let call = words.join(" ");
    // A checkout on Windows may have given the embedded files CRLF.
    format!("{{\nprintf %s '{MARKER}'\n{SCRIPT}\n{call}\n}}\n").replace("\r\n", "\n")
}

/// Runs `ssh` to its end; returns its status, stdout and stderr.
async fn run_with_timeout(
    mut command: Command,
    mut input: impl AsyncRead + Unpin,
    timeout: Duration,
) -> Result<(ExitStatus, String, String)> {
    let failed = |e| Error::precondition(format!("cannot run ssh: {e}"));
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|e| failed(e).hint("install OpenSSH's client"))?;
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let send = async move {
        if let Some(mut stdin) = stdin {
            // A step that stops reading has failed and says why, and one that reads checks the size.
            let _ = tokio::io::copy(&mut input, &mut stdin).await;
            let _ = stdin.flush().await;
        }
    };
    let all = async { tokio::join!(send, read_text(stdout), read_text(stderr), child.wait()) };
    let ((), out, err, status) = tokio::time::timeout(timeout, all).await.map_err(|_| {
        Error::timeout(format!("the ssh command timed out after {timeout:?}"))
            .hint("the step may still complete on the host; run the command again")
    })?;
    Ok((status.map_err(failed)?, out, err))
}

async fn read_text(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // The exit status tells whether the output is complete.
        let _ = pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Converts the stderr of a failed step to an error. `started`: the script has begun to run.
fn error_from_stderr(host: &str, status: Option<i32>, started: bool, stderr: &str) -> Error {
    let mut lines: Vec<&str> = stderr.lines().map(str::trim_end).collect();
    lines.retain(|line| !line.is_empty());
    let tail = |lines: &[&str]| {
        let first = lines.len().saturating_sub(ERROR_LINES_MAX);
        match lines.get(first..).unwrap_or_default() {
            [] => "no error output".to_owned(),
            lines => lines.join("\n  "),
        }
    };
    if status == Some(SSH_FAILED) {
        let hint = if stderr.contains("IDENTIFICATION HAS CHANGED") {
            format!("the host's key has changed; run ssh {host} for details")
        } else if stderr.contains("Host key verification failed") {
            format!(
                "accept the host key with ssh {host}, or add -o StrictHostKeyChecking=accept-new"
            )
        } else {
            format!("make sure that ssh {host} works without a prompt")
        };
        return Error::unavailable(format!("ssh failed: {}", tail(&lines))).hint(hint);
    }
    if !started {
        return Error::permission(format!("cannot run a shell as root: {}", tail(&lines)))
            .hint("connect as root, or as a user who may use sudo without a password");
    }
    let hint = lines.pop_if(|line| line.starts_with("Hint: "));
    let first = lines.iter().rposition(|line| line.starts_with("Error: "));
    let text = tail(lines.get(first.unwrap_or(0)..).unwrap_or_default());
    Error::precondition(text.trim_start_matches("Error: "))
        .hint(hint.unwrap_or_default().trim_start_matches("Hint: "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_is_neither_an_option_nor_a_command() {
        let good = "a ops@a.example me@corp@a fd00::1 ssh://ops@a:2222 ssh://[fd00::1]:22";
        for text in good.split(' ') {
            assert_eq!(parse_destination(text).as_deref(), Ok(text));
        }
        let bad = [
            "", "-v", "a@-v", "@a", "a@", "a b", "a;b", "$(a)", "a\n", "ssh://", "a/b", "a:22",
        ];
        for text in bad {
            assert!(parse_destination(text).is_err(), "{text:?}");
        }
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn arguments_stay_text_and_a_partial_script_does_not_run() {
        let text = "it's $(echo a) `echo b` \\ \"c\"\n}";
        let script = build_script(&["printf", "%s", text]);
        let shell = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            run_with_timeout(command, tokio::io::empty(), STEP_TIMEOUT)
        };
        assert_eq!(shell(&script).await.unwrap().1, format!("{MARKER}{text}"));
        let (status, out, _) = shell(&script[..script.len() - 2]).await.unwrap();
        assert!(!status.success() && out.is_empty(), "{out}");
    }

    #[test]
    fn a_failure_is_told_by_its_origin() {
        let error = error_from_stderr("a", Some(255), false, "Host key verification failed.\r\n");
        assert_eq!(error.message, "ssh failed: Host key verification failed.");
        assert!(error.hint.contains("accept-new"));
        let error = error_from_stderr("a", Some(1), false, "sudo: a password is required\n");
        assert!(error.hint.contains("sudo without a password"));
        let error = error_from_stderr("a", Some(1), true, "Welcome\nError: no\nroom\nHint: rm\n");
        assert_eq!((&*error.message, &*error.hint), ("no\n  room", "rm"));
    }
}
