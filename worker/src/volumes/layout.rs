//! Where the engine keeps a volume on this host, and how its content is replaced as a whole.
//!
//! The driver `local` has a folder for each volume, and in it the folder `_data` that containers
//! mount. New content is written beside that, exchanged with it in one step, and the old one is
//! deleted: a crash leaves either of the two, and at most a left-over folder.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with, syncfs};
use skep_proto::v1::Volume;

use super::error_chain;
use super::remove::remove_tree;

/// Name of the folder with a volume's content.
const DATA: &str = "_data";
/// Folder for new content, and for the old one until it is deleted.
pub const NEW: &str = ".skep-new";
/// File that tells which copy the content is from, and the mark of its last pass.
const COPY: &str = ".skep-copy";
/// File whose time marks the beginning of a pass.
const MARK: &str = ".skep-mark";

/// Returns the folder with the content of a volume that is mounted, or needs no mount.
pub fn content_path(volume: &Volume) -> Result<PathBuf, String> {
    let is_plain = volume.driver == "local" && volume.options.is_empty();
    let is_mounted = volume.uses.iter().any(|used| used.running);
    let path = PathBuf::from(&volume.mountpoint);
    if !is_plain && !is_mounted {
        return Err(format!(
            "volume {} (driver {}) is mounted only while a container uses it: start its service",
            volume.name, volume.driver
        ));
    }
    if path.is_dir() {
        Ok(path)
    } else {
        Err(format!(
            "driver {} does not expose volume {} on this host's filesystem",
            volume.driver, volume.name
        ))
    }
}

/// A pass of a copy that is made in several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyPass {
    /// Id of the copy.
    pub copy: String,
    /// Mark that the next pass can build on; empty: none.
    pub mark: String,
    /// Whether the content may be used afterwards. Then only the same copy may replace it.
    pub is_last: bool,
}

impl CopyPass {
    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        Some(Self {
            copy: lines.next().filter(|copy| !copy.is_empty())?.to_owned(),
            mark: lines.next()?.to_owned(),
            is_last: lines.next()? == "last",
        })
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        let last = if self.is_last { "last" } else { "" };
        fs::write(path, format!("{}\n{}\n{last}\n", self.copy, self.mark))
    }
}

/// Folder of a volume of the driver `local`, without options.
#[derive(Debug)]
pub struct VolumeDir(PathBuf);

impl VolumeDir {
    /// Returns the folder of a volume; fails for volumes that another driver keeps, or that are
    /// mounted from elsewhere.
    pub fn for_volume(volume: &Volume) -> Result<Self, String> {
        let path = Path::new(&volume.mountpoint);
        let folder = path.parent().filter(|_| path.ends_with(DATA));
        match folder {
            Some(folder) if volume.driver == "local" && volume.options.is_empty() => {
                Ok(Self(folder.to_owned()))
            }
            _ => Err(format!(
                "cannot write to volume {} (driver {}): only local volumes without driver \
                 options are supported",
                volume.name, volume.driver
            )),
        }
    }

    /// Returns the folder that containers mount.
    pub fn data_path(&self) -> PathBuf {
        self.0.join(DATA)
    }

    /// Returns the file whose time marks the beginning of a pass.
    pub fn checkpoint_path(&self) -> PathBuf {
        self.0.join(MARK)
    }

    /// Returns the mark of the last pass of a copy; empty if there was none, `None` if the volume
    /// has other content that may be in use.
    pub fn last_checkpoint(&self, copy: &str) -> Option<String> {
        match self.last_pass() {
            Some(pass) if pass.copy == copy => Some(pass.mark),
            // A copy that was given up half way is not worth keeping.
            Some(pass) if !pass.is_last => Some(String::new()),
            _ => self.is_empty().then(String::new),
        }
    }

    fn last_pass(&self) -> Option<CopyPass> {
        CopyPass::parse(&fs::read_to_string(self.0.join(COPY)).ok()?)
    }

    fn is_empty(&self) -> bool {
        fs::read_dir(self.data_path()).is_ok_and(|mut entries| entries.next().is_none())
    }

    /// Locks the volume against other writers, and makes an empty folder for its new content.
    pub fn begin_replace(self) -> Result<ContentReplacement, String> {
        let folder = File::open(&self.0)
            .map_err(|error| format!("cannot open {}: {error}", self.0.display()))?;
        folder.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => "another write to the volume is in progress".to_owned(),
            TryLockError::Error(error) => error_chain(&error),
        })?;
        let new = self.0.join(NEW);
        // Left over by a crash.
        remove_tree(&new)
            .and_then(|()| fs::create_dir(&new))
            .map_err(|error| format!("cannot create {}: {error}", new.display()))?;
        Ok(ContentReplacement {
            place: self,
            folder,
        })
    }
}

/// New content for a volume. It is deleted unless it is [committed](Self::commit).
#[derive(Debug)]
pub struct ContentReplacement {
    place: VolumeDir,
    /// Holds the lock.
    folder: File,
}

impl ContentReplacement {
    /// Returns the folder for the new content.
    pub fn new_content_path(&self) -> PathBuf {
        self.place.0.join(NEW)
    }

    /// Returns the folder with the present content.
    pub fn current_content_path(&self) -> PathBuf {
        self.place.data_path()
    }

    /// Replaces the content. `pass`: the copy that it is from.
    pub fn commit(self, pass: Option<CopyPass>) -> io::Result<()> {
        syncfs(&self.folder)?;
        let note = self.place.0.join(COPY);
        // Before the content, or after a crash that would be taken for another copy's. The mark of
        // the pass before holds for either content.
        let before = self.place.last_pass();
        match &pass {
            Some(pass) => {
                let same = before.filter(|before| before.copy == pass.copy);
                let mark = same.map(|before| before.mark).unwrap_or_default();
                CopyPass {
                    mark,
                    ..pass.clone()
                }
                .write(&note)?;
            }
            None if before.is_some() => fs::remove_file(&note)?,
            None => {}
        }
        let (new, data) = (self.new_content_path(), self.place.data_path());
        renameat_with(CWD, &new, CWD, &data, RenameFlags::EXCHANGE)?;
        if let Some(pass) = pass {
            pass.write(&note)?;
        }
        syncfs(&self.folder)?;
        Ok(())
    }
}

impl Drop for ContentReplacement {
    fn drop(&mut self) {
        if let Err(error) = remove_tree(&self.new_content_path()) {
            tracing::warn!(%error, folder = %self.new_content_path().display(),
                "failed to remove a temporary directory");
        }
        // Closing the file is not enough: a child process that was just forked still has it open.
        let _ = self.folder.unlock();
    }
}
