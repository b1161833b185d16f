//! Keeps mounted sockets working. A bind mount holds the file and not its path, and every start of the
//! daemon creates new files, so they are mounted into the running containers again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use skep_client::engine::Engine;
use skep_proto::{Error, Result};
use skep_worker::docker::socket::{
    DEFAULT_PATHS, EngineSocket, KEEP_ENGINE, is_same_file, socket_metadata,
};
use tokio::sync::watch;

use super::namespace::{self, SocketMount};
use crate::daemon::Settings;

/// Seconds between the passes after a change. Later ones find the containers that were starting during
/// the first.
const PAUSES_S: [u64; 5] = [0, 2, 8, 30, 120];
/// Pause before an engine that did not answer is asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Entry of the engine's list of containers.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    id: String,
    labels: Option<BTreeMap<String, String>>,
    mounts: Option<Vec<Mount>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Mount {
    r#type: String,
    source: PathBuf,
    destination: PathBuf,
    propagation: String,
    #[serde(rename = "RW")]
    is_writable: bool,
}

/// Mounts the current sockets into the engine's containers.
pub(super) struct SocketRemounter {
    engine: Engine,
    engine_socket: EngineSocket,
    for_tasks: Option<PathBuf>,
    /// All sockets of the daemon.
    own: Vec<PathBuf>,
}

impl SocketRemounter {
    pub fn new(settings: &Settings, for_tasks: Option<PathBuf>) -> Self {
        let mut own = vec![settings.socket.clone()];
        own.extend(settings.docker_socket.iter().chain(&for_tasks).cloned());
        Self {
            engine: Engine::from_socket(&settings.engine_socket),
            engine_socket: EngineSocket::new(&settings.engine_socket),
            for_tasks,
            own,
        }
    }

