//! Name and age of a volume's backup, from the comment that its archive begins with.

use std::io::{self, Read};

use serde::Deserialize;
use skep_archive::BoundedTarReader;
use skep_proto::{Error, Result};

use super::{DecryptedContent, VOLUME};

/// Newest version of archives that this version's nodes read.
const VERSION: u32 = 1;
/// Maximum compressed size of what precedes the end of the comment, bytes.
const HEAD_BYTES_MAX: u64 = 4 << 20;

/// Origin of a volume's backup.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct VolumeBackupMetadata {
    #[serde(rename = "skep.volume")]
    version: u32,
    /// Name of the volume.
    pub name: String,
    /// When the backup was begun, in seconds since 1970; 0: unknown.
    #[serde(default)]
    pub created: i64,
}

impl VolumeBackupMetadata {
    /// Reads the origin without consuming the content. Fails unless a node could begin to restore it.
    pub fn from_content(content: &mut DecryptedContent) -> Result<Self> {
        let refused = match content.peek(HEAD_BYTES_MAX, read_backup_metadata) {
            Ok(Some(origin)) if origin.version <= VERSION => return Ok(origin),
            Ok(Some(_)) => {
                "the backup was created by a newer version of Skep; upgrade Skep to restore it"
                    .into()
            }
            Ok(None) => return Err(VOLUME.mismatch_error(content.file_name())),
            Err(error) => format!("the backup is damaged or incomplete: {error}"),
        };
        Err(content.error_with_file_name(Error::precondition(refused)))
    }
}

fn read_backup_metadata(archive: &mut dyn Read) -> io::Result<Option<VolumeBackupMetadata>> {
    let mut archive = tar::Archive::new(BoundedTarReader::new(zstd::Decoder::new(archive)?));
    let first = archive.entries()?.next().transpose()?;
    let first = first.filter(|entry| entry.header().entry_type().is_pax_global_extensions());
    let Some(mut first) = first else {
        return Ok(None);
    };
    let mut records = first.pax_extensions()?.into_iter().flatten().flatten();
    let comment = records.find(|record| record.key() == Ok("comment"));
    Ok(comment.and_then(|comment| serde_json::from_slice(comment.value_bytes()).ok()))
}

#[cfg(test)]
mod tests {
    use tar::EntryType;

    use super::*;
    use crate::backup::BackupInput;

    fn archive(kind: EntryType, version: u32) -> Vec<u8> {
        let record = format!("43 comment={{\"skep.volume\":{version},\"name\":\"data\"}}\n");
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_size(record.len() as u64);
        archive
            .append_data(&mut header, "head", record.as_bytes())
            .unwrap();
        zstd::encode_all(archive.into_inner().unwrap().as_slice(), 1).unwrap()
    }

    fn content(bytes: &[u8]) -> DecryptedContent {
        let input = BackupInput::from_reader(
            Box::new(io::Cursor::new(bytes.to_vec())),
            "x".into(),
            VOLUME,
        );
        input.unwrap().decrypt(None).unwrap()
    }

    #[test]
    fn the_origin_is_read_ahead_and_other_archives_are_refused() {
        let whole = archive(EntryType::XGlobalHeader, 1);
        let mut read = content(&whole);
        assert_eq!(
            VolumeBackupMetadata::from_content(&mut read).unwrap().name,
            "data"
        );
        assert_eq!(read.next_chunk().unwrap().unwrap(), whole);
        for (bytes, reason) in [
            (archive(EntryType::Regular, 1), "not a backup of a volume"),
            (archive(EntryType::XGlobalHeader, 2), "newer version"),
            (whole[..20].to_vec(), "incomplete"),
        ] {
            let error = VolumeBackupMetadata::from_content(&mut content(&bytes)).unwrap_err();
            assert!(error.message.contains(reason), "{error}");
        }
    }
}
