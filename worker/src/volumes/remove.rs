//! Removes a folder that containers could fill, however deep it is.
//!
//! `std::fs::remove_dir_all` keeps every level open and on the stack, which ends the whole process
//! after some thousand of them.
//!
//! Invariant: follows no link, whatever a container does to the folder meanwhile.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, fstat, openat, renameat, unlinkat};
use rustix::io::Errno;

/// Levels of folders that are open at a time. Deeper ones are moved up first.
const LEVELS_MAX: usize = 64;

/// Removes a folder with its content, if there is one. Uses the path with `.deep` at its end for
/// what lies deep in it, and removes that too if it was left over by a crash.
pub fn remove_tree(folder: &Path) -> io::Result<()> {
    let mut deep = folder.as_os_str().to_owned();
    deep.push(".deep");
    let deep = Path::new(&deep);
    loop {
        remove_entry_at(CWD, folder, LEVELS_MAX, deep)?;
        match fs::rename(deep, folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            moved => moved?,
        }
    }
}

/// Removes a file or folder, which may be gone already. Moves folders `levels` below it to `deep`.
fn remove_entry_at(
    parent: impl AsFd,
    name: impl rustix::path::Arg + Copy,
    levels: usize,
    deep: &Path,
) -> io::Result<()> {
    let parent = parent.as_fd();
    let removed = match unlinkat(parent, name, AtFlags::empty()) {
        Err(Errno::ISDIR) => {
            let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let folder = openat(parent, name, flags, Mode::empty())?;
            if levels == 0 {
                match fs::create_dir(deep) {
                    Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
                // No two folders have the same number.
                let place = deep.join(fstat(&folder)?.st_ino.to_string());
                renameat(parent, name, CWD, &place)
            } else {
                for entry in Dir::read_from(&folder)? {
                    let entry = entry?;
                    let name = entry.file_name();
                    if ![c".", c".."].contains(&name) {
                        remove_entry_at(&folder, name, levels - 1, deep)?;
                    }
                }
                unlinkat(parent, name, AtFlags::REMOVEDIR)
            }
        }
        removed => removed,
    };
    match removed {
        Err(Errno::NOENT) => Ok(()),
        removed => Ok(removed?),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn deep_directory_is_removed_without_touching_siblings() {
        let place = tempfile::tempdir().unwrap();
        let at = |name: &str| place.path().join(name);
        fs::create_dir(at("other")).unwrap();
        fs::write(at("other/file"), "1").unwrap();
        // Folders of the same names, and the remains of an earlier attempt.
        for start in ["old/a", "old/b", "old.deep/7"] {
            let mut folder = at(start);
            for _ in 0..3 * LEVELS_MAX {
                folder.push("d");
                fs::create_dir_all(&folder).unwrap();
                fs::write(folder.join("file"), "2").unwrap();
                symlink(at("other"), folder.join("link")).unwrap();
            }
        }
        remove_tree(&at("old")).unwrap();
        remove_tree(&at("old")).unwrap();
        let left = fs::read_dir(place.path()).unwrap().count();
        assert_eq!(
            (left, fs::read(at("other/file")).unwrap()),
            (1, b"1".to_vec())
        );
    }
}
