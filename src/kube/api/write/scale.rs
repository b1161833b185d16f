//! The subresource `scale`: the number of replicas alone.

use hyper::Method;
use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::ScaleService;
use skep_proto::v1::write_request::Verb;

use super::super::request::{ApiRequest, Target};
use super::super::response::{ApiResult, json_response, to_object_api_error};
use super::super::router::Router;
use super::draft::is_outdated;
use super::{BackingObject, find_existing_object};
use crate::failure::Failure;
use crate::json::{fields_at, value_at};
use crate::{patch, text};

pub(super) async fn handle_scale(router: &Router, call: &ApiRequest, about: &Target) -> ApiResult {
    let now = find_existing_object(router, about).await?;
    let now = now.ok_or_else(|| about.not_found())?;
    let mut scale = to_scale(&now.shown);
    match call.method {
        Method::GET => return Ok(json_response(200, &scale)),
        Method::PUT => scale = call.body_object()?,
        Method::PATCH if call.media_type() == "application/json-patch+json" => {
            let refused = |refused: patch::Refused| Failure::bad_request(refused.to_string());
            patch::json_patch(&mut scale, &call.body_object()?).map_err(refused)?;
        }
        Method::PATCH => patch::merge(&mut scale, &call.body_object()?),
        _ => {
            return Err(Failure::no_method(
                "the scale subresource only supports get, update and patch",
            ));
        }
    }
    let version = text(&scale, "/metadata/resourceVersion");
    if is_outdated(about, version, now.version)? {
        return Err(about.conflict());
    }
    let wanted = scale.pointer("/spec/replicas").and_then(Value::as_u64);
    let Some(replicas) = wanted else {
        let why = "must be a non-negative integer";
        return Err(about.invalid("spec.replicas", why));
    };
    if let (BackingObject::Service(service), false) = (&now.source, call.is_dry_run()) {
        let verb = ScaleService {
            service: service.id().to_owned(),
            replicas,
        };
        let done = router.client().write(Verb::ScaleService(verb)).await;
        let done = done.map_err(|error| to_object_api_error(error, about))?;
        let version = done.version.max(now.version).to_string();
        let written = json!({"metadata": {"resourceVersion": version}});
        patch::merge(&mut scale, &written);
    }
    patch::merge(&mut scale, &json!({"spec": {"replicas": replicas}}));
    Ok(json_response(200, &scale))
}

fn to_scale(object: &Value) -> Value {
    let get = |pointer: &str| value_at(object, pointer);
    let labels = fields_at(object, "/spec/selector/matchLabels");
    let labels = labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
    json!({
        "apiVersion": "autoscaling/v1",
        "kind": "Scale",
        "metadata": {
            "name": get("/metadata/name"),
            "namespace": get("/metadata/namespace"),
            "uid": get("/metadata/uid"),
            "resourceVersion": get("/metadata/resourceVersion"),
            "creationTimestamp": get("/metadata/creationTimestamp"),
        },
        "spec": {"replicas": get("/spec/replicas")},
        "status": {
            "replicas": get("/status/replicas"),
            "selector": labels.collect::<Vec<_>>().join(","),
        },
    })
}
