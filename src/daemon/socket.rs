//! Local sockets. Whoever can open one has an operator's rights.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use nix::unistd::{Group, chown};
use skep_proto::{Error, Result};
use tokio::net::{UnixListener, UnixStream};

/// Binds `path` with mode 0660 and the given group; replaces the stale socket of an earlier daemon.
/// `setting` is the flag that gives the path, for errors.
pub async fn bind(setting: &str, path: &Path, group: Option<&str>) -> Result<UnixListener> {
    let failed = |what: &str, error: &dyn std::fmt::Display| {
        Error::precondition(format!("{}: {what}: {error}", path.display())).at(setting)
    };
    let find_gid = |name: &str| match Group::from_name(name) {
        Ok(Some(group)) => Ok(group.gid),
        _ => Err(Error::invalid("group", format!("no such group: {name}"))),
    };
    let gid = group.map(find_gid).transpose()?;
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir)
            .map_err(|e| failed("cannot create the parent directory", &e))?;
    }
    if UnixStream::connect(path).await.is_ok() {
        return Err(Error::precondition(format!(
            "another daemon is listening on {}",
            path.display()
        ))
        .at(setting)
        .hint(format!(
            "stop it, or start this one with a different --{setting} and --data-dir"
        )));
    }
    clear_socket_path(path).map_err(|e| failed("cannot remove the stale socket", &e))?;
    let listener = UnixListener::bind(path).map_err(|e| failed("cannot bind the socket", &e))?;
    chown(path, None, gid).map_err(|e| failed("cannot set the socket's group", &e))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660))
        .map_err(|e| failed("cannot set the socket's mode", &e))?;
    Ok(listener)
}

/// Frees the path of a socket. The engine creates a folder there for a container that mounts the socket
/// while it is missing, as after a boot.
fn clear_socket_path(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir(path).or_else(|error| {
            // A folder with another name may be a mistyped setting.
            if path.extension().is_none_or(|end| end != "sock") {
                return Err(error);
            }
            let aside = path.with_extension(format!("sock.{}", found.ino()));
            fs::rename(path, &aside)?;
            tracing::warn!(
                to = %aside.display(),
                "renamed a directory that was blocking the socket path"
            );
            Ok(())
        }),
        _ => fs::remove_file(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_socket_is_closed_to_others_and_to_a_second_daemon() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run/skep.sock");
        let first = bind("socket", &path, None).await.unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o660);
        assert!(bind("socket", &path, None).await.is_err());
        drop(first);
        bind("socket", &path, None).await.unwrap();
        let error = bind("socket", &path, Some("no-such-group-here"))
            .await
            .unwrap_err();
        assert_eq!(error.field, "group");
    }

    #[tokio::test]
    async fn directory_at_socket_path_is_moved_with_its_files() {
        let run = tempfile::tempdir().unwrap();
        let [empty, used, mistyped] = ["empty.sock", "used.sock", "etc"].map(|name| {
            fs::create_dir(run.path().join(name)).unwrap();
            run.path().join(name)
        });
        fs::write(used.join("file"), "").unwrap();
        fs::write(mistyped.join("file"), "").unwrap();
        let aside = format!("used.sock.{}", fs::metadata(&used).unwrap().ino());
        bind("socket", &empty, None).await.unwrap();
        bind("socket", &used, None).await.unwrap();
        assert!(run.path().join(aside).join("file").exists());
        assert!(bind("socket", &mistyped, None).await.is_err());
        assert!(mistyped.join("file").exists());
    }
}
