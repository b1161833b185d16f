//! `skep top` on a terminal, with a shell around it.

use std::io::{Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::lab::{IMAGE, Lab, skep_binary};
use crate::wait::eventually;

const DEADLINE: Duration = Duration::from_secs(180);

/// An interactive shell on a terminal of 80×24.
struct Terminal {
    process: Child,
    keys: ChildStdin,
    shown: Arc<Mutex<Vec<u8>>>,
    /// Offset in the output after the last text that [`Self::until`] found.
    seen: usize,
}

impl Terminal {
    fn start() -> Self {
        let mut command = Command::new("script");
        command.args(["-qec", "bash --norc --noprofile -i", "/dev/null"]);
        command
            .env("TERM", "screen")
            .env("LC_ALL", "C.UTF-8")
            .env("PS1", "$ ");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let (keys, mut out) = (
            process.stdin.take().unwrap(),
            process.stdout.take().unwrap(),
        );
        let shown: Arc<Mutex<Vec<u8>>> = Arc::default();
        let into = shown.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = out.read(&mut buffer) {
                into.lock().extend_from_slice(&buffer[..length]);
            }
        });
        let mut terminal = Self {
            process,
            keys,
            shown,
            seen: 0,
        };
        terminal.press("stty rows 24 cols 80\n");
        terminal
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
        self.keys.flush().unwrap();
    }

    /// Waits until `text` is drawn after the last text waited for; returns the output before it.
    #[track_caller]
    fn until(&mut self, text: &str) -> String {
        let (before, end) = eventually(DEADLINE, &format!("{text:?} is shown"), || {
            let shown = self.shown.lock();
            let new = &shown[self.seen..];
            let at = new.windows(text.len()).position(|w| w == text.as_bytes());
            let found = at.map(|at| (String::from_utf8_lossy(&new[..at]).into_owned(), at));
            found.ok_or(String::from_utf8_lossy(new).into_owned())
        });
        self.seen += end + text.len();
        before
    }

    /// Returns the terminal's settings, as `stty` prints them.
    fn settings(&mut self) -> String {
        // The word is split by quotes, so that the echo of the command does not match.
        self.press("echo \"set\"\"tings $(stty -g)\"\n");
        self.until("settings ");
        self.until("\n").trim().to_owned()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn top_shows_live_swarm_state() {
    let Some(lab) = Lab::swarm(1, 1) else { return };
    let script = "i=0; while :; do i=$((i + 1)); printf 'tick\\033[2J %s\\n' $i; sleep 1; done";
    let create = ["service", "create", "--name", "talk", IMAGE];
    lab.ok(1, &[&create[..], &["sh", "-c", script]].concat());
    lab.until_running(1, "talk", 1);

    let top = lab.skep_command(1, &["top"]);
    let words = top
        .get_args()
        .map(|word| word.to_string_lossy().into_owned());
    let top = format!(
        "{} {}\n",
        skep_binary(),
        words.collect::<Vec<_>>().join(" ")
    );
    let mut terminal = Terminal::start();
    let before = terminal.settings();
    terminal.press(&top);
    terminal.until("\x1b[?1049h");
    terminal.until("talk");
    terminal.until("1/1");

    // Scales a service, and shows the new task.
    terminal.press("s2\r");
    terminal.until("2/2");
    terminal.press("\r");
    terminal.until("talk.2");
    terminal.press("\r");
    terminal.until("tick\\u{1b}[2J ");

    // The terminal's settings are restored while the command is suspended, and after it.
    terminal.press("\x1a");
    terminal.until("\x1b[?1049l");
    terminal.until("Stopped");
    assert_eq!(terminal.settings(), before);
    terminal.press("fg\n");
    terminal.until("\x1b[?1049h");
    terminal.until("tick");
    terminal.press("\x03");
    terminal.until("\x1b[?1049l");
    // Waits for the shell's prompt, because keys go to the command until then.
    terminal.until("\x1b[?2004h");
    assert_eq!(terminal.settings(), before);
    terminal.press("exit\n");

    let refused = lab.skep(1, &["top"]);
    refused.expect_refusal(1, &["requires a terminal", "skep stats --no-stream"]);
}
