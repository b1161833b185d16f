//! Signals from the terminal and from other processes, on Unix and on Windows.

use std::io;

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};

/// Signals that ask a command to end: SIGINT, SIGTERM and SIGHUP.
#[cfg(unix)]
pub(crate) struct Interrupts(Signal, Signal, Signal);

/// Events that ask a command to end: Ctrl-C, Ctrl-Break and closing the console.
#[cfg(windows)]
pub(crate) struct Interrupts(CtrlC, CtrlBreak, CtrlClose);

impl Interrupts {
    /// Catches them from now on, so that they no longer end the process.
    pub(crate) fn install() -> io::Result<Self> {
        #[cfg(unix)]
        let interrupts = Self(
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        );
        #[cfg(windows)]
        let interrupts = Self(ctrl_c()?, ctrl_break()?, ctrl_close()?);
        Ok(interrupts)
    }

    /// Waits for the next one. Safe to cancel.
    pub(crate) async fn recv(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
            _ = self.2.recv() => {}
        }
    }
}

/// Returns the changes of the terminal's size.
#[cfg(unix)]
pub(crate) fn watch_resizes() -> io::Result<Signal> {
    signal(SignalKind::window_change())
}

/// Returns the changes of the console's size. It is polled, because Windows has no signal for them.
#[cfg(windows)]
pub(crate) fn watch_resizes() -> io::Result<tokio::sync::mpsc::Receiver<()>> {
    const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(250);
    let (sender, changes) = tokio::sync::mpsc::channel(1);
    let mut size = super::terminal::size();
    tokio::spawn(async move {
        while !sender.is_closed() {
            tokio::time::sleep(POLL_INTERVAL).await;
            if std::mem::replace(&mut size, super::terminal::size()) != size {
                // A full channel already announces a change.
                let _ = sender.try_send(());
            }
        }
    });
    Ok(changes)
}
