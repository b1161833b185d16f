//! Mutual TLS for Docker's API over TCP: only clients with a certificate of the operator's own CA,
//! or with a context of the swarm, are accepted.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use skep_proto::{Error, Result};

use super::client_verifier::{ClientVerifier, SwarmRootCaProvider};

/// Address and certificate files of the listener for Docker's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DockerTcpConfig {
    /// Listen address.
    pub addr: SocketAddr,
    /// CA that signs the clients' certificates, PEM.
    pub ca: PathBuf,
    /// This host's certificate, PEM.
    pub cert: PathBuf,
    /// Private key of this host's certificate, PEM.
    pub key: PathBuf,
}

impl DockerTcpConfig {
    /// Validates the four settings, which are required together. Clients need certificates, because
    /// access to this API gives root rights on this host.
    pub fn new(
        addr: Option<String>,
        [ca, cert, key]: [Option<PathBuf>; 3],
    ) -> Result<Option<Self>> {
        match (addr, ca, cert, key) {
            (None, None, None, None) => Ok(None),
            (Some(addr), Some(ca), Some(cert), Some(key)) => {
                let addr = addr.strip_prefix("tcp://").unwrap_or(&addr);
                let addr = addr.parse().map_err(|_| {
                    Error::invalid("docker-tcp", format!("expected IP:PORT, got {addr}"))
                        .hint("for example --docker-tcp 0.0.0.0:2376")
                })?;
                Ok(Some(Self {
                    addr,
                    ca,
                    cert,
                    key,
                }))
            }
            (addr, ..) => {
                let message = match addr {
                    Some(_) => "serving over TCP requires TLS with client certificates",
                    None => "the TLS options apply only to the Docker API over TCP",
                };
                Err(Error::invalid("docker-tcp", message).hint(
                    "--docker-tcp IP:PORT, --tlscacert, --tlscert and --tlskey must be used \
                         together",
                ))
            }
        }
    }

    /// Builds the TLS configuration from the current files. Contexts of the swarm with these `roots`
    /// are accepted, too.
    pub fn server_config(&self, roots: SwarmRootCaProvider) -> Result<Arc<ServerConfig>> {
        let unusable = |setting: &str, path: &Path, why: &dyn std::fmt::Display| {
            Error::invalid(setting, format!("{}: {why}", path.display()))
                .hint("the file must be in PEM format, as written by openssl")
        };
        let certificates = |setting: &str, path: &Path| {
            let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
            let read: Vec<_> = read.map_err(|e| unusable(setting, path, &e))?;
            if read.is_empty() {
                Err(unusable(setting, path, &"no certificate found in the file"))
            } else {
                Ok(read)
            }
        };
        let mut trusted = RootCertStore::empty();
        for root in certificates("tlscacert", &self.ca)? {
            let added = trusted.add(root);
            added.map_err(|e| unusable("tlscacert", &self.ca, &e))?;
        }
        let chain = certificates("tlscert", &self.cert)?;
        let key = PrivateKeyDer::from_pem_file(&self.key);
        let key = key.map_err(|e| unusable("tlskey", &self.key, &e))?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let clients = WebPkiClientVerifier::builder_with_provider(trusted.into(), provider.clone());
        let clients = clients
            .build()
            .map_err(|e| unusable("tlscacert", &self.ca, &e))?;
        let clients = Arc::new(ClientVerifier::new(clients, provider.clone(), roots));
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| Error::internal(format!("cannot set up TLS: {e}")))?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain, key)
            .map_err(|e| unusable("tlskey", &self.key, &e))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tcp_requires_certificates() {
        let path = |name: &str| Some(PathBuf::from(name));
        let all = [path("ca"), path("cert"), path("key")];
        assert_eq!(DockerTcpConfig::new(None, [None, None, None]), Ok(None));
        let tcp = DockerTcpConfig::new(Some("tcp://0.0.0.0:2376".into()), all.clone());
        assert_eq!(tcp.unwrap().unwrap().addr.port(), 2376);
        for (addr, files) in [
            (Some("0.0.0.0:2376"), [None, None, None]),
            (Some("0.0.0.0:2376"), [None, path("cert"), path("key")]),
            (None, all.clone()),
            (Some("example:http"), all),
        ] {
            let error = DockerTcpConfig::new(addr.map(Into::into), files).unwrap_err();
            assert_eq!(error.field, "docker-tcp", "{addr:?}");
        }
    }

    #[test]
    fn invalid_certificate_file_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ca.pem");
        std::fs::write(&file, "hello").unwrap();
        let tcp = DockerTcpConfig {
            addr: ([127, 0, 0, 1], 0).into(),
            ca: file.clone(),
            cert: file.clone(),
            key: file,
        };
        let error = tcp.server_config(Arc::new(|| None)).unwrap_err();
        assert_eq!(error.field, "tlscacert");
        assert!(error.message.contains("ca.pem"), "{error}");
    }
}
