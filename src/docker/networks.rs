//! Network requests: Skep has the swarm's networks, the engine this host's. A list merges both.

use std::collections::BTreeMap;

use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use skep_client::engine::Engine;
use skep_client::filter_term;
use skep_compose::OF_THE_ENGINE;
use skep_compose::parse;
use skep_proto::Code;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    CreateNetwork, FilterTerm, Network, NetworkSpec, PruneNetworks, RemoveNetwork, ServiceSpec,
    SwarmState,
};

use super::body::{self, RequestBody};
use super::error::ApiError;
use super::local_network::{LABEL, LocalNetwork, inspect_engine_network, list_engine_networks};
use super::query::{encode_filters, percent_encode};
use super::response::{
    ApiResult, empty_response, forward_response, json_response, parse_engine_json,
};
use super::router::ApiCall;
use crate::json::{network, to_json_value};

/// Length of an engine's network id, hex digits; ids of the swarm are shorter.
const ENGINE_ID_LEN: usize = 64;

/// Returns the swarm's networks that match the filters. A worker knows only those on its host.
async fn list_swarm_networks(
    call: &ApiCall<'_>,
    filters: Vec<FilterTerm>,
) -> Result<Vec<Network>, ApiError> {
    let info = call.router.daemon_info().await?;
    if info.manager && info.state() == SwarmState::Active {
        return Ok(call.client().networks(filters).await?);
    }
    let here = LocalNetwork::list(call.router.engine()).await?.into_iter();
    let here = here.filter(|local| local.matches_filters(&filters));
    Ok(here.map(|local| local.swarm).collect())
}

/// Answers `GET /networks`.
pub(super) async fn list(call: &ApiCall<'_>) -> ApiResult {
    let response = call.send_to_engine(Method::GET, &call.target).await?;
    if response.status() != StatusCode::OK {
        return Ok(forward_response(response));
    }
    let networks = list_swarm_networks(call, call.query.parse_filters()?).await?;
    let mut shown: Vec<Value> = parse_engine_json(response.body())?;
    shown.retain(|network| {
        let labels = network.get("Labels");
        labels.and_then(|labels| labels.get(LABEL)).is_none()
    });
    for network in &networks {
        shown.push(to_json_value(&network::Network::from(network))?);
    }
    json_response(StatusCode::OK, &shown)
}

/// Resolves `reference` to a network of the swarm; `None` if the engine has to answer. An id prefix
/// counts only if the engine has no network that matches it.
async fn resolve_swarm_network(
    call: &ApiCall<'_>,
    reference: &str,
) -> Result<Option<Network>, ApiError> {
    let info = call.router.daemon_info().await?;
    if !info.manager || call.query.get("scope") == "local" {
        return Ok(None);
    }
    let found = match call.client().network(reference).await {
        Ok(found) => found,
        Err(error) if [Code::NotFound, Code::Ambiguous].contains(&error.code()) => {
            return Ok(None);
        }
        Err(error) => return Err(error.into()),
    };
    if found.id() == reference || found.name().eq_ignore_ascii_case(reference) {
        return Ok(Some(found));
    }
    let response = inspect_engine_network(call.router.engine(), reference).await?;
    Ok((response.status() == StatusCode::NOT_FOUND).then_some(found))
}

/// Replaces ids of the engine's predefined networks in a service spec by their names, because only
/// this engine knows the ids. Sends one request for all, because only the managers limit how many
/// networks a service has.
pub(super) async fn resolve_predefined_network_names(
    engine: &Engine,
    spec: &mut ServiceSpec,
) -> Result<(), ApiError> {
    let attachments = spec.task.as_ref().map_or(&[][..], |task| &task.networks);
    if !attachments.iter().any(|a| is_engine_network_id(&a.network)) {
        return Ok(());
    }
    let response = list_engine_networks(engine, "type", "builtin").await?;
    let known: Vec<Value> = parse_engine_json(response.body()).unwrap_or_default();
    let names = known.iter().filter_map(|network| {
        let name = network.get("Name")?.as_str()?;
        let is_own = OF_THE_ENGINE.contains(&name);
        is_own.then_some((network.get("Id")?.as_str()?, name))
    });
    let names: BTreeMap<&str, &str> = names.collect();
    for attachment in spec.task.iter_mut().flat_map(|task| &mut task.networks) {
        if let Some(name) = names.get(attachment.network.as_str()) {
            attachment.network = (*name).to_owned();
        }
    }
    Ok(())
}

