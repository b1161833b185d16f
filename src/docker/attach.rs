//! Standalone containers on the swarm's networks. The engine has a local network for each of them,
//! with its own id. A network that is not attachable has no address to give there, and the error is
//! the one that Swarm returns.

use hyper::Method;
use hyper::body::Bytes;
use serde_json::{Value, json};
use skep_proto::objects::Identified;

use super::body::{self, RequestBody};
use super::error::ApiError;
use super::local_network::LocalNetwork;
use super::query::percent_encode;
use super::response::{ApiResult, forward_response};
use super::router::ApiCall;

/// Names of the engine's predefined networks; empty means the default one.
const PREDEFINED: [&str; 5] = ["", "default", "bridge", "host", "none"];

/// Maximum networks of a new container, because each is looked up on the engine.
const NETWORKS_MAX: usize = 256;

/// Answers `POST /containers/create`.
pub(super) async fn create_container(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let mut bytes = body::read_to_end(sent).await?;
    // The engine refuses a body that is not a valid container.
    if let Ok(mut wanted) = serde_json::from_slice::<Value>(&bytes) {
        let mut is_changed = false;
        for name in requested_networks(&wanted)? {
            if let Some(local) = LocalNetwork::find(call.router.engine(), &name).await? {
                local.check_attachable(&name)?;
                if local.name != name {
                    rename_network(&mut wanted, &name, &local.name);
                    is_changed = true;
                }
                let endpoints = wanted.pointer_mut("/NetworkingConfig/EndpointsConfig");
                if let Some(endpoint) = endpoints.and_then(|all| all.get_mut(&local.name)) {
                    is_changed |= substitute_engine_network_id(endpoint, &local);
                }
            }
        }
        if is_changed {
            bytes = wanted.to_string().into_bytes();
        }
    }
    forward_to_engine(call, &call.target, bytes).await
}

/// Answers `POST /networks/{network}/connect`.
pub(super) async fn connect_container(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let mut bytes = body::read_to_end(sent).await?;
    let Some(local) = LocalNetwork::find(call.router.engine(), call.path_param()).await? else {
        return forward_to_engine(call, &call.target, bytes).await;
    };
    local.check_attachable(call.path_param())?;
    if let Ok(mut wanted) = serde_json::from_slice::<Value>(&bytes)
        && let Some(endpoint) = wanted.get_mut("EndpointConfig")
        && substitute_engine_network_id(endpoint, &local)
    {
        bytes = wanted.to_string().into_bytes();
    }
    let target = format!("/networks/{}/connect", percent_encode(&local.id));
    forward_to_engine(call, &target, bytes).await
}

/// Answers `POST /networks/{network}/disconnect`.
pub(super) async fn disconnect_container(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let bytes = body::read_to_end(sent).await?;
    let Some(local) = LocalNetwork::find(call.router.engine(), call.path_param()).await? else {
        return forward_to_engine(call, &call.target, bytes).await;
    };
    let target = format!("/networks/{}/disconnect", percent_encode(&local.id));
    forward_to_engine(call, &target, bytes).await
}

async fn forward_to_engine(call: &ApiCall<'_>, target: &str, bytes: Vec<u8>) -> ApiResult {
    let engine = call.router.engine();
    let response = engine
        .send_long_running(Method::POST, target, Bytes::from(bytes))
        .await?;
    Ok(forward_response(response))
}

/// Returns the networks that a container's create request names. Fails if they are too many.
fn requested_networks(wanted: &Value) -> Result<Vec<String>, ApiError> {
    let mode = wanted.pointer("/HostConfig/NetworkMode");
    let mode = mode.and_then(Value::as_str).map(str::to_owned);
    let endpoints = wanted.pointer("/NetworkingConfig/EndpointsConfig");
    let endpoints = endpoints.and_then(Value::as_object);
    let endpoints = endpoints.into_iter().flat_map(|all| all.keys().cloned());
    let mut all: Vec<String> = mode.into_iter().chain(endpoints).collect();
    all.retain(|name| !PREDEFINED.contains(&name.as_str()) && !name.starts_with("container:"));
    all.sort_unstable();
    all.dedup();
    if all.len() > NETWORKS_MAX {
        return Err(ApiError::bad_request(format!(
            "the container requests {} networks; at most {NETWORKS_MAX} are allowed",
            all.len()
        )));
    }
    Ok(all)
}

/// Replaces a network's name or id in a create request by the engine's name for it.
fn rename_network(wanted: &mut Value, from: &str, to: &str) {
    let mode = wanted.pointer_mut("/HostConfig/NetworkMode");
    if let Some(mode) = mode.filter(|mode| mode.as_str() == Some(from)) {
        *mode = json!(to);
    }
    let endpoints = wanted.pointer_mut("/NetworkingConfig/EndpointsConfig");
    if let Some(endpoints) = endpoints.and_then(Value::as_object_mut)
        && let Some(endpoint) = endpoints.remove(from)
    {
        endpoints.insert(to.to_owned(), endpoint);
    }
}

/// Replaces the swarm's id of a network by the engine's in the settings of an endpoint, which
/// clients copy from a container that they recreate. Returns whether there was one.
fn substitute_engine_network_id(endpoint: &mut Value, local: &LocalNetwork) -> bool {
    let id = endpoint.get_mut("NetworkID");
    let id = id.filter(|id| id.as_str() == Some(local.swarm.id()));
    id.map(|id| *id = json!(local.id)).is_some()
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;

    use super::*;

    #[test]
    fn networks_are_found_in_every_request_field() {
        let mut wanted = json!({
            "HostConfig": {"NetworkMode": "abc"},
            "NetworkingConfig": {"EndpointsConfig": {"abc": {"Aliases": ["x"]}, "front": null}},
        });
        assert_eq!(requested_networks(&wanted).unwrap(), ["abc", "front"]);
        rename_network(&mut wanted, "abc", "back");
        assert_eq!(requested_networks(&wanted).unwrap(), ["back", "front"]);
        let aliases = wanted.pointer("/NetworkingConfig/EndpointsConfig/back/Aliases/0");
        assert_eq!(aliases, Some(&json!("x")));
        for mode in ["host", "container:web", "default"] {
            let wanted = json!({"HostConfig": {"NetworkMode": mode}});
            assert_eq!(requested_networks(&wanted), Ok(Vec::new()));
        }
    }

    #[test]
    fn a_container_on_too_many_networks_is_refused() {
        let on = |count: usize| {
            let names = (0..count).map(|at| (format!("n{at}"), Value::Null));
            let endpoints: serde_json::Map<_, _> = names.collect();
            requested_networks(&json!({"NetworkingConfig": {"EndpointsConfig": endpoints}}))
        };
        assert_eq!(on(NETWORKS_MAX).unwrap().len(), NETWORKS_MAX);
        let refused = on(NETWORKS_MAX + 1).unwrap_err();
        assert_eq!(refused.status, StatusCode::BAD_REQUEST);
    }
}
