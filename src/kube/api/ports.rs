//! Ports that an image declares. `kubectl expose` without `--port` looks for them in the pod
//! template, where `kubectl create deployment` writes none.

use std::time::Duration;

use hyper::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use skep_proto::Result;
use skep_proto::v1::ListPorts;
use skep_proto::v1::reach::What;
use tokio::time::{Instant, sleep};

use super::request::ApiRequest;
use super::router::Router;
use crate::json::{fields_at, set_field};
use crate::str_at;

/// Command that needs the ports.
const EXPOSE: &str = "kubectl expose";
/// Maximum wait for the first task, whose node then has the image.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(250);
/// Characters of an image's name that a path may contain.
const ESCAPED_IN_PATHS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b':')
    .remove(b'.')
    .remove(b'-')
    .remove(b'_')
    .remove(b'@');

/// Adds the image's ports to the container of a workload that declares none.
pub(super) async fn add_image_ports(router: &Router, call: &ApiRequest, object: &mut Value) {
    let is_workload = ["Deployment", "StatefulSet", "DaemonSet"].contains(&str_at(object, "/kind"));
    // Other commands of kubectl do not look at them.
    if !is_workload || !["", EXPOSE].contains(&call.kubectl_command()) {
        return;
    }
    let id = str_at(object, "/metadata/uid").to_owned();
    let Some(container) = object.pointer_mut("/spec/template/spec/containers/0") else {
        return;
    };
    if container.get("ports").is_some() {
        return;
    }
    let found = match local_image_ports(router, str_at(container, "/image")).await {
        None => task_image_ports(router, &id, call.kubectl_command() == EXPOSE).await,
        found => found,
    };
    let ports = found.unwrap_or_default();
    if !ports.is_empty() {
        set_field(container, "ports", ports);
    }
}

/// Returns the ports of an image that this host has.
async fn local_image_ports(router: &Router, image: &str) -> Option<Vec<Value>> {
    let image = utf8_percent_encode(image, ESCAPED_IN_PATHS);
    let target = format!("/images/{image}/json");
    let response = router.engine.send_without_body(Method::GET, &target).await;
    let response = response.ok()?;
    if response.status() != StatusCode::OK {
        return None;
    }
    let image: Value = serde_json::from_slice(response.body()).ok()?;
    let ports = fields_at(&image, "/Config/ExposedPorts").map(|(port, _)| port.as_str());
    Some(parse_ports(ports))
}

/// Returns the ports of the image that a running task has.
async fn task_image_ports(router: &Router, service: &str, may_wait: bool) -> Option<Vec<Value>> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match query_task_ports(router, service).await {
            Ok(lines) => return Some(parse_ports(lines.lines())),
            Err(_) if may_wait && Instant::now() < deadline => sleep(START_POLL).await,
            Err(_) => return None,
        }
    }
}

async fn query_task_ports(router: &Router, service: &str) -> Result<String> {
    let ports = What::Ports(ListPorts {});
    let line = router
        .client()
        .open_container_stream(service, ports)
        .await?;
    let whole = line.from.read_to_end().await?;
    Ok(String::from_utf8_lossy(&whole).into_owned())
}

/// Parses ports such as `80/tcp`, ordered by number.
fn parse_ports<'a>(ports: impl Iterator<Item = &'a str>) -> Vec<Value> {
    let parsed = ports.filter_map(|port| {
        let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
        Some((number.parse::<u16>().ok()?, protocol.to_ascii_uppercase()))
    });
    let mut parsed: Vec<(u16, String)> = parsed.collect();
    parsed.sort();
    let ports = parsed.into_iter();
    ports
        .map(|(port, protocol)| json!({"containerPort": port, "protocol": protocol}))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_ports_become_container_ports() {
        let ports = parse_ports(["443/tcp", "53/udp", "80", "x/tcp"].into_iter());
        assert_eq!(
            json!(ports),
            json!([
                {"containerPort": 53, "protocol": "UDP"},
                {"containerPort": 80, "protocol": "TCP"},
                {"containerPort": 443, "protocol": "TCP"},
            ])
        );
    }
}
