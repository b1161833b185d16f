//! Connections of clients to containers and nodes: authorized, opened and recorded.

use skep_proto::objects::Identified;
use skep_proto::v1::Reach;
use skep_proto::v1::reach::What;
use skep_proto::{Result, companions};

use super::ControlService;
use crate::control::call::Call;
use crate::control::pending::Pending;
use crate::control::reach::{self, Requests, Responses};
use crate::control::{containers, volumes};
use crate::state::World;

/// Options of `ps` for its usual columns, with the names of programs instead of their command lines.
const WITHOUT_ARGUMENTS: &str = "-eo user,pid,ppid,c,stime,tty,time,comm";

impl ControlService {
    /// Opens a connection to a task's container, or to the volumes or the engine of a node.
    pub(super) async fn connect(
        &self,
        call: &Call,
        reach: Reach,
        requests: Requests,
    ) -> Result<Responses> {
        let world = self.fresh(call).await?;
        let allowed = call.rights.reach(reach.what.as_ref());
        allowed.inspect_err(|error| self.record_forbidden(call, &reach, error))?;
        let mut pending = self.pending(call, &reach);
        let opened = if reach.node.is_empty() {
            self.connect_to_task(call, &world, reach, requests, &mut pending)
                .await
        } else {
            volumes::reach(&self.parts, &world, &call.caller, reach, requests).await
        };
        pending.follow(opened)
    }

    async fn connect_to_task(
        &self,
        call: &Call,
        world: &World,
        mut reach: Reach,
        requests: Requests,
        pending: &mut Pending,
    ) -> Result<Responses> {
        let (reference, container) = companions::split(&reach.reference);
        let task = reach::running(world, reference)?;
        containers::of_task(world, task, container)?;
        pending.set_object(companions::reference(&task.short_name(), container));
        reach::log(world, &call.caller, task, &reach);
        reach.reference = companions::reference(task.id(), container);
        if let Some(What::Processes(processes)) = &mut reach.what
            && !call.rights.may_see_arguments(world, task)
        {
            WITHOUT_ARGUMENTS.clone_into(&mut processes.arguments);
        }
        let responses = self.parts.reach.reach(reach, requests, false).await?;
        Ok(reach::named(responses, world, task))
    }
}
