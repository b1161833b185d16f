//! Header of an age file: lines of text with the file key, encrypted for each recipient, and a MAC
//! that authenticates them.

use std::io::{self, BufRead, Read, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use skep_proto::{Code, Error, Result, seal};

use super::key::{Identity, Lock, Recipient};
use super::{KEY_BYTES, Opening, Sealing, derive};

/// First line of every age file.
pub(super) const MARK: &[u8] = b"age-encryption.org/v1\n";
/// Labels that age mixes into the derivation of the keys that encrypt the file key.
const X25519: &[u8] = b"age-encryption.org/v1/X25519";
const SCRYPT: &[u8] = b"age-encryption.org/v1/scrypt";

/// Length of the file key, bytes.
const FILE_KEY_BYTES: usize = 16;
/// Length of the encrypted file key, bytes.
const WRAPPED_BYTES: usize = FILE_KEY_BYTES + 16;
/// Length of the salts in the derivation of passphrase keys and content keys, bytes.
const SALT_BYTES: usize = 16;
/// scrypt work factor (base-2 logarithm) of new files: takes a second and 256 MiB of memory.
const WORK: u8 = 18;
/// Maximum scrypt work factor of files to open: takes a GiB of memory.
const WORK_MAX: u8 = 20;
/// Maximum length of a header, bytes; enough for some hundred recipients.
const HEADER_BYTES_MAX: u64 = 64 << 10;
/// Width of a line of encrypted file keys, characters.
const LINE: usize = 64;

type FileKey = [u8; FILE_KEY_BYTES];

/// Recipient stanza: the file key, encrypted for one public key or passphrase.
struct Stanza {
    /// Stanza type and its arguments.
    words: Vec<String>,
    body: Vec<u8>,
}

/// Parsed header.
pub struct Header {
    stanzas: Vec<Stanza>,
    /// Header text that the MAC `code` authenticates.
    text: Vec<u8>,
    code: Vec<u8>,
}

/// Secret that decrypts a file.
pub enum Opener {
    /// Passphrase of the file.
    Passphrase(String),
    /// Private keys, one of which must match a recipient of the file.
    Identities(Vec<Identity>),
}

impl Lock {
    /// Writes the header of a new file to `inner`. Returns a writer that encrypts the content.
    pub fn seal<W: Write>(&self, inner: W) -> Result<Sealing<W>> {
        self.seal_with(inner, WORK)
    }

    fn seal_with<W: Write>(&self, inner: W, work: u8) -> Result<Sealing<W>> {
        let key: FileKey = seal::random()?;
        let stanzas = match self {
            Self::Passphrase(passphrase) => vec![by_passphrase(&key, passphrase, work)?],
            Self::Recipients(keys) => {
                let wrapped = keys.iter().map(|to| for_recipient(&key, to));
                wrapped.collect::<Result<_>>()?
            }
        };
        let mut text = MARK.to_vec();
        for stanza in &stanzas {
            stanza.write(&mut text);
        }
        text.extend(b"---");
        begin(inner, &text, &key)
            .map_err(|error| Error::precondition(format!("cannot write the backup: {error}")))
    }
}

impl Header {
    /// Reads the header, and leaves `reader` at the beginning of the content.
    pub fn read(reader: &mut impl BufRead) -> Result<Self> {
        let mut reader = reader.take(HEADER_BYTES_MAX);
        let mut line = |text: &mut Vec<u8>| -> Result<String> {
            let start = text.len();
            reader
                .read_until(b'\n', text)
                .map_err(|error| Error::precondition(format!("cannot read the backup: {error}")))?;
            let line = text.get(start..).unwrap_or_default();
            let line = line.strip_suffix(b"\n").ok_or_else(damaged)?;
            String::from_utf8(line.to_vec()).map_err(|_| damaged())
        };
        let mut text = Vec::new();
        line(&mut text)?;
        if text != MARK {
            return Err(damaged());
        }
        let mut stanzas: Vec<Stanza> = Vec::new();
        loop {
            let before = text.len();
            let next = line(&mut text)?;
            if let Some(code) = next.strip_prefix("--- ") {
                text.truncate(before + 3);
                let code = BASE64.decode(code).map_err(|_| damaged())?;
                return Ok(Self {
                    stanzas,
                    text,
                    code,
                });
            }
            let words = next.strip_prefix("-> ").ok_or_else(damaged)?;
            let mut body = String::new();
            loop {
                let next = line(&mut text)?;
                body.push_str(&next);
                if next.len() < LINE {
                    break;
                }
            }
            stanzas.push(Stanza {
                words: words.split(' ').map(str::to_owned).collect(),
                body: BASE64.decode(body).map_err(|_| damaged())?,
            });
        }
    }

    /// Whether a passphrase opens the file, and not a key.
    pub fn wants_passphrase(&self) -> bool {
        matches!(self.stanzas.as_slice(), [only] if only.kind() == "scrypt")
    }

    /// Returns a reader that decrypts the content, which follows the header in `reader`.
    pub fn open<R: BufRead>(&self, mut reader: R, opener: &Opener) -> Result<Opening<R>> {
        let key = match opener {
            Opener::Passphrase(passphrase) if self.wants_passphrase() => {
                let unwrapped = self.stanzas.first().map(|s| s.with_passphrase(passphrase));
                unwrapped.transpose()?.flatten().ok_or_else(|| {
                    Error::permission("incorrect passphrase").hint("nothing was changed")
                })?
            }
            Opener::Passphrase(_) => {
                return Err(
                    Error::permission("the backup is encrypted with a key, not a passphrase")
                        .hint("specify the private key file: --identity FILE"),
                );
            }
            Opener::Identities(_) if self.wants_passphrase() => {
                return Err(
                    Error::permission("the backup is encrypted with a passphrase, not a key")
                        .hint("omit --identity"),
                );
            }
            Opener::Identities(keys) => {
                let pairs = keys
                    .iter()
                    .flat_map(|k| self.stanzas.iter().map(move |s| (k, s)));
                let mut unwrapped = pairs.filter_map(|(key, stanza)| stanza.with_key(key));
                unwrapped.next().ok_or_else(|| {
                    let keys = keys.iter().map(|key| key.recipient().to_string());
                    let keys: Vec<String> = keys.collect();
                    Error::permission(format!("the backup is not encrypted for {}", keys.join(" or ")))
                        .hint("use the private key of one of the backup's recipients")
                })?
            }
        };
        hmac::verify(&code_key(&key), &self.text, &self.code).map_err(|_| damaged())?;
        let mut salt = [0; SALT_BYTES];
        let opened = reader
            .read_exact(&mut salt)
            .and_then(|()| Opening::new(reader, derive(&key, &salt, b"payload")));
        opened.map_err(|_| damaged())
    }
}

/// Writes the header, its MAC, and the salt from which the content's key is derived.
fn begin<W: Write>(mut inner: W, text: &[u8], key: &FileKey) -> io::Result<Sealing<W>> {
    let code = hmac::sign(&code_key(key), text);
    let salt: [u8; SALT_BYTES] = seal::random().map_err(io::Error::other)?;
    inner.write_all(text)?;
    writeln!(inner, " {}", BASE64.encode(code))?;
    inner.write_all(&salt)?;
    Sealing::new(inner, derive(key, &salt, b"payload"))
}

impl Stanza {
    fn kind(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    fn write(&self, text: &mut Vec<u8>) {
        text.extend(format!("-> {}\n", self.words.join(" ")).bytes());
        let body = BASE64.encode(&self.body);
        // age requires a last line that is shorter than the others, even if it is empty.
        for at in (0..=body.len()).step_by(LINE) {
            let end = body.len().min(at + LINE);
            text.extend(body.get(at..end).unwrap_or_default().bytes());
            text.push(b'\n');
        }
    }

    /// Decrypts the file key; `None` if the passphrase is wrong.
    fn with_passphrase(&self, passphrase: &str) -> Result<Option<FileKey>> {
        let [_, salt, work] = self.words.as_slice() else {
            return Err(damaged());
        };
        let salt = BASE64.decode(salt).map_err(|_| damaged())?;
        let work: u8 = work.parse().map_err(|_| damaged())?;
        if !(1..=WORK_MAX).contains(&work) {
            return Err(Error::new(
                Code::Unsupported,
                format!(
                    "the backup's scrypt work factor 2^{work} exceeds the maximum of 2^{WORK_MAX}"
                ),
            ));
        }
        Ok(unwrap(&stretched(passphrase, &salt, work)?, &self.body))
    }

    /// Decrypts the file key; `None` if this stanza is for another key.
    fn with_key(&self, key: &Identity) -> Option<FileKey> {
        let [kind, share] = self.words.as_slice() else {
            return None;
        };
        if kind != "X25519" {
            return None;
        }
        let share: [u8; KEY_BYTES] = BASE64.decode(share).ok()?.try_into().ok()?;
        let shared = key.shared(share)?;
        let salt = [share, key.recipient().0].concat();
        unwrap(&derive(&shared, &salt, X25519), &self.body)
    }
}

fn by_passphrase(key: &FileKey, passphrase: &str, work: u8) -> Result<Stanza> {
    let salt: [u8; SALT_BYTES] = seal::random()?;
    let wrapping = stretched(passphrase, &salt, work)?;
    Ok(Stanza {
        words: vec!["scrypt".to_owned(), BASE64.encode(salt), work.to_string()],
        body: wrap(&wrapping, key)?,
    })
}

fn for_recipient(key: &FileKey, to: &Recipient) -> Result<Stanza> {
    let once = Identity::generate()?;
    let share = once.recipient().0;
    let shared = once.shared(to.0).ok_or_else(|| {
        Error::invalid(
            "recipient",
            format!("{to} is not a secure public key"),
        )
    })?;
    let wrapping = derive(&shared, &[share, to.0].concat(), X25519);
    Ok(Stanza {
        words: vec!["X25519".to_owned(), BASE64.encode(share)],
        body: wrap(&wrapping, key)?,
    })
}

/// Derives a key with scrypt, whose cost in time and memory slows down guessing the passphrase.
fn stretched(passphrase: &str, salt: &[u8], work: u8) -> Result<[u8; KEY_BYTES]> {
    let mut key = [0; KEY_BYTES];
    let unusable = |_| Error::internal("cannot derive a key from the passphrase");
    let params = scrypt::Params::new(work, 8, 1, KEY_BYTES).map_err(unusable)?;
    scrypt::scrypt(
        passphrase.as_bytes(),
        &[SCRYPT, salt].concat(),
        &params,
        &mut key,
    )
    .map_err(|_| Error::internal("cannot derive a key from the passphrase"))?;
    Ok(key)
}

fn cipher(key: &[u8; KEY_BYTES]) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, key)
        .ok()
        .map(LessSafeKey::new)
}

