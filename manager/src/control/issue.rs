//! Creates contexts: issues a client certificate, and records its rights in the replicated state.

use std::time::Instant;

use skep_core::rights::WriteAction;
use skep_proto::names::NamedEnum;
use skep_proto::transport::RequestOrigin;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    AuditRecord, ContextRole, IssueOperatorRequest, IssueOperatorResponse, RecordContext,
};
use skep_proto::{Code, Result};

use super::service::ControlService;
use crate::audit::new_audit_record;
use crate::identity::authorize::require_cluster;
use crate::identity::{issue_client_certificate, manager_peers, write_request_with_id};

impl ControlService {
    /// Issues a certificate to a user of this host's socket. Its rights are committed first, so that
    /// every manager accepts it, and can refuse it once it is revoked.
    pub async fn issue_client_certificate(
        &self,
        request: &IssueOperatorRequest,
        origin: &RequestOrigin,
        deadline: Instant,
    ) -> Result<IssueOperatorResponse> {
        let world = self.linearizable_read(deadline).await?;
        let (operator, grant) = issue_client_certificate(require_cluster(&world)?, request)?;
        let role = grant.role();
        let verb = Verb::RecordContext(RecordContext { grant: Some(grant) });
        let deed = WriteAction::from_verb(&world, &verb);
        let write = write_request_with_id(0, verb)?;
        if let Err(error) = self.parts.write.write(write, deadline).await {
            // A leader of an older version does not know the verb, and accepts the certificate.
            let is_unknown_verb = error.code() == Code::Invalid && error.field == "verb";
            if !is_unknown_verb || role != ContextRole::Administrator {
                return Err(error);
            }
        }
        self.audit_log().write(AuditRecord {
            detail: role.word().to_owned(),
            ..new_audit_record(origin, deed.action, deed.object, &world, self.node_id())
        });
        Ok(IssueOperatorResponse {
            cert_pem: operator.cert_pem,
            key_pem: operator.key_pem,
            root_pem: operator.root_pem,
            cluster_id: operator.cluster_id,
            managers: manager_peers(&world),
        })
    }
}
