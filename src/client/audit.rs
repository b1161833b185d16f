//! Reads the audit log.

use skep_proto::Result;
use skep_proto::v1::{AuditRequest, AuditResponse};
use tonic::Streaming;

use super::Client;

impl Client {
    /// Streams the records of all managers.
    pub async fn audit(&self, audit: AuditRequest) -> Result<Streaming<AuditResponse>> {
        self.call_with_retry(|mut control, _| {
            let audit = audit.clone();
            async move { control.audit(audit).await }
        })
        .await
    }
}
