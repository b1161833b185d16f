//! Formats of folders with stored data. A file names the format and the version of Skep that wrote
//! it: `skep worker 1 0.1.0`. Without the file, the format is 1.
//!
//! A folder of a newer format is refused before anything in it is touched. One of an older format is
//! migrated step by step.

use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::io::{self, Write};
use std::path::Path;

use crate::platform::DirBuilderExt;

pub use crate::compat::format::*;
use crate::{Error, Result};

/// Name of the file in the folder.
const FILE: &str = "format";

/// Migration of a folder to the next format. The process may die at any moment, and the step then
/// runs again, so it has to accept its own unfinished work.
pub type MigrationStep = fn(&Path) -> io::Result<()>;

/// A kind of folder, and how it came to its newest format.
#[derive(Debug, Clone, Copy)]
pub struct DataDirFormat {
    /// One word for what is stored there.
    pub name: &'static str,
    /// Migrations, the first one from format 1 to 2.
    pub steps: &'static [MigrationStep],
}

impl DataDirFormat {
    /// Brings the data in `folder` to the newest format, and names it there. Fails if the data is
    /// newer than this version.
    pub fn open(&self, folder: &Path) -> Result<()> {
        let failed = |error: io::Error| {
            Error::precondition(format!("cannot use {}: {error}", folder.display()))
                .hint("the directory must be on a writable disk with free space; no data was lost")
        };
        let newest = self.steps.len() + 1;
        let mut format = match self.read_version_marker(folder)? {
            Some((format, version)) if format > newest => {
                let own = env!("CARGO_PKG_VERSION");
                return Err(Error::precondition(format!(
                    "directory {} has data format {format}, written by skep {version}; skep {own} \
                     supports formats up to {newest}",
                    folder.display()
                ))
                .hint(format!(
                    "nothing was changed: reinstall skep {version} or newer on this host"
                )));
            }
            Some((format, _)) if format == newest => return Ok(()),
            Some((format, _)) => format,
            // A new folder has nothing to migrate.
            None if is_new_directory(folder).map_err(failed)? => newest,
            None => 1,
        };
        for step in self.steps.iter().skip(format - 1) {
            step(folder).map_err(failed)?;
            format += 1;
            self.write_version_marker(folder, format).map_err(failed)?;
        }
        self.write_version_marker(folder, newest).map_err(failed)
    }

    fn read_version_marker(&self, folder: &Path) -> Result<Option<(usize, String)>> {
        let path = folder.join(FILE);
        let unreadable = |why: &str| {
            Error::precondition(format!("cannot read {}: {why}", path.display())).hint(
                "restore the file from a backup of the directory; the other data is untouched",
            )
        };
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            // Whether the folder can be used is found out next.
            Err(error) if [NotFound, NotADirectory].contains(&error.kind()) => return Ok(None),
            Err(error) => return Err(unreadable(&error.to_string())),
        };
        let words: Vec<&str> = text.split_whitespace().collect();
        if let ["skep", name, format, version] = words.as_slice()
            && *name == self.name
            && let Ok(format @ 1..) = format.parse::<usize>()
        {
            return Ok(Some((format, (*version).to_owned())));
        }
        Err(unreadable("the file contains no format version"))
    }

    fn write_version_marker(&self, folder: &Path, format: usize) -> io::Result<()> {
        let mut folders = DirBuilder::new();
        folders.recursive(true).mode(0o700).create(folder)?;
        let new = folder.join("format.new");
        let mut file = File::create(&new)?;
        let version = env!("CARGO_PKG_VERSION");
        writeln!(file, "skep {} {format} {version}", self.name)?;
        file.sync_all()?;
        fs::rename(&new, folder.join(FILE))?;
        File::open(folder)?.sync_all()
    }
}

/// Removes the name of the format. Idempotent.
pub fn remove_version_marker(folder: &Path) -> io::Result<()> {
    match fs::remove_file(folder.join(FILE)) {
        Err(error) if error.kind() != NotFound => Err(error),
        _ => Ok(()),
    }
}

