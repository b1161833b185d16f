//! Property test: printing and reloading any model gives the same model.

use std::collections::BTreeMap;
use std::path::Path;

use proptest::prelude::*;

use super::*;
use crate::canonical::{ValuePosition, canonicalize};
use crate::schema::{FILE, ValueSchema};
use crate::tree::{Map, Node, SourceLocation, Value};

/// Keys that refer to other files or services, which a random model does not have.
const LEFT_OUT: &[&str] = &["include", "extends", "depends_on", "profiles"];

fn node(value: Value) -> Node {
    Node::new(value, &SourceLocation::default())
}

fn text(text: impl Into<String>) -> Node {
    node(Value::Text(text.into()))
}

fn word() -> BoxedStrategy<Node> {
    let tricky = prop::sample::select(vec![
        "yes", "no", "1.10", "0440", "~", "null", "", " a ", "a: b", "# x", "- x", "{x}", "[x]",
        "a\nb\n", "a\n\nb", "$A", "${A:-b}", "$$", "'", "\"", "\\n", "ü€", "!x", "&x", "*x", "%x",
        "@x", "1e3", "0x10", "true", "<<", "=", "|", ">", "\t", "a\u{7}b", "x #y", "?", "12:30",
    ]);
    prop_oneof![
        2 => tricky.prop_map(text),
        1 => "[a-z]{1,8}".prop_map(text),
        1 => "\\PC{0,40}".prop_map(text),
        1 => "([a-z]{1,12} ){1,20}".prop_map(text),
    ]
    .boxed()
}

fn name() -> BoxedStrategy<String> {
    "[a-z][a-z0-9_-]{0,8}".boxed()
}

fn map(entries: BTreeMap<String, Node>) -> Node {
    node(Value::Map(entries))
}

fn list(item: BoxedStrategy<Node>) -> BoxedStrategy<Node> {
    let items = prop::collection::vec(item, 0..4);
    items.prop_map(|items| node(Value::Seq(items))).boxed()
}

/// Generates a value for a key; some keys accept only part of the values of their shape.
fn of_key(key: &str, shape: &'static ValueSchema) -> BoxedStrategy<Node> {
    match (key, shape) {
        ("mode", ValueSchema::Short(..)) => (0_u32..0o7777)
            .prop_map(|m| text(format!("{m:04o}")))
            .boxed(),
        ("extra_hosts", _) => list("[a-z]{1,5}=10\\.0\\.0\\.[1-9]".prop_map(text).boxed()),
        ("ports", ValueSchema::Short(_, inner)) => with(inner, |port| {
            port.insert("target".into(), node(Value::Plain("80".into())));
            port.insert("protocol".into(), text("udp"));
            port.insert("mode".into(), text("host"));
        }),
        ("build", _) => with(shape, |build| {
            build.insert("context".into(), text("/x"));
        }),
        ("volumes", ValueSchema::List(inner, _)) => list(with(inner, |mount| {
            mount.insert("type".into(), text("volume"));
            mount.insert("target".into(), text("/x"));
        })),
        _ => any(shape),
    }
}

/// Generates mappings of a shape and sets required keys in each.
fn with(shape: &'static ValueSchema, change: fn(&mut Map)) -> BoxedStrategy<Node> {
    any(shape)
        .prop_map(move |mut made| {
            match &mut made.value {
                Value::Map(keys) => change(keys),
                Value::Seq(items) => {
                    for item in items {
                        if let Value::Map(keys) = &mut item.value {
                            change(keys);
                        }
                    }
                }
                _ => {}
            }
            made
        })
        .boxed()
}

fn any(shape: &'static ValueSchema) -> BoxedStrategy<Node> {
    match shape {
        ValueSchema::Any | ValueSchema::Text => word(),
        ValueSchema::Path => "/[a-z]{1,8}".prop_map(text).boxed(),
        ValueSchema::Bool => prop::bool::ANY
            .prop_map(|b| node(Value::Plain(b.to_string())))
            .boxed(),
        ValueSchema::Integer => prop::num::i64::ANY
            .prop_map(|n| node(Value::Plain(n.to_string())))
            .boxed(),
        ValueSchema::Number => (0.0..1.0)
            .prop_map(|n: f64| node(Value::Plain(n.to_string())))
            .boxed(),
        ValueSchema::Keys(keys) => {
            let keys: Vec<_> = keys
                .iter()
                .filter(|k| !LEFT_OUT.contains(&k.name))
                .collect();
            let most = keys.len().min(5);
            prop::sample::subsequence(keys, 0..=most)
                .prop_flat_map(|keys| {
                    let entries: Vec<_> = keys
                        .into_iter()
                        .map(|key| {
                            of_key(key.name, key.shape).prop_map(|n| (key.name.to_owned(), n))
                        })
                        .collect();
                    entries.prop_map(|entries| map(entries.into_iter().collect()))
                })
                .boxed()
        }
        ValueSchema::Names(inner) | ValueSchema::NamesOrList(inner) => {
            prop::collection::btree_map(name(), any(inner), 0..4)
                .prop_map(map)
                .boxed()
        }
        ValueSchema::List(inner, _) | ValueSchema::OneOrList(inner, _) => list(any(inner)),
        ValueSchema::Pairs | ValueSchema::Options => {
            let value = prop_oneof![4 => word(), 1 => Just(node(Value::Null))];
            prop::collection::btree_map("[a-zA-Z][a-zA-Z0-9_.-]{0,8}", value, 0..4)
                .prop_map(map)
                .boxed()
        }
        ValueSchema::Command => list(word()),
        ValueSchema::Whole(inner) | ValueSchema::Short(_, inner) => any(inner),
        ValueSchema::Either(a, b) => prop_oneof![any(a), any(b)].boxed(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn printed_model_round_trips(model in any(&FILE)) {
        let place = ValuePosition {
            path: String::new(),
            folder: Path::new("/srv/app"),
            home: None,
            unfilled: false,
        };
        // Normalizing first deduplicates items of the same identity.
        let tree = canonicalize(&model, &FILE, &place).unwrap();
        let printed = ComposeProject { tree: tree.clone(), variables: BTreeMap::new(), warnings: Vec::new(), unfilled: false }
            .to_yaml()
            .unwrap();
        let again = loaded(&[("c.yaml", &printed)], &["c.yaml"])
            .unwrap_or_else(|e| panic!("{e}\n{printed}"));
        prop_assert_eq!(&again.tree, &tree, "{}", printed);
        prop_assert_eq!(again.to_yaml().unwrap(), printed);
    }
}
