//! First entry of a volume's archive: a comment for the whole archive, which other programs ignore.
//! It names the volume, and tells a complete backup from a later pass of a copy.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use tar::{Builder, EntryType, Header};

use super::attributes::encode_pax_record;

/// Key of a comment in the tar format.
const COMMENT: &str = "comment";
/// Version of the archives that this module writes. It reads no later ones.
const VERSION: u32 = 1;

/// Origin of an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveHeader {
    /// Version of the format.
    #[serde(rename = "skep.volume")]
    pub version: u32,
    /// Name of the volume.
    pub name: String,
    /// Labels of the volume.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Mark with which the next pass of a copy can leave out what has not changed.
    #[serde(default)]
    pub mark: String,
    /// Mark of the earlier pass that this archive depends on; empty: it is complete by itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// Whether no container ran meanwhile, so that the content may be used from now on.
    #[serde(default)]
    pub still: bool,
    /// When the archive was begun, in seconds since 1970; 0: unknown.
    #[serde(default)]
    pub created: u64,
    /// Whether the names of extended attributes are escaped. Older versions wrote them as they are.
    #[serde(default)]
    pub escaped: bool,
}

impl ArchiveHeader {
    /// Creates the head of a new archive.
    pub fn new(name: &str, labels: BTreeMap<String, String>) -> Self {
        Self {
            version: VERSION,
            name: name.to_owned(),
            labels,
            created: UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs()),
            escaped: true,
            ..Self::default()
        }
    }

    /// Appends the head to an empty archive.
    pub fn write(&self, archive: &mut Builder<impl Write>) -> io::Result<()> {
        let record = encode_pax_record(COMMENT.as_bytes(), &serde_json::to_vec(self)?);
        let mut header = Header::new_ustar();
        header.set_entry_type(EntryType::XGlobalHeader);
        header.set_mode(0o644);
        header.set_size(u64::try_from(record.len()).unwrap_or(0));
        archive.append_data(&mut header, "pax_global_header", record.as_slice())
    }

    /// Reads the head from an archive's first entry.
    pub fn read(entry: &mut tar::Entry<'_, impl io::Read>) -> Result<Self, String> {
        let other = || "the file is not a volume backup".to_owned();
        if !entry.header().entry_type().is_pax_global_extensions() {
            return Err(other());
        }
        let records = entry.pax_extensions().map_err(|e| super::error_chain(&e))?;
        let comment = records
            .into_iter()
            .flatten()
            .filter_map(Result::ok)
            .find(|record| record.key() == Ok(COMMENT))
            .ok_or_else(other)?;
        let head: Self = serde_json::from_slice(comment.value_bytes()).map_err(|_| other())?;
        if head.version > VERSION {
            let why =
                "the backup was created by a newer version of Skep; upgrade Skep on this node";
            return Err(why.into());
        }
        Ok(head)
    }
}
