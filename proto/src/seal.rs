//! Authenticated encryption of data at rest, bound to the location where it is stored.
//!
//! Format: `0 | key id (4) | salt (24) | ciphertext | tag (16)`. Each message is encrypted with
//! ChaCha20-Poly1305 under its own key, which HKDF-SHA256 derives from the sealing key and a random
//! salt. Nonces therefore cannot repeat, whatever the number of messages and even on a cloned
//! virtual machine, and a sealing key never has to be replaced because of use. The first byte
//! distinguishes sealed data from a protobuf message, which never begins with 0.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use ring::rand::{SecureRandom, SystemRandom};

pub use crate::compat::seal::*;
use crate::{Error, Result};

/// Length of a sealing key, in bytes.
pub const KEY_BYTES: usize = 32;
/// Bytes that sealing adds to the content.
pub const OVERHEAD_BYTES: usize = HEAD_BYTES + TAG_BYTES;

const MARK: u8 = 0;
const ID_BYTES: usize = 4;
const SALT_BYTES: usize = 24;
const HEAD_BYTES: usize = 1 + ID_BYTES + SALT_BYTES;
const TAG_BYTES: usize = 16;

/// Public id of a key, which reveals nothing about the secret.
pub type KeyId = [u8; ID_BYTES];

/// Sealing key, from which a key is derived for each message.
#[derive(Clone)]
pub struct Key {
    secret: [u8; KEY_BYTES],
    id: KeyId,
    derive: Prk,
}

/// Length of the derived key material.
struct KeyLength(usize);

impl KeyType for KeyLength {
    fn len(&self) -> usize {
        self.0
    }
}

/// Returns random bytes from the operating system.
pub fn random_bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Error::internal("cannot get random bytes from the operating system"))?;
    Ok(bytes)
}

/// Returns the id of the key that sealed `bytes`; `None` if they are not sealed.
pub fn sealing_key_id(bytes: &[u8]) -> Option<KeyId> {
    let (head, _) = bytes.split_at_checked(OVERHEAD_BYTES)?;
    match head.split_first()? {
        (&MARK, rest) => rest.first_chunk().copied(),
        _ => None,
    }
}

impl Key {
    /// Generates a random key.
    pub fn generate() -> Result<Self> {
        Self::from_secret(random_bytes()?)
    }

    /// Creates a key from its secret.
    pub fn from_secret(secret: [u8; KEY_BYTES]) -> Result<Self> {
        let derive = Salt::new(HKDF_SHA256, b"skep sealing key").extract(&secret);
        let mut id = KeyId::default();
        derive
            .expand(&[b"id"], KeyLength(ID_BYTES))
            .and_then(|okm| okm.fill(&mut id))
            .map_err(|_| invalid_key_error())?;
        Ok(Self { secret, id, derive })
    }

    /// Returns the secret, to be stored.
    pub fn secret(&self) -> &[u8; KEY_BYTES] {
        &self.secret
    }

    /// Returns the key's public id.
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// Encrypts `content`. It can be decrypted only with the same `place`, which is authenticated.
    pub fn seal(&self, place: &[u8], content: &[u8]) -> Result<Vec<u8>> {
        let salt: [u8; SALT_BYTES] = random_bytes()?;
        let key = self
            .derive_message_key(&salt)
            .ok_or_else(invalid_key_error)?;
        let mut sealed = Vec::with_capacity(content.len() + OVERHEAD_BYTES);
        sealed.push(MARK);
        sealed.extend_from_slice(&self.id);
        sealed.extend_from_slice(&salt);
        sealed.extend_from_slice(content);
        let inside = sealed.get_mut(HEAD_BYTES..).unwrap_or_default();
        let tag = key
            .seal_in_place_separate_tag(fixed_nonce(), Aad::from(place), inside)
            .map_err(|_| invalid_key_error())?;
        sealed.extend_from_slice(tag.as_ref());
        Ok(sealed)
    }

