//! Header of an age file, which has the file key encrypted for each recipient or for a passphrase.

use std::io::{BufRead, Cursor, Read, Write};

use age::{DecryptError, Decryptor, Encryptor};
use skep_proto::{Error, Result};

use super::key::{EncryptionKey, Identity};
use super::{DecryptingReader, EncryptingWriter};

/// First line of every age file.
pub(super) const MARK: &[u8] = b"age-encryption.org/v1\n";
/// Length of the nonce between the header and the content, bytes.
const NONCE_BYTES: usize = 16;
/// scrypt work factor (base-2 logarithm) of new files: takes a second and 256 MiB of memory.
const WORK: u8 = 18;
/// Maximum scrypt work factor of files to open: takes a GiB of memory.
const WORK_MAX: u8 = 20;
/// Maximum length of a header, bytes; enough for some hundred recipients. `age` has no limit.
const HEADER_BYTES_MAX: u64 = 64 << 10;

/// Well-formed header, not yet authenticated.
pub struct Header {
    text: Vec<u8>,
    wants_passphrase: bool,
}

/// Secret that decrypts a file.
pub enum DecryptionKey {
    /// Passphrase of the file.
    Passphrase(String),
    /// Private keys, one of which must match a recipient of the file.
    Identities(Vec<Identity>),
}

impl EncryptionKey {
    /// Writes the header of a new file to `inner`. Returns a writer that encrypts the content.
    pub fn encrypt_to<W: Write>(&self, inner: W) -> Result<EncryptingWriter<W>> {
        self.encrypt_with_work_factor(inner, WORK)
    }

    fn encrypt_with_work_factor<W: Write>(
        &self,
        inner: W,
        work: u8,
    ) -> Result<EncryptingWriter<W>> {
        let encryptor = match self {
            Self::Passphrase(passphrase) => {
                let mut recipient = age::scrypt::Recipient::new(passphrase.as_str().into());
                recipient.set_work_factor(work);
                Encryptor::with_recipients([&recipient as _].into_iter())
            }
            Self::Recipients(keys) => {
                let keys = keys.iter().map(|key| key.to_age());
                let keys: Vec<_> = keys.collect::<Result<_>>()?;
                Encryptor::with_recipients(keys.iter().map(|key| key as _))
            }
        };
        let writer = encryptor
            .map_err(|error| Error::invalid("recipient", error.to_string()))?
            .wrap_output(inner)
            .map_err(|error| Error::precondition(format!("cannot write the backup: {error}")))?;
        Ok(EncryptingWriter(writer))
    }
}

impl Header {
    /// Reads the header, and leaves `reader` at the beginning of the content.
    pub fn read(reader: &mut impl BufRead) -> Result<Self> {
        let mut reader = reader.take(HEADER_BYTES_MAX);
        let mut text = Vec::new();
        loop {
            let start = text.len();
            let length = reader
                .read_until(b'\n', &mut text)
                .map_err(|error| Error::precondition(format!("cannot read the backup: {error}")))?;
            if length == 0 {
                return Err(damaged_header_error());
            }
            if text
                .get(start..)
                .is_some_and(|line| line.starts_with(b"---"))
            {
                break;
            }
        }
        let parsed = Decryptor::new_buffered(text.as_slice().chain(&[0; NONCE_BYTES][..]));
        let wants_passphrase = parsed.map_err(|_| damaged_header_error())?.is_scrypt();
        Ok(Self {
            text,
            wants_passphrase,
        })
    }

    /// Whether a passphrase opens the file, and not a key.
    pub fn needs_passphrase(&self) -> bool {
        self.wants_passphrase
    }

    /// Returns a reader that decrypts the content, which follows the header in `reader`.
    pub fn decrypt_content<R: BufRead>(
        &self,
        reader: R,
        opener: &DecryptionKey,
    ) -> Result<DecryptingReader<R>> {
        let file = Cursor::new(self.text.clone()).chain(reader);
        let decryptor = Decryptor::new_buffered(file).map_err(|_| damaged_header_error())?;
        let opened = match (opener, self.wants_passphrase) {
            (DecryptionKey::Passphrase(passphrase), true) => {
                let mut identity = age::scrypt::Identity::new(passphrase.as_str().into());
                identity.set_max_work_factor(WORK_MAX);
                decryptor.decrypt([&identity as _].into_iter())
            }
            (DecryptionKey::Identities(keys), false) => {
                let keys: Vec<_> = keys.iter().map(Identity::to_age).collect::<Result<_>>()?;
                decryptor.decrypt(keys.iter().map(|key| key as _))
            }
            (DecryptionKey::Passphrase(_), false) => {
                return Err(Error::permission(
                    "the backup is encrypted with a public key, not a passphrase",
                )
                .hint("pass the private key with --identity FILE"));
            }
            (DecryptionKey::Identities(_), true) => {
                return Err(Error::permission(
                    "the backup is encrypted with a passphrase, not a public key",
                )
                .hint("omit --identity"));
            }
        };
        opened.map(DecryptingReader).map_err(|error| match (error, opener) {
            (DecryptError::DecryptionFailed, DecryptionKey::Passphrase(_)) => {
                Error::permission("incorrect passphrase").hint("nothing was changed")
            }
            (DecryptError::NoMatchingKeys, DecryptionKey::Identities(keys)) => {
                let keys: Vec<_> = keys.iter().map(|key| key.recipient().to_string()).collect();
                Error::permission(format!(
                    "the backup is not encrypted for recipient {}",
                    keys.join(" or ")
                ))
                .hint("use the private key of one of the backup's recipients")
            }
            (DecryptError::ExcessiveWork { required, .. }, _) => Error::unsupported(format!(
                "the backup's scrypt work factor of 2^{required} exceeds the limit of 2^{WORK_MAX}"
            )),
            _ => damaged_header_error(),
        })
    }
}

