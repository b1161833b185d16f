//! This host's WireGuard keys: stored on its own disk alone, readable by their owner only.
//!
//! A pair is as old as the node's certificate. When that is renewed, because of its age or because
//! the root of the swarm was rotated, a new pair is generated and announced to the other hosts. It
//! is used once they had time to accept it, so that no host is cut off.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skep_proto::transport::Credentials;
use skep_proto::v1::Encryption;

use crate::identity::files::{KEY_MODE, replace_atomically};
use crate::network::kernel::run_program;
use crate::network::plan::nftables::short_digest;

/// File with WireGuard keys in the worker's folder.
const FILE: &str = "wireguard.key";
/// Delay from managers' announcement of a new key to its first use, for hosts to accept it.
const OVERLAP: Duration = Duration::from_secs(15);

/// Private or public key of WireGuard.
pub type Key = [u8; 32];

/// WireGuard key pair, with a digest of the certificate that it belongs to.
#[derive(Clone, PartialEq, Eq)]
struct WgKeyPair {
    private: Key,
    public: Key,
    certificate: String,
}

/// WireGuard keys of one host.
pub struct Keys {
    path: PathBuf,
    credentials: Credentials,
    /// Key pair in use, then its successor, if there is one.
    pairs: Vec<WgKeyPair>,
    /// Time at which managers were first seen to announce the successor.
    announced_at: Option<Instant>,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Keys").field(&self.path).finish()
    }
}

impl Keys {
    /// Reads the WireGuard keys in a worker's folder, if there are any. Unreadable ones are
    /// replaced.
    pub fn open(folder: &Path, credentials: Credentials) -> Self {
        let path = folder.join(FILE);
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let pairs = text.lines().map_while(WgKeyPair::parse).collect();
        Self {
            path,
            credentials,
            pairs,
            announced_at: None,
        }
    }

    /// Returns the WireGuard public keys, for other hosts.
    pub fn public_keys(&self) -> Encryption {
        let mut public = self.pairs.iter().map(|pair| pair.public.to_vec());
        Encryption {
            key: public.next().unwrap_or_default(),
            next_key: public.next().unwrap_or_default(),
            error: String::new(),
        }
    }

    /// Returns the public key in use, and the `wg` configuration that makes a device use the pair.
    pub fn interface_config(&self) -> Option<(Key, String)> {
        let pair = self.pairs.first()?;
        let private = STANDARD.encode(pair.private);
        let section = format!("[Interface]\nPrivateKey = {private}\n");
        Some((pair.public, section))
    }

    /// Generates a new key pair, or switches to it, when that is due. `announced`: what managers
    /// announce about this host.
    pub async fn renew(
        &mut self,
        announced: Option<&Encryption>,
        now: Instant,
    ) -> Result<(), String> {
        let certificate = short_digest(&String::from_utf8_lossy(&self.credentials.cert_pem()));
        match self.pairs.as_slice() {
            [] => self.save_pairs(vec![WgKeyPair::generate(certificate).await?]),
            [used] if used.certificate != certificate => {
                let next = WgKeyPair::generate(certificate).await?;
                self.save_pairs(vec![used.clone(), next])
            }
            [_, next, ..] if announced.is_some_and(|keys| keys.next_key == next.public) => {
                let since = *self.announced_at.get_or_insert(now);
                if now.duration_since(since) < OVERLAP {
                    return Ok(());
                }
                tracing::info!("rotated this host's WireGuard key");
                self.save_pairs(vec![next.clone()])
            }
            _ => {
                self.announced_at = None;
                Ok(())
            }
        }
    }

    fn save_pairs(&mut self, pairs: Vec<WgKeyPair>) -> Result<(), String> {
        let text: String = pairs.iter().map(WgKeyPair::to_line).collect();
        replace_atomically(&self.path, text.as_bytes(), KEY_MODE)
            .map_err(|error| error.to_string())?;
        self.pairs = pairs;
        self.announced_at = None;
        Ok(())
    }
}

/// Deletes the WireGuard keys from a worker's folder, because the host has left its swarm.
pub fn delete_keys(folder: &Path) {
    let _ = std::fs::remove_file(folder.join(FILE));
}

impl WgKeyPair {
    async fn generate(certificate: String) -> Result<Self, String> {
        let private = run_program("wg", &["genkey"], "").await?;
        let public = run_program("wg", &["pubkey"], &private).await?;
        let line = format!("{} {} {certificate}", private.trim(), public.trim());
        Self::parse(&line).ok_or_else(|| "`wg` did not generate a valid WireGuard key".to_owned())
    }

    fn to_line(&self) -> String {
        let (private, public) = (STANDARD.encode(self.private), STANDARD.encode(self.public));
        format!("{private} {public} {}\n", self.certificate)
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let mut key = || Key::try_from(STANDARD.decode(words.next()?).ok()?).ok();
        Some(Self {
            private: key()?,
            public: key()?,
            certificate: words.next()?.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::identity::files::tests::sample;

    fn pair(byte: u8, certificate: &str) -> WgKeyPair {
        WgKeyPair {
            private: [byte; 32],
            public: [byte + 1; 32],
            certificate: certificate.into(),
        }
    }

    #[tokio::test]
    async fn next_key_is_used_after_the_propagation_delay() {
        let dir = tempfile::tempdir().unwrap();
        let credentials = sample("n1").credentials().unwrap();
        let mut keys = Keys::open(dir.path(), credentials.clone());
        assert_eq!(keys.public_keys(), Encryption::default());
        keys.save_pairs(vec![pair(1, "old"), pair(3, "new")])
            .unwrap();
        let told = keys.public_keys();
        assert_eq!((told.key[0], told.next_key[0]), (2, 4));

        let start = Instant::now();
        keys.renew(None, start).await.unwrap();
        keys.renew(None, start + OVERLAP).await.unwrap();
        assert_eq!(keys.public_keys(), told, "nobody was told");
        let heard = start + OVERLAP * 2;
        keys.renew(Some(&told), heard).await.unwrap();
        let soon = heard + OVERLAP / 2;
        keys.renew(Some(&told), soon).await.unwrap();
        assert_eq!(keys.public_keys(), told, "not all may have it");
        keys.renew(Some(&told), heard + OVERLAP).await.unwrap();
        let now = keys.public_keys();
        assert_eq!((now.key[0], now.next_key.len()), (4, 0));

        let again = Keys::open(dir.path(), credentials);
        assert_eq!(again.public_keys(), now);
        assert!(!format!("{again:?}").contains(&STANDARD.encode([3; 32])));
        let file = dir.path().join(FILE);
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        delete_keys(dir.path());
        assert!(!file.exists());
    }
}