    /// Decrypts sealed data; `None` if the key or the place differs, or the data was modified.
    pub fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        if sealing_key_id(sealed)? != self.id {
            return None;
        }
        let (head, inside) = sealed.split_at_checked(HEAD_BYTES)?;
        let key = self.derive_message_key(head.last_chunk()?)?;
        let mut content = inside.to_vec();
        let length = key
            .open_in_place(fixed_nonce(), Aad::from(place), &mut content)
            .ok()?
            .len();
        content.truncate(length);
        Some(content)
    }

    /// Derives the key for a single message.
    fn derive_message_key(&self, salt: &[u8; SALT_BYTES]) -> Option<LessSafeKey> {
        let info: [&[u8]; 2] = [b"seal", salt];
        let okm = self.derive.expand(&info, &CHACHA20_POLY1305).ok()?;
        Some(LessSafeKey::new(UnboundKey::from(okm)))
    }
}

/// Returns a constant nonce, because every derived key encrypts only one message.
fn fixed_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; ring::aead::NONCE_LEN])
}

fn invalid_key_error() -> Error {
    Error::internal("invalid encryption key")
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id && self.secret == other.secret
    }
}

impl Eq for Key {}

impl std::fmt::Debug for Key {
    /// Prints the id only, so that the secret stays out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Key({})", format_key_id(self.id))
    }
}

/// Formats a key id as eight hexadecimal digits.
pub fn format_key_id(id: KeyId) -> String {
    format!("{:08x}", u32::from_be_bytes(id))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sealed_data_opens_only_in_its_own_context(
            place in proptest::collection::vec(any::<u8>(), 0..40),
            other in proptest::collection::vec(any::<u8>(), 0..40),
            content in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let key = Key::generate().unwrap();
            let sealed = key.seal(&place, &content).unwrap();
            prop_assert_eq!(sealed.len(), content.len() + OVERHEAD_BYTES);
            prop_assert_eq!(sealing_key_id(&sealed), Some(key.id()));
            prop_assert_eq!(key.open(&place, &sealed), Some(content.clone()));
            if place != other {
                prop_assert_eq!(key.open(&other, &sealed), None);
            }
            prop_assert_eq!(Key::generate().unwrap().open(&place, &sealed), None);
            // Sealing is randomized, so equal content gives different bytes.
            prop_assert_ne!(key.seal(&place, &content).unwrap(), sealed);
        }

        #[test]
        fn bit_flips_and_truncation_are_detected(
            content in proptest::collection::vec(any::<u8>(), 0..60),
            at in any::<prop::sample::Index>(),
            bit in 0..8u8,
        ) {
            let key = Key::generate().unwrap();
            let mut sealed = key.seal(b"here", &content).unwrap();
            let at = at.index(sealed.len());
            prop_assert_eq!(key.open(b"here", &sealed[..at]), None);
            sealed[at] ^= 1 << bit;
            prop_assert_eq!(key.open(b"here", &sealed), None);
        }
    }

    #[test]
    fn key_derives_from_its_secret_and_does_not_leak_it() {
        let key = Key::generate().unwrap();
        let again = Key::from_secret(*key.secret()).unwrap();
        assert_eq!(again, key);
        assert_eq!(
            again.open(b"p", &key.seal(b"p", b"c").unwrap()).unwrap(),
            b"c"
        );
        assert_ne!(key.id(), key.secret()[..4]);
        assert_eq!(
            format!("{key:?}"),
            format!("Key({})", format_key_id(key.id()))
        );
    }

    #[test]
    fn plaintext_message_is_not_mistaken_for_sealed() {
        use prost::Message;
        let message = crate::v1::RaftLogId {
            index: 1 << 60,
            ..Default::default()
        };
        let long = [message.encode_to_vec(), vec![0; 60]].concat();
        assert_eq!(sealing_key_id(&long), None);
        assert_eq!(sealing_key_id(&[0; OVERHEAD_BYTES - 1]), None);
    }
}
