//! Backup files, encrypted in the format of age (<https://age-encryption.org/v1>), so that people
//! can open them without Skep. `skep_proto::backup` has the format of the content.
//!
//! A file is encrypted with a passphrase or for public keys. It is authenticated, so that a
//! modified, truncated or joined file is refused.

mod file;
mod header;
mod key;
mod metadata;
mod stream;

pub use file::{BackupInput, BackupKind, BackupOutput, DecryptedContent, SWARM, VOLUME};
pub use header::{DecryptionKey, Header};
pub use key::{EncryptionKey, Identity, Recipient};
pub(crate) use metadata::VolumeBackupMetadata;
pub use stream::{DecryptingReader, EncryptingWriter};

pub use crate::compat::backup::*;
