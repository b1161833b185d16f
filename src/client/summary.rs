//! Names and status of objects, as the command line, the dashboard and the APIs all show them.

use skep_proto::objects::Identified;
use skep_proto::v1::update_status::State;
use skep_proto::v1::{LogSource, Node, Service, UpdateStatus};

/// Returns the name in a node's spec, else its hostname, else its id.
pub fn node_display_name(node: &Node) -> &str {
    let own_name = node.spec.as_ref().map_or("", |s| s.name.as_str());
    match (own_name, node.hostname()) {
        ("", "") => node.id(),
        ("", hostname) => hostname,
        (name, _) => name,
    }
}

/// Returns the name of a task that logs: `web.3`, or `agent.alpha` for a global service.
pub fn log_source_name(source: &LogSource) -> String {
    match source.slot {
        0 => format!("{}.{}", source.service_name, source.hostname),
        slot => format!("{}.{slot}", source.service_name),
    }
}

/// Returns the service's update or rollback, unless it has completed.
pub fn active_update(service: &Service) -> Option<&UpdateStatus> {
    let update = service.update_status.as_ref();
    update.filter(|u| !matches!(u.state(), State::Completed | State::RollbackCompleted))
}
