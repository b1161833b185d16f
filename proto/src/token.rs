//! Join tokens in Swarm's format: `SWMTKN-1-<digest>-<secret>`. With the digest, a joining node
//! verifies the swarm's root certificate before it trusts anything. With the secret, the managers
//! authenticate the node and determine its role.

use ring::digest::{SHA256, digest};

use crate::v1::RootCa;
use crate::{Error, Result, base36};

const PREFIX: &str = "SWMTKN";
const VERSION: &str = "1";
const DIGEST_LEN: usize = 50;
const SECRET_LEN: usize = 25;
const HINT: &str =
    "on a manager, skep swarm join-token worker (or manager) prints the full command";

/// Length of a token's secret, in random bytes.
pub const SECRET_BYTES: usize = 16;

/// Returns the digest of a root certificate for join tokens, computed over its PEM, byte for byte
/// as the cluster stores it.
pub fn root_digest(root_pem: &[u8]) -> String {
    base36::encode(digest(&SHA256, root_pem).as_ref(), DIGEST_LEN)
}

impl RootCa {
    /// Returns all trusted roots as PEM: one, or two during a root rotation.
    pub fn trusted_pem(&self) -> Vec<u8> {
        [self.cert_pem.as_slice(), self.previous_pem.as_slice()].concat()
    }

    /// Returns the value of `Node.cert_trust` for a node that trusts exactly these roots.
    pub fn trust_digest(&self) -> String {
        root_digest(&self.trusted_pem())
    }
}

/// Well-formed join token. Only the swarm that issued it can tell whether it is *valid*.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    digest: String,
    secret: String,
}

impl JoinToken {
    /// Creates a token for the swarm whose root has this [`root_digest`]. The secret must come from
    /// the operating system's random generator.
    pub fn new(root_digest: &str, secret: [u8; SECRET_BYTES]) -> Self {
        Self {
            digest: root_digest.to_owned(),
            secret: base36::encode(&secret, SECRET_LEN),
        }
    }

    /// Parses a token that a person typed; the error says what is wrong with it.
    pub fn parse(text: &str) -> Result<Self> {
        let text = text.trim();
        let wrong = |message: String| Err(Error::invalid("token", message).hint(HINT));
        if text.is_empty() {
            return wrong("is empty".to_owned());
        }
        let parts: Vec<&str> = text.split('-').collect();
        let (version, digest, secret) = match parts.as_slice() {
            [PREFIX, version, digest, secret] => (*version, *digest, *secret),
            [PREFIX, "2", ..] => {
                return wrong("is a Swarm FIPS token (SWMTKN-2), which is not supported".into());
            }
            [PREFIX, rest @ ..] => {
                return wrong(format!(
                    "has {} parts after SWMTKN; expected 3, as in SWMTKN-1-<digest>-<secret>",
                    rest.len()
                ));
            }
            _ => return wrong("is not a join token: it must start with SWMTKN-1-".to_owned()),
        };
        if version != VERSION {
            return wrong("has an unknown version: only SWMTKN-1 is supported".to_owned());
        }
        for (what, part, len) in [
            ("digest", digest, DIGEST_LEN),
            ("secret", secret, SECRET_LEN),
        ] {
            if part.len() != len {
                return wrong(format!(
                    "has a {what} of {} characters instead of {len}: check that it was copied \
                     exactly",
                    part.len()
                ));
            }
            if !base36::is_base36(part) {
                return wrong(format!(
                    "has a {what} with characters other than 0-9 and a-z"
                ));
            }
        }
        Ok(Self {
            digest: digest.to_owned(),
            secret: secret.to_owned(),
        })
    }

    /// Returns the [`root_digest`] of its swarm.
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// Whether this is the token `stored`, compared in constant time.
    pub fn matches(&self, stored: &str) -> bool {
        constant_time_eq(self.to_string().as_bytes(), stored.as_bytes())
    }
}

impl std::fmt::Display for JoinToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{PREFIX}-{VERSION}-{}-{}", self.digest, self.secret)
    }
}

impl std::fmt::Debug for JoinToken {
    /// Omits the secret, so that it stays out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{PREFIX}-{VERSION}-{}-…", self.digest)
    }
}

fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    let differing = a
        .iter()
        .zip(b)
        .fold(0u8, |seen, (a, b)| std::hint::black_box(seen | (a ^ b)));
    a.len() == b.len() && differing == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken::new(&root_digest(b"root"), [7; SECRET_BYTES])
    }

    #[test]
    fn token_round_trips_and_matches_only_itself() {
        let text = token().to_string();
        let read = JoinToken::parse(&format!(" {text}\n")).unwrap();
        assert_eq!(read, token());
        assert!(read.matches(&text));
        assert!(!read.matches(""));
        let other = JoinToken::new(&root_digest(b"root"), [8; SECRET_BYTES]);
        assert!(!read.matches(&other.to_string()));
    }

    #[test]
    fn malformed_token_has_a_clear_error() {
        let good = token().to_string();
        let cut = good.get(..good.len() - 1).unwrap();
        let upper = good.to_uppercase();
        for (text, said) in [
            ("", "is empty"),
            ("hello", "must start with SWMTKN-1-"),
            ("SWMTKN-1-abc", "2 parts"),
            ("SWMTKN-2-1-a-b", "FIPS"),
            ("SWMTKN-3-a-b", "unknown version"),
            ("SWMTKN-1-a-b", "digest of 1 characters"),
            (cut, "secret of 24 characters"),
            (upper.as_str(), "0-9 and a-z"),
        ] {
            let error = JoinToken::parse(text).unwrap_err();
            assert_eq!(error.field, "token");
            assert!(error.message.contains(said), "{text}: {error}");
            assert!(!error.hint.is_empty());
        }
    }

    #[test]
    fn logged_token_omits_the_secret() {
        let secret = token().secret;
        assert!(!format!("{:?}", token()).contains(&secret));
    }
}
