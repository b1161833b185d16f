//! Renewal of this node's certificate: its manager helps if nobody else can, and a refusal tells that
//! the node was removed.

use std::sync::Arc;

use parking_lot::Mutex;
use skep_manager::identity::is_node_removed_error;
use skep_manager::manager::Manager;
use skep_proto::Error;
use skep_proto::transport::Credentials;
use skep_worker::identity::{LocalIssuer, Renewer};
use tokio::sync::watch;

use super::clock;

/// Warns if the certificate has expired, and says why there is no new one yet.
pub(super) fn certificate_expiry_warning(
    credentials: &Credentials,
    renewer: &Renewer,
) -> Option<String> {
    let last_error = renewer.watch_error();
    let last_error = last_error.borrow();
    let error = last_error.as_ref()?;
    clock::is_certificate_expired(credentials).then(|| {
        format!("this node's certificate has expired and has not been renewed yet: {error}")
    })
}

/// Waits until a renewal is refused because this node was removed. Returns the refusal's message.
pub(super) async fn wait_for_node_removal(
    last_error: &mut watch::Receiver<Option<Error>>,
    node_id: &str,
) -> String {
    let refused = last_error.wait_for(|error| {
        error
            .as_ref()
            .is_some_and(|e| is_node_removed_error(e, node_id))
    });
    let why = refused
        .await
        .map(|error| error.as_ref().map(|e| e.message.clone()));
    match why {
        Ok(why) => why.unwrap_or_default(),
        Err(_) => std::future::pending().await,
    }
}

/// Returns the function with which this host's manager, if there is one, renews its own certificate.
pub(super) fn local_certificate_issuer(manager: &Arc<Mutex<Option<Arc<Manager>>>>) -> LocalIssuer {
    let manager = manager.clone();
    Arc::new(move |csr_pem, asked_for| {
        let manager = manager.lock();
        manager.as_ref()?.self_issue_certificate(csr_pem, asked_for)
    })
}
