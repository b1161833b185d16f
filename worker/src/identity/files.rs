//! Certificate files in `<data>/certificates/`, with Docker Swarm's file names.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use skep_proto::seal::Key;
use skep_proto::transport::Credentials;
use skep_proto::{Error, Result};

use super::key_wrap;
pub use crate::compat::identity_files::*;
use crate::store::{create_private_dir, ignore_missing};

const DIRECTORY: &str = "certificates";
const ROOT: &str = "swarm-root-ca.crt";
const CERT: &str = "swarm-node.crt";
const KEY: &str = "swarm-node.key";
/// Mode of files with a private key: access for the owner only.
pub const KEY_MODE: u32 = 0o600;
const CERT_MODE: u32 = 0o644;
const DIRECTORY_MODE: u32 = 0o700;

/// A node's certificate, private key and trusted roots, in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// Certificate chain: the node's certificate, then its issuers up to the root.
    pub cert_pem: Vec<u8>,
    /// Private key of the certificate.
    pub key_pem: Vec<u8>,
    /// Trusted root certificates.
    pub root_pem: Vec<u8>,
}

impl std::fmt::Debug for CertificateFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateFiles").finish_non_exhaustive()
    }
}

fn io_error<'a>(what: &'a str, path: &'a Path) -> impl Fn(io::Error) -> Error + 'a {
    move |e| {
        let error = Error::internal(format!("cannot {what} {}: {e}", path.display()));
        match e.kind() {
            io::ErrorKind::StorageFull => error.hint("the disk is full: free some space"),
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                error.hint("the daemon must be able to write to its data directory")
            }
            _ => error,
        }
    }
}

/// Returns the directory of the certificates below `data_dir`.
pub fn certificate_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(DIRECTORY)
}

impl CertificateFiles {
    /// Returns credentials for TLS connections.
    pub fn credentials(&self) -> Result<Credentials> {
        Credentials::from_pem(&self.cert_pem, &self.key_pem, &self.root_pem)
            .map_err(|e| Error::internal(format!("cannot use this node's certificate: {e}")))
    }

    /// Saves all files. After a crash at any moment, either the old or the new certificate is on
    /// disk, with its matching key.
    pub fn save(&self, data_dir: &Path) -> Result<()> {
        self.save_with_wrapping_key(data_dir, None)
    }

    /// Saves all files like [`Self::save`], with the private key encrypted with `wrap`, if given.
    pub(super) fn save_with_wrapping_key(&self, data_dir: &Path, wrap: Option<&Key>) -> Result<()> {
        let directory = certificate_dir(data_dir);
        ensure_directory(&directory)?;
        // Roots first, because additional roots do no harm with the old certificate, and the new
        // one may need them. Key and certificate share one file, so that one rename replaces both.
        replace_atomically(&directory.join(ROOT), &self.root_pem, CERT_MODE)?;
        let key_pem = match wrap {
            Some(wrap) => key_wrap::encrypt_private_key(&self.key_pem, wrap)?,
            None => self.key_pem.clone(),
        };
        let both = [key_pem, self.cert_pem.clone()].concat();
        replace_atomically(&directory.join(KEY), &both, KEY_MODE)?;
        replace_atomically(&directory.join(CERT), &self.cert_pem, CERT_MODE)?;
        sync_directory(&directory)
    }

    /// Loads the files; `None` if this host is not a node of any swarm. If other users have access
    /// to the key, removes their permissions and logs a warning.
    pub fn load(data_dir: &Path) -> Result<Option<Self>> {
        Ok(Self::load_with_wrapping_keys(data_dir, &[])?.map(|(files, _)| files))
    }

    /// Loads the files like [`Self::load`], with a private key that may be encrypted with one of
    /// `wraps`. Also returns that wrapping key.
    pub(super) fn load_with_wrapping_keys(
        data_dir: &Path,
        wraps: &[Key],
    ) -> Result<Option<(Self, Option<Key>)>> {
        let directory = certificate_dir(data_dir);
        let key = directory.join(KEY);
        let both = match fs::read(&key) {
            Ok(both) => both,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(io_error("read", &key)(e)),
        };
        restrict_permissions(&directory, DIRECTORY_MODE)?;
        restrict_permissions(&key, KEY_MODE)?;
        let root = directory.join(ROOT);
        let root_pem = fs::read(&root).map_err(|e| {
            io_error("read", &root)(e).hint(
                "copy swarm-root-ca.crt from another node of this swarm, or leave and join again",
            )
        })?;
        let (key_pem, cert_pem) = split_key_and_certs(&both).ok_or_else(|| {
            let key = key.display();
            let why = format!("{key} does not contain a private key and its certificate");
            Error::internal(why)
                .hint("restore the key file, or move the certificates aside and rejoin the swarm")
        })?;
        let (key_pem, wrap) = key_wrap::decrypt_private_key(key_pem, wraps, &key)?;
        let files = Self {
            cert_pem,
            key_pem,
            root_pem,
        };
        // Reports unusable files here rather than at the first connection.
        files.credentials().map_err(|e| {
            Error::internal(format!("{}: {}", directory.display(), e.message))
                .hint("restore the certificates, or move them aside and rejoin the swarm")
        })?;
        Ok(Some((files, wrap)))
    }

