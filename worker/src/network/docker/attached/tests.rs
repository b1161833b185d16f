use bollard::models::{
    ContainerConfig, ContainerState, EndpointSettings, EventActor, NetworkSettings,
};
use skep_proto::v1::{HostNetwork, NetworkTables};

use super::*;

fn event(typ: EventMessageTypeEnum, action: &str, attributes: &[(&str, &str)]) -> EventMessage {
    let attributes = attributes
        .iter()
        .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    EventMessage {
        typ: Some(typ),
        action: Some(action.to_owned()),
        actor: Some(EventActor {
            id: Some("id".to_owned()),
            attributes: Some(attributes.collect()),
        }),
        ..EventMessage::default()
    }
}

#[test]
fn tasks_are_distinguished_from_other_containers() {
    use EventMessageTypeEnum::{CONTAINER, NETWORK};
    let id = || "id".to_owned();
    for (event, meant) in [
        (
            event(CONTAINER, "start", &[]),
            Some(AttachmentEvent::Runs(id())),
        ),
        (
            event(CONTAINER, "start", &[(LABEL_CLUSTER, "c")]),
            Some(AttachmentEvent::IsTask(id())),
        ),
        (
            event(CONTAINER, "die", &[]),
            Some(AttachmentEvent::Ended(id())),
        ),
        (
            event(NETWORK, "connect", &[("container", "c")]),
            Some(AttachmentEvent::Joins("c".to_owned())),
        ),
        (
            event(NETWORK, "disconnect", &[("container", "c")]),
            Some(AttachmentEvent::Left {
                container: "c".to_owned(),
                network: id(),
            }),
        ),
        (
            event(NETWORK, "destroy", &[]),
            Some(AttachmentEvent::NetworkGone(id())),
        ),
        (event(NETWORK, "disconnect", &[]), None),
        (event(NETWORK, "create", &[]), None),
    ] {
        assert_eq!(parse_event(event), meant);
    }
}

fn inspected(running: bool, label: Option<&str>) -> ContainerInspectResponse {
    let on = |id: &str, addr: &str| EndpointSettings {
        network_id: Some(id.to_owned()),
        ip_address: Some(addr.to_owned()),
        aliases: Some(vec!["hammer".to_owned(), "tool".to_owned()]),
        dns_names: Some(vec![
            "tool".to_owned(),
            "hammer".to_owned(),
            "0123".to_owned(),
        ]),
        ..EndpointSettings::default()
    };
    let networks = HashMap::from([
        ("back".to_owned(), on("e1", "10.9.0.130")),
        ("bridge".to_owned(), on("e2", "172.17.0.2")),
        ("front".to_owned(), on("e3", "")),
    ]);
    ContainerInspectResponse {
        id: Some("c1".to_owned()),
        name: Some("/tool".to_owned()),
        state: Some(ContainerState {
            running: Some(running),
            ..ContainerState::default()
        }),
        config: Some(ContainerConfig {
            labels: label.map(|label| HashMap::from([(label.to_owned(), String::new())])),
            ..ContainerConfig::default()
        }),
        network_settings: Some(NetworkSettings {
            networks: Some(networks),
            ..NetworkSettings::default()
        }),
        ..ContainerInspectResponse::default()
    }
}

#[test]
fn container_is_attached_where_it_has_a_swarm_address() {
    let networks = HashMap::from([
        ("e1".to_owned(), Some("n1".to_owned())),
        ("e2".to_owned(), None),
        ("e3".to_owned(), Some("n3".to_owned())),
    ]);
    let found = container_attachments(&inspected(true, Some("other")), &networks);
    let [(engine_id, place)] = found.as_slice() else {
        panic!("{found:?}")
    };
    assert_eq!(engine_id, "e1");
    assert_eq!(
        (place.name.as_str(), place.network_id.as_str()),
        ("tool", "n1")
    );
    assert_eq!(place.addrs, ["10.9.0.130"]);
    assert_eq!(place.aliases, ["0123", "hammer"]);
    assert!(container_attachments(&inspected(false, None), &networks).is_empty());
    assert!(container_attachments(&inspected(true, Some(LABEL_CLUSTER)), &networks).is_empty());
}

#[test]
fn container_with_a_foreign_address_is_disconnected() {
    let network = |id: &str, containers: &str| HostNetwork {
        id: id.to_owned(),
        containers: vec![containers.to_owned()],
        ..HostNetwork::default()
    };
    let mut tables = Tables::default();
    let told = NetworkTables {
        full: true,
        revision: 1,
        networks: vec![network("open", "10.9.0.128/29"), network("closed", "")],
        ..NetworkTables::default()
    };
    tables.apply_change(told).unwrap();
    let stays = |network: &str, addr: &str| {
        let place = AttachedContainer {
            network_id: network.to_owned(),
            addrs: vec![addr.to_owned()],
            ..AttachedContainer::default()
        };
        has_allowed_addrs(&tables, &place)
    };
    assert!(stays("open", "10.9.0.130"));
    assert!(!stays("open", "10.9.0.7"));
    assert!(!stays("closed", "10.9.0.130"));
    assert!(stays("unheard of", "10.9.0.130"), "until a leader has said");
}
