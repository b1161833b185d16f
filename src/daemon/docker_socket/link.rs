//! The default path of Docker's socket as a symbolic link to the daemon. The engine's socket is renamed
//! meanwhile, and keeps accepting connections, so the engine needs neither a restart nor a setting.
//!
//! `skep docker-socket` says whether the link is wanted, with a file in the data directory; the daemon
//! acts on that.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use serde::{Deserialize, Serialize};
use skep_proto::engine_socket::resolve_engine_socket;
use skep_proto::{Error, Result};
use skep_worker::docker::socket::{
    DEFAULT_PATHS, DISPLACED_NAME, LINKED_NAME, is_same_file, socket_metadata,
};

use super::task_docker_socket_path;
use crate::daemon::Settings;

/// The paths that the link involves.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DockerSocketSymlink {
    /// Path of the link.
    path: PathBuf,
    /// The engine's configured socket, which is usually at that path.
    engine: PathBuf,
    /// File that exists while the link is wanted.
    marker: PathBuf,
}

/// Returns the file in which a daemon tells the command line its paths.
fn socket_paths_file(local: &Path) -> PathBuf {
    task_docker_socket_path(local).with_file_name("link.json")
}

fn io_error(path: &Path, error: &io::Error) -> Error {
    let failure = Error::precondition(format!("{}: {error}", path.display()));
    match error.kind() {
        ErrorKind::PermissionDenied => failure.hint("run this as root"),
        _ => failure,
    }
}

/// Removes a file that may be missing.
fn remove_if_exists(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io_error(path, &error)),
        _ => Ok(()),
    }
}

impl DockerSocketSymlink {
    pub(super) fn new(settings: &Settings) -> Self {
        let marker = settings.data_dir.join("link-docker-socket");
        Self {
            path: DEFAULT_PATHS[0].into(),
            engine: settings.engine_socket.clone(),
            marker: std::path::absolute(&marker).unwrap_or(marker),
        }
    }

    /// Writes the paths beside the local socket, for [`Self::load`].
    pub(super) fn save_paths(&self, local: &Path) -> Result<()> {
        let file = socket_paths_file(local);
        let text = serde_json::to_vec(self).map_err(io::Error::other);
        let written = text.and_then(|text| fs::write(&file, text));
        written.map_err(|error| io_error(&file, &error))
    }

    /// Removes the paths that an earlier daemon has published.
    pub(super) fn remove_saved_paths(local: &Path) {
        let _ = fs::remove_file(socket_paths_file(local));
    }

    /// Reads the paths of the daemon with this local socket.
    pub fn load(local: &Path) -> Result<Self> {
        let file = socket_paths_file(local);
        let read = fs::read(&file).and_then(|text| Ok(serde_json::from_slice(&text)?));
        read.map_err(|error: io::Error| match error.kind() {
            ErrorKind::NotFound => Error::precondition(format!(
                "no daemon at {} is serving the Docker API",
                local.display()
            ))
            .hint("remove docker-socket = \"off\" if it is set, then start or restart the daemon"),
            _ => io_error(&file, &error),
        })
    }

    /// Returns the path of the link.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the daemon's socket that the link leads to.
    pub(super) fn daemon_socket(&self) -> PathBuf {
        self.path.with_file_name(LINKED_NAME)
    }

    /// Returns the path on which the engine itself answers.
    pub fn engine_socket(&self) -> PathBuf {
        resolve_engine_socket(&self.engine)
    }

    /// Returns whether the link is in place.
    pub fn exists(&self) -> bool {
        fs::read_link(&self.path).is_ok_and(|target| target == Path::new(LINKED_NAME))
    }

    /// Returns whether the daemon is to keep the link in place.
    pub fn is_enabled(&self) -> bool {
        self.marker.exists()
    }

    /// Records whether the daemon is to keep the link in place, also after a reboot.
    pub fn set_enabled(&self, is_wanted: bool) -> Result<()> {
        if is_wanted {
            fs::File::create(&self.marker)
                .and_then(|file| file.sync_all())
                .map_err(|error| io_error(&self.marker, &error))
        } else {
            remove_if_exists(&self.marker)
        }
    }

