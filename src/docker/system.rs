//! `/_ping`, `/version` and `/info`: the engine's responses, extended by the swarm's state.

use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use skep_proto::v1::{InfoResponse, SwarmState};

use super::response::{
    ApiResult, error_response, forward_response, json_response, parse_engine_json,
};
use super::router::ApiCall;
use super::version::{NEWEST, Version};
use crate::json;

const API_VERSION: &str = "api-version";

/// Answers a ping with the engine's response and this host's state in the swarm. Without an engine
/// the ping fails, but its headers still have that state.
pub(super) async fn ping(call: &ApiCall<'_>) -> ApiResult {
    let info = call.router.daemon_info().await;
    let swarm = info.map_or("error", |info| swarm_header_value(&info));
    let mut response = match call.send_to_engine(call.method.clone(), call.path()).await {
        Ok(response) => forward_response(response),
        Err(error) => error_response(&error.into()),
    };
    let headers = response.headers_mut();
    headers.insert("swarm", HeaderValue::from_static(swarm));
    let engine = headers.get(API_VERSION).and_then(|v| v.to_str().ok());
    if engine.and_then(Version::parse).is_some_and(|v| v > NEWEST)
        && let Ok(newest) = HeaderValue::from_str(&NEWEST.to_string())
    {
        headers.insert(API_VERSION, newest);
    }
    Ok(response)
}

/// Returns the engine's versions; the API version is capped at the newest that Skep supports.
pub(super) async fn version(call: &ApiCall<'_>) -> ApiResult {
    let response = call.send_to_engine(Method::GET, call.path()).await?;
    if response.status() != StatusCode::OK {
        return Ok(forward_response(response));
    }
    let mut fields: OrderedFields = parse_engine_json(response.body())?;
    let engine = fields.get_mut("ApiVersion").and_then(|v| v.as_str());
    if engine.and_then(Version::parse).is_none_or(|v| v <= NEWEST) {
        return Ok(forward_response(response));
    }
    let newest = Value::String(NEWEST.to_string());
    fields.set("ApiVersion", newest.clone());
    if let Some(Value::Array(components)) = fields.get_mut("Components") {
        for component in components {
            if let Some(version) = component.pointer_mut("/Details/ApiVersion") {
                *version = newest.clone();
            }
        }
    }
    json_response(StatusCode::OK, &fields)
}

/// Returns the engine's info with Skep's swarm in place of its own.
pub(super) async fn info(call: &ApiCall<'_>) -> ApiResult {
    let response = call.send_to_engine(Method::GET, call.path()).await?;
    if response.status() != StatusCode::OK {
        return Ok(forward_response(response));
    }
    let mut fields: OrderedFields = parse_engine_json(response.body())?;
    let mut info = call.router.daemon_info().await?;
    let mut cluster = None;
    if info.manager {
        match call.client().cluster().await {
            Ok(found) => cluster = Some(found),
            Err(error) => info.error = error.to_string(),
        }
    }
    let swarm = json::Info::new(&info, cluster.as_ref());
    fields.set("Swarm", json::to_json_value(&swarm)?);
    json_response(StatusCode::OK, &fields)
}

/// Returns the value of a ping's `Swarm` header.
fn swarm_header_value(info: &InfoResponse) -> &'static str {
    match info.state() {
        SwarmState::Inactive => "inactive",
        SwarmState::Pending => "pending",
        SwarmState::Error => "error",
        SwarmState::Locked => "locked",
        SwarmState::Active if info.manager => "active/manager",
        SwarmState::Active => "active/worker",
    }
}

/// JSON object that keeps the order of its fields.
#[derive(Debug, PartialEq)]
struct OrderedFields(Vec<(String, Value)>);

impl OrderedFields {
    fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        self.0
            .iter_mut()
            .find(|(key, _)| key == name)
            .map(|(_, v)| v)
    }

    fn set(&mut self, name: &str, value: Value) {
        match self.get_mut(name) {
            Some(old) => *old = value,
            None => self.0.push((name.to_owned(), value)),
        }
    }
}

impl Serialize for OrderedFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

impl<'de> Deserialize<'de> for OrderedFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for OrderedFields {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_one_field_keeps_the_others_in_place() {
        let mut fields = parse_engine_json::<OrderedFields>(
            br#"{"ID":"x","Swarm":{"NodeID":""},"NCPU":2,"A":null}"#,
        )
        .unwrap();
        fields.set("Swarm", Value::Bool(true));
        assert_eq!(
            serde_json::to_string(&fields).unwrap(),
            r#"{"ID":"x","Swarm":true,"NCPU":2,"A":null}"#
        );
        assert_eq!(
            parse_engine_json::<OrderedFields>(b"[]")
                .unwrap_err()
                .status,
            StatusCode::BAD_GATEWAY
        );
    }

    #[test]
    fn ping_reports_the_local_swarm_state() {
        let mut info = InfoResponse::default();
        assert_eq!(swarm_header_value(&info), "inactive");
        info.set_state(SwarmState::Active);
        assert_eq!(swarm_header_value(&info), "active/worker");
        info.manager = true;
        assert_eq!(swarm_header_value(&info), "active/manager");
    }
}
