//! Tests of merging. `tests/e2e/compose.rs` compares many more cases with Docker Compose.

use super::*;

/// Returns the configuration of a service with these keys, each set in a document of its own.
fn merged(layers: &[&str]) -> String {
    let document = |keys: &&str| format!("---\nservices: {{db: {{image: a}}, web: {{{keys}}}}}\n");
    config(&layers.iter().map(document).collect::<String>())
}

#[test]
fn item_replaces_the_equivalent_item() {
    for (key, base, over) in [
        ("volumes", "'a:/data/'", "'b:/srv/../data'"),
        ("volumes", "{source: a, target: /data/.}", "'b://data'"),
        ("tmpfs", "/run/", "'/run:size=1m'"),
        ("devices", "/dev/a", "'/dev/b:/dev//a'"),
        ("secrets", "a", "{source: b, target: /run/secrets/a}"),
        (
            "configs",
            "{source: a, target: etc/a}",
            "{source: b, target: /etc/a}",
        ),
        ("ports", "'80:80'", "'0.0.0.0:80:80'"),
        (
            "ports",
            "'[0:0::1]:80:80'",
            "{host_ip: '::1', published: 80, target: 80, protocol: TCP}",
        ),
        ("ports", "'0:80'", "{published: 0, target: 80}"),
        ("extra_hosts", "'a:[::1]'", "'a=::1'"),
        ("gpus", "{count: 1}", "{count: '1'}"),
    ] {
        let (base, over) = (format!("{key}: [{base}]"), format!("{key}: [{over}]"));
        assert_eq!(merged(&[&base, &over]), merged(&[&over]), "{base}");
    }
}

#[test]
fn merged_layers_equal_a_single_file() {
    let cases: [(&[&str], &str); 7] = [
        (
            &["ports: [1]", "ports: !reset []", "ports: [2, !reset 3]"],
            "ports: [2]",
        ),
        (
            &["environment: [A=1, B=2]", "environment: {A: !reset null}"],
            "environment: [B=2]",
        ),
        (
            &[
                "extra_hosts: ['a:::1', 'b:::1']",
                "extra_hosts: {a: !reset null, b: !override '::2'}",
            ],
            "extra_hosts: ['b=::2']",
        ),
        (
            &[
                "depends_on: {db: {condition: service_healthy}}",
                "depends_on: {db: {required: false}}",
            ],
            "depends_on: {db: {condition: service_healthy, required: false}}",
        ),
        (&["ports: ['81-82:80']"], "ports: ['81:80', '82:80']"),
        (
            &["ports: [{published: 81-82, target: 80}]"],
            "ports: ['81:80', '82:80']",
        ),
        (
            &["scale: 0x10, user: 12e4567"],
            "scale: 16, user: '12e4567'",
        ),
    ];
    for (layers, one) in cases {
        assert_eq!(merged(layers), merged(&[one]), "{layers:?}");
    }
}

#[test]
fn project_name_is_available_as_a_variable() {
    let said = config("name: shop\nservices: {web: {image: a, user: $COMPOSE_PROJECT_NAME}}");
    assert!(said.contains("user: shop"), "{said}");
    assert_eq!(config("name: ${COMPOSE_PROJECT_NAME:-a}-b"), "name: a-b\n");
}
