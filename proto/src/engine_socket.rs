//! Location of Docker Engine's socket, which the daemon may have moved aside for its own.

use std::fs;
use std::path::{Path, PathBuf};

/// Name of the daemon's socket beside the default path, while that path is a link to it.
pub const LINKED_NAME: &str = "docker.skep.sock";
/// Name of the engine's socket during that time.
pub const DISPLACED_NAME: &str = "docker.engine.sock";

/// Returns the path on which the engine itself answers: `path`, unless it is linked to the daemon.
pub fn resolve_engine_socket(path: &Path) -> PathBuf {
    match fs::canonicalize(path) {
        Ok(real) if real.ends_with(LINKED_NAME) => real.with_file_name(DISPLACED_NAME),
        _ => path.to_owned(),
    }
}
