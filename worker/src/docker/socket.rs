//! Docker's socket in tasks. The engine does not know the swarm, so a task that mounts the engine's
//! socket gets one of the daemon instead, which answers for both.

use std::fs::{self, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use bollard::models::{ContainerCreateBody, Mount, MountType};
pub use skep_proto::engine_socket::{DISPLACED_NAME, LINKED_NAME, resolve_engine_socket};

/// Paths at which Docker's clients expect the socket. Both are one file.
pub const DEFAULT_PATHS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
/// Label and value with which a container keeps the engine's own socket.
pub const KEEP_ENGINE: (&str, &str) = ("io.skep.docker-socket", "engine");

/// Returns the metadata of the socket that `path` leads to; `None` if there is none.
pub fn socket_metadata(path: &Path) -> Option<Metadata> {
    let found = fs::metadata(path).ok();
    found.filter(|file| file.file_type().is_socket())
}

/// Returns whether both are the same file.
pub fn is_same_file(a: &Metadata, b: &Metadata) -> bool {
    (a.dev(), a.ino()) == (b.dev(), b.ino())
}

/// The engine's socket, with the paths by which a mount may name it.
#[derive(Debug)]
pub struct EngineSocket {
    engine: PathBuf,
    paths: Vec<PathBuf>,
}

impl EngineSocket {
    /// Creates it for the engine's configured socket.
    pub fn new(engine: &Path) -> Self {
        let mut paths = Vec::from(DEFAULT_PATHS.map(PathBuf::from));
        paths.push(engine.to_owned());
        Self {
            engine: engine.to_owned(),
            paths,
        }
    }

    /// Returns whether `source` stands for this socket. A default path does so unless another program
    /// listens there.
    fn matches_mount_source(&self, source: &Path) -> bool {
        let is_known = self.paths.iter().any(|path| path == source);
        // Other sources are not looked at: they may be on a network file system that hangs.
        if !is_known && source.extension().is_none_or(|end| end != "sock") {
            return false;
        }
        match socket_metadata(&resolve_engine_socket(source)) {
            Some(found) => socket_metadata(&resolve_engine_socket(&self.engine))
                .is_some_and(|engine| is_same_file(&found, &engine)),
            None => is_known,
        }
    }

    /// Returns where a bind mount of this socket, or of its folder, shows it in the container.
    pub fn path_in_container(
        &self,
        source: &Path,
        target: &Path,
        propagation: &str,
    ) -> Option<PathBuf> {
        if self.matches_mount_source(source) {
            return Some(target.to_owned());
        }
        // A mount inside a shared folder would replace the socket on the host, too.
        if propagation.ends_with("shared") {
            return None;
        }
        let inside = self.paths.iter().find(|path| {
            path.parent() == Some(source)
                && socket_metadata(path).is_some()
                && self.matches_mount_source(path)
        });
        Some(target.join(inside?.file_name()?))
    }

    /// Mounts the socket `swarm` wherever a new container would get this one.
    pub(super) fn mount_swarm_socket_instead(&self, body: &mut ContainerCreateBody, swarm: &Path) {
        let (label, value) = KEEP_ENGINE;
        let labels = body.labels.as_ref();
        let keeps_engine = labels.is_some_and(|all| all.get(label).is_some_and(|v| v == value));
        let Some(host) = &mut body.host_config else {
            return;
        };
        let mut targets = Vec::new();
        let mut in_folders = Vec::new();
        let mut visit = |source: &str, target: &str, propagation: &str, read_only: bool| {
            let (source, target) = (Path::new(source), Path::new(target));
            targets.push(target.to_owned());
            let at = self.path_in_container(source, target, propagation)?;
            if at != target {
                in_folders.extend((!keeps_engine).then_some((at, read_only)));
                return None;
            }
            Some(if keeps_engine {
                resolve_engine_socket(&self.engine).display().to_string()
            } else {
                swarm.display().to_string()
            })
        };
        for mount in host.mounts.iter_mut().flatten() {
            let options = mount.bind_options.as_ref();
            let propagation = options.and_then(|options| options.propagation);
            let propagation = propagation.map(|word| word.to_string());
            let source = mount.source.as_deref();
            let source = source.filter(|_| mount.typ == Some(MountType::BIND));
            if let Some(source) = visit(
                source.unwrap_or_default(),
                mount.target.as_deref().unwrap_or_default(),
                &propagation.unwrap_or_default(),
                mount.read_only == Some(true),
            ) {
                mount.source = Some(source);
            }
        }
        for bind in host.binds.iter_mut().flatten() {
            // The options are `ro` or `rw`, then the propagation.
            if let [source, target, options] = bind.split(':').collect::<Vec<_>>()[..]
                && let Some(source) = visit(source, target, options, options.starts_with("ro"))
            {
                *bind = format!("{source}:{target}:{options}");
            }
        }
        for (at, read_only) in in_folders {
            if !targets.contains(&at) {
                host.mounts.get_or_insert_default().push(Mount {
                    source: Some(swarm.display().to_string()),
                    target: Some(at.display().to_string()),
                    typ: Some(MountType::BIND),
                    read_only: Some(read_only),
                    ..Mount::default()
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use bollard::models::HostConfig;

    use super::*;

    /// Returns a folder with the engine's socket `engine.sock`, for which `docker.sock` there is the
    /// default path.
    fn host() -> (tempfile::TempDir, EngineSocket) {
        let run = tempfile::tempdir().unwrap();
        let engine = run.path().join("engine.sock");
        UnixListener::bind(&engine).unwrap();
        let paths = vec![run.path().join("docker.sock"), engine.clone()];
        (run, EngineSocket { engine, paths })
    }

    #[test]
    fn the_socket_is_recognised_by_any_of_its_names() {
        let (run, socket) = host();
        let is_engines = |name: &str| socket.matches_mount_source(&run.path().join(name));
        symlink("engine.sock", run.path().join("alias.sock")).unwrap();
        for name in ["engine.sock", "./engine.sock", "alias.sock", "docker.sock"] {
            assert!(is_engines(name), "{name}");
        }
        assert!(!is_engines("missing.sock"));
        // A proxy that filters requests, for example.
        UnixListener::bind(run.path().join("docker.sock")).unwrap();
        assert!(!is_engines("docker.sock"));
    }

    #[test]
    fn a_link_to_the_daemon_is_bypassed() {
        let run = tempfile::tempdir().unwrap();
        let path = run.path().canonicalize().unwrap().join("docker.sock");
        assert_eq!(resolve_engine_socket(&path), path);
        UnixListener::bind(path.with_file_name(LINKED_NAME)).unwrap();
        symlink(LINKED_NAME, &path).unwrap();
        assert_eq!(
            resolve_engine_socket(&path),
            path.with_file_name(DISPLACED_NAME)
        );
    }

    #[test]
    fn socket_and_directory_mounts_get_the_swarm_socket() {
        let (run, socket) = host();
        let run = run.path().display().to_string();
        let engine = format!("{run}/engine.sock");
        let bind = |source: &str, target: &str| Mount {
            source: Some(source.to_owned()),
            target: Some(target.to_owned()),
            typ: Some(MountType::BIND),
            read_only: Some(true),
            ..Mount::default()
        };
        let given = ContainerCreateBody {
            host_config: Some(HostConfig {
                mounts: Some(vec![
                    bind(&engine, "/a"),
                    bind(&run, "/b"),
                    bind(&run, "/c"),
                    bind("/other", "/c/engine.sock"),
                ]),
                binds: Some(vec![
                    format!("{engine}:/d:rw"),
                    format!("{run}:/e:rw,rshared"),
                ]),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        };
        let mut body = given.clone();
        socket.mount_swarm_socket_instead(&mut body, Path::new("/swarm"));
        let host = body.host_config.unwrap();
        let mounts = [
            bind("/swarm", "/a"),
            bind(&run, "/b"),
            bind(&run, "/c"),
            bind("/other", "/c/engine.sock"),
            bind("/swarm", "/b/engine.sock"),
        ];
        assert_eq!(host.mounts.unwrap(), mounts);
        let binds = ["/swarm:/d:rw".to_owned(), format!("{run}:/e:rw,rshared")];
        assert_eq!(host.binds.unwrap(), binds);

        let mut body = given.clone();
        body.labels = Some([(KEEP_ENGINE.0.to_owned(), KEEP_ENGINE.1.to_owned())].into());
        socket.mount_swarm_socket_instead(&mut body, Path::new("/swarm"));
        assert_eq!(body.host_config, given.host_config);
    }
}
