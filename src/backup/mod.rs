//! Backup files, encrypted in the format of age (<https://age-encryption.org/v1>), so that people
//! can open them without Skep. `skep_proto::backup` has the format of the content.
//!
//! A file is encrypted with a passphrase or for public keys. It is authenticated, so that a
//! modified, truncated or joined file is refused.

mod file;
mod header;
mod key;
mod origin;
mod stream;

pub use file::{Content, Input, Output, SWARM, Subject, VOLUME};
pub use header::{Header, Opener};
pub use key::{Identity, Lock, Recipient};
pub(crate) use origin::Origin;
pub use stream::{Opening, Sealing};

use ring::hkdf::{HKDF_SHA256, KeyType, Salt};

/// Length of all keys that are derived or exchanged, bytes.
const KEY_BYTES: usize = 32;

struct Length;

impl KeyType for Length {
    fn len(&self) -> usize {
        KEY_BYTES
    }
}

/// Derives a key with HKDF-SHA-256.
fn derive(secret: &[u8], salt: &[u8], label: &[u8]) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    let derived = Salt::new(HKDF_SHA256, salt).extract(secret);
    // Fails only for a longer key than the algorithm can give.
    let filled = derived
        .expand(&[label], Length)
        .and_then(|bytes| bytes.fill(&mut key));
    debug_assert!(filled.is_ok());
    key
}
