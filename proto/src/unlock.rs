//! Unlock key of managers, in Swarm's format: `SWMKEY-1-` and 32 bytes in base64 without padding
//! (SwarmKit: `manager/encryption`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use crate::seal::{KEY_BYTES, Key};
use crate::{Error, Result};

const PREFIX: &str = "SWMKEY-1-";
const HINT: &str = "run skep swarm unlock-key on an unlocked manager to show it";

/// Key that encrypts the managers' own keys, while autolock is on.
#[derive(Clone, PartialEq, Eq)]
pub struct UnlockKey(Key);

impl UnlockKey {
    /// Creates the key from its bytes, as the swarm stores them.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self> {
        let secret: [u8; KEY_BYTES] = bytes.try_into().map_err(|_| {
            let why = format!("must be {KEY_BYTES} bytes long, got {}", bytes.len());
            Error::invalid("unlock_key", why)
        })?;
        Ok(Self(Key::from_secret(secret)?))
    }

    /// Parses a key that a user typed. The error says what is wrong without quoting the key.
    pub fn parse(text: &str) -> Result<Self> {
        let wrong = |message: String| Error::invalid("unlock key", message).hint(HINT);
        let text = text.trim();
        if text.is_empty() {
            return Err(wrong("is empty".to_owned()));
        }
        let Some(rest) = text.strip_prefix(PREFIX) else {
            let said = match text.split('-').next() {
                Some("SWMTKN") => "is a join token, not an unlock key",
                _ => "is not an unlock key: it must start with SWMKEY-1-",
            };
            return Err(wrong(said.to_owned()));
        };
        let bytes = STANDARD_NO_PAD
            .decode(rest.trim_end_matches('='))
            .map_err(|_| {
                wrong("is malformed: the part after SWMKEY-1- is not valid base64".to_owned())
            })?;
        Self::from_bytes(&bytes).map_err(|_| {
            wrong(format!(
                "has {} bytes instead of {KEY_BYTES}: check that it was copied exactly",
                bytes.len()
            ))
        })
    }

    /// Returns the sealing key.
    pub fn key(&self) -> &Key {
        &self.0
    }
}

impl std::fmt::Display for UnlockKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{PREFIX}{}", STANDARD_NO_PAD.encode(self.0.secret()))
    }
}

impl std::fmt::Debug for UnlockKey {
    /// Omits the secret, so that it stays out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UnlockKey({})", crate::seal::format_key_id(self.0.id()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_round_trips() {
        let key = UnlockKey::from_bytes(&[7; KEY_BYTES]).unwrap();
        let text = key.to_string();
        assert_eq!(text, "SWMKEY-1-BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc");
        assert_eq!(UnlockKey::parse(&format!(" {text}\n")).unwrap(), key);
        assert!(!format!("{key:?}").contains("BwcH"));
    }

    #[test]
    fn malformed_key_error_explains_without_echoing_it() {
        for (text, said) in [
            ("", "is empty"),
            ("hunter2", "must start with SWMKEY-1-"),
            ("SWMTKN-1-a-b", "join token"),
            ("SWMKEY-1-BwcHBw", "4 bytes"),
            ("SWMKEY-1-§§§§", "not valid base64"),
        ] {
            let error = UnlockKey::parse(text).unwrap_err();
            assert_eq!(error.field, "unlock key");
            assert!(error.message.contains(said), "{text}: {error}");
            assert!(text.is_empty() || !error.message.contains(text), "{error}");
        }
    }
}
