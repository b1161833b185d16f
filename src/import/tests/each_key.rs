//! Tests that every key of a manifest has an effect on the stack, or is reported.

use serde_json::{Value, json};
use skep_compose::import::read::{self, UnsupportedKeyRule};

use super::*;
use crate::import::{kube, marathon, nomad};

/// Imports documents and returns the file and the remarks.
fn import_documents(system: System, documents: &[Value]) -> Option<(String, Vec<String>)> {
    let documents = documents.iter();
    let text: String = documents.map(|d| format!("---\n{d}\n")).collect();
    let imported = import(system, &text).ok()?;
    Some((
        imported.file.to_yaml().unwrap(),
        imported.remarks.into_lines(),
    ))
}

/// Collects JSON pointers to all leaves.
fn leaves(value: &Value, at: String, found: &mut Vec<String>) {
    let escaped = |key: &str| key.replace('~', "~0").replace('/', "~1");
    match value {
        Value::Object(entries) => {
            for (key, value) in entries {
                leaves(value, format!("{at}/{}", escaped(key)), found);
            }
        }
        Value::Array(items) if items.iter().any(|i| i.is_object() || i.is_array()) => {
            for (index, item) in items.iter().enumerate() {
                leaves(item, format!("{at}/{index}"), found);
            }
        }
        value if read::is_empty_value(value) => {}
        _ => found.push(at),
    }
}

/// Converts a JSON pointer to a path as rules name it.
fn path(pointer: &str) -> String {
    let keys = pointer
        .split('/')
        .skip(2)
        .filter(|key| key.parse::<usize>().is_err());
    let keys: Vec<String> = keys
        .map(|key| key.replace("~1", "/").replace("~0", "~"))
        .collect();
    keys.join(".")
}

fn without(documents: &Value, pointer: &str) -> Value {
    let mut rest = documents.clone();
    let (parent, key) = pointer.rsplit_once('/').unwrap();
    match rest.pointer_mut(parent) {
        Some(Value::Object(entries)) => {
            entries.remove(&key.replace("~1", "/").replace("~0", "~"));
        }
        Some(Value::Array(items)) => {
            items.remove(key.parse().unwrap());
        }
        other => panic!("{pointer}: {other:?}"),
    }
    rest
}

/// Returns other values of the same type, because the present one may be the default.
fn others(value: &Value) -> Vec<Value> {
    match value {
        Value::Bool(yes) => vec![json!(!yes)],
        Value::Number(number) => {
            let number = number.as_f64().unwrap();
            vec![json!((number + 1.0) as i64), json!((number * 7.0) as i64)]
        }
        Value::String(text) => vec![json!(format!("{text}x")), json!("7"), json!("batch")],
        _ => Vec::new(),
    }
}

/// Whether a remark covers the key or a parent of it. One remark may cover several keys, so it can
/// remain when one of them is removed.
fn is_told(remarks: &[String], path: &str) -> bool {
    let keys: Vec<&str> = path.split('.').collect();
    (1..=keys.len()).any(|end| {
        let way = &keys[end.saturating_sub(2)..end];
        // `spec` alone is ambiguous, because nearly every key is in one.
        let told = match way {
            [] | ["spec"] => return false,
            [.., "spec"] => format!("{} is left out", way.join(".")),
            [.., key] => format!("{key} is left out"),
        };
        remarks.iter().any(|remark| remark.contains(&told))
    })
}

/// Returns the keys that have neither an effect on the file nor a remark.
fn lost(system: System, known: &[UnsupportedKeyRule], text: &str) -> Vec<String> {
    let all = Value::Array(read::parse_documents(text).unwrap());
    let import = |all: &Value| import_documents(system, all.as_array().unwrap());
    let whole = import(&all).unwrap();
    let mut pointers = Vec::new();
    leaves(&all, String::new(), &mut pointers);
    assert!(pointers.len() > 50, "{}", pointers.len());
    let is_lost = |pointer: &String| {
        let value = all.pointer(pointer).unwrap();
        let path = path(pointer);
        // A rule may cover a whole subtree of a manifest.
        let mut above = path.as_str();
        loop {
            if read::find_unsupported_key_rule(known, above)
                .is_some_and(|rule| rule.can_ignore_value(value))
            {
                return false;
            }
            match above.rsplit_once('.') {
                Some((before, _)) => above = before,
                None => break,
            }
        }
        if import(&without(&all, pointer)).as_ref() != Some(&whole) {
            return false;
        }
        if is_told(&whole.1, &path) {
            return false;
        }
        !others(value).into_iter().any(|other| {
            let mut changed = all.clone();
            *changed.pointer_mut(pointer).unwrap() = other;
            import(&changed).as_ref() != Some(&whole)
        })
    };
    pointers.into_iter().filter(is_lost).collect()
}

/// File of keys that may lack both effect and remark, one per line with the reason.
const SAYS_NOTHING: &str = "src/import/tests/fixtures/says_nothing.txt";

#[test]
fn every_key_is_converted_or_reported() {
    let mut found = Vec::new();
    for (name, system, known, text) in [
        (
            "shop",
            System::Kube,
            kube::UNSUPPORTED_KEYS,
            include_str!("fixtures/shop.yaml"),
        ),
        (
            "agents",
            System::Kube,
            kube::UNSUPPORTED_KEYS,
            include_str!("fixtures/agents.yaml"),
        ),
        (
            "job",
            System::Nomad,
            nomad::UNSUPPORTED_KEYS,
            include_str!("fixtures/job.json"),
        ),
        (
            "apps",
            System::Marathon,
            marathon::UNSUPPORTED_KEYS,
            include_str!("fixtures/apps.json"),
        ),
    ] {
        let lost = lost(system, known, text).into_iter();
        found.extend(lost.map(|pointer| format!("{name} {pointer}")));
    }
    let listed = std::fs::read_to_string(SAYS_NOTHING).unwrap();
    let listed: Vec<&str> = listed
        .lines()
        .filter_map(|line| Some(line.split_once(": ")?.0))
        .collect();
    assert_eq!(
        found, listed,
        "keys that are lost, and those in {SAYS_NOTHING}"
    );
}
