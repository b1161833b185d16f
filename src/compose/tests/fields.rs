//! Tests of the table of plain fields.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_proto::v1::ContainerSpec;

use super::{refused, stack};
use crate::fields::{FIELDS, Kind};
use crate::schema::SERVICE;

/// Returns the container of a service with this line of YAML.
fn container(line: &str) -> ContainerSpec {
    let stack = stack(&format!("services:\n  web:\n    image: i\n    {line}\n"));
    let task = stack.services[0].spec.task.clone();
    task.unwrap().container.unwrap()
}

#[test]
fn each_key_sets_its_field_and_no_other() {
    for field in FIELDS {
        let (text, value, shown) = match field.kind {
            Kind::Bool => ("true", Value::from(true), "true"),
            Kind::Text(_) => ("word", "word".into(), "word"),
            Kind::Integer(..) => ("7", 7.into(), "7"),
            Kind::Size => ("1m", (1 << 20).into(), "1MiB"),
            Kind::Duration => ("2s", 2_000_000_000.into(), "2s"),
        };
        let mut spec = container(&match field.key.split_once('.') {
            Some((section, key)) => format!("{section}: {{ {key}: {text} }}"),
            None => format!("{}: {text}", field.key),
        });
        assert_eq!((field.get)(&spec), Some(value), "{}", field.name);
        assert_eq!(field.display(&spec).as_deref(), Some(shown));
        (field.set)(&mut spec, Value::Null);
        assert_eq!(spec, container(""), "{}", field.name);
    }
}

#[test]
fn no_name_is_declared_twice() {
    let keys: BTreeSet<_> = SERVICE.keys().iter().map(|key| key.name).collect();
    assert_eq!(keys.len(), SERVICE.keys().len());
    let json: BTreeSet<_> = FIELDS.iter().map(|field| field.json).collect();
    assert_eq!(json.len(), FIELDS.len());
}

#[test]
fn a_domain_name_is_checked() {
    let longest = "a".repeat(64);
    for name in ["", "example.com", &longest] {
        assert_eq!(container(&format!("domainname: '{name}'")).domainname, name);
    }
    for name in ["a b", "ü.example", &format!("{longest}a")] {
        let error = refused(&format!(
            "services:\n  web:\n    image: i\n    domainname: {name}\n"
        ));
        assert!(
            error.to_string().contains("expected a domain name"),
            "{error}"
        );
    }
}