fn is_engine_network_id(id: &str) -> bool {
    id.len() == ENGINE_ID_LEN && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Answers `GET /networks/{reference}`.
pub(super) async fn inspect(call: &ApiCall<'_>) -> ApiResult {
    let reference = call.path_param();
    // Swarm has its own ids for the engine's predefined networks, and clients use them in services.
    if call.query.get("scope") == "swarm" && OF_THE_ENGINE.contains(&reference) {
        let own = network::Network::predefined(reference);
        return json_response(StatusCode::OK, &own);
    }
    let is_manager = call.router.daemon_info().await?.manager;
    let mut found = resolve_swarm_network(call, reference).await?;
    if found.is_none()
        && call.query.get("scope") != "local"
        && let Some(local) = LocalNetwork::find(call.router.engine(), reference).await?
    {
        found = if is_manager {
            resolve_swarm_network(call, local.swarm.id()).await?
        } else {
            Some(local.swarm)
        };
    }
    let Some(network) = found else {
        let response = call.send_to_engine(Method::GET, &call.target).await?;
        return Ok(forward_response(response));
    };
    let mut shown = network::Network::from(&network);
    if is_manager && call.query.is_flag_set("verbose") {
        let services = call.client().services(Vec::new()).await?;
        let tasks = call.client().tasks(Vec::new()).await?;
        let nodes = call.client().nodes(Vec::new()).await?;
        shown = shown.with_services_and_peers(&services, &tasks, &nodes);
    }
    let mut shown = to_json_value(&shown)?;
    if let Some(containers) = fetch_attached_containers(call, network.id()).await?
        && let Value::Object(fields) = &mut shown
    {
        fields.insert("Containers".to_owned(), containers);
        // As in Docker, whose answer for a network in use comes from the engine.
        if fields.get("Labels").is_some_and(Value::is_null) {
            fields.insert("Labels".to_owned(), json!({}));
        }
    }
    json_response(StatusCode::OK, &shown)
}

/// Returns the containers of this host on a network of the swarm.
async fn fetch_attached_containers(
    call: &ApiCall<'_>,
    id: &str,
) -> Result<Option<Value>, ApiError> {
    let engine = call.router.engine();
    let response = list_engine_networks(engine, "label", &format!("{LABEL}={id}")).await?;
    let found: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let Some(local_id) = found.pointer("/0/Id").and_then(Value::as_str) else {
        return Ok(None);
    };
    let response = inspect_engine_network(engine, local_id).await?;
    let local: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let containers = local.get("Containers").cloned();
    Ok(containers.filter(|all| all.as_object().is_some_and(|all| !all.is_empty())))
}

/// Answers `POST /networks/create`.
pub(super) async fn create(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let bytes = body::read_to_end(sent).await?;
    let wanted: network::NetworkSpec = body::parse(&bytes)?;
    if !wanted.is_swarm_scoped() {
        let engine = call.router.engine();
        let response = engine.send_json(Method::POST, &call.target, bytes.into());
        return Ok(forward_response(response.await?));
    }
    let spec = NetworkSpec::try_from(wanted)?;
    let verb = CreateNetwork { spec: Some(spec) };
    let done = call.client().write(Verb::CreateNetwork(verb)).await?;
    let answer = json!({ "Id": done.id, "Warning": done.warnings.join("; ") });
    json_response(StatusCode::CREATED, &answer)
}

/// Answers `DELETE /networks/{network}`.
pub(super) async fn remove(call: &ApiCall<'_>) -> ApiResult {
    let Some(network) = resolve_swarm_network(call, call.path_param()).await? else {
        let response = call.send_to_engine(Method::DELETE, &call.target).await?;
        return Ok(forward_response(response));
    };
    let verb = RemoveNetwork {
        network: network.id().to_owned(),
    };
    call.client().write(Verb::RemoveNetwork(verb)).await?;
    Ok(empty_response(StatusCode::NO_CONTENT))
}

/// Answers `POST /networks/prune`.
pub(super) async fn prune(call: &ApiCall<'_>) -> ApiResult {
    let filters = call.query.parse_filters()?;
    // Excludes the local networks behind the swarm's networks, so that no client prunes them.
    let engines = [filters.clone(), vec![filter_term("label!", LABEL)]].concat();
    let engines = percent_encode(&encode_filters(&engines));
    let target = format!("/networks/prune?filters={engines}");
    let response = call.send_to_engine(Method::POST, &target).await?;
    if response.status() != StatusCode::OK {
        return Ok(forward_response(response));
    }
    let response: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let deleted = response.get("NetworksDeleted").and_then(Value::as_array);
    let mut deleted = deleted.cloned().unwrap_or_default();
    let info = call.router.daemon_info().await?;
    if info.manager && info.state() == SwarmState::Active {
        let verb = PruneNetworks {
            filters: convert_until_filters(filters)?,
        };
        let done = call.client().write(Verb::PruneNetworks(verb)).await?;
        deleted.extend(done.related.into_iter().map(Value::String));
    }
    // Docker sends null for an empty list.
    let deleted = (!deleted.is_empty()).then_some(deleted);
    json_response(StatusCode::OK, &json!({ "NetworksDeleted": deleted }))
}

/// Converts Docker's time formats in `until` filters to the managers' format.
fn convert_until_filters(filters: Vec<FilterTerm>) -> Result<Vec<FilterTerm>, ApiError> {
    let filters = filters.into_iter().map(|term| match term.key.as_str() {
        "until" => parse::parse_until_filter(&term.value)
            .map(|value| FilterTerm { value, ..term })
            .map_err(ApiError::bad_request),
        _ => Ok(term),
    });
    filters.collect()
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{NetworkAttachment, TaskSpec};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn the_engine_is_asked_once_about_all_networks_of_a_service() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine");
        let listener = UnixListener::bind(&socket).unwrap();
        let id = |digit: &str| digit.repeat(ENGINE_ID_LEN);
        let known = json!([{ "Name": "host", "Id": id("a") }, { "Name": "own", "Id": id("b") }]);
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            // A second request would be refused.
            drop(listener);
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            }
            let body = known.to_string();
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + &body).as_bytes()).await.unwrap();
        });
        let named = ["back".to_owned(), id("a"), id("b"), id("c"), id("a")];
        let on = named.map(|network| NetworkAttachment {
            network,
            ..NetworkAttachment::default()
        });
        let mut spec = ServiceSpec {
            task: Some(TaskSpec {
                networks: on.into(),
                ..TaskSpec::default()
            }),
            ..ServiceSpec::default()
        };
        resolve_predefined_network_names(&Engine::from_socket(&socket), &mut spec)
            .await
            .unwrap();
        let names: Vec<&str> = spec
            .task
            .iter()
            .flat_map(|task| &task.networks)
            .map(|on| on.network.as_str())
            .collect();
        assert_eq!(names, ["back", "host", &id("b"), &id("c"), "host"]);
    }
}
