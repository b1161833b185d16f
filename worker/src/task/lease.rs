//! When a leader last confirmed that it hears from this node. Tasks on shared volumes run only while
//! that is recent, because the managers replace them elsewhere afterwards.
//!
//! Invariant: the recorded time is never later than the leader's receipt of what it answered.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use crate::clock::uptime_ns;
use crate::store::LEASE;

/// Changes with every boot, as does the origin of [`uptime_ns`].
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Time of the last contact with a leader.
#[derive(Debug)]
pub struct Lease {
    /// Uptime at which the newest answered message was sent; 0: none is known.
    renewed_ns: AtomicI64,
    has_session: AtomicBool,
    file: PathBuf,
}

impl Lease {
    /// Continues the lease that was saved in the worker's folder since the host booted, if any.
    pub fn open(folder: &Path) -> Self {
        let file = folder.join(LEASE);
        let saved = || {
            let text = fs::read_to_string(&file).ok()?;
            let rest = text.strip_prefix(&fs::read_to_string(BOOT_ID).ok()?)?;
            rest.parse().ok().filter(|&at_ns| at_ns <= uptime_ns())
        };
        Self {
            renewed_ns: AtomicI64::new(saved().unwrap_or(0)),
            has_session: AtomicBool::new(false),
            file,
        }
    }

    /// Records whether a session is open. Without one a leader takes the node for down after a while,
    /// even if it answers its heartbeats.
    pub fn set_session_open(&self, is_open: bool) {
        self.has_session.store(is_open, Ordering::Relaxed);
    }

    /// Records that a leader has answered a message that was sent at this uptime.
    pub fn renew(&self, sent_ns: i64) {
        if self.has_session.load(Ordering::Relaxed) {
            self.renewed_ns.fetch_max(sent_ns, Ordering::Relaxed);
        }
    }

    /// Returns whether no leader has answered a message that was sent within `period_ns`.
    pub fn has_expired(&self, period_ns: i64) -> bool {
        let renewed_ns = self.renewed_ns.load(Ordering::Relaxed);
        renewed_ns <= 0 || uptime_ns().saturating_sub(renewed_ns) >= period_ns
    }

    /// Saves the lease for the next worker on this folder. The file is overwritten in place, which
    /// also works on a full disk.
    pub fn save(&self) -> io::Result<()> {
        let renewed_ns = self.renewed_ns.load(Ordering::Relaxed);
        let text = format!("{}{renewed_ns:020}", fs::read_to_string(BOOT_ID)?);
        let mut options = OpenOptions::new();
        let options = options.write(true).create(true).truncate(false);
        options.open(&self.file)?.write_all(text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn a_lease_outlasts_the_worker_but_not_a_reboot() {
        let folder = tempfile::tempdir().unwrap();
        let lease = Lease::open(folder.path());
        lease.renew(uptime_ns());
        assert!(lease.has_expired(i64::MAX), "there was no session");
        lease.set_session_open(true);
        lease.renew(uptime_ns() - SECOND);
        lease.renew(1);
        lease.save().unwrap();
        let lease = Lease::open(folder.path());
        assert!(lease.has_expired(SECOND) && !lease.has_expired(60 * SECOND));
        let text = fs::read_to_string(&lease.file).unwrap();
        fs::write(&lease.file, format!("x{}", &text[1..])).unwrap();
        assert!(Lease::open(folder.path()).has_expired(60 * SECOND));
    }
}