    /// Deletes the files, after the host has left its swarm.
    pub fn remove(data_dir: &Path) -> Result<()> {
        let directory = certificate_dir(data_dir);
        ignore_missing(fs::remove_dir_all(&directory)).map_err(io_error("remove", &directory))
    }
}

/// Splits the key file into the private key and the certificates that follow it.
fn split_key_and_certs(both: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let text = std::str::from_utf8(both).ok()?;
    let at = text.find("-----BEGIN CERTIFICATE-----")?;
    let (key, cert) = text.split_at(at);
    (key.contains("PRIVATE KEY-----") || key.contains(key_wrap::BEGIN))
        .then(|| (key.as_bytes().to_vec(), cert.as_bytes().to_vec()))
}

fn ensure_directory(directory: &Path) -> Result<()> {
    create_private_dir(directory).map_err(io_error("create", directory))?;
    if let Some(parent) = directory.parent() {
        sync_directory(parent)?;
    }
    restrict_permissions(directory, DIRECTORY_MODE)
}

/// Syncs `directory`, so that renames and new files in it survive a power failure.
fn sync_directory(directory: &Path) -> Result<()> {
    File::open(directory)
        .and_then(|d| d.sync_all())
        .map_err(io_error("sync", directory))
}

/// Removes every permission of the file that `mode` does not grant.
fn restrict_permissions(path: &Path, mode: u32) -> Result<()> {
    let metadata = fs::metadata(path).map_err(io_error("examine", path))?;
    let now = metadata.permissions().mode() & 0o7777;
    if now & !mode == 0 {
        return Ok(());
    }
    tracing::warn!(
        path = %path.display(),
        mode = format!("{now:o}"),
        "tightened the permissions of a key file or directory that other users could access"
    );
    fs::set_permissions(path, Permissions::from_mode(now & mode))
        .map_err(io_error("set permissions on", path))
}

/// Replaces a file atomically: it has all of the old or all of the new content, even after a power
/// failure.
pub fn replace_atomically(path: &Path, content: &[u8], mode: u32) -> Result<()> {
    let temporary = path.with_extension("new");
    let write = || -> io::Result<()> {
        ignore_missing(fs::remove_file(&temporary))?;
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    write().map_err(|e| {
        let _ = fs::remove_file(&temporary);
        io_error("write", path)(e)
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    pub(crate) fn sample(node: &str) -> CertificateFiles {
        let mut root = CertificateParams::default();
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root_key = KeyPair::generate().unwrap();
        let root_pem = root.self_signed(&root_key).unwrap().pem();
        let issuer = Issuer::new(root, root_key);
        let mut leaf = CertificateParams::new(vec!["swarm-manager".to_owned()]).unwrap();
        for (kind, text) in [
            (DnType::CommonName, node),
            (DnType::OrganizationalUnitName, "swarm-manager"),
            (DnType::OrganizationName, "c1"),
        ] {
            leaf.distinguished_name.push(kind, text);
        }
        let key = KeyPair::generate().unwrap();
        CertificateFiles {
            cert_pem: leaf.signed_by(&key, &issuer).unwrap().pem().into(),
            key_pem: key.serialize_pem().into(),
            root_pem: root_pem.into(),
        }
    }

    #[test]
    fn identity_round_trips_and_key_is_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        assert!(CertificateFiles::load(dir.path()).unwrap().is_none());
        let (old, new) = (sample("n1"), sample("n2"));
        old.save(dir.path()).unwrap();
        new.save(dir.path()).unwrap();
        let read = CertificateFiles::load(dir.path()).unwrap().unwrap();
        assert_eq!(read, new);
        let mode = |p: PathBuf| fs::metadata(p).unwrap().permissions().mode() & 0o777;
        let certificates = certificate_dir(dir.path());
        assert_eq!(mode(certificates.join(KEY)), KEY_MODE);
        assert_eq!(mode(certificates.clone()), DIRECTORY_MODE);
        CertificateFiles::remove(dir.path()).unwrap();
        assert!(CertificateFiles::load(dir.path()).unwrap().is_none());
    }

    #[test]
    fn loose_key_permissions_are_fixed() {
        let dir = tempfile::tempdir().unwrap();
        sample("n1").save(dir.path()).unwrap();
        let key = certificate_dir(dir.path()).join(KEY);
        fs::set_permissions(&key, Permissions::from_mode(0o644)).unwrap();
        CertificateFiles::load(dir.path()).unwrap();
        assert_eq!(
            fs::metadata(&key).unwrap().permissions().mode() & 0o777,
            KEY_MODE
        );
    }

    #[test]
    fn damaged_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let files = sample("n1");
        files.save(dir.path()).unwrap();
        let certificates = certificate_dir(dir.path());
        fs::write(certificates.join(KEY), b"rubbish").unwrap();
        let error = CertificateFiles::load(dir.path()).unwrap_err();
        assert!(error.message.contains(KEY), "{error}");
        files.save(dir.path()).unwrap();
        fs::write(certificates.join(ROOT), b"").unwrap();
        let error = CertificateFiles::load(dir.path()).unwrap_err();
        assert!(error.message.contains("root certificate"), "{error}");
        fs::remove_file(certificates.join(ROOT)).unwrap();
        let error = CertificateFiles::load(dir.path()).unwrap_err();
        assert!(error.message.contains(ROOT), "{error}");
    }
}
