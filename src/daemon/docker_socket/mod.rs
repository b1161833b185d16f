//! Sockets that stand in for the engine's: one that tasks get when they mount the engine's, and on
//! request the default path of Docker's clients ([`link`]). [`remount`] keeps them working in running
//! containers.
//!
//! Invariant: a stand-in is open to those who can open the engine's socket, and to nobody else.

mod link;
mod namespace;
mod remount;

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skep_proto::engine_socket::resolve_engine_socket;
use skep_proto::{Error, Result};
use skep_worker::docker::socket::socket_metadata;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) use self::link::DockerSocketSymlink;
use skep_docker::{self as docker, Listener, Router};

use super::{Settings, socket};

/// Interval of checks whether the engine has a new socket, and whether the link is wanted.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the path of the socket for tasks, given that of the local socket. Its folder is closed to
/// the host's users.
pub(crate) fn task_docker_socket_path(local: &Path) -> PathBuf {
    local.with_extension("tasks").join("docker.sock")
}

/// Returns the socket for tasks, unless it is off or [`start`] could not bind it.
pub(super) fn bound_task_docker_socket_path(settings: &Settings) -> Option<PathBuf> {
    let path = std::path::absolute(task_docker_socket_path(&settings.socket)).ok()?;
    socket_metadata(&path).map(|_| path)
}

/// Serves the stand-ins until `shutdown`. The returned Tokio task ends once the engine has its path back.
pub(super) async fn start(
    settings: &Settings,
    router: Arc<Router>,
    shutdown: CancellationToken,
) -> JoinHandle<()> {
    let (changed, changes) = watch::channel(());
    let mut stand_ins = ProxySockets {
        link: DockerSocketSymlink::new(settings),
        engine: settings.engine_socket.clone(),
        router,
        for_tasks: None,
        linked: None,
        seen: None,
        problem: None,
        changed,
    };
    // A daemon that was killed has left its link.
    if stand_ins.link.exists()
        && UnixStream::connect(stand_ins.link.daemon_socket())
            .await
            .is_err()
    {
        let restored = stand_ins.link.restore_engine_socket();
        stand_ins.log_link_error(restored);
    }
    DockerSocketSymlink::remove_saved_paths(&settings.socket);
    let _ = fs::remove_file(task_docker_socket_path(&settings.socket));
    if settings.docker_socket.is_some()
        && let Err(error) = stand_ins
            .open_task_socket(&settings.socket, shutdown.clone())
            .await
    {
        tracing::warn!(
            %error,
            "cannot open the Docker API socket for tasks; their requests will go to the local \
             engine instead of the swarm"
        );
    }
    stand_ins.reconcile().await;
    let remounter = remount::SocketRemounter::new(settings, stand_ins.for_tasks.clone());
    let remounting = shutdown.clone();
    tokio::spawn(remounting.run_until_cancelled_owned(remounter.run(changes)));
    tokio::spawn(stand_ins.run(shutdown))
}

struct ProxySockets {
    link: DockerSocketSymlink,
    engine: PathBuf,
    router: Arc<Router>,
    for_tasks: Option<PathBuf>,
    /// Serves the socket behind the link until it is dropped.
    linked: Option<DropGuard>,
    /// Inode, time of creation, mode and group of the engine's socket at the last check.
    seen: Option<(u64, i64, u32, u32)>,
    /// Error of the last check, which is logged once.
    problem: Option<String>,
    /// Signals that a path leads to another socket than before.
    changed: watch::Sender<()>,
}

impl ProxySockets {
    /// Binds and serves the socket for tasks.
    async fn open_task_socket(&mut self, local: &Path, shutdown: CancellationToken) -> Result<()> {
        let path = task_docker_socket_path(local);
        let failed = |error: io::Error| Error::precondition(format!("{}: {error}", path.display()));
        let path = std::path::absolute(&path).map_err(failed)?;
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder).map_err(failed)?;
            fs::set_permissions(folder, Permissions::from_mode(0o700)).map_err(failed)?;
        }
        self.serve(&path, shutdown).await?;
        self.for_tasks = Some(path);
        let published = self.link.save_paths(local);
        self.log_link_error(published);
        Ok(())
    }

    async fn serve(&self, path: &Path, until: CancellationToken) -> Result<()> {
        let listener = Listener::Socket(socket::bind("docker-socket", path, None).await?);
        self.copy_engine_permissions(path);
        tokio::spawn(docker::serve(listener, self.router.clone(), until));
        Ok(())
    }

    /// Gives a socket the group and mode of the engine's. Those of an engine that runs as another user
    /// are not copied, because its users do not control the host.
    fn copy_engine_permissions(&self, path: &Path) {
        let engine = socket_metadata(&resolve_engine_socket(&self.engine));
        if let Some(engine) = engine.filter(|e| e.uid() == nix::unistd::geteuid().as_raw())
            && let Err(error) = chown(path, None, Some(engine.gid()))
                .and_then(|()| fs::set_permissions(path, engine.permissions()))
        {
            tracing::warn!(%error, path = %path.display(), "cannot set the socket's permissions");
        }
    }

    async fn run(mut self, shutdown: CancellationToken) {
        let pause = || shutdown.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL));
        while pause().await.is_some() {
            self.reconcile().await;
        }
        // Docker's clients keep working without the daemon.
        let restored = self.unlink();
        self.log_link_error(restored);
    }

    async fn reconcile(&mut self) {
        let engine = socket_metadata(&resolve_engine_socket(&self.engine));
        let seen = engine.map(|file| (file.ino(), file.mtime_nsec(), file.mode(), file.gid()));
        if seen != self.seen {
            self.seen = seen;
            let linked = self.linked.as_ref().map(|_| self.link.daemon_socket());
            for path in self.for_tasks.iter().chain(&linked) {
                self.copy_engine_permissions(path);
            }
            self.changed.send_replace(());
        }
        let result = if self.for_tasks.is_none() || !self.link.is_enabled() {
            self.unlink()
        } else if seen.is_some() {
            self.ensure_linked().await
        } else {
            // An engine that starts replaces whatever is at its path.
            Ok(())
        };
        self.log_link_error(result);
    }

    async fn ensure_linked(&mut self) -> Result<()> {
        if self.linked.is_none() {
            let until = CancellationToken::new();
            self.serve(&self.link.daemon_socket(), until.clone())
                .await?;
            self.linked = Some(until.drop_guard());
        }
        if !self.link.exists() {
            self.link.create()?;
            tracing::info!(
                path = %self.link.path().display(),
                "linked the default Docker socket to the Skep daemon"
            );
            self.changed.send_replace(());
        }
        Ok(())
    }

    fn unlink(&mut self) -> Result<()> {
        if self.linked.is_some() {
            self.link.restore_engine_socket()?;
            self.linked = None;
            self.changed.send_replace(());
        }
        Ok(())
    }

    fn log_link_error(&mut self, result: Result<()>) {
        let problem = result.err().map(|error| error.to_string());
        if let Some(error) = problem.as_ref().filter(|_| problem != self.problem) {
            tracing::warn!(%error, "cannot update the symlink at the default Docker socket path");
        }
        self.problem = problem;
    }
}
