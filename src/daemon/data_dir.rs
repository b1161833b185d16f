//! A node's persisted identity: its swarm, id and addresses. Replaced atomically.

use std::fs::{File, Permissions, TryLockError};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skep_proto::{Error, Result};

/// Mode of the data directory.
const DIRECTORY_MODE: u32 = 0o700;

/// Content of `node.json` in the data directory; the file is absent while the node is in no swarm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeFile {
    /// This node's id, as in its certificate.
    pub node_id: String,
    /// The swarm's id.
    pub cluster_id: String,
    /// Address on which the cluster's listener is bound.
    pub listen_addr: String,
    /// Address advertised to other nodes, `host:port`.
    pub advertise_addr: String,
    /// This node's id in the Raft group, if it is a member or was about to become one. Each
    /// promotion generates a new id, because an id is never reused.
    pub raft_id: Option<u64>,
    /// Whether this node has joined the Raft group.
    pub raft_member: bool,
    /// Addresses of the managers known at the join, and those that the operator gave. They are
    /// contacted until the leader sends the current list, and when nobody in that answers.
    #[serde(default)]
    pub managers: Vec<String>,
    /// Address for overlay traffic; empty: the one that managers see.
    #[serde(default)]
    pub data_addr: String,
}

/// The data directory, locked for as long as this value lives.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

impl DataDir {
    /// Creates the directory if absent and locks it; fails if another daemon has the lock.
    pub fn open(path: &Path) -> Result<Self> {
        let failed = |what: &str, error: &std::io::Error| {
            Error::precondition(format!("{}: {what}: {error}", path.display()))
                .at("data-dir")
                .hint("the daemon needs a writable data directory")
        };
        std::fs::create_dir_all(path).map_err(|e| failed("cannot create the directory", &e))?;
        // The directory is private, because a manager's Raft log contains the root CA's key.
        let mode = std::fs::metadata(path).map(|m| m.permissions().mode() & 0o777);
        if mode.is_ok_and(|mode| mode != DIRECTORY_MODE) {
            std::fs::set_permissions(path, Permissions::from_mode(DIRECTORY_MODE))
                .map_err(|e| failed("cannot restrict access to the directory to root", &e))?;
        }
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join("lock"))
            .map_err(|e| failed("cannot write to the directory", &e))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => Err(Error::precondition(format!(
                "another skep daemon is using {}",
                path.display()
            ))
            .at("data-dir")
            .hint("stop it, or start this one with a different --data-dir")),
            Err(TryLockError::Error(error)) => Err(failed("cannot lock the directory", &error)),
        }
    }

    /// Returns the path of the data directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the Raft log and state.
    pub fn raft_path(&self) -> PathBuf {
        self.path.join("raft")
    }

    /// Returns the path of the manager's key file, which is beside its certificate.
    pub fn manager_keys_path(&self) -> PathBuf {
        skep_manager::keys::key_file_path(&skep_worker::identity::files::certificate_dir(
            &self.path,
        ))
    }

    /// Returns the path of the worker's assignments.
    pub fn worker_path(&self) -> PathBuf {
        self.path.join("worker")
    }

    /// Reads the node's identity; `None` while it is in no swarm.
    pub fn read_node_file(&self) -> Result<Option<NodeFile>> {
        let path = self.path.join("node.json");
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(read_error(&path, &error)),
        };
        serde_json::from_slice(&text)
            .map(Some)
            .map_err(|error| read_error(&path, &error))
    }

    /// Writes the node's identity; durable on return.
    pub fn write_node_file(&self, node: &NodeFile) -> Result<()> {
        let path = self.path.join("node.json");
        let text = serde_json::to_vec_pretty(node)
            .map_err(|e| Error::internal(format!("cannot write node.json: {e}")))?;
        write_atomically(&path, &text)
            .map_err(|e| Error::precondition(format!("cannot write {}: {e}", path.display())))
    }

    /// Removes all data of the swarm from this host.
    pub fn remove_swarm_data(&self) -> Result<()> {
        for name in ["node.json", "raft", "certificates", "worker", "audit"] {
            remove_path(&self.path.join(name))?;
        }
        Ok(())
    }
}

/// Removes a file, or a directory with its content, unless it is missing.
pub(super) fn remove_path(path: &Path) -> Result<()> {
    let removed = if path.is_dir() {
        std::fs::remove_dir_all(path)
    } else {
        std::fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::precondition(
            format!("cannot remove {}: {error}", path.display()),
        )),
        _ => Ok(()),
    }
}

fn read_error(path: &Path, error: &dyn std::fmt::Display) -> Error {
    Error::precondition(format!("cannot read {}: {error}", path.display())).hint(
        "restore the file from a backup, or remove the data directory and join the swarm again",
    )
}

fn write_atomically(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&new, path)?;
    match path.parent() {
        Some(dir) => File::open(dir)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_daemon_per_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::open(dir.path()).unwrap();
        let error = DataDir::open(dir.path()).unwrap_err();
        assert!(error.message.contains("another skep daemon"));
        drop(first);
        DataDir::open(dir.path()).unwrap();
    }

    #[test]
    fn node_state_is_saved_and_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        assert_eq!(data.read_node_file().unwrap(), None);
        let node = NodeFile {
            node_id: "n".into(),
            cluster_id: "c".into(),
            listen_addr: "0.0.0.0:2377".into(),
            advertise_addr: "10.0.0.1:2377".into(),
            raft_id: Some(7),
            raft_member: true,
            managers: Vec::new(),
            data_addr: "10.1.0.1".into(),
        };
        data.write_node_file(&node).unwrap();
        assert_eq!(data.read_node_file().unwrap(), Some(node));
        data.remove_swarm_data().unwrap();
        assert_eq!(data.read_node_file().unwrap(), None);
    }

    #[test]
    fn torn_file_is_reported_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        std::fs::write(dir.path().join("node.json"), b"{\"node").unwrap();
        let error = data.read_node_file().unwrap_err();
        assert!(error.message.contains("node.json"));
        assert!(dir.path().join("node.json").exists());
    }
}
