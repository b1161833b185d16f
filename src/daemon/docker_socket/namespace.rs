//! Replaces a mounted socket in the mount namespace of a running container. Needs Linux 5.2.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::{NixPath, libc};
use skep_worker::docker::socket::is_same_file;

/// Timeout for one container, whose file system may hang.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A socket of the host, and its place in a container.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SocketMount {
    pub source: PathBuf,
    pub target: PathBuf,
    pub read_only: bool,
}

/// Mounts the socket into the container `id`, whose main process is `pid`. Returns `false` if the
/// container has it already, or has ended.
pub(super) async fn remount(id: &str, pid: u64, socket: SocketMount) -> io::Result<bool> {
    let namespace = match File::open(format!("/proc/{pid}/ns/mnt")) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    // The pid may have been reused, or be one of another pid namespace.
    if !fs::read_to_string(format!("/proc/{pid}/cgroup"))?.contains(id) {
        return Err(io::Error::other(
            "the container's process is not visible to the daemon",
        ));
    }
    // A thread of its own, because it stays in the container's namespace until it ends.
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        let _ = sender.send(replace_mount(&namespace, &socket));
    })?;
    let result = tokio::time::timeout(TIMEOUT, result).await?;
    result.map_err(io::Error::other)?
}

fn replace_mount(namespace: &File, socket: &SocketMount) -> io::Result<bool> {
    let detached = open_tree(&socket.source)?;
    unshare(CloneFlags::CLONE_FS)?;
    setns(namespace, CloneFlags::CLONE_NEWNS)?;
    // From here on, paths and symbolic links resolve inside the container.
    let target = fs::canonicalize(&socket.target)?;
    let old = fs::metadata(&target)?;
    if is_same_file(&old, &detached.metadata()?) {
        return Ok(false);
    }
    // The engine has created a folder for a missing socket, and the daemon has removed it.
    let is_removed_folder = old.is_dir() && old.nlink() == 0;
    // A daemon was killed between the two steps below.
    let is_mount_point = old.is_file() && old.len() == 0;
    if !(old.file_type().is_socket() || is_removed_folder || is_mount_point) {
        return Err(io::Error::other(
            "the mount target in the container is not a socket",
        ));
    }
    // Nothing can be mounted on a deleted file, so the old mount goes first. A socket in a mounted folder
    // may be no mount of its own.
    match umount2(&target, MntFlags::MNT_DETACH) {
        Ok(()) | Err(Errno::EINVAL) => {}
        Err(error) => return Err(error.into()),
    }
    if is_removed_folder {
        fs::remove_dir(&target)?;
        File::create_new(&target)?;
    }
    move_mount(&detached, &target)?;
    let change = |flags| mount(None::<&str>, &target, None::<&str>, flags, None::<&str>);
    change(MsFlags::MS_PRIVATE)?;
    if socket.read_only {
        change(MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY)?;
    }
    Ok(true)
}

/// Returns a bind mount of `path` that is attached nowhere yet.
#[allow(unsafe_code)]
fn open_tree(path: &Path) -> io::Result<File> {
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the path is a C string that outlives the call.
    let result = path.with_nix_path(|path| unsafe {
        libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags)
    })?;
    let fd = RawFd::try_from(Errno::result(result)?).map_err(io::Error::other)?;
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { File::from_raw_fd(fd) })
}

/// Attaches a mount from [`open_tree`] at `target`.
#[allow(unsafe_code)]
fn move_mount(detached: &File, target: &Path) -> io::Result<()> {
    // SAFETY: the descriptor is open, and both paths are C strings that outlive the call.
    let result = target.with_nix_path(|target| unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            detached.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_FDCWD,
            target.as_ptr(),
            libc::MOVE_MOUNT_F_EMPTY_PATH,
        )
    })?;
    Errno::result(result)?;
    Ok(())
}
