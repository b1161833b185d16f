//! Access to the certificate files of a running node, which wraps (encrypts) the private key if
//! required.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use skep_proto::Result;
use skep_proto::seal::Key;

use super::files::CertificateFiles;

/// Loads and saves the certificate files, and remembers the key that wraps the private key. One
/// per data directory, shared.
#[derive(Debug)]
pub struct CertificateStore {
    data_dir: PathBuf,
    wrap: Mutex<KeyWrapState>,
}

#[derive(Debug, Default)]
struct KeyWrapState {
    /// Wrapping key for the next save; `None` for plaintext.
    wanted: Option<Key>,
    /// Wrapping key of the private key on disk; `None` if that is plaintext or not known.
    on_disk: Option<Key>,
}

impl CertificateStore {
    /// Creates a store for the certificates below `data_dir`.
    pub fn new(data_dir: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            data_dir,
            wrap: Mutex::default(),
        })
    }

    /// Loads the certificate files, if any; one of `wraps` may have wrapped the private key.
    pub fn load(&self, wraps: &[Key]) -> Result<Option<CertificateFiles>> {
        let mut wrap = self.wrap.lock();
        let loaded = CertificateFiles::load_with_wrapping_keys(&self.data_dir, wraps)?;
        let (files, on_disk) = loaded.unzip();
        let on_disk = on_disk.flatten();
        *wrap = KeyWrapState {
            wanted: on_disk.clone(),
            on_disk,
        };
        Ok(files)
    }

    /// Saves the certificate files, with the private key wrapped if required.
    pub fn save(&self, files: &CertificateFiles) -> Result<()> {
        let mut wrap = self.wrap.lock();
        files.save_with_wrapping_key(&self.data_dir, wrap.wanted.as_ref())?;
        wrap.on_disk = wrap.wanted.clone();
        Ok(())
    }

    /// Sets the wrapping key and rewrites the private key on disk with it; `None` means plaintext.
    ///
    /// Returns true if a plaintext key on disk was wrapped; it was exposed and should be replaced.
    pub fn set_wrapping_key(&self, wanted: Option<&Key>) -> Result<bool> {
        let mut wrap = self.wrap.lock();
        let known: Vec<Key> = wrap.on_disk.iter().chain(&wrap.wanted).cloned().collect();
        let Some((files, on_disk)) =
            CertificateFiles::load_with_wrapping_keys(&self.data_dir, &known)?
        else {
            wrap.wanted = wanted.cloned();
            return Ok(false);
        };
        if on_disk.as_ref() != wanted {
            files.save_with_wrapping_key(&self.data_dir, wanted)?;
        }
        wrap.wanted = wanted.cloned();
        wrap.on_disk = wanted.cloned();
        Ok(on_disk.is_none() && wanted.is_some())
    }

    /// Forgets the wrapping keys, after the node has left its swarm. The next private key is saved
    /// as plaintext unless [`Self::set_wrapping_key`] sets a new one.
    pub fn clear_wrapping_keys(&self) {
        *self.wrap.lock() = KeyWrapState::default();
    }
}

#[cfg(test)]
mod tests {
    use super::super::files::{certificate_dir, tests::sample};
    use super::*;

    fn on_disk(dir: &tempfile::TempDir) -> String {
        let path = certificate_dir(dir.path()).join("swarm-node.key");
        std::fs::read_to_string(path).unwrap()
    }

    #[test]
    fn private_key_is_wrapped_and_unwrapped_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let store = CertificateStore::new(dir.path().to_owned());
        let (first, second) = (Key::generate().unwrap(), Key::generate().unwrap());
        // Without a private key on disk, the wrapping key is only remembered.
        assert!(!store.set_wrapping_key(Some(&first)).unwrap());
        store.set_wrapping_key(None).unwrap();
        let files = sample("n1");
        store.save(&files).unwrap();
        assert!(on_disk(&dir).contains("PRIVATE KEY"));

        assert!(store.set_wrapping_key(Some(&first)).unwrap());
        let locked = on_disk(&dir);
        assert!(!locked.contains("PRIVATE KEY"), "{locked}");
        assert!(locked.contains("BEGIN CERTIFICATE"));
        // A renewed private key is wrapped as well.
        let renewed = sample("n2");
        store.save(&renewed).unwrap();
        assert!(!on_disk(&dir).contains("PRIVATE KEY"));
        assert!(!store.set_wrapping_key(Some(&second)).unwrap());

        let again = CertificateStore::new(dir.path().to_owned());
        let error = again.load(std::slice::from_ref(&first)).unwrap_err();
        assert!(error.message.contains("swarm-node.key"), "{error}");
        assert!(error.hint.contains("backup"));
        let both = [first, second];
        assert_eq!(again.load(&both).unwrap(), Some(renewed.clone()));
        again.set_wrapping_key(None).unwrap();
        assert_eq!(CertificateFiles::load(dir.path()).unwrap(), Some(renewed));
    }

    #[test]
    fn a_wrapped_key_that_was_changed_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let store = CertificateStore::new(dir.path().to_owned());
        let key = Key::generate().unwrap();
        store.set_wrapping_key(Some(&key)).unwrap();
        store.save(&sample("n1")).unwrap();
        let path = certificate_dir(dir.path()).join("swarm-node.key");
        let text = on_disk(&dir);
        let at = text.find("KEY-----").unwrap() + 100;
        let other = if text.as_bytes()[at] == b'A' {
            "B"
        } else {
            "A"
        };
        let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
        std::fs::write(path, changed).unwrap();
        assert!(store.load(&[key]).is_err());
    }
}