fn damaged_header_error() -> Error {
    Error::precondition("the backup is damaged: its header was modified or truncated")
        .hint("use another backup, or copy this one again from its original location")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Low scrypt work factor, which keeps tests fast.
    const LITTLE: u8 = 4;

    fn sealed(lock: &EncryptionKey, content: &[u8]) -> Vec<u8> {
        let mut sealing = lock.encrypt_with_work_factor(Vec::new(), LITTLE).unwrap();
        sealing.write_all(content).unwrap();
        sealing.finish().unwrap()
    }

    fn opened(mut sealed: &[u8], opener: &DecryptionKey) -> Result<Vec<u8>> {
        let header = Header::read(&mut sealed)?;
        let mut content = Vec::new();
        let read = header
            .decrypt_content(sealed, opener)?
            .read_to_end(&mut content);
        read.map_err(|error| Error::precondition(error.to_string()))?;
        Ok(content)
    }

    fn passphrase(text: &str) -> DecryptionKey {
        DecryptionKey::Passphrase(text.to_owned())
    }

    #[test]
    fn passphrase_encryption_round_trips() {
        let lock = EncryptionKey::Passphrase("correct horse".to_owned());
        let sealed = sealed(&lock, b"content");
        assert!(sealed.starts_with(MARK));
        assert_eq!(
            opened(&sealed, &passphrase("correct horse")).unwrap(),
            b"content"
        );
        let wrong = opened(&sealed, &passphrase("battery staple")).unwrap_err();
        assert!(wrong.message.contains("incorrect passphrase"), "{wrong}");
        let key = DecryptionKey::Identities(vec![Identity::generate().unwrap()]);
        assert!(
            opened(&sealed, &key)
                .unwrap_err()
                .hint
                .contains("--identity")
        );
    }

    #[test]
    fn only_recipients_can_decrypt() {
        let keys: Vec<Identity> = (0..3).map(|_| Identity::generate().unwrap()).collect();
        let lock = EncryptionKey::Recipients(vec![keys[0].recipient(), keys[1].recipient()]);
        let sealed = sealed(&lock, b"content");
        for key in &keys[..2] {
            let other = Identity::generate().unwrap();
            let opener = DecryptionKey::Identities(vec![other, key.clone()]);
            assert_eq!(opened(&sealed, &opener).unwrap(), b"content");
        }
        let refused =
            opened(&sealed, &DecryptionKey::Identities(vec![keys[2].clone()])).unwrap_err();
        assert!(refused.message.contains(&keys[2].recipient().to_string()));
        assert!(
            opened(&sealed, &passphrase("x"))
                .unwrap_err()
                .hint
                .contains("--identity")
        );
    }

    #[test]
    fn modified_or_truncated_header_is_rejected() {
        let key = Identity::generate().unwrap();
        let sealed = sealed(&EncryptionKey::Recipients(vec![key.recipient()]), b"");
        let opener = DecryptionKey::Identities(vec![key]);
        assert_eq!(opened(&sealed, &opener).unwrap(), b"");
        for at in 0..sealed.len() {
            assert!(opened(&sealed[..at], &opener).is_err(), "{at} bytes");
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(opened(&changed, &opener).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn no_chunk_may_change_move_or_be_missing() {
        const CHUNK: usize = (64 << 10) + 16;
        let key = Identity::generate().unwrap();
        let content = vec![5; 3 * (64 << 10) + 9];
        let whole = sealed(&EncryptionKey::Recipients(vec![key.recipient()]), &content);
        let opener = DecryptionKey::Identities(vec![key]);
        assert_eq!(opened(&whole, &opener).unwrap(), content);
        let (head, chunks) = whole.split_at(whole.len() - 3 * CHUNK - 25);
        let mut changed = chunks.to_vec();
        changed[CHUNK + 1] ^= 1;
        let swapped = [
            &chunks[CHUNK..2 * CHUNK],
            &chunks[..CHUNK],
            &chunks[2 * CHUNK..],
        ]
        .concat();
        let longer = [chunks, &[0]].concat();
        let truncated =
            [0, 9, CHUNK, 3 * CHUNK, chunks.len() - 1].map(|end| chunks[..end].to_vec());
        for chunks in truncated.into_iter().chain([changed, swapped, longer]) {
            let error = opened(&[head, &chunks].concat(), &opener).unwrap_err();
            assert!(error.message.contains("is damaged"), "{error}");
        }
    }

    #[test]
    fn passphrase_kdf_memory_is_limited() {
        let text = sealed(&EncryptionKey::Passphrase("p".to_owned()), b"");
        let end = text
            .iter()
            .enumerate()
            .filter(|(_, b)| **b == b'\n')
            .nth(1)
            .unwrap()
            .0;
        let greedy = [&text[..end - 1], b"40", &text[end..]].concat();
        let refused = opened(&greedy, &passphrase("p")).unwrap_err();
        assert!(refused.message.contains("2^40"), "{refused}");
    }
}
