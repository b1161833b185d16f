//! A Deployment that is applied, changed in every way that kubectl has, rolled back, paused and resumed.

use serde_json::Value;

use crate::kube::cluster::Cluster;
use crate::lab::{IMAGE, Said};

const SITE: &str = "deployment/site";

fn manifest(step: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: site}}\nspec:\n  type: NodePort\n  \
         selector: {{app: site}}\n  ports: [{{port: 80}}]\n---\n\
         apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: site}}\nspec:\n  \
         replicas: 1\n  minReadySeconds: 1\n  selector: {{matchLabels: {{app: site}}}}\n  template:\n    \
         metadata: {{labels: {{app: site}}}}\n    spec:\n      containers:\n      \
         - name: web\n        image: {IMAGE}\n        \
         env: [{{name: STEP, value: \"{step}\"}}]\n"
    )
}

/// Prints the variables of the Deployment's container, such as `STEP=one`.
const ENV: &str = "jsonpath={range .spec.template.spec.containers[0].env[*]}{.name}={.value} {end}";

fn env(cluster: &Cluster) -> String {
    cluster.ok(&["get", SITE, "-o", ENV])
}

/// Prints the variables that a pod of the Deployment has. `kubectl` chooses the oldest one that is ready,
/// which may be ending.
const INSIDE: &[&str] = &["exec", SITE, "--", "sh", "-c", "echo $STEP-$MORE"];

/// Returns the numbers of all revisions.
fn revisions(cluster: &Cluster) -> Vec<u64> {
    let history = cluster.ok(&["rollout", "history", SITE]);
    let first = |line: &str| line.split(' ').next()?.parse().ok();
    history.lines().filter_map(first).collect()
}

pub fn story(cluster: &Cluster) {
    applied_and_rolled_back(cluster);
    // Without pods, nothing has to be waited for.
    cluster.ok(&["scale", SITE, "--replicas=0"]);
    revisions_come_back(cluster);
    changed_in_place(cluster);
    changed_by_manifests(cluster);
    paused(cluster);
    cluster.ok(&["delete", "deployment,service", "site"]);
}

fn applied_and_rolled_back(cluster: &Cluster) {
    let first = cluster.manifest(&manifest("one"));
    let made = cluster.ok(&["apply", "-f", &first]);
    assert_eq!(made, "service/site created\ndeployment.apps/site created");
    cluster.rolled_out(SITE);
    let same = cluster.ok(&["apply", "-f", &first]);
    assert_eq!(
        same,
        "service/site unchanged\ndeployment.apps/site unchanged"
    );

    let second = cluster.manifest(&manifest("two"));
    let changed = cluster.ok(&["apply", "-f", &second]);
    assert!(changed.ends_with("deployment.apps/site configured"));
    cluster.rolled_out(SITE);
    assert_eq!(env(cluster), "STEP=two");
    cluster.ok(&["rollout", "undo", SITE]);
    assert_eq!(env(cluster), "STEP=one");
    cluster.rolled_out(SITE);

    // An unknown field is refused, and nothing changes.
    let wrong = manifest("three").replace("replicas", "replicsa");
    let refused = cluster.kubectl(&["apply", "-f", &cluster.manifest(&wrong)]);
    assert!(refused.code != 0, "{refused}");
    assert!(
        refused.err.contains("unknown field \"spec.replicsa\""),
        "{refused}"
    );
    assert_eq!(env(cluster), "STEP=one");
}

fn revisions_come_back(cluster: &Cluster) {
    cluster.ok(&["set", "env", SITE, "STEP=three"]);
    assert_eq!(revisions(cluster), [2, 3, 4]);
    cluster.ok(&["rollout", "undo", SITE, "--to-revision=2"]);
    assert_eq!(env(cluster), "STEP=two");
    assert_eq!(revisions(cluster), [3, 4, 5]);
    // What skep rolls back is the newest revision as well.
    cluster.lab.ok(1, &["service", "rollback", "-d", "site"]);
    assert_eq!(env(cluster), "STEP=three");
    cluster.ok(&["rollout", "undo", SITE]);
    assert_eq!(env(cluster), "STEP=two");
}

fn changed_in_place(cluster: &Cluster) {
    cluster.ok(&["label", SITE, "tier=front"]);
    let labelled = ["get", "deployments", "-l", "tier=front", "-o", "name"];
    assert_eq!(cluster.ok(&labelled), "deployment.apps/site");
    let cause = "kubernetes.io/change-cause=for a test";
    cluster.ok(&["annotate", SITE, cause]);
    let history = cluster.ok(&["rollout", "history", SITE]);
    assert!(history.contains("for a test"), "{history}");

    // The other name of an image that every host has.
    cluster
        .lab
        .docker(1, &["tag", IMAGE, "localhost:1/site:two"]);
    cluster.ok(&["set", "image", SITE, "web=localhost:1/site:two"]);
    let wide = cluster.ok(&["get", SITE, "-o", "wide"]);
    assert!(wide.contains("localhost:1/site:two"), "{wide}");

    let added = r#"[{"name": "web", "env": [{"name": "MORE", "value": "yes"}]}]"#;
    let added = format!(r#"{{"spec": {{"template": {{"spec": {{"containers": {added}}}}}}}}}"#);
    let patched = cluster.ok(&["patch", SITE, "-p", &added, "-o", ENV]);
    assert_eq!(patched, "STEP=two MORE=yes");
    let at = "/spec/template/spec/containers/0/env/0/value";
    let other = format!(r#"[{{"op": "replace", "path": "{at}", "value": "four"}}]"#);
    let patched = cluster.ok(&["patch", SITE, "--type=json", "-p", &other, "-o", ENV]);
    assert_eq!(patched, "STEP=four MORE=yes");

    let mut edit = cluster.command(&["edit", SITE]);
    edit.env("KUBE_EDITOR", "sed -i s/four/five/");
    Said::run(edit).expect_ok("kubectl edit");
    let yaml = cluster.ok(&["get", SITE, "-o", "yaml"]);
    assert!(yaml.contains(" value: five\n"), "{yaml}");
}

fn changed_by_manifests(cluster: &Cluster) {
    let sixth = cluster.manifest(&manifest("six"));
    let diff = cluster.kubectl(&["diff", "-f", &sixth]);
    assert_eq!(diff.code, 1, "{diff}");
    let has = |sign: &str, value: &str| {
        let value = format!("value: {value}");
        let mut lines = diff.out.lines();
        lines.any(|line| line.starts_with(sign) && line.contains(&value))
    };
    assert!(has("-", "five") && has("+", "six"), "{diff}");
    assert_eq!(env(cluster), "STEP=five MORE=yes");

    let apply = ["apply", "--server-side", "--force-conflicts", "-f", &sixth];
    let applied = cluster.ok(&apply);
    assert!(
        applied.ends_with("deployment.apps/site serverside-applied"),
        "{applied}"
    );
    let json = cluster.ok(&["get", SITE, "-o", "json"]);
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["spec"]["replicas"], 1);
    cluster.rolled_out(SITE);
    cluster.until(INSIDE, "six-yes");
}

fn paused(cluster: &Cluster) {
    let known = revisions(cluster).len();
    cluster.ok(&["rollout", "pause", SITE]);
    cluster.ok(&["set", "env", SITE, "STEP=seven"]);
    cluster.ok(&["set", "env", SITE, "MORE=no"]);
    assert_eq!(env(cluster), "STEP=seven MORE=no");
    let waits = cluster.ok(&["rollout", "status", SITE, "--watch=false"]);
    assert!(waits.contains("0 out of 1 new replicas"), "{waits}");
    assert_eq!(cluster.ok(INSIDE), "six-yes");
    cluster.ok(&["rollout", "resume", SITE]);
    cluster.rolled_out(SITE);
    cluster.until(INSIDE, "seven-no");
    assert_eq!(revisions(cluster).len(), known + 1, "they are one revision");
}
