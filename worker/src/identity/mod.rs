//! Node identity: joining a swarm, the certificate on disk, and its renewal at runtime.
//!
//! Invariant: the private key is generated on this host and never leaves it, so that no other host
//! can act as this node.

mod cert_store;
pub mod files;
mod join;
mod key_wrap;
mod managers;
mod renew;
mod request;

pub use cert_store::CertificateStore;
pub use files::CertificateFiles;
pub use join::{JoinOutcome, join};
pub use managers::ManagerAddresses;
pub use renew::{LocalIssuer, Renewer};

pub use crate::compat::identity::*;
