//! Reads of this host's containers. The engine answers them, but it knows neither which containers
//! are tasks nor the swarm's networks.

use std::collections::BTreeMap;

use hyper::body::Bytes;
use hyper::{Method, Response, StatusCode};
use serde_json::Value;
use skep_client::filter_term;
use skep_proto::objects::Identified;
use skep_proto::v1::FilterTerm;

use super::local_network::LocalNetwork;
use super::query::encode_filters;
use super::response::{ApiResponse, ApiResult, forward_response, parse_engine_json};
use super::router::ApiCall;

/// Label that the containers of all tasks have.
const TASK_LABEL: &str = "com.docker.swarm.task";
/// Start of a network's id in the engine's JSON of a container.
const NETWORK_ID: &str = r#""NetworkID":""#;

/// Answers `GET /containers/json`.
pub(super) async fn list(call: &ApiCall<'_>) -> ApiResult {
    let networks = LocalNetwork::list(call.router.engine()).await?;
    let Ok(mut filters) = call.query.parse_filters() else {
        // The engine says what is wrong.
        return Ok(forward_response(get_from_engine(call, &call.target).await?));
    };
    let is_task = take_is_task_filter(&mut filters);
    if is_task == Some(true) {
        filters.push(filter_term("label", TASK_LABEL));
    }
    let on = networks.iter().filter(|local| {
        let mut terms = filters.iter();
        terms.any(|term| term.key == "network" && local.matches_reference(&term.value))
    });
    let on: Vec<_> = on.map(|local| filter_term("network", &local.id)).collect();
    filters.extend(on);
    // The engine cannot exclude a label, so Skep drops the tasks and applies the limit afterwards.
    let mut query = call.query.clone();
    let limit = query.get("limit").parse::<usize>().ok();
    let limit = limit.filter(|limit| *limit > 0 && is_task == Some(false));
    if limit.is_some() {
        query.set("limit", "0");
        query.set("all", "1");
    }
    let query = query.encode_with_param("filters", &encode_filters(&filters));
    let mut response = get_from_engine(call, &format!("{}?{query}", call.path())).await?;
    if is_task == Some(false) && response.status() == StatusCode::OK {
        let mut all: Vec<Value> = parse_engine_json(response.body())?;
        let label = format!("/Labels/{TASK_LABEL}");
        all.retain(|container| container.pointer(&label).is_none());
        all.truncate(limit.unwrap_or(usize::MAX));
        *response.body_mut() = format!("{}\n", Value::Array(all)).into();
    }
    Ok(forward_with_swarm_networks(response, &networks))
}

/// Answers `GET /containers/{container}/json`.
pub(super) async fn inspect(call: &ApiCall<'_>) -> ApiResult {
    let response = get_from_engine(call, &call.target).await?;
    let networks = LocalNetwork::list(call.router.engine()).await?;
    Ok(forward_with_swarm_networks(response, &networks))
}

/// Sends a request to the engine, which may take long to add up the sizes of containers.
async fn get_from_engine(call: &ApiCall<'_>, target: &str) -> skep_proto::Result<Response<Bytes>> {
    let (engine, body) = (call.router.engine(), Bytes::new());
    engine.send_long_running(Method::GET, target, body).await
}

fn forward_with_swarm_networks(
    response: Response<Bytes>,
    networks: &[LocalNetwork],
) -> ApiResponse {
    forward_response(response.map(|body| rewrite_network_references(body, networks)))
}

/// Removes the filter `is-task` and returns its value. An invalid one stays, for the engine to
/// refuse.
fn take_is_task_filter(filters: &mut Vec<FilterTerm>) -> Option<bool> {
    let has = |words: [&str; 2]| {
        let mut terms = filters.iter();
        terms.any(|term| term.key == "is-task" && words.contains(&term.value.as_str()))
    };
    let is_task = has(["true", "1"]);
    if is_task == has(["false", "0"]) {
        return None;
    }
    filters.retain(|term| term.key != "is-task");
    Some(is_task)
}

/// Replaces the engine's ids and names of networks by the swarm's in the JSON of containers. Works
/// on the text, so that all else stays as the engine wrote it; quotes in strings are escaped, so
/// none of these can match.
fn rewrite_network_references(body: Bytes, networks: &[LocalNetwork]) -> Bytes {
    let Ok(text) = std::str::from_utf8(&body) else {
        return body;
    };
    let ids = networks.iter().map(|n| (n.id.as_str(), n.swarm.id()));
    let ids: BTreeMap<&str, &str> = ids.collect();
    let mut translated = String::with_capacity(text.len());
    for part in text.split_inclusive(NETWORK_ID) {
        let id = part.split_once('"');
        match id.and_then(|(id, rest)| Some((*ids.get(id)?, rest))) {
            Some((id, rest)) => translated.extend([id, "\"", rest]),
            None => translated.push_str(part),
        }
    }
    for local in networks.iter().filter(|n| n.name != n.swarm.name()) {
        for (before, after) in [("\"", "\":{"), (r#""NetworkMode":""#, "\"")] {
            let with = |name: &str| format!("{before}{name}{after}");
            translated = translated.replace(&with(&local.name), &with(local.swarm.name()));
        }
    }
    translated.into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::local_network::LABEL;
    use super::*;

    #[test]
    fn only_the_swarms_networks_are_translated() {
        let ingress = json!({"Id": "e1", "Name": "0.ingress", "Labels": {LABEL: "n1"}});
        let networks = [LocalNetwork::from_json(&ingress).unwrap()];
        let container = |name: &str, id: &str| {
            let text = json!({
                "Labels": {"a": r#""NetworkID":"e1" "0.ingress":{"#, "0.ingress": "e1"},
                "HostConfig": {"NetworkMode": name},
                "Networks": {name: {"NetworkID": id}, "own": {"NetworkID": "e12"}},
            });
            Bytes::from(text.to_string())
        };
        let translated = rewrite_network_references(container("0.ingress", "e1"), &networks);
        assert_eq!(translated, container("ingress", "n1"));
    }

    #[test]
    fn an_invalid_is_task_filter_is_left_to_the_engine() {
        let take = |values: &[&str]| {
            let mut filters: Vec<_> = values
                .iter()
                .map(|value| filter_term("is-task", value))
                .collect();
            (take_is_task_filter(&mut filters), filters.len())
        };
        assert_eq!(take(&["1"]), (Some(true), 0));
        assert_eq!(take(&["false"]), (Some(false), 0));
        assert_eq!(take(&["true", "false"]), (None, 2));
        assert_eq!(take(&["maybe"]), (None, 1));
    }
}
