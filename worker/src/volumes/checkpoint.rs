//! Marks the beginning of a pass over a volume, so that the next one finds what changed since.
//!
//! The kernel sets a file's change time on every change, and no process can set it back. Data that
//! a process writes through memory is covered too: the file system is synchronised first, and after
//! that the first such write sets the time again.

use std::fmt;
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::str::FromStr;

use nix::sys::statfs::{TMPFS_MAGIC, fstatfs};

/// Margin for the resolution of the kernel's times, and for small corrections of the clock.
const MARGIN_NS: i128 = 2_000_000_000;
/// Maximum difference between two boot times, beyond which the clock was set.
const BOOT_DRIFT_S_MAX: u64 = 1;
/// Line of `/proc/stat` with the boot time by the present clock.
const BOOT_TIME: &str = "btime ";

/// Time by the kernel's clock, and when the host started by the same clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    at_ns: i128,
    boot_s: u64,
}

fn ctime_ns(meta: &Metadata) -> i128 {
    i128::from(meta.ctime()) * 1_000_000_000 + i128::from(meta.ctime_nsec())
}

fn boot_time_s(stat: &str) -> Option<u64> {
    let line = stat.lines().find_map(|line| line.strip_prefix(BOOT_TIME));
    line?.trim().parse().ok()
}

impl Checkpoint {
    /// Synchronises the file system, and returns the time that a file written to `path` now gets;
    /// `None` if the files there do not tell reliably whether they have changed.
    pub fn begin(path: &Path) -> io::Result<Option<Self>> {
        let mut file = File::create(path)?;
        file.write_all(b"now\n")?;
        let meta = file.metadata()?;
        fs::remove_file(path)?;
        let Some(boot_s) = boot_time_s(&fs::read_to_string("/proc/stat")?) else {
            return Ok(None);
        };
        if fstatfs(&file)?.filesystem_type() == TMPFS_MAGIC {
            return Ok(None);
        }
        rustix::fs::syncfs(&file)?;
        Ok(Some(Self {
            at_ns: ctime_ns(&meta),
            boot_s,
        }))
    }

    /// Whether the host's clock has run on evenly from this mark to `now`, without a restart of
    /// the host.
    pub fn is_valid(&self, now: &Self) -> bool {
        self.at_ns <= now.at_ns && self.boot_s.abs_diff(now.boot_s) <= BOOT_DRIFT_S_MAX
    }

    /// Whether the file is as it was at this time.
    pub fn is_unchanged(&self, meta: &Metadata) -> bool {
        ctime_ns(meta) < self.at_ns - MARGIN_NS
    }
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.at_ns, self.boot_s)
    }
}

impl FromStr for Checkpoint {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (at, boot) = text.split_once('/').ok_or(())?;
        Ok(Self {
            at_ns: at.parse().map_err(|_| ())?,
            boot_s: boot.parse().map_err(|_| ())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_change_invalidates_the_mark() {
        let then = Checkpoint {
            at_ns: 5_000,
            boot_s: 1_700_000_000,
        };
        assert_eq!(then.to_string().parse(), Ok(then));
        assert_eq!("".parse::<Checkpoint>(), Err(()));
        let later = |at_ns, boot_s| Checkpoint { at_ns, boot_s };
        assert!(then.is_valid(&later(9_000, 1_700_000_001)));
        assert!(!then.is_valid(&later(9_000, 1_700_003_600)));
        assert!(!then.is_valid(&later(4_000, 1_700_000_000)));
        assert_eq!(boot_time_s("cpu 1\nbtime 17\nprocesses 3\n"), Some(17));
    }

    #[test]
    fn just_written_file_is_not_treated_as_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("new"), "x").unwrap();
        let meta = fs::metadata(folder.path().join("new")).unwrap();
        let path = folder.path().join("mark");
        if let Some(mark) = Checkpoint::begin(&path).unwrap() {
            assert!(!mark.is_unchanged(&meta));
            let later = Checkpoint {
                at_ns: mark.at_ns + 2 * MARGIN_NS,
                ..mark
            };
            assert!(later.is_unchanged(&meta));
        }
        assert!(!path.exists());
    }
}
