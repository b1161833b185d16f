//! Objects that are derived from others.

use serde_json::{Value, json};

use super::swarm::Swarm;
use super::{DEPLOYMENTS, deployment};

#[tokio::test]
async fn endpoints_match_endpoint_slices() {
    let swarm = Swarm::start();
    swarm
        .ok(&format!("POST {DEPLOYMENTS}"), &deployment("web"))
        .await;
    let service = |name: &str, spec: Value| json!({"metadata": {"name": name, "labels": {"tier": "front"}}, "spec": spec});
    let create = "POST /api/v1/namespaces/default/services";
    let ports = json!([{"name": "http", "port": 80, "targetPort": "http"}]);
    let web = json!({"selector": {"app": "web"}, "ports": ports});
    swarm.ok(create, &service("front", web)).await;
    // Its addresses would be its author's business.
    swarm
        .ok(create, &service("outside", json!({"ports": ports})))
        .await;

    let all = "/api/v1/namespaces/default/endpoints";
    let endpoints = swarm.ok(&format!("GET {all}/front"), &Value::Null).await;
    let subset = &endpoints["subsets"][0];
    assert_eq!(
        subset["ports"],
        json!([{"name": "http", "port": 8080, "protocol": "TCP"}])
    );
    let addresses = subset["addresses"].as_array().unwrap();
    let ips: Vec<&Value> = addresses.iter().map(|address| &address["ip"]).collect();
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    let selected = format!("GET {slices}?labelSelector=kubernetes.io/service-name%3Dfront");
    let slices = swarm.ok(&selected, &Value::Null).await;
    let ends = slices["items"][0]["endpoints"].as_array().unwrap();
    let of_slice: Vec<&Value> = ends.iter().map(|end| &end["addresses"][0]).collect();
    assert_eq!((ips.len(), &ips), (2, &of_slice));
    let pod = &addresses[0]["targetRef"];
    let pods = format!(
        "GET /api/v1/namespaces/default/pods/{}",
        pod["name"].as_str().unwrap()
    );
    assert_eq!(
        swarm.ok(&pods, &Value::Null).await["metadata"]["uid"],
        pod["uid"]
    );
    assert_eq!(addresses[0]["nodeName"], "host");

    for (selector, count) in [
        ("labelSelector=tier%3Dfront", 1),
        ("labelSelector=tier%3Dback", 0),
        ("fieldSelector=metadata.name%3Dfront", 1),
        ("fieldSelector=metadata.name%3Doutside", 0),
    ] {
        let list = swarm
            .ok(&format!("GET {all}?{selector}"), &Value::Null)
            .await;
        assert_eq!(list["kind"], "EndpointsList");
        assert_eq!(list["items"].as_array().unwrap().len(), count, "{selector}");
    }
    let scale = json!({"spec": {"replicas": 0}});
    swarm.ok(&format!("PATCH {DEPLOYMENTS}/web"), &scale).await;
    let endpoints = swarm.ok(&format!("GET {all}/front"), &Value::Null).await;
    assert_eq!(endpoints.get("subsets"), None);
}

#[tokio::test]
async fn each_namespace_has_a_service_account() {
    let swarm = Swarm::start();
    let spaces = "POST /api/v1/namespaces";
    swarm
        .ok(spaces, &json!({"metadata": {"name": "shop"}}))
        .await;
    let accounts = "/api/v1/namespaces/shop/serviceaccounts";
    let account = swarm
        .ok(&format!("GET {accounts}/default"), &Value::Null)
        .await;
    assert_eq!(account["metadata"]["namespace"], "shop");
    let secrets = json!({"imagePullSecrets": [{"name": "registry"}]});
    swarm
        .ok(&format!("PATCH {accounts}/default"), &secrets)
        .await;
    let all = swarm.ok("GET /api/v1/serviceaccounts", &Value::Null).await;
    let all = all["items"].as_array().unwrap();
    assert_eq!(all.len(), 2, "one of shop and one of default: {all:?}");
    assert!(
        all.iter()
            .any(|one| one["imagePullSecrets"] == secrets["imagePullSecrets"])
    );
    let nowhere = "GET /api/v1/namespaces/nowhere/serviceaccounts/default";
    assert_eq!(swarm.ask(nowhere, &Value::Null).await.code, 404);
}