fn is_new_directory(folder: &Path) -> io::Result<bool> {
    match fs::read_dir(folder) {
        // A crash may have left the unfinished name of the format.
        Ok(mut entries) => {
            Ok(entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "format.new")))
        }
        Err(error) if error.kind() == NotFound => Ok(true),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        /// Writes left until the process dies.
        static LIFE: Cell<usize> = const { Cell::new(usize::MAX) };
    }

    fn live() -> io::Result<()> {
        match LIFE.get().checked_sub(1) {
            Some(left) => {
                LIFE.set(left);
                Ok(())
            }
            None => Err(io::Error::other("killed")),
        }
    }

    /// Format 2 has the number in another file.
    fn renamed(folder: &Path) -> io::Result<()> {
        live()?;
        if folder.join("one").exists() {
            fs::rename(folder.join("one"), folder.join("two"))?;
        }
        live()
    }

    /// Format 3 has ten times the number, which must not happen twice.
    fn tenfold(folder: &Path) -> io::Result<()> {
        let (old, new) = (folder.join("two"), folder.join("three"));
        live()?;
        if old.exists() {
            fs::write(&new, fs::read_to_string(&old)? + "0")?;
            live()?;
            fs::remove_file(old)?;
        }
        live()
    }

    const FIRST: DataDirFormat = DataDirFormat {
        name: "test",
        steps: &[],
    };
    const THIRD: DataDirFormat = DataDirFormat {
        name: "test",
        steps: &[renamed, tenfold],
    };

    fn named(folder: &Path) -> String {
        fs::read_to_string(folder.join(FILE)).unwrap_or_default()
    }

    #[test]
    fn interrupted_migration_resumes_from_any_point() {
        let mut deaths = 0;
        for life in 0.. {
            let folder = tempfile::tempdir().unwrap();
            fs::write(folder.path().join("one"), "7").unwrap();
            LIFE.set(life);
            let died = THIRD.open(folder.path()).is_err();
            deaths += usize::from(died);
            LIFE.set(usize::MAX);
            THIRD.open(folder.path()).unwrap();
            let content = fs::read_to_string(folder.path().join("three"));
            assert_eq!(content.unwrap(), "70", "killed after {life} writes");
            assert!(named(folder.path()).starts_with("skep test 3 "));
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
            if !died {
                break;
            }
        }
        assert_eq!(deaths, 5);
    }

    #[test]
    fn a_newer_format_is_refused_and_not_touched() {
        let folder = tempfile::tempdir().unwrap();
        THIRD.open(folder.path()).unwrap();
        fs::write(folder.path().join(FILE), "skep test 3 9.8.7\n").unwrap();
        let error = FIRST.open(folder.path()).unwrap_err();
        for part in ["format 3", "skep 9.8.7", env!("CARGO_PKG_VERSION"), "to 1"] {
            assert!(error.message.contains(part), "{error}");
        }
        assert!(error.hint.contains("9.8.7"), "{}", error.hint);
        assert_eq!(named(folder.path()), "skep test 3 9.8.7\n");
        for damaged in ["", "skep other 1 0.1.0", "skep test 0 0.1.0"] {
            fs::write(folder.path().join(FILE), damaged).unwrap();
            let error = FIRST.open(folder.path()).unwrap_err();
            assert!(error.message.contains("format"), "{error}");
        }
    }

    #[test]
    fn unversioned_first_format_gets_a_version_marker() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("one"), "7").unwrap();
        FIRST.open(folder.path()).unwrap();
        assert!(named(folder.path()).starts_with("skep test 1 "));
        assert!(folder.path().join("one").exists());
        remove_version_marker(folder.path()).unwrap();
        remove_version_marker(folder.path()).unwrap();
        assert_eq!(named(folder.path()), "");
    }
}
