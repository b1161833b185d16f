//! Raw mode of the terminal at stdin, for an interactive program in a container.

use std::io::{self, IsTerminal};

#[cfg(unix)]
use nix::sys::termios::{SetArg, Termios, cfmakeraw, tcgetattr, tcsetattr};

#[cfg(windows)]
use super::windows_console::InputModeGuard;
pub use crate::compat::ui_terminal::*;

/// Raw mode: passes each key on as it is pressed. Restores the terminal when dropped.
#[derive(Debug)]
pub struct RawModeGuard(
    #[cfg(unix)] Termios,
    #[cfg(windows)]
    #[allow(dead_code, reason = "held until dropped")]
    InputModeGuard,
);

/// Whether stdin is a terminal.
pub fn is_stdin_terminal() -> bool {
    io::stdin().is_terminal()
}

/// Returns the terminal's rows and columns, if there is one.
pub fn size() -> Option<(u32, u32)> {
    let (width, height) = terminal_size::terminal_size()?;
    Some((height.0.into(), width.0.into()))
}

impl RawModeGuard {
    /// Sets the terminal at stdin to raw mode; `None` if stdin is no terminal.
    pub fn enable() -> io::Result<Option<Self>> {
        if !is_stdin_terminal() {
            return Ok(None);
        }
        Self::enter().map(Some)
    }

    #[cfg(windows)]
    fn enter() -> io::Result<Self> {
        InputModeGuard::raw().map(Self)
    }

    #[cfg(unix)]
    fn enter() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        cfmakeraw(&mut raw);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &raw)?;
        Ok(Self(before))
    }
}

#[cfg(unix)]
impl Drop for RawModeGuard {
    fn drop(&mut self) {
        // An error means that the terminal is gone, so there is nothing to restore.
        let _ = tcsetattr(io::stdin(), SetArg::TCSADRAIN, &self.0);
    }
}
