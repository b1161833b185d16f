//! `skep docker-socket`

use std::path::Path;
use std::time::{Duration, Instant};

use skep_client::ConnectTarget;
use skep_proto::{Error, Result};
use tokio::net::UnixStream;

use super::{CommandResult, Session};
use crate::daemon::docker_socket::{DockerSocketSymlink, task_docker_socket_path};
use crate::ui::Ui;

/// Interval of checks whether the daemon has acted.
const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Make /var/run/docker.sock answer for the swarm as well as for the engine
    ///
    /// After this, docker commands on this host, and those with DOCKER_HOST=ssh://HOST, reach the
    /// swarm. The engine is not restarted, and the same users have access as before. It lasts
    /// across reboots; while the daemon is stopped, the path leads to the engine alone.
    Link,
    /// Give /var/run/docker.sock back to the engine
    Unlink,
    /// Print linked, unlinked, or pending if the link waits for the daemon or the engine
    Status,
}

pub async fn run(command: Command, ui: &mut Ui, session: &Session) -> CommandResult {
    let ConnectTarget::Socket(local) = session.connection_target()? else {
        return Err(Error::precondition(
            "this command acts on the local host and cannot be used with a context",
        )
        .hint("run the command on the target host, as root, with --context default")
        .into());
    };
    let link = DockerSocketSymlink::load(&local)?;
    let path = link.path().display();
    let daemon_runs = accepts_connections(&task_docker_socket_path(&local)).await;
    match command {
        Command::Link if !daemon_runs => {
            return Err(Error::unavailable("the local daemon is not running")
                .hint("start it: systemctl start skep")
                .into());
        }
        Command::Link => {
            link.check_safe_to_link()?;
            let was_wanted = link.is_enabled();
            link.set_enabled(true)?;
            if let Err(error) = wait_for_socket_link(&link, true, session.timeout()).await {
                link.set_enabled(was_wanted)?;
                return Err(error.into());
            }
            ui.status(&format!(
                "{path} now serves both the swarm API and the Docker Engine API; the engine's own \
                 socket is {}",
                link.engine_socket().display()
            ));
        }
        Command::Unlink => {
            link.set_enabled(false)?;
            if !daemon_runs {
                link.restore_engine_socket()?;
            }
            wait_for_socket_link(&link, false, session.timeout()).await?;
            ui.status(&format!("{path} no longer serves the swarm API"));
        }
        Command::Status if !link.is_enabled() => ui.write_line("unlinked")?,
        Command::Status if link.exists() && daemon_runs => ui.write_line("linked")?,
        Command::Status => ui.write_line("pending")?,
    }
    Ok(())
}

async fn accepts_connections(socket: &Path) -> bool {
    UnixStream::connect(socket).await.is_ok()
}

/// Waits until the daemon has created or removed the link.
async fn wait_for_socket_link(
    link: &DockerSocketSymlink,
    exists: bool,
    timeout: Duration,
) -> Result<()> {
    let start = Instant::now();
    while link.exists() != exists {
        if start.elapsed() > timeout {
            return Err(Error::unavailable(format!(
                "the daemon did not update {} within {timeout:?}",
                link.path().display()
            ))
            .hint("check the daemon's log: journalctl -u skep"));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