    /// Fails unless the link would replace the engine's socket, or nothing that is in use.
    pub fn check_safe_to_link(&self) -> Result<()> {
        let (path, configured) = (self.path.display(), self.engine.display());
        if self.engine.ends_with(DISPLACED_NAME) {
            return Err(Error::precondition(format!(
                "the engine's socket {configured} has a file name that is reserved by skep \
                 docker-socket link"
            ))
            .hint("rename the engine's socket"));
        }
        let Some(engine) = socket_metadata(&self.engine_socket()) else {
            return Err(
                Error::precondition(format!("no Docker Engine found at {configured}"))
                    .hint("start it: systemctl start docker"),
            );
        };
        match socket_metadata(&resolve_engine_socket(&self.path)) {
            Some(found) if !is_same_file(&found, &engine) => Err(Error::precondition(format!(
                "{path} is not this node's Docker Engine socket ({configured})"
            ))
            .hint("set DOCKER_HOST instead of linking, or remove that socket if nothing uses it")),
            _ => Ok(()),
        }
    }

    /// Puts the link in place. The path leads to a socket at all times.
    pub(super) fn create(&self) -> Result<()> {
        self.check_safe_to_link()?;
        let displaced = self.path.with_file_name(DISPLACED_NAME);
        remove_if_exists(&displaced)?;
        // The engine creates a folder for a missing mount source.
        let _ = fs::remove_dir(&self.path);
        let created = match fs::symlink_metadata(&self.path) {
            Err(_) => symlink(LINKED_NAME, &self.path),
            Ok(found) if found.is_dir() => Err(ErrorKind::DirectoryNotEmpty.into()),
            Ok(_) => symlink(LINKED_NAME, &displaced).and_then(|()| {
                let exchange = RenameFlags::RENAME_EXCHANGE;
                renameat2(AT_FDCWD, &displaced, AT_FDCWD, &self.path, exchange)
                    .map_err(io::Error::from)
            }),
        };
        created.map_err(|error| io_error(&self.path, &error))
    }

    /// Puts back what the link has replaced, and removes the daemon's socket.
    pub fn restore_engine_socket(&self) -> Result<()> {
        if self.exists()
            && let Err(error) = fs::rename(self.path.with_file_name(DISPLACED_NAME), &self.path)
        {
            if error.kind() != ErrorKind::NotFound {
                return Err(io_error(&self.path, &error));
            }
            // Either nothing was replaced, or another process has just put it back.
            if self.exists() {
                remove_if_exists(&self.path)?;
            }
        }
        remove_if_exists(&self.daemon_socket())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    fn link(run: &Path, engine: &str) -> DockerSocketSymlink {
        DockerSocketSymlink {
            path: run.join("docker.sock"),
            engine: run.join(engine),
            marker: run.join("marker"),
        }
    }

    #[track_caller]
    fn assert_reaches(path: &Path, listener: &UnixListener) {
        let _client = UnixStream::connect(path).unwrap();
        listener.set_nonblocking(true).unwrap();
        listener.accept().unwrap();
    }

    #[test]
    fn the_engine_stays_reachable_and_gets_its_path_back() {
        let run = tempfile::tempdir().unwrap();
        let link = link(run.path(), "docker.sock");
        let daemon = UnixListener::bind(link.daemon_socket()).unwrap();
        assert!(
            link.create()
                .unwrap_err()
                .message
                .contains("no Docker Engine")
        );
        let mut engine = None;
        // The second time, the engine has restarted and replaced the link.
        for _ in 0..2 {
            remove_if_exists(link.path()).unwrap();
            let engine = engine.insert(UnixListener::bind(link.path()).unwrap());
            assert_reaches(&link.engine_socket(), engine);
            link.create().unwrap();
            assert!(link.exists());
            assert_reaches(link.path(), &daemon);
            assert_reaches(&link.engine_socket(), engine);
        }
        for _ in 0..2 {
            link.restore_engine_socket().unwrap();
            assert_reaches(link.path(), engine.as_ref().unwrap());
            assert_eq!(fs::read_dir(run.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn other_engine_paths_and_programs_are_left_alone() {
        let run = tempfile::tempdir().unwrap();
        let link = link(run.path(), "elsewhere.sock");
        let engine = UnixListener::bind(&link.engine).unwrap();
        let daemon = UnixListener::bind(link.daemon_socket()).unwrap();
        fs::create_dir(link.path()).unwrap();
        link.create().unwrap();
        assert_reaches(link.path(), &daemon);
        assert_reaches(&link.engine_socket(), &engine);
        link.restore_engine_socket().unwrap();
        let other = UnixListener::bind(link.path()).unwrap();
        assert!(
            link.create()
                .unwrap_err()
                .message
                .contains("is not this node's Docker Engine socket")
        );
        assert_reaches(link.path(), &other);
    }
}
