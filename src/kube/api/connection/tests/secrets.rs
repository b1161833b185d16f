//! Values of Secrets in the variables of workloads: this API stores the objects by which the managers tell
//! them from others.

use serde_json::{Value, json};
use skep_client::Client;
use skep_proto::v1::{ContextRole, Service};

use super::swarm::Swarm;

const VALUE: &str = "hunter2";

/// A pod of three containers that use a Secret in every way that makes variables and arguments of it.
fn pod(note: &str) -> Value {
    let key =
        json!({"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "door", "key": "word"}}});
    json!({
        "restartPolicy": "Never",
        "initContainers": [{"name": "first", "image": "a:1", "env": [key]}],
        "containers": [
            {"name": "web", "image": "a:1", "command": ["run"], "args": ["--key=$(KEY)"], "env": [
                key,
                {"name": "URL", "value": "http://me:$(KEY)@db"},
                {"name": "NOTE", "value": note},
            ]},
            {"name": "proxy", "image": "a:1", "envFrom": [{"secretRef": {"name": "door"}}]},
        ],
    })
}

/// Returns the path and the object of a workload of each kind.
fn workloads(note: &str) -> Vec<(String, Value)> {
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": pod(note)});
    let mut always = template.clone();
    always["spec"]["restartPolicy"] = json!("Always");
    let served = json!({"selector": {"matchLabels": labels}, "template": always});
    let job = json!({"template": template});
    let all = [
        ("apis/apps/v1", "deployments", served.clone()),
        ("apis/apps/v1", "statefulsets", served.clone()),
        ("apis/apps/v1", "daemonsets", served),
        ("apis/batch/v1", "jobs", job.clone()),
        (
            "apis/batch/v1",
            "cronjobs",
            json!({"schedule": "0 0 1 1 *", "jobTemplate": {"spec": job}}),
        ),
        ("api/v1", "pods", pod(note)),
    ];
    let all = all.into_iter().map(|(group, kind, spec)| {
        let metadata = json!({"name": kind, "labels": labels});
        (
            format!("/{group}/namespaces/default/{kind}"),
            json!({"metadata": metadata, "spec": spec}),
        )
    });
    all.collect()
}

async fn services(client: &Client) -> Vec<Service> {
    client.services(Vec::new()).await.unwrap()
}

#[tokio::test]
async fn viewer_sees_no_secret_values_in_workloads() {
    let swarm = Swarm::start();
    let secret = json!({"metadata": {"name": "door"}, "stringData": {"word": VALUE}});
    let secrets = "POST /api/v1/namespaces/default/secrets";
    swarm.ok(secrets, &secret).await;
    let all = workloads("one");
    for (path, object) in &all {
        swarm.ok(&format!("POST {path}"), object).await;
    }
    // A second version, so that there are previous specs and older templates as well.
    for (path, object) in workloads("two").iter().take(3) {
        let name = object["metadata"]["name"].as_str().unwrap();
        swarm.ok(&format!("PUT {path}/{name}"), object).await;
    }
    let viewer = swarm.client_of(ContextRole::Viewer);
    let (whole, shown) = (
        services(swarm.router.client()).await,
        services(&viewer).await,
    );
    assert_eq!((whole.len(), shown.len()), (all.len(), all.len()));
    for (whole, shown) in whole.iter().zip(&shown) {
        let (whole_text, text) = (format!("{whole:?}"), format!("{shown:?}"));
        assert!(whole_text.matches(VALUE).count() >= 5, "{whole_text}");
        assert!(!text.contains(VALUE), "{text}");
        // By the object, and not because that could not be read.
        let main = shown.spec.as_ref().unwrap().container().unwrap();
        let notes = ["NOTE=one", "NOTE=two"].map(str::to_owned);
        assert!(main.env.iter().any(|pair| notes.contains(pair)), "{text}");
    }
}
