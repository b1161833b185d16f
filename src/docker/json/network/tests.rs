//! Tests of networks' JSON, as clients see it.

use super::*;

fn backend() -> v1::Network {
    v1::Network {
        meta: Some(v1::Meta {
            id: "n1".into(),
            version: 4,
            created_at_ns: 1_767_323_045_000_000_000,
            ..v1::Meta::default()
        }),
        spec: Some(v1::NetworkSpec {
            name: "backend".into(),
            driver: OVERLAY.into(),
            attachable: true,
            ..v1::NetworkSpec::default()
        }),
        subnets: vec![v1::Subnet {
            subnet: "10.0.16.0/20".into(),
            gateway: "10.0.16.1".into(),
            ..v1::Subnet::default()
        }],
        ..v1::Network::default()
    }
}

fn on_backend(addr: &str) -> Vec<v1::NetworkAddress> {
    vec![v1::NetworkAddress {
        network_id: "n1".into(),
        addrs: vec![addr.into()],
    }]
}

#[test]
fn network_json_matches_docker() {
    let json = serde_json::to_string(&Network::from(&backend())).unwrap();
    assert_eq!(
        json,
        "{\"Name\":\"backend\",\"Id\":\"n1\",\"Created\":\"2026-01-02T03:04:05Z\",\
             \"Scope\":\"swarm\",\"Driver\":\"overlay\",\"EnableIPv4\":true,\
             \"EnableIPv6\":false,\"IPAM\":{\"Driver\":\"default\",\"Options\":null,\
             \"Config\":[{\"Subnet\":\"10.0.16.0/20\",\"Gateway\":\"10.0.16.1\"}]},\
             \"Internal\":false,\"Attachable\":true,\"Ingress\":false,\
             \"ConfigFrom\":{\"Network\":\"\"},\"ConfigOnly\":false,\"Containers\":null,\
             \"Options\":{},\"Labels\":null}"
    );
}

#[test]
fn network_members_are_listed_by_service() {
    let service = v1::Service {
        spec: Some(v1::ServiceSpec {
            name: "web".into(),
            ..v1::ServiceSpec::default()
        }),
        virtual_addresses: on_backend("10.0.16.2"),
        ..v1::Service::default()
    };
    let task = v1::Task {
        service_name: "web".into(),
        slot: 1,
        node_id: "node1".into(),
        addresses: on_backend("10.0.16.3"),
        ..v1::Task::default()
    };
    let elsewhere = v1::Task::default();
    let node = v1::Node {
        meta: Some(v1::Meta {
            id: "node1".into(),
            ..v1::Meta::default()
        }),
        status: Some(v1::NodeStatus {
            addr: "192.168.1.1".into(),
            ..v1::NodeStatus::default()
        }),
        ..v1::Node::default()
    };
    let shown =
        Network::from(&backend()).with_services_and_peers(&[service], &[task, elsewhere], &[node]);
    let json = serde_json::to_value(shown).unwrap();
    let web = &json["Services"]["web"];
    assert_eq!(web["VIP"], "10.0.16.2");
    assert_eq!(web["Tasks"][0]["EndpointIP"], "10.0.16.3");
    assert_eq!(web["Tasks"][0]["Info"]["Host IP"], "192.168.1.1");
    assert_eq!(json["Peers"][0]["IP"], "192.168.1.1");
}

#[test]
fn addresses_include_the_network_prefix_length() {
    let known = NetworkIndex::new(vec![backend()]);
    let ips = serde_json::to_value(known.virtual_ips(&on_backend("10.0.16.2"))).unwrap();
    assert_eq!(ips[0]["Addr"], "10.0.16.2/20");
    let attachments = serde_json::to_value(known.attachments(&on_backend("10.0.16.3"))).unwrap();
    assert_eq!(attachments[0]["Addresses"][0], "10.0.16.3/20");
    assert_eq!(attachments[0]["Network"]["Spec"]["Name"], "backend");
    assert_eq!(attachments[0]["Network"]["ID"], "n1");
    let mut both = backend();
    both.subnets.push(v1::Subnet {
        subnet: "fd00::/64".into(),
        ..v1::Subnet::default()
    });
    let mut on_both = on_backend("10.0.16.2");
    on_both[0].addrs.push("fd00::2".into());
    let ips = NetworkIndex::new(vec![both]).virtual_ips(&on_both);
    let ips: Vec<&str> = ips.iter().map(|ip| ip.addr.as_str()).collect();
    assert_eq!(ips, ["10.0.16.2/20", "fd00::2/64"]);
    let nobodys = NetworkIndex::default().virtual_ips(&on_backend("10.0.16.2"));
    assert_eq!(nobodys[0].addr, "10.0.16.2");
}

#[test]
fn services_refer_to_engine_networks_by_name() {
    let shown = serde_json::to_value(Network::predefined("host")).unwrap();
    for (key, value) in [("Id", "host"), ("Scope", "swarm"), ("Driver", "host")] {
        assert_eq!(shown[key], value);
    }
    let none = serde_json::to_value(Network::predefined("none")).unwrap();
    assert_eq!(
        (&none["Name"], &none["Driver"]),
        (&"none".into(), &"null".into())
    );
}

#[test]
fn local_networks_are_not_swarm_scoped() {
    let read = |json: serde_json::Value| serde_json::from_value::<NetworkSpec>(json).unwrap();
    let bridge = read(serde_json::json!({"Name": "a", "Driver": "bridge"}));
    assert!(!bridge.is_swarm_scoped());
    let overlay = read(serde_json::json!({
        "Name": "a", "Driver": "overlay", "Attachable": true,
        "IPAM": {"Config": [{"Subnet": "10.9.0.0/24", "IPRange": "10.9.0.128/25"}]},
    }));
    assert!(overlay.is_swarm_scoped());
    let spec = v1::NetworkSpec::try_from(overlay).unwrap();
    assert!(spec.attachable);
    assert_eq!(spec.subnets[0].range, "10.9.0.128/25");
    let copied = read(serde_json::json!({"Driver": "overlay", "ConfigOnly": true}));
    assert!(v1::NetworkSpec::try_from(copied).is_err());
}
