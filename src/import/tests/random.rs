//! Property tests with arbitrary values in manifests: they are refused or imported without a panic,
//! and the result is always a valid stack file.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const MANIFESTS: &[(System, &str)] = &[
    (System::Kube, include_str!("fixtures/shop.yaml")),
    (System::Kube, include_str!("fixtures/agents.yaml")),
    (System::Nomad, include_str!("fixtures/job.json")),
    (System::Marathon, include_str!("fixtures/apps.json")),
];

fn odd() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        Just(json!([])),
        Just(json!({})),
        Just(json!([{}])),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "[a-z$({%./:=-]{0,12}".prop_map(Value::from),
        "\\PC{0,8}".prop_map(Value::from),
        prop::sample::select(vec![
            "Always",
            "Job",
            "DaemonSet",
            "StatefulSet",
            "NodePort",
            "LoadBalancer",
            "None",
            "25%",
            "100%",
            "1Gi",
            "500m",
            "true",
            "0",
            "-1",
            "${NOMAD_PORT_http}",
            "$(A)",
            "/",
            "..",
        ])
        .prop_map(Value::from),
    ]
}

/// Counts the values in a tree.
fn size(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(entries) => entries.values().map(size).sum(),
        _ => 0,
    }
}

/// Replaces the value with index `at`, in depth-first order.
fn put(value: &mut Value, at: &mut usize, new: &Value) {
    if *at == 0 {
        *value = new.clone();
        *at = usize::MAX;
        return;
    }
    *at -= 1;
    let inner: Vec<&mut Value> = match value {
        Value::Array(items) => items.iter_mut().collect(),
        Value::Object(entries) => entries.values_mut().collect(),
        _ => Vec::new(),
    };
    for value in inner {
        if *at == usize::MAX {
            return;
        }
        put(value, at, new);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn import_output_is_always_a_valid_stack(
        which in 0..MANIFESTS.len(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), odd()), 1..4),
    ) {
        let (system, text) = MANIFESTS[which];
        let mut documents = skep_compose::import::read::parse_documents(text).unwrap();
        let mut all = Value::Array(std::mem::take(&mut documents));
        for (place, new) in &changes {
            let mut at = place.index(size(&all));
            put(&mut all, &mut at, new);
        }
        let text = match &all {
            Value::Array(documents) => documents
                .iter()
                .map(|document| format!("---\n{document}\n"))
                .collect::<String>(),
            other => other.to_string(),
        };
        if let Ok(imported) = import(system, &text) {
            let file = imported.file.to_yaml().unwrap();
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("compose.yaml");
            std::fs::write(&path, &file).unwrap();
            let options = Options { files: vec![path], ..Options::default() };
            let loaded = skep_compose::load(&LocalFileSystem, &options);
            prop_assert!(loaded.is_ok(), "{}\n{file}", loaded.unwrap_err());
        }
    }

    #[test]
    fn arbitrary_text_does_not_panic(text in "[\\PC\n]{0,200}") {
        for (system, _) in MANIFESTS {
            let _ = import(*system, &text);
        }
    }
}
