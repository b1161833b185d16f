//! X25519 keys: backups are encrypted for public keys, and private keys open them.

use std::fmt;
use std::str::FromStr;

use skep_proto::{Error, Result, bech32, seal};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

const KEY_BYTES: usize = 32;
const PUBLIC: &str = "age";
const PRIVATE: &str = "age-secret-key-";

/// Public key of somebody who may open a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recipient([u8; KEY_BYTES]);

impl Recipient {
    #[allow(
        deprecated,
        reason = "swarms store X25519 recipients, which every version can read"
    )]
    pub(super) fn to_age(self) -> Result<age::x25519::Recipient> {
        // A point of low order yields the same shared secret with every key, and `age` panics on it.
        if x25519([1; KEY_BYTES], self.0) == [0; KEY_BYTES] {
            let message = format!("{self} is a weak key that cannot protect a backup");
            return Err(Error::invalid("recipient", message));
        }
        self.to_string().parse().map_err(Error::internal)
    }
}

impl FromStr for Recipient {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let bytes = bech32::decode(PUBLIC, text.trim()).and_then(|b| b.try_into().ok());
        bytes.map(Self).ok_or_else(|| {
            let what = if text.to_ascii_lowercase().starts_with(PRIVATE) {
                "expected a public key, got a private key; keep the private key secret"
            } else {
                "invalid age public key: must start with age1 and be 62 characters long"
            };
            Error::invalid("recipient", what)
                .hint("generate a key with skep swarm backup keygen or age-keygen")
        })
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&bech32::encode(PUBLIC, &self.0))
    }
}

/// Private key, which opens backups for its public key.
#[derive(Clone)]
pub struct Identity([u8; KEY_BYTES]);

impl Identity {
    /// Generates a random private key.
    pub fn generate() -> Result<Self> {
        Ok(Self(seal::random_bytes()?))
    }

    /// Parses a key file of `age-keygen`: one private key a line, and comments.
    pub fn parse_key_file(text: &str) -> Result<Vec<Self>> {
        let lines = text.lines().map(str::trim);
        let keys = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let keys: Vec<Self> = keys
            .map(|line| bech32::decode(PRIVATE, line).and_then(|b| b.try_into().ok()))
            .map(|key| key.map(Self))
            .collect::<Option<_>>()
            .ok_or_else(|| {
                Error::invalid(
                    "identity",
                    "the key file has an invalid line: private keys start with AGE-SECRET-KEY-1",
                )
                .hint(
                    "for other key types, decrypt the backup first: age --decrypt -i KEY FILE \
                     | skep swarm restore -",
                )
            })?;
        if keys.is_empty() {
            return Err(Error::invalid(
                "identity",
                "no private key found in the file",
            ));
        }
        Ok(keys)
    }

    /// Returns the public key.
    pub fn recipient(&self) -> Recipient {
        Recipient(x25519(self.0, X25519_BASEPOINT_BYTES))
    }

    pub(super) fn to_age(&self) -> Result<age::x25519::Identity> {
        self.to_secret_string().parse().map_err(Error::internal)
    }

    /// Returns the private key as text, to keep in a file.
    pub fn to_secret_string(&self) -> String {
        bech32::encode(PRIVATE, &self.0).to_uppercase()
    }
}

impl fmt::Debug for Identity {
    /// Prints the public key only, so that the secret stays out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.recipient())
    }
}

/// Encryption of a new backup: by passphrase or for public keys.
#[derive(Clone)]
pub enum EncryptionKey {
    /// Passphrase that opens the backup.
    Passphrase(String),
    /// Public keys; each of their owners can open it.
    Recipients(Vec<Recipient>),
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passphrase(_) => f.write_str("Passphrase"),
            Self::Recipients(keys) => f.debug_tuple("Recipients").field(keys).finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_round_trips_as_text() {
        let key = Identity::generate().unwrap();
        let file = format!("# created: today\n\n{}\n", key.to_secret_string());
        let read = Identity::parse_key_file(&file).unwrap();
        assert_eq!(read[0].recipient(), key.recipient());
        let public = key.recipient().to_string();
        assert_eq!((public.len(), &public[..4]), (62, "age1"));
        assert_eq!(public.parse::<Recipient>().unwrap(), key.recipient());
        assert!(!format!("{key:?}").contains(&key.to_secret_string()));
    }

    #[test]
    fn a_key_of_low_order_is_refused() {
        let lock = EncryptionKey::Recipients(vec![Recipient([0; KEY_BYTES])]);
        let error = lock.encrypt_to(Vec::new()).err().unwrap();
        assert!(error.message.contains("weak key"), "{error}");
    }

    #[test]
    fn keys_are_compatible_with_age() {
        // Key pair from age's specification.
        let private = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
        let public = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
        let key = &Identity::parse_key_file(private).unwrap()[0];
        assert_eq!(key.to_secret_string(), private);
        assert_eq!(key.recipient().to_string(), public);
    }

    #[test]
    fn invalid_key_text_is_rejected() {
        let private = Identity::generate().unwrap().to_secret_string();
        let error = private.parse::<Recipient>().unwrap_err();
        assert!(error.message.contains("private key"), "{error}");
        assert!(error.message.len() < 100, "and is not repeated");
        assert!("age1x".parse::<Recipient>().is_err());
        for text in ["", "# nothing", "ssh-ed25519 AAAA", "AGE-SECRET-KEY-1X"] {
            assert!(Identity::parse_key_file(text).is_err(), "{text}");
        }
    }
}
