//! Tests of the lists and details of secrets and configs.

use skep_proto::v1::{FileSpec, Meta};

use super::*;

fn found(name: &str) -> StoredSecretOrConfig {
    StoredSecretOrConfig {
        meta: Meta {
            id: format!("id-of-{name}"),
            created_at_ns: 1_000_000_000,
            updated_at_ns: 3_601_000_000_000,
            ..Meta::default()
        },
        spec: FileSpec {
            name: name.into(),
            labels: [("tier".into(), "front".into())].into(),
            data: b"listen 80;".to_vec(),
            ..FileSpec::default()
        },
    }
}

#[test]
fn the_columns_are_dockers() {
    let now = 7_201_000_000_000;
    let list = |kind, format| ls::render_table(kind, &[found("key")], now, format).unwrap();
    insta::assert_snapshot!(list(Kind::Secret, None), @r"
    ID          NAME      DRIVER    CREATED       UPDATED
    id-of-key   key                 2 hours ago   about an hour ago
    ");
    insta::assert_snapshot!(list(Kind::Config, None), @r"
    ID          NAME      CREATED       UPDATED
    id-of-key   key       2 hours ago   about an hour ago
    ");
    assert_eq!(
        list(Kind::Config, Some("{{.Name}} {{.Labels}}")),
        "key tier=front\n"
    );
}

#[test]
fn inspect_shows_config_data_but_not_secret_data() {
    let config = inspect::format_pretty(Kind::Config, &found("site"));
    assert!(config.ends_with("Data:\nlisten 80;\n"), "{config}");
    let secret = inspect::format_pretty(Kind::Secret, &found("key"));
    assert!(!secret.contains("listen"), "{secret}");
    assert!(secret.contains("Driver:"));
}
