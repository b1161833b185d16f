//! The containers from which a path is checked: tasks, or a standalone container.

use std::collections::BTreeSet;

use skep_client::Client;
use skep_proto::objects::Identified;
use skep_proto::v1::{Meta, NetworkAddress, Node, Task, TaskState};
use skep_proto::{Code, Error, Result};

use crate::cli::service::reach::fetch_tasks;

/// Maximum source tasks of a service, each on a different node.
const SOURCES_MAX: usize = 8;

/// Returns the running tasks of a service, at most one per node, or the given task or standalone
/// container.
pub async fn find_source_tasks(
    client: &Client,
    nodes: &[Node],
    reference: &str,
) -> Result<Vec<Task>> {
    let mut tasks = match fetch_tasks(client, reference).await {
        Err(error) if error.code() == Code::NotFound => {
            let on_node = |node| task_from_standalone_container(node, reference);
            let found = Vec::from_iter(nodes.iter().filter_map(on_node).take(SOURCES_MAX));
            return if found.is_empty() {
                Err(error)
            } else {
                Ok(found)
            };
        }
        tasks => tasks?,
    };
    let mut nodes = BTreeSet::new();
    tasks.sort_by_key(|task| task.slot);
    tasks.retain(|task| {
        task.state() == TaskState::Running && task.is_live() && nodes.insert(task.node_id.clone())
    });
    tasks.truncate(SOURCES_MAX);
    if tasks.is_empty() {
        return Err(Error::precondition(format!(
            "{reference} has no running task to run the check from"
        ))
        .hint(format!("run skep explain {reference} to see why")));
    }
    Ok(tasks)
}

/// Describes a node's standalone container as a task of no service, with the container's id.
fn task_from_standalone_container(node: &Node, name: &str) -> Option<Task> {
    let attached = node.description.as_ref()?.attached.as_ref()?;
    let places = attached
        .containers
        .iter()
        .filter(|place| place.name == name);
    let places: Vec<_> = places.collect();
    let addresses = places.iter().map(|place| NetworkAddress {
        network_id: place.network_id.clone(),
        addrs: place.addrs.clone(),
    });
    Some(Task {
        meta: Some(Meta {
            id: places.first()?.id.clone(),
            ..Meta::default()
        }),
        service_name: name.to_owned(),
        node_id: node.id().to_owned(),
        addresses: addresses.collect(),
        ..Task::default()
    })
}

/// Whether a source is a standalone container.
pub fn is_standalone_container(source: &Task) -> bool {
    source.service_id.is_empty()
}

/// Returns a source's name for messages.
pub fn display_name(source: &Task) -> String {
    if is_standalone_container(source) {
        source.service_name.clone()
    } else {
        source.short_name()
    }
}
