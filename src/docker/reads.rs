//! Handlers of GET requests for objects of the swarm: a single one, or a filtered list.

use std::collections::BTreeMap;

use hyper::StatusCode;
use skep_proto::objects::Identified;
use skep_proto::v1::{FilterTerm, Kind, Object, Service, Task};

use super::error::ApiError;
use super::response::{ApiResult, json_response};
use super::router::ApiCall;
use super::version::Version;
use crate::json::{self, NetworkIndex, View};

/// First API version in which a list of services may include counts of running tasks.
const STATUS_SINCE: Version = Version(1, 41);
/// First API version whose clients look for networks in the task template alone.
const NETWORKS_OF_TASKS_SINCE: Version = Version(1, 25);

/// Answers `GET /swarm`.
pub(super) async fn inspect_swarm(call: &ApiCall<'_>) -> ApiResult {
    let cluster = call.client().cluster().await?;
    let shown = json::Cluster::new(&cluster, View::Api).with_join_tokens(&cluster);
    json_response(StatusCode::OK, &shown)
}

/// Answers `GET /nodes`.
pub(super) async fn list_nodes(call: &ApiCall<'_>) -> ApiResult {
    let filters = call.query.parse_filters()?;
    let nodes = call.client().nodes(filters).await?;
    let root = call.client().cluster().await?.root_ca;
    let shown: Vec<_> = nodes
        .iter()
        .map(|node| json::Node::for_api(node, root.as_ref()))
        .collect();
    json_response(StatusCode::OK, &shown)
}

/// Answers `GET /nodes/{node}`.
pub(super) async fn inspect_node(call: &ApiCall<'_>) -> ApiResult {
    let node = call.client().node(call.path_param()).await?;
    let root = call.client().cluster().await?.root_ca;
    json_response(StatusCode::OK, &json::Node::for_api(&node, root.as_ref()))
}

/// Returns the swarm's networks if `is_needed`, else none.
async fn fetch_network_index(
    call: &ApiCall<'_>,
    is_needed: bool,
) -> Result<NetworkIndex, ApiError> {
    if !is_needed {
        return Ok(NetworkIndex::default());
    }
    let networks = call.client().networks(Vec::new()).await?;
    Ok(NetworkIndex::new(networks))
}

fn has_virtual_ips(service: &Service) -> bool {
    !service.virtual_addresses.is_empty()
}

/// Answers `GET /services`.
pub(super) async fn list_services(call: &ApiCall<'_>) -> ApiResult {
    let filters = call.query.parse_filters()?;
    let with_status = call.version >= STATUS_SINCE && call.query.parse_strict_bool("status")?;
    let services = call.client().services(filters).await?;
    let mut tasks: BTreeMap<String, Vec<Task>> = BTreeMap::new();
    if with_status && !services.is_empty() {
        for task in call.client().tasks_with_orphans_marked().await? {
            tasks.entry(task.service_id.clone()).or_default().push(task);
        }
    }
    let networks = fetch_network_index(call, services.iter().any(has_virtual_ips)).await?;
    let shown: Vec<_> = services
        .iter()
        .map(|service| {
            let own = tasks.get(service.id()).into_iter().flatten();
            let mut shown = service_for_api_version(service, &networks, call.version);
            shown.service_status = with_status.then(|| json::ServiceStatus::new(service, own));
            shown
        })
        .collect();
    json_response(StatusCode::OK, &shown)
}

/// Answers `GET /services/{service}`.
pub(super) async fn inspect_service(call: &ApiCall<'_>) -> ApiResult {
    let with_defaults = call.query.parse_strict_bool("insertDefaults")?;
    let mut service = call.client().service(call.path_param()).await?;
    if with_defaults {
        let specs = service
            .spec
            .iter_mut()
            .chain(service.wording.as_deref_mut());
        specs.for_each(json::defaults::insert_spec_defaults);
    }
    let networks = fetch_network_index(call, has_virtual_ips(&service)).await?;
    json_response(
        StatusCode::OK,
        &service_for_api_version(&service, &networks, call.version),
    )
}

/// Converts a service for a client of API `version`.
fn service_for_api_version(
    service: &Service,
    networks: &NetworkIndex,
    version: Version,
) -> json::Service {
    let shown = json::Service::for_api(service, networks);
    if version < NETWORKS_OF_TASKS_SINCE {
        shown.with_legacy_networks()
    } else {
        shown
    }
}

/// Answers `GET /tasks`.
pub(super) async fn list_tasks(call: &ApiCall<'_>) -> ApiResult {
    let filters = call.query.parse_filters()?;
    let tasks = call.client().tasks(filters).await?;
    let services = if tasks.is_empty() {
        BTreeMap::new()
    } else {
        let services = call.client().services(Vec::new()).await?.into_iter();
        services.map(|s| (s.id().to_owned(), s)).collect()
    };
    let is_on_any = tasks.iter().any(|task| !task.addresses.is_empty());
    let networks = fetch_network_index(call, is_on_any).await?;
    let shown: Vec<_> = tasks
        .iter()
        .map(|task| json::Task::for_api(task, services.get(&task.service_id), &networks))
        .collect();
    json_response(StatusCode::OK, &shown)
}

/// Answers `GET /tasks/{task}`.
pub(super) async fn inspect_task(call: &ApiCall<'_>) -> ApiResult {
    let task = call.client().task(call.path_param()).await?;
    // A task record may outlive its service.
    let service = call.client().service(&task.service_id).await;
    let networks = fetch_network_index(call, !task.addresses.is_empty()).await?;
    let shown = json::Task::for_api(&task, service.as_ref().ok(), &networks);
    json_response(StatusCode::OK, &shown)
}

/// Answers `GET /secrets` and `GET /configs`.
pub(super) async fn list_secrets_or_configs(call: &ApiCall<'_>, kind: Kind) -> ApiResult {
    let mut filters = call.query.parse_filters()?;
    // Docker's `names` filter of secrets matches whole names; `name` matches a prefix.
    let mut whole: Vec<FilterTerm> = Vec::new();
    if kind == Kind::Secret {
        (whole, filters) = filters.into_iter().partition(|term| term.key == "names");
    }
    let objects = call.client().list(kind, filters).await?;
    let shown: Vec<_> = objects
        .iter()
        .filter_map(|object| json::File::new(object, View::Api))
        .filter(|file| whole.is_empty() || whole.iter().any(|term| term.value == file.name()))
        .collect();
    json_response(StatusCode::OK, &shown)
}

/// Answers `GET /secrets/{secret}` and `GET /configs/{config}`.
pub(super) async fn inspect_secret_or_config(call: &ApiCall<'_>, kind: Kind) -> ApiResult {
    let object: Object = call.client().get(kind, call.path_param()).await?;
    let file = json::File::new(&object, View::Api).ok_or_else(ApiError::not_found)?;
    json_response(StatusCode::OK, &file)
}
