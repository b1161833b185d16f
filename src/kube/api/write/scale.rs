//! The subresource `scale`: the number of replicas alone.

use hyper::Method;
use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::ScaleService;
use skep_proto::v1::write_request::Verb;

use super::super::request::{ApiRequest, Target};
use super::super::response::{ApiResult, json_response as answered, object_failure};
use super::super::router::Router;
use super::draft::is_outdated;
use super::{BackingObject, find};
use crate::failure::Failure;
use crate::{patch, text};

pub(super) async fn handle_scale(router: &Router, call: &ApiRequest, about: &Target) -> ApiResult {
    let now = find(router, about).await?;
    let now = now.ok_or_else(|| Failure::not_found(about.kind, &about.name))?;
    let mut scale = to_scale(&now.shown);
    match call.method {
        Method::GET => return Ok(answered(200, &scale)),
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
        return Err(Failure::conflict(about.kind, &about.name));
    }
    let wanted = scale.pointer("/spec/replicas").and_then(Value::as_u64);
    let Some(replicas) = wanted else {
        let why = "must be a non-negative integer";
        return Err(Failure::invalid(
            about.kind,
            &about.name,
            "spec.replicas",
            why,
        ));
    };
    if let (BackingObject::Service(service), false) = (&now.source, call.is_dry_run()) {
        let verb = ScaleService {
            service: service.id().to_owned(),
            replicas,
        };
        let done = router.client().write(Verb::ScaleService(verb)).await;
        let done = done.map_err(|error| object_failure(error, about))?;
        let version = done.version.max(now.version).to_string();
        patch::merge(
            &mut scale,
            &json!({"metadata": {"resourceVersion": version}}),
        );
    }
    patch::merge(&mut scale, &json!({"spec": {"replicas": replicas}}));
    Ok(answered(200, &scale))
}

fn to_scale(object: &Value) -> Value {
    let of = |pointer: &str| object.pointer(pointer).cloned().unwrap_or_default();
    let labels = of("/spec/selector/matchLabels");
    let labels = labels.as_object().into_iter().flatten();
    let labels = labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
    json!({
        "apiVersion": "autoscaling/v1",
        "kind": "Scale",
        "metadata": {
            "name": of("/metadata/name"),
            "namespace": of("/metadata/namespace"),
            "uid": of("/metadata/uid"),
            "resourceVersion": of("/metadata/resourceVersion"),
            "creationTimestamp": of("/metadata/creationTimestamp"),
        },
        "spec": {"replicas": of("/spec/replicas")},
        "status": {
            "replicas": of("/status/replicas"),
            "selector": labels.collect::<Vec<_>>().join(","),
        },
    })
}
