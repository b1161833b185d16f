//! Evictions, which `kubectl drain` asks for after it has cordoned a node: the node is drained, and
//! the managers move its tasks within their disruption budgets.

use serde_json::{Value, json};
use skep_client::Client;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{Availability, Task};
use skep_proto::{Error, Result};

use super::super::request::{ApiRequest, RequestTarget};
use super::super::response::{ApiResult, json_response, to_object_api_error};
use super::super::router::Router;
use super::super::view;
use super::ATTEMPTS_MAX;
use super::node::update_node;
use crate::failure::StatusError;
use crate::strict;

/// Answers `POST pods/NAME/eviction`.
pub(super) async fn handle_eviction(
    router: &Router,
    call: &ApiRequest,
    target: &RequestTarget,
) -> ApiResult {
    let eviction = call.body_object()?;
    if !eviction.is_null() {
        strict::find_unknown_fields("Eviction", &eviction).map_err(|why| {
            StatusError::bad_request(format!("the body is not a valid Eviction: {why}"))
        })?;
    }
    let options = eviction.get("deleteOptions").unwrap_or(&Value::Null);
    let is_dry_run = call.is_dry_run_in_query_or_body(options)?;
    let mut attempt = 1;
    loop {
        match drain_node(router, target, is_dry_run).await {
            // `kubectl drain` evicts all pods at the same time, and the first one changes their node.
            Err(error) if error.reason == "Conflict" && attempt < ATTEMPTS_MAX => attempt += 1,
            done => break done?,
        }
    }
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success"});
    Ok(json_response(201, &status))
}

/// Drains the cordoned node of a pod.
async fn drain_node(
    router: &Router,
    target: &RequestTarget,
    is_dry_run: bool,
) -> Result<(), StatusError> {
    let (client, state) = (router.client(), router.read_swarm_objects(target).await?);
    let (_, task) = view::find_pod(&state, target)?;
    if let Some(node) = state.nodes.get(task.node_id.as_str()) {
        match node.availability() {
            // With a dry run, the node has not been cordoned before.
            _ if is_dry_run => {}
            Availability::Drain => {}
            Availability::Active => {
                let why = "only tasks on a cordoned node can be evicted: use kubectl drain, which \
                     cordons the node first";
                return Err(target.invalid_field_error("", why));
            }
            Availability::Pause => {
                let mut spec = node.spec.clone().unwrap_or_default();
                spec.set_availability(Availability::Drain);
                let done = update_node(client, node, spec).await;
                done.map_err(|e| to_object_api_error(e, target))?;
            }
        }
    }
    if is_dry_run {
        return Ok(());
    }
    let checked = check_volumes_can_move(client, task).await;
    checked.map_err(|e| to_object_api_error(e, target))
}

/// Fails if a task keeps running on its drained node because a volume cannot follow it: the client would
/// wait for its end without knowing why.
async fn check_volumes_can_move(client: &Client, task: &Task) -> Result<()> {
    for name in &task.volumes {
        if let Some(volume) = client.volume_record(name).await?
            && let Some(stuck) = volume.r#move
            && stuck.automatic
            && stuck.from_node_id == task.node_id
            && matches!(stuck.stage(), Stage::Blocked | Stage::Failed)
        {
            let why = format!(
                "the pod keeps running until volume {name} can move: {}",
                stuck.error
            );
            return Err(Error::precondition(why).hint(stuck.hint));
        }
    }
    Ok(())
}
