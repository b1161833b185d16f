//! Tests the import of a Nomad group's scaling.

use serde_json::{Value, json};
use skep_proto::v1::{Scaling, ServiceSpec};

use super::System;
use super::kept::import_stack;

fn check(source: &str, query: &str, strategy: &str, target: Value) -> Value {
    json!([{
        "source": source,
        "query": query,
        "strategy": [{ strategy: [{ "target": target }] }],
    }])
}

/// Imports a group with this scaling. Returns its service and the remarks.
fn imported(scaling: &Value) -> (ServiceSpec, Vec<String>) {
    let job = json!({"Job": {"ID": "j", "TaskGroups": [{
        "Name": "web",
        "Count": 3,
        "Scaling": scaling,
        "Tasks": [{
            "Name": "web",
            "Driver": "docker",
            "Config": {"image": "x"},
            "Resources": {"MemoryMB": 128},
        }],
    }]}});
    let (stack, said) = import_stack(System::Nomad, &job.to_string());
    (stack.services[0].spec.clone(), said)
}

#[test]
fn cpu_and_memory_targets_are_imported() {
    let (spec, said) = imported(&json!({
        "Enabled": true,
        "Min": 2,
        "Max": 10,
        "Policy": {
            "cooldown": "2m",
            "evaluation_interval": "10s",
            "check": [
                {"cpu": check("nomad-apm", "avg_cpu", "target-value", json!(70))},
                {"memory": check("", "taskgroup_avg_memory-allocated/web/j@default",
                    "target-value", json!("80"))},
                {"hits": check("prometheus", "sum(hits)", "target-value", json!(5))},
                {"step": check("nomad-apm", "avg_cpu", "threshold", json!(5))},
            ],
        },
        "Target": {"Group": "web"},
        "Type": "horizontal",
    }));
    let expected = Scaling {
        min: 2,
        max: 10,
        cpu_percent: 70,
        memory_percent: 80,
        window_ns: Some(120_000_000_000),
        ..Scaling::default()
    };
    assert_eq!(spec.scaling, Some(expected));
    let has = |text: &str| said.iter().any(|line| line.contains(text));
    assert!(
        has("scaling check hits") && has("x-skep.scale.prometheus"),
        "{said:?}"
    );
    assert!(has("scaling check step") && has("threshold"), "{said:?}");
    assert!(has("percentage of one CPU"), "{said:?}");
    assert!(!has("evaluation_interval") && !has("Scaling"), "{said:?}");
}

#[test]
fn scaling_without_a_metric_keeps_the_replica_count() {
    for (scaling, why) in [
        (
            json!({"Min": 0, "Max": 10, "Policy": null}),
            "no supported metric remains",
        ),
        (json!({"Enabled": false, "Max": 10}), "disabled"),
    ] {
        let (spec, said) = imported(&scaling);
        assert_eq!((spec.scaling.as_ref(), spec.replicas()), (None, 3));
        assert!(said.iter().any(|line| line.contains(why)), "{said:?}");
    }
}
