//! The subresource `scale`: the number of replicas alone.

use hyper::Method;
use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::ScaleService;
use skep_proto::v1::write_request::Verb;

use crate::failure::Failure;
use crate::{patch, text};
use super::super::answer::{Outcome, failure, json as answered};
use super::super::request::{Call, Target};
use super::super::router::Router;
use super::draft::is_outdated;
use super::{Source, find};

pub(super) async fn change(router: &Router, call: &Call, about: &Target) -> Outcome {
    let now = find(router, about).await?;
    let now = now.ok_or_else(|| Failure::not_found(about.kind, &about.name))?;
    let mut scale = shown(&now.shown);
    match call.method {
        Method::GET => return Ok(answered(200, &scale)),
        Method::PUT => scale = call.object()?,
        Method::PATCH if call.media() == "application/json-patch+json" => {
            let refused = |refused: patch::Refused| Failure::bad(refused.to_string());
            patch::json_patch(&mut scale, &call.object()?).map_err(refused)?;
        }
        Method::PATCH => patch::merge(&mut scale, &call.object()?),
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
    if let (Source::Service(service), false) = (&now.source, call.is_dry()) {
        let verb = ScaleService {
            service: service.id().to_owned(),
            replicas,
        };
        let done = router.client().write(Verb::ScaleService(verb)).await;
        let done = done.map_err(|error| failure(error, about))?;
        let version = done.version.max(now.version).to_string();
        patch::merge(
            &mut scale,
            &json!({"metadata": {"resourceVersion": version}}),
        );
    }
    patch::merge(&mut scale, &json!({"spec": {"replicas": replicas}}));
    Ok(answered(200, &scale))
}

fn shown(object: &Value) -> Value {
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
