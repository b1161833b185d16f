//! The file of a volume's newest scheduled backup, from a manager that has it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::reach::What;
use skep_proto::v1::{Node, NodeState, Reach, ReadBackup};
use skep_proto::{Code, Error, Result};

use crate::control::dependencies::ControlDependencies;
use crate::control::reach::{ContainerResponses, add_node_info_to_responses};

/// Timeout for a node to open the file.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Streams the file that the volume's record names; clients choose neither node nor path. If the
/// manager that wrote it does not have it, the others are asked, which may share its directory.
pub(super) async fn open_latest_backup(
    parts: &ControlDependencies,
    world: &World,
    volume: &str,
) -> Result<ContainerResponses> {
    let file = world.volume(volume).and_then(|v| v.backup.as_ref());
    let file = file.filter(|file| !file.node_id.is_empty() && file.path.starts_with('/'));
    let file = file.ok_or_else(|| {
        let text = format!(
            "the latest backup of volume {volume} is not stored in a directory on any manager"
        );
        Error::new(Code::NotFound, text)
    })?;
    let asked = ReadBackup {
        volume: volume.to_owned(),
        path: file.path.clone(),
    };
    let others = world.managers().filter(|node| node.id() != file.node_id);
    let nodes = world.node(&file.node_id).into_iter().chain(others);
    let is_ready = |node: &&Arc<Node>| node.state() == NodeState::Ready;
    let nodes: Vec<&Arc<Node>> = nodes.filter(is_ready).collect();
    let mut reason = format!("{} is not responding", file.host);
    for node in nodes {
        let opened = open_backup_on_node(parts, node, asked.clone());
        match tokio::time::timeout(OPEN_TIMEOUT, opened).await {
            Ok(Ok(responses)) => return Ok(responses),
            Ok(Err(error)) if node.id() == file.node_id => reason = error.message,
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Err(Error::precondition(reason))
}

async fn open_backup_on_node(
    parts: &ControlDependencies,
    node: &Node,
    asked: ReadBackup,
) -> Result<ContainerResponses> {
    let reach = Reach {
        node: node.id().to_owned(),
        what: Some(What::ReadBackup(asked)),
        ..Reach::default()
    };
    let responses = parts.reach.reach(reach, stream::pending().boxed(), false);
    let mut responses = add_node_info_to_responses(responses.await?, node);
    let first = responses.next().await;
    let first =
        first.ok_or_else(|| Error::unavailable("the connection to the node was lost"))??;
    Ok(stream::iter([Ok(first)]).chain(responses).boxed())
}
