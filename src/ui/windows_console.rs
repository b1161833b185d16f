//! Input modes of a Windows console.

use std::io;

use crossterm_winapi::{ConsoleMode, Handle};

/// Flags of `SetConsoleMode`.
const PROCESSED_INPUT: u32 = 0x1;
const LINE_INPUT: u32 = 0x2;
const ECHO_INPUT: u32 = 0x4;
const VIRTUAL_TERMINAL_INPUT: u32 = 0x200;

/// Restores the console's input mode when dropped.
#[derive(Debug)]
pub(super) struct InputModeGuard(u32);

impl InputModeGuard {
    /// Passes each key on as it is pressed, encoded as a terminal would send it.
    pub(super) fn raw() -> io::Result<Self> {
        Self::clear_and_set_flags(
            PROCESSED_INPUT | LINE_INPUT | ECHO_INPUT,
            VIRTUAL_TERMINAL_INPUT,
        )
    }

    /// Hides what is typed.
    pub(super) fn without_echo() -> io::Result<Self> {
        Self::clear_and_set_flags(ECHO_INPUT, 0)
    }

    fn clear_and_set_flags(clear: u32, set: u32) -> io::Result<Self> {
        let console = open_input()?;
        let before = console.mode()?;
        console.set_mode((before & !clear) | set)?;
        Ok(Self(before))
    }
}

impl Drop for InputModeGuard {
    fn drop(&mut self) {
        // An error means that the console is gone, so there is nothing to restore.
        let _ = open_input().and_then(|console| console.set_mode(self.0));
    }
}

fn open_input() -> io::Result<ConsoleMode> {
    Handle::current_in_handle().map(ConsoleMode::from)
}
