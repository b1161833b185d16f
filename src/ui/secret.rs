//! Reads a secret from a terminal without echo, or from a pipe.

use std::io::{self, BufRead, IsTerminal, Write};

#[cfg(unix)]
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};

pub use crate::compat::ui_secret::*;

/// Reads a secret: the first line without its line break, and at most `bytes_max` bytes.
pub fn read_secret(prompt: &str, bytes_max: u64) -> io::Result<String> {
    if !io::stdin().is_terminal() {
        return read_bounded_line(io::stdin().lock(), bytes_max);
    }
    let mut shown = io::stderr();
    write!(shown, "{prompt}")?;
    shown.flush()?;
    #[cfg(unix)]
    let quiet = NoEchoGuard::disable_echo()?;
    #[cfg(windows)]
    let quiet = super::windows_console::InputModeGuard::without_echo()?;
    let read = read_bounded_line(io::stdin().lock(), bytes_max);
    drop(quiet);
    writeln!(shown)?;
    read
}

fn read_bounded_line(from: impl BufRead, bytes_max: u64) -> io::Result<String> {
    let mut text = String::new();
    from.take(bytes_max).read_line(&mut text)?;
    let end = text.trim_end_matches(['\r', '\n']).len();
    text.truncate(end);
    Ok(text)
}

/// Disables echo on the terminal at stdin until it is dropped.
#[cfg(unix)]
struct NoEchoGuard(Termios);

#[cfg(unix)]
impl NoEchoGuard {
    fn disable_echo() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut quiet = before.clone();
        quiet.local_flags.remove(LocalFlags::ECHO);
        tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &quiet)?;
        Ok(Self(before))
    }
}

#[cfg(unix)]
impl Drop for NoEchoGuard {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), SetArg::TCSAFLUSH, &self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_line_is_read_without_its_newline() {
        let read = |text: &str| read_bounded_line(text.as_bytes(), 16).unwrap();
        assert_eq!(read("key\r\nmore"), "key");
        assert_eq!(read("key"), "key");
        assert_eq!(read(""), "");
        assert_eq!(read(&"k".repeat(40)).len(), 16);
    }
}
