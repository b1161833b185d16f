//! Handlers of requests that change services, nodes, secrets and configs: they merge a client's
//! spec into the current one and send it to the managers as an ordinary write.

use hyper::StatusCode;
use hyper::header::HeaderMap;
use serde_json::json;
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    ContainerSpec, CreateFile, CreateService, FileSpec, Kind, RemoveFile, RemoveNode,
    RemoveService, ServiceSpec, UpdateFile, UpdateNode, UpdateService, WriteResponse,
};

use super::body::{self, RequestBody};
use super::error::ApiError;
use super::networks;
use super::pin::pin_digest;
use super::response::{ApiResult, empty_response, json_response};
use super::router::ApiCall;
use crate::json::{ConversionError, RoundTripHints, file, node};

/// Header with registry credentials; Skep stores its value unchanged.
const REGISTRY_AUTH: &str = "x-registry-auth";

/// Writes with a new object version, even if nothing changes.
async fn submit_write(call: &ApiCall<'_>, verb: Verb) -> Result<WriteResponse, ApiError> {
    Ok(call.client().write_bumping_object_version(verb).await?)
}

/// Converts a client's spec, so that the client reads it back as it wrote it, and adds the request's
/// registry credentials. `base` supplies the fields that Docker's API lacks.
async fn convert_service_spec(
    call: &ApiCall<'_>,
    wanted: crate::json::ServiceSpec,
    base: ServiceSpec,
) -> Result<ServiceSpec, ApiError> {
    let hints = RoundTripHints::new(&wanted);
    let mut spec = wanted.merge_onto(base)?;
    hints.store_in_spec(&mut spec);
    networks::resolve_predefined_network_names(call.router.engine(), &mut spec).await?;
    set_registry_auth(&mut spec, &call.headers)?;
    Ok(spec)
}

/// Answers `POST /services/create`.
pub(super) async fn create_service(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let wanted = body::read_service_spec(sent, call.version).await?;
    let mut spec = convert_service_spec(call, wanted, ServiceSpec::default()).await?;
    let unpinned = pin_digest(call, &mut spec, None).await;
    let verb = CreateService { spec: Some(spec) };
    let mut done = submit_write(call, Verb::CreateService(verb)).await?;
    done.warnings.extend(unpinned);
    let answer = json!({ "ID": done.id, "Warnings": warnings_in_docker_terms(&done) });
    json_response(StatusCode::CREATED, &answer)
}

/// Answers `POST /services/{service}/update`.
pub(super) async fn update_service(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let wanted = body::read_service_spec(sent, call.version).await?;
    let version = call.query.parse_object_version("service")?;
    let service = call
        .client()
        .service_for_update(call.path_param(), version)
        .await?;
    let rollback = match call.query.get("rollback") {
        "" | "none" => false,
        "previous" => true,
        other => {
            return Err(ApiError::internal(format!(
                "unrecognized rollback option {other}"
            )));
        }
    };
    let service_id = service.id().to_owned();
    // Fields that Docker's API lacks keep their values. If somebody changes them in between, the
    // object version differs and the update is refused.
    let old = service.spec.unwrap_or_default();
    let before = old.task.clone();
    let mut spec = convert_service_spec(call, wanted, old).await?;
    match call.query.get("registryAuthFrom") {
        "" | "spec" => {}
        // A rollback restores the credentials with the rest of the spec.
        "previous-spec" if rollback || call.headers.contains_key(REGISTRY_AUTH) => {}
        "previous-spec" => {
            let what =
                "registryAuthFrom=previous-spec without a rollback or an X-Registry-Auth header";
            return Err(ConversionError::Unsupported(what).into());
        }
        _ => {
            return Err(ApiError::internal("unsupported registryAuthFrom value"));
        }
    }
    let unpinned = if rollback {
        None
    } else {
        pin_digest(call, &mut spec, before.as_ref()).await
    };
    let verb = UpdateService {
        service: service_id,
        version,
        spec: Some(spec),
        rollback,
        reset_homes: Vec::new(),
    };
    let mut done = submit_write(call, Verb::UpdateService(verb)).await?;
    done.warnings.extend(unpinned);
    let answer = json!({ "Warnings": warnings_in_docker_terms(&done) });
    json_response(StatusCode::OK, &answer)
}

