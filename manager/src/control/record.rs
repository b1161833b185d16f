//! Records of calls in the audit log. The manager that receives a call records it, not the leader
//! that it is forwarded to.

use skep_core::resolve;
use skep_core::rights::{AuditedRead, WriteAction, classify_container_access};
use skep_core::state::World;
use skep_proto::companions;
use skep_proto::transport::RequestOrigin;
use skep_proto::v1::{AuditRecord, Object, Reach, WriteResponse, object};
use skep_proto::{Code, Error, Result};

use super::call::AuthorizedCall;
use super::pending_audit::PendingAuditRecord;
use super::service::ControlService;
use crate::audit::new_audit_record;

impl ControlService {
    /// Records a write that was made or refused. One that is going to be retried is left out.
    pub(super) fn audit_write(
        &self,
        call: &AuthorizedCall,
        deed: WriteAction,
        answer: Result<&WriteResponse, &Error>,
    ) {
        let refused = match answer {
            Ok(_) => String::new(),
            Err(error) => match error.code() {
                Code::Permission | Code::Timeout => error.to_string(),
                Code::Precondition | Code::Exists | Code::Unsupported => error.message.clone(),
                // Its message may quote arguments or variables.
                Code::Invalid => "the request is invalid".to_owned(),
                _ => return,
            },
        };
        if call.from_manager {
            return;
        }
        let object = match (deed.object.as_str(), answer) {
            // The service's name was invented for this request.
            ("", Ok(done)) => created_service_name(done),
            // The caller means the node of this manager.
            ("self", _) if deed.action.starts_with("node ") => self.hostname(),
            _ => deed.object,
        };
        let record = AuditRecord {
            refused,
            ..self.build_audit_record(&call.origin, deed.action, object)
        };
        match answer.map_err(Error::code) {
            Ok(_) | Err(Code::Permission | Code::Timeout) => self.audit_log().write(record),
            // Programs repeat these until they succeed.
            Err(_) => self.audit_log().record_read(record),
        }
    }

    /// Records a connection to a container or a node that the caller's role does not allow.
    pub(super) fn audit_denied_connection(
        &self,
        call: &AuthorizedCall,
        reach: &Reach,
        error: &Error,
    ) {
        if !call.from_manager {
            self.audit_log().write(AuditRecord {
                refused: error.message.clone(),
                ..self.connection_audit_record(call, reach)
            });
        }
    }

    /// Prepares the record of a connection, unless it shows only what the lists of tasks show, too.
    pub(super) fn begin_connection_audit(
        &self,
        call: &AuthorizedCall,
        reach: &Reach,
    ) -> PendingAuditRecord {
        let (_, action, _) = classify_container_access(reach.what.as_ref());
        let is_listing = matches!(action, "top" | "stats" | "image ports" | "volume ls");
        let record =
            (!is_listing && !call.from_manager).then(|| self.connection_audit_record(call, reach));
        PendingAuditRecord::new(self.audit_log().clone(), record, reach.what.as_ref())
    }

    /// Creates the record of a connection. Its object is a task, a volume, or else a node.
    fn connection_audit_record(&self, call: &AuthorizedCall, reach: &Reach) -> AuditRecord {
        let world = self.world();
        let (_, action, detail) = classify_container_access(reach.what.as_ref());
        let (object, detail) = match (reach.node.as_str(), detail.to_owned()) {
            ("", detail) => (task_display_name(&world, &reach.reference), detail),
            (node, volume) if volume.is_empty() => (node_name(&world, node), volume),
            (node, volume) => (volume, node_name(&world, node)),
        };
        AuditRecord {
            detail,
            ..self.build_audit_record(&call.origin, action, object)
        }
    }

    /// Records a call that programs may repeat, such as a read of secrets or keys, with the error that
    /// refused it.
    pub(super) fn audit_call_outcome(
        &self,
        call: &AuthorizedCall,
        object: &str,
        refused: Option<&Error>,
    ) {
        if !call.from_manager {
            self.audit_log().record_read(AuditRecord {
                refused: refused.map(|e| e.message.clone()).unwrap_or_default(),
                ..self.build_audit_record(&call.origin, call.action, object.to_owned())
            });
        }
    }

    /// Refuses an object whose content the caller may not read. Reads that tell something about
    /// secrets are recorded, but not those that the daemon makes for itself.
    pub(super) fn check_read_access(&self, call: &AuthorizedCall, object: &Object) -> Result<()> {
        let allowed = call.rights.check_read(object);
        let Some(reading) = AuditedRead::from_object(object) else {
            return allowed;
        };
        if let Err(error) = allowed {
            let (action, object) = (reading.action, &reading.object);
            return Err(self.audit_denied_call(&call.origin, action, object, error));
        }
        if !call.from_manager && !call.origin.is_daemon() {
            self.audit_log().record_read(AuditRecord {
                detail: reading.detail,
                ..self.build_audit_record(&call.origin, reading.action, reading.object)
            });
        }
        Ok(())
    }

    /// Records a refused call, and returns its error.
    pub(super) fn audit_denied_call(
        &self,
        origin: &RequestOrigin,
        action: &str,
        object: &str,
        error: Error,
    ) -> Error {
        if error.code() == Code::Permission {
            let record = AuditRecord {
                refused: error.to_string(),
                ..self.build_audit_record(origin, action, object.to_owned())
            };
            self.audit_log().record_read(record);
        }
        error
    }

    fn hostname(&self) -> String {
        let world = self.world();
        let node = world.node(self.node_id());
        node.map_or_else(String::new, |node| node.hostname().to_owned())
    }

    fn build_audit_record(
        &self,
        origin: &RequestOrigin,
        action: &str,
        object: String,
    ) -> AuditRecord {
        new_audit_record(origin, action, object, &self.world(), self.node_id())
    }
}

/// Returns the name of the task that `reference` means, with its container's; else `reference`.
fn task_display_name(world: &World, reference: &str) -> String {
    let (task, container) = companions::split_container_reference(reference);
    match resolve::task(world, task) {
        Ok(task) => companions::format_container_reference(&task.short_name(), container),
        Err(_) => reference.to_owned(),
    }
}

fn node_name(world: &World, reference: &str) -> String {
    let node = resolve::node(world, reference);
    node.map_or(reference, |node| resolve::node_name(node))
        .to_owned()
}

fn created_service_name(done: &WriteResponse) -> String {
    match done.object.as_ref().and_then(|made| made.object.as_ref()) {
        Some(object::Object::Service(service)) => service.name().to_owned(),
        _ => String::new(),
    }
}
