//! Audit records of connections to containers and nodes, which are written once the node has answered.

use futures_util::StreamExt;
use skep_proto::Result;
use skep_proto::v1::AuditRecord;
use skep_proto::v1::reach::What;
use skep_proto::v1::reach_response::Item;

use super::reach::ContainerResponses;
use crate::audit::AuditLog;

/// A record whose result is not known yet. It is written exactly once, at the latest when dropped.
pub(super) struct PendingAuditRecord {
    log: AuditLog,
    record: Option<AuditRecord>,
    /// A change is done when the node confirms it; a read or a session as soon as it has begun.
    is_change: bool,
}

impl PendingAuditRecord {
    /// Holds the record of a connection for `what`; without one, nothing is written.
    pub fn new(log: AuditLog, record: Option<AuditRecord>, what: Option<&What>) -> Self {
        let is_change = matches!(
            what,
            Some(What::RemoveVolume(_) | What::WriteVolume(_) | What::WriteFiles(_))
        );
        Self {
            log,
            record,
            is_change,
        }
    }

    /// Names the object, once the caller's reference is resolved.
    pub fn set_object(&mut self, object: String) {
        if let Some(record) = &mut self.record {
            record.object = object;
        }
    }

    /// Passes the responses on, and writes the record at the first one that decides the result.
    pub fn record_on_response(
        mut self,
        opened: Result<ContainerResponses>,
    ) -> Result<ContainerResponses> {
        let responses = opened.inspect_err(|error| self.write_record(&error.to_string()))?;
        let followed = responses.inspect(move |response| match response {
            Err(error) => self.write_record(&error.to_string()),
            Ok(response) if self.is_change && !matches!(response.item, Some(Item::End(_))) => {}
            Ok(_) => self.write_record(""),
        });
        Ok(followed.boxed())
    }

    fn write_record(&mut self, refused: &str) {
        if let Some(record) = self.record.take() {
            let refused = refused.to_owned();
            self.log.write(AuditRecord { refused, ..record });
        }
    }
}

impl Drop for PendingAuditRecord {
    fn drop(&mut self) {
        self.write_record(
            "the connection closed before the node responded: the request may have taken effect",
        );
    }
}
