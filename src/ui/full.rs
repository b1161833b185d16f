//! Full-screen terminal for a live display. The terminal is restored on return, after a panic, and
//! while Ctrl-Z suspends the process.

use std::io;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use crossterm::event::{self, Event};
use crossterm::terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{cursor, execute, queue};
#[cfg(unix)]
use nix::sys::signal::{Signal, kill};
#[cfg(unix)]
use nix::unistd::Pid;
use tokio::sync::mpsc;

use super::Ui;
pub use crate::compat::ui_full::*;

/// Whether the terminal is in full-screen mode; read by the panic hook.
static IN_USE: AtomicBool = AtomicBool::new(false);
static HOOK: Once = Once::new();
/// Size to use if the terminal does not report one.
const SIZE: (usize, usize) = (80, 24);
/// Maximum queued keys.
const KEYS_MAX: usize = 64;

/// The terminal in raw mode, on its alternate screen. Restored when dropped.
#[derive(Debug)]
pub struct FullScreen {
    /// Lines on the screen.
    shown: Vec<String>,
}

fn enter_full_screen() -> io::Result<()> {
    terminal::enable_raw_mode()?;
    IN_USE.store(true, Ordering::SeqCst);
    // Disables line wrap, so that a character drawn wider than expected does not shift the next
    // line.
    execute!(
        io::stdout(),
        EnterAlternateScreen,
        terminal::DisableLineWrap,
        cursor::Hide,
        Clear(ClearType::All)
    )
}

fn restore_terminal() {
    if IN_USE.swap(false, Ordering::SeqCst) {
        // Ignores an error, which means that the terminal is gone.
        let _ = execute!(
            io::stdout(),
            cursor::Show,
            terminal::EnableLineWrap,
            LeaveAlternateScreen
        );
        let _ = terminal::disable_raw_mode();
    }
}

impl FullScreen {
    /// Switches the terminal to full-screen mode.
    pub fn enter(ui: &mut Ui) -> io::Result<Self> {
        ui.flush()?;
        HOOK.call_once(|| {
            let before = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                // Restores the terminal first, so that the panic message stays readable.
                restore_terminal();
                before(panic);
            }));
        });
        let full = Self { shown: Vec::new() };
        // On an error, `full` is dropped, which restores the terminal.
        enter_full_screen()?;
        Ok(full)
    }

    /// Returns the terminal's columns and rows.
    pub fn size() -> (usize, usize) {
        match super::terminal::size() {
            Some((rows, columns)) if rows > 0 && columns > 0 => (columns as usize, rows as usize),
            _ => SIZE,
        }
    }

    /// Returns the queue of keys and changes of size. It closes when the terminal is gone.
    pub fn input_events(&self) -> mpsc::Receiver<Event> {
        let (sender, events) = mpsc::channel(KEYS_MAX);
        // A thread of its own, because reading a terminal blocks until the process ends.
        std::thread::spawn(move || {
            while let Ok(event) = event::read() {
                if sender.blocking_send(event).is_err() {
                    return;
                }
            }
        });
        events
    }

    /// Draws the lines that have changed.
    pub fn draw(&mut self, ui: &mut Ui, lines: Vec<String>) -> io::Result<()> {
        if !IN_USE.load(Ordering::SeqCst) {
            return Err(io::Error::other(
                "the full-screen display was closed after an internal error",
            ));
        }
        let mut bytes = Vec::new();
        for (row, line) in lines.iter().enumerate() {
            if self.shown.get(row) != Some(line) {
                let row = u16::try_from(row).unwrap_or(u16::MAX);
                // Clears the line first, because a full one leaves the cursor on its last
                // character.
                queue!(
                    bytes,
                    cursor::MoveTo(0, row),
                    Clear(ClearType::UntilNewLine)
                )?;
                bytes.extend_from_slice(line.as_bytes());
            }
        }
        self.shown = lines;
        ui.write_bytes(&bytes)?;
        ui.flush()
    }

    /// Makes the next [`FullScreen::draw`] draw all lines.
    pub fn invalidate(&mut self) {
        self.shown.clear();
    }

    /// Restores the terminal and suspends this process, as Ctrl-Z does; returns to full-screen mode
    /// when the shell resumes the process.
    pub fn suspend(&mut self) -> io::Result<()> {
        restore_terminal();
        // Stop the whole process group, like Ctrl-Z, so that a calling script stops too.
        #[cfg(unix)]
        kill(Pid::from_raw(0), Signal::SIGTSTP)?;
        self.invalidate();
        enter_full_screen()
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        restore_terminal();
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;
    use crate::ui::Color;

    /// Environment variable that tells the test to be the program that panics.
    const FAILS: &str = "SKEP_TEST_FAILS_ON_THE_WHOLE_TERMINAL";

    #[test]
    fn terminal_is_restored_after_a_panic() {
        if std::env::var_os(FAILS).is_some() {
            let mut ui = Ui::from_stdio(Color::Never);
            let mut full = FullScreen::enter(&mut ui).unwrap();
            full.draw(&mut ui, vec!["drawn".to_owned()]).unwrap();
            panic!("on purpose");
        }
        let own = std::env::current_exe().unwrap();
        let name = "ui::full::tests::terminal_is_restored_after_a_panic";
        let script = format!(
            "stty -g; {} --exact {name} --nocapture; stty -g",
            own.display()
        );
        let mut command = Command::new("script");
        command.args(["-qec", &script, "/dev/null"]);
        command
            .env(FAILS, "1")
            .env("SHELL", "/bin/sh")
            .env("TERM", "xterm");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        // The input stays open, because `script` would type Ctrl-D at its end.
        let input = process.stdin.take();
        let output = process.wait_with_output().unwrap();
        drop(input);
        let text = String::from_utf8_lossy(&output.stdout);
        let (during, after) = text.split_once("\x1b[?1049l").expect(&text);
        assert!(
            during.contains("\x1b[?1049h") && during.contains("drawn"),
            "{text}"
        );
        assert!(after.contains("on purpose"), "{text}");
        let settings: Vec<&str> = [text.lines().next(), text.lines().last()]
            .into_iter()
            .flatten()
            .map(str::trim)
            .collect();
        assert_eq!(settings[0], settings[1], "{text}");
        assert!(settings[0].contains(':'), "{text}");
    }
}