/// Returns an all-zero nonce, which is safe because each key encrypts only one file key.
fn once() -> Nonce {
    Nonce::assume_unique_for_key([0; ring::aead::NONCE_LEN])
}

fn wrap(wrapping: &[u8; KEY_BYTES], key: &FileKey) -> Result<Vec<u8>> {
    let mut body = key.to_vec();
    cipher(wrapping)
        .and_then(|c| {
            c.seal_in_place_append_tag(once(), Aad::empty(), &mut body)
                .ok()
        })
        .ok_or_else(|| Error::internal("cannot encrypt the backup's file key"))?;
    Ok(body)
}

fn unwrap(wrapping: &[u8; KEY_BYTES], body: &[u8]) -> Option<FileKey> {
    // The length must be exact, since a longer text could decrypt with many keys and reveal one.
    let mut body = <[u8; WRAPPED_BYTES]>::try_from(body).ok()?;
    let key = cipher(wrapping)?.open_in_place(once(), Aad::empty(), &mut body);
    FileKey::try_from(&*key.ok()?).ok()
}

fn code_key(key: &FileKey) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &derive(key, &[], b"header"))
}

fn damaged() -> Error {
    Error::precondition("the backup is damaged: its header is modified or truncated")
        .hint("use another backup, or copy this one again from its original location")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Low scrypt work factor, which keeps tests fast.
    const LITTLE: u8 = 4;

    fn sealed(lock: &Lock, content: &[u8]) -> Vec<u8> {
        let mut sealing = lock.seal_with(Vec::new(), LITTLE).unwrap();
        sealing.write_all(content).unwrap();
        sealing.finish().unwrap()
    }

    fn opened(mut sealed: &[u8], opener: &Opener) -> Result<Vec<u8>> {
        let header = Header::read(&mut sealed)?;
        let mut content = Vec::new();
        let read = header.open(sealed, opener)?.read_to_end(&mut content);
        read.map_err(|error| Error::precondition(error.to_string()))?;
        Ok(content)
    }

    fn passphrase(text: &str) -> Opener {
        Opener::Passphrase(text.to_owned())
    }

    #[test]
    fn a_passphrase_opens_what_it_closed() {
        let lock = Lock::Passphrase("correct horse".to_owned());
        let sealed = sealed(&lock, b"content");
        assert!(sealed.starts_with(MARK));
        assert_eq!(
            opened(&sealed, &passphrase("correct horse")).unwrap(),
            b"content"
        );
        let wrong = opened(&sealed, &passphrase("battery staple")).unwrap_err();
        assert!(wrong.message.contains("incorrect passphrase"), "{wrong}");
        let key = Opener::Identities(vec![Identity::generate().unwrap()]);
        assert!(
            opened(&sealed, &key)
                .unwrap_err()
                .hint
                .contains("--identity")
        );
    }

    #[test]
    fn each_recipient_opens_it_and_nobody_else() {
        let keys: Vec<Identity> = (0..3).map(|_| Identity::generate().unwrap()).collect();
        let lock = Lock::Recipients(vec![keys[0].recipient(), keys[1].recipient()]);
        let sealed = sealed(&lock, b"content");
        for key in &keys[..2] {
            let other = Identity::generate().unwrap();
            let opener = Opener::Identities(vec![other, key.clone()]);
            assert_eq!(opened(&sealed, &opener).unwrap(), b"content");
        }
        let refused = opened(&sealed, &Opener::Identities(vec![keys[2].clone()])).unwrap_err();
        assert!(refused.message.contains(&keys[2].recipient().to_string()));
        assert!(
            opened(&sealed, &passphrase("x"))
                .unwrap_err()
                .hint
                .contains("--identity")
        );
    }

    #[test]
    fn no_byte_of_the_header_may_change_or_be_missing() {
        let key = Identity::generate().unwrap();
        let sealed = sealed(&Lock::Recipients(vec![key.recipient()]), b"");
        let opener = Opener::Identities(vec![key]);
        assert_eq!(opened(&sealed, &opener).unwrap(), b"");
        for at in 0..sealed.len() {
            assert!(opened(&sealed[..at], &opener).is_err(), "{at} bytes");
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(opened(&changed, &opener).is_err(), "changed at {at}");
        }
    }

    #[test]
    fn a_passphrase_may_not_ask_for_any_amount_of_memory() {
        let text = sealed(&Lock::Passphrase("p".to_owned()), b"");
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
