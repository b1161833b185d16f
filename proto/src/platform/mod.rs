//! Differences between the operating systems that a client runs on.
//!
//! Code that a client contains imports these names from here, not from `std::os::unix` or
//! `tokio::net`. On Unix, they are those very items.

#[cfg(all(windows, feature = "transport"))]
mod no_sockets;

#[cfg(unix)]
pub use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};

#[cfg(all(windows, feature = "transport"))]
pub use no_sockets::{UnixListener, UnixStream};
#[cfg(all(unix, feature = "transport"))]
pub use tokio::net::{UnixListener, UnixStream};

/// Environment variable that names the user's home folder.
pub const HOME_VARIABLE: &str = if cfg!(windows) { "USERPROFILE" } else { "HOME" };

/// Ignores the mode of a new folder, which inherits its parent's permissions on Windows.
#[cfg(windows)]
pub trait DirBuilderExt {
    /// Does nothing.
    fn mode(&mut self, _mode: u32) -> &mut Self {
        self
    }
}

#[cfg(windows)]
impl DirBuilderExt for std::fs::DirBuilder {}

/// Ignores the mode of a new file, which inherits its folder's permissions on Windows.
#[cfg(windows)]
pub trait OpenOptionsExt {
    /// Does nothing.
    fn mode(&mut self, _mode: u32) -> &mut Self {
        self
    }
}

#[cfg(windows)]
impl OpenOptionsExt for std::fs::OpenOptions {}