    /// Makes a series of passes now, and after each of the `changes`.
    pub async fn run(self, mut changes: watch::Receiver<()>) {
        changes.mark_unchanged();
        loop {
            let passes = async {
                for pause in PAUSES_S {
                    tokio::time::sleep(Duration::from_secs(pause)).await;
                    while let Err(error) = self.remount_all().await {
                        tracing::debug!(%error, "cannot list the containers that mount sockets");
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = passes => {}
                changed = changes.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn remount_all(&self) -> Result<()> {
        for container in self.get_json::<Vec<Container>>("/containers/json").await? {
            let id = container.id.as_str();
            for mount in self.desired_mounts(&container) {
                let target = mount.target.display().to_string();
                match self.remount(id, mount).await {
                    Ok(false) => {}
                    Ok(true) => tracing::info!(
                        container = id,
                        path = target,
                        "remounted a socket in a container"
                    ),
                    Err(error) => tracing::warn!(
                        container = id,
                        path = target,
                        %error,
                        "cannot remount a socket: restart the container, or replace its task"
                    ),
                }
            }
        }
        Ok(())
    }

    /// Returns the sockets that a container should have.
    fn desired_mounts(&self, container: &Container) -> Vec<SocketMount> {
        let label = |name: &str| container.labels.as_ref().and_then(|all| all.get(name));
        let keeps_engine = label(KEEP_ENGINE.0).is_some_and(|value| value == KEEP_ENGINE.1);
        let is_ours = label("io.skep.cluster").is_some();
        let for_tasks = self.for_tasks.as_ref().filter(|_| is_ours && !keeps_engine);
        // The tasks of a Docker Swarm on this engine stay with their swarm.
        let follows_link = !keeps_engine && label("com.docker.swarm.task.id").is_none();
        let mounts = container.mounts.as_deref().unwrap_or_default();
        let wanted = |mount: &Mount| {
            let (source, target) = (&mount.source, &mount.destination);
            let socket = |source: &Path, target: PathBuf| SocketMount {
                source: source.to_owned(),
                target,
                read_only: !mount.is_writable,
            };
            // Tasks that an older version has started have the engine's socket.
            if let Some(for_tasks) = for_tasks
                && let Some(at) =
                    self.engine_socket
                        .path_in_container(source, target, &mount.propagation)
            {
                let is_covered = at != *target && mounts.iter().any(|m| m.destination == at);
                return (!is_covered).then(|| socket(for_tasks, at));
            }
            let is_default = DEFAULT_PATHS.iter().any(|path| source == Path::new(path));
            let is_wanted = (is_default && follows_link && socket_metadata(source).is_some())
                || self.is_daemon_socket(source);
            is_wanted.then(|| socket(source, target.clone()))
        };
        let binds = mounts.iter().filter(|mount| mount.r#type == "bind");
        binds.filter_map(wanted).collect()
    }

    /// Returns whether `source` is a socket of the daemon, also by way of a linked folder.
    fn is_daemon_socket(&self, source: &Path) -> bool {
        let named = |own: &&PathBuf| own.file_name() == source.file_name();
        self.own.iter().filter(named).any(|own| {
            let both = socket_metadata(own).zip(socket_metadata(source));
            both.is_some_and(|(own, source)| is_same_file(&own, &source))
        })
    }

    /// Returns whether the container had another file.
    async fn remount(&self, id: &str, mount: SocketMount) -> Result<bool> {
        let inspect = format!("/containers/{id}/json");
        let inspected: serde_json::Value = self.get_json(&inspect).await?;
        match inspected.pointer("/State/Pid").and_then(|pid| pid.as_u64()) {
            None | Some(0) => Ok(false),
            Some(pid) => namespace::remount(id, pid, mount)
                .await
                .map_err(|error| Error::precondition(error.to_string())),
        }
    }

    async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        let response = self.engine.send_without_body(Method::GET, path).await?;
        serde_json::from_slice(response.body()).map_err(|error| {
            let status = response.status();
            Error::unavailable(format!("the engine returned {status} for {path}: {error}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use serde_json::json;

    use super::*;

    #[test]
    fn only_tasks_of_this_swarm_lose_the_engines_socket() {
        let run = tempfile::tempdir().unwrap();
        let [engine, swarm, for_tasks] = ["engine.sock", "swarm.sock", "tasks.sock"].map(|name| {
            let path = run.path().join(name);
            UnixListener::bind(&path).unwrap();
            path
        });
        let remounter = SocketRemounter {
            engine: Engine::from_socket(&engine),
            engine_socket: EngineSocket::new(&engine),
            for_tasks: Some(for_tasks.clone()),
            own: vec![swarm.clone(), for_tasks.clone()],
        };
        let ours = json!({"io.skep.cluster": "c", "com.docker.swarm.task.id": "t"});
        let opted_out = json!({"io.skep.cluster": "c", "io.skep.docker-socket": "engine"});
        let dockers = json!({"com.docker.swarm.task.id": "t"});
        let folder = run.path().to_owned();
        for (labels, source, expected) in [
            (&ours, &engine, Some((&for_tasks, "/to"))),
            (&ours, &for_tasks, Some((&for_tasks, "/to"))),
            (&ours, &folder, Some((&for_tasks, "/to/engine.sock"))),
            (&ours, &swarm, Some((&swarm, "/to"))),
            (&opted_out, &engine, None),
            (&dockers, &engine, None),
            (&json!(null), &engine, None),
            (&json!(null), &swarm, Some((&swarm, "/to"))),
        ] {
            let mount =
                json!({"Type": "bind", "Source": source, "Destination": "/to", "RW": false});
            let container = json!({"Id": "c", "Labels": labels, "Mounts": [mount]});
            let wanted = remounter.desired_mounts(&serde_json::from_value(container).unwrap());
            let expected = expected.map(|(source, target)| SocketMount {
                source: source.clone(),
                target: target.into(),
                read_only: true,
            });
            assert_eq!(wanted, Vec::from_iter(expected), "{labels} {source:?}");
        }
    }
}
