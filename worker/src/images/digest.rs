//! SHA-256 content digests: `sha256:` and 64 hexadecimal digits.

use std::fmt;

use ring::digest::{Context, SHA256};

const PREFIX: &str = "sha256:";

/// A validated digest: its hexadecimal digits are safe as a file name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest(String);

impl Digest {
    /// Parses `sha256:…`.
    pub fn parse(text: &str) -> Option<Self> {
        let hex = text.strip_prefix(PREFIX)?;
        let is_digit = |b: u8| matches!(b, b'0'..=b'9' | b'a'..=b'f');
        (hex.len() == 64 && hex.bytes().all(is_digit)).then(|| Self(hex.to_owned()))
    }

    /// Returns the 64 hexadecimal digits without the prefix.
    pub fn hex(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.0)
    }
}

/// Computes a digest incrementally.
pub struct Hasher(Context);

impl Default for Hasher {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Hasher {
    /// Hashes the next bytes.
    pub fn update(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    /// Returns the digest of all bytes hashed.
    pub fn finish(self) -> Digest {
        let sum = self.0.finish();
        Digest(sum.as_ref().iter().map(|b| format!("{b:02x}")).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_allows_only_hex_digits() {
        let hello = "sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
        let mut hasher = Hasher::default();
        hasher.update(b"hel");
        hasher.update(b"lo");
        assert_eq!(hasher.finish().to_string(), hello);
        assert_eq!(Digest::parse(hello).unwrap().to_string(), hello);
        for bad in [
            "",
            "sha256:",
            "sha256:../../etc/passwd",
            &hello[7..],
            &hello.to_uppercase(),
            &format!("{hello}0"),
        ] {
            assert_eq!(Digest::parse(bad), None, "{bad}");
        }
    }
}
