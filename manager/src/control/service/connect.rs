//! Connections of clients to containers and nodes: authorized, opened and recorded.

use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::Reach;
use skep_proto::v1::reach::What;
use skep_proto::{Result, companions};

use super::ControlService;
use crate::control::call::AuthorizedCall;
use crate::control::pending_audit::PendingAuditRecord;
use crate::control::reach::{self, ContainerRequests, ContainerResponses};
use crate::control::{containers, volumes};

/// Options of `ps` for its usual columns, with the names of programs instead of their command lines.
const WITHOUT_ARGUMENTS: &str = "-eo user,pid,ppid,c,stime,tty,time,comm";

impl ControlService {
    /// Opens a connection to a task's container, or to the volumes or the engine of a node.
    pub(super) async fn connect(
        &self,
        call: &AuthorizedCall,
        reach: Reach,
        requests: ContainerRequests,
    ) -> Result<ContainerResponses> {
        let world = self.authorized_linearizable_read(call).await?;
        let allowed = call.rights.check_container_access(reach.what.as_ref());
        allowed.inspect_err(|error| self.audit_denied_connection(call, &reach, error))?;
        let mut pending = self.begin_connection_audit(call, &reach);
        let opened = if reach.node.is_empty() {
            self.connect_to_task(call, &world, reach, requests, &mut pending)
                .await
        } else {
            volumes::connect_to_node(&self.parts, &world, &call.caller, reach, requests).await
        };
        pending.record_on_response(opened)
    }

    async fn connect_to_task(
        &self,
        call: &AuthorizedCall,
        world: &World,
        mut reach: Reach,
        requests: ContainerRequests,
        pending: &mut PendingAuditRecord,
    ) -> Result<ContainerResponses> {
        let (reference, container) = companions::split_container_reference(&reach.reference);
        let task = reach::find_running_task(world, reference)?;
        containers::check_task_container(world, task, container)?;
        pending.set_object(companions::format_container_reference(
            &task.short_name(),
            container,
        ));
        reach::log_container_access(world, &call.caller, task, &reach);
        reach.reference = companions::format_container_reference(task.id(), container);
        if let Some(What::Processes(processes)) = &mut reach.what
            && !call.rights.may_see_command_lines(world, task)
        {
            WITHOUT_ARGUMENTS.clone_into(&mut processes.arguments);
        }
        let responses = self.parts.reach.reach(reach, requests, false).await?;
        Ok(reach::add_task_info_to_responses(responses, world, task))
    }
}