/// Returns the warnings about a service, with the names of Docker's fields; null if there are none.
fn warnings_in_docker_terms(done: &WriteResponse) -> Option<Vec<String>> {
    let service = skep_client::service_name_from_response(done);
    let translate = |warning: &String| {
        skep_client::terms::Terminology::Docker.translate_warning(service, warning)
    };
    (!done.warnings.is_empty()).then(|| done.warnings.iter().map(translate).collect())
}

fn set_registry_auth(spec: &mut ServiceSpec, headers: &HeaderMap) -> Result<(), ApiError> {
    let Some(auth) = headers.get(REGISTRY_AUTH) else {
        return Ok(());
    };
    let auth = auth
        .to_str()
        .map_err(|_| ApiError::bad_request("X-Registry-Auth is not valid base64-encoded text"))?;
    // The credentials are for the main image, and so for every container from its registry.
    let registry = |container: &ContainerSpec| skep_proto::registry::registry_key(&container.image);
    let main = spec.container().map(registry).filter(|_| !auth.is_empty());
    for container in spec.task.iter_mut().flat_map(|task| task.containers_mut()) {
        if Some(registry(container)) == main {
            auth.clone_into(&mut container.registry_auth);
        }
    }
    Ok(())
}

/// Answers `DELETE /services/{service}`.
pub(super) async fn remove_service(call: &ApiCall<'_>) -> ApiResult {
    let service = call.path_param().to_owned();
    submit_write(call, Verb::RemoveService(RemoveService { service })).await?;
    Ok(empty_response(StatusCode::OK))
}

/// Answers `DELETE /nodes/{node}`.
pub(super) async fn remove_node(call: &ApiCall<'_>) -> ApiResult {
    let node = call.path_param();
    let verb = RemoveNode {
        node: node.to_owned(),
        force: call.query.is_flag_set("force"),
    };
    // Waits for a recent demotion to finish, so that the node can be removed; its error is
    // ignored, since the removal reports what is wrong.
    let _ = call.client().wait_for_demotion(node).await;
    submit_write(call, Verb::RemoveNode(verb)).await?;
    Ok(empty_response(StatusCode::OK))
}

/// Answers `POST /nodes/{node}/update`.
pub(super) async fn update_node(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let wanted: node::NodeSpec = body::read_json(sent).await?;
    let version = call.query.parse_object_version("node")?;
    let node = call.client().node(call.path_param()).await?;
    let node_id = &node.id().to_owned();
    let verb = UpdateNode {
        node: node_id.clone(),
        version,
        spec: Some(wanted.merge_onto(node.spec.unwrap_or_default())?),
    };
    submit_write(call, Verb::UpdateNode(verb)).await?;
    let _ = call.client().wait_for_demotion(node_id).await;
    Ok(empty_response(StatusCode::OK))
}

/// Answers `POST /secrets/create` and `POST /configs/create`.
pub(super) async fn create_secret_or_config(
    call: &ApiCall<'_>,
    kind: Kind,
    sent: RequestBody,
) -> ApiResult {
    let spec: FileSpec = body::read_json::<file::FileSpec>(sent).await?.try_into()?;
    let verb = CreateFile {
        kind: kind.into(),
        spec: Some(spec),
    };
    let done = submit_write(call, Verb::CreateFile(verb)).await?;
    json_response(StatusCode::CREATED, &json!({ "ID": done.id }))
}

/// Answers `POST /secrets/{secret}/update` and `POST /configs/{config}/update`.
pub(super) async fn update_secret_or_config(
    call: &ApiCall<'_>,
    kind: Kind,
    sent: RequestBody,
) -> ApiResult {
    let spec: FileSpec = body::read_json::<file::FileSpec>(sent).await?.try_into()?;
    let verb = UpdateFile {
        kind: kind.into(),
        reference: call.path_param().to_owned(),
        version: call.query.parse_object_version(kind.word())?,
        spec: Some(spec),
        keep_services: false,
    };
    submit_write(call, Verb::UpdateFile(verb)).await?;
    Ok(empty_response(StatusCode::OK))
}

/// Answers `DELETE /secrets/{secret}` and `DELETE /configs/{config}`.
pub(super) async fn remove_secret_or_config(call: &ApiCall<'_>, kind: Kind) -> ApiResult {
    let verb = RemoveFile {
        kind: kind.into(),
        reference: call.path_param().to_owned(),
    };
    submit_write(call, Verb::RemoveFile(verb)).await?;
    Ok(empty_response(StatusCode::NO_CONTENT))
}
