//! A StatefulSet and claims: pods keep their names and their data, which goes only with its claim.

use crate::kube::cluster::{Cluster, DEADLINE};
use crate::lab::IMAGE;
use crate::wait::eventually;

const DB: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: papers}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: db
        image: IMAGE
        volumeMounts: [{name: data, mountPath: /data}, {name: papers, mountPath: /papers, subPath: db}]
      volumes: [{name: papers, persistentVolumeClaim: {claimName: papers}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"#;

/// Reads the claim of one pod, and the whole claim of which the pods mount a folder.
const READER: &str = r#"
apiVersion: batch/v1
kind: Job
metadata: {name: notes}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: reader
        image: IMAGE
        command: [cat, /data/note, /papers/db/note]
        volumeMounts: [{name: data, mountPath: /data}, {name: papers, mountPath: /papers}]
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: data-db-1}}
      - {name: papers, persistentVolumeClaim: {claimName: papers}}
"#;

const NODE: &str = r"jsonpath={.metadata.annotations.volume\.kubernetes\.io/selected-node}";

pub fn story(cluster: &Cluster) {
    let file = cluster.manifest(&DB.replace("IMAGE", IMAGE));
    cluster.ok(&["apply", "-f", &file]);
    cluster.rolled_out("statefulset/db");
    let pods = ["get", "pods", "-l", "app=db", "-o", "name"];
    assert_eq!(cluster.ok(&pods), "pod/db-0\npod/db-1");
    let inside = |pod: &str, line: &str| cluster.ok(&["exec", pod, "--", "sh", "-c", line]);
    let stored = "hostname >/data/note; hostname >/papers/note";
    inside("db-1", stored);

    let id = ["get", "pod", "db-1", "-o", "jsonpath={.metadata.uid}"];
    let before = cluster.ok(&id);
    cluster.ok(&["delete", "pod", "db-1"]);
    cluster.ok(&["wait", "--for=create", "pod/db-1", "--timeout=300s"]);
    let ready = "--for=condition=Ready";
    cluster.ok(&["wait", ready, "pod/db-1", "--timeout=300s"]);
    assert_ne!(cluster.ok(&id), before);
    let notes = inside("db-1", "cat /data/note /papers/note");
    assert_eq!(notes, "db-1\ndb-1");
    assert_eq!(
        inside("db-0", "ls /data"),
        "",
        "each pod has its own volume"
    );

    let address = ["get", "pod", "db-1", "-o", "jsonpath={.status.podIP}"];
    let address = cluster.ok(&address);
    let look = "nslookup -type=a db-1.db.default.svc.cluster.local; true";
    // The node of the other pod hears of the new address a moment later.
    eventually(DEADLINE, "its name leads to it", || {
        let found = inside("db-0", look);
        let is_it = found.contains(&address);
        is_it.then_some(()).ok_or(format!("{address}: {found}"))
    });
    assert_eq!(inside("db-0", "cat /papers/note"), "db-1");
    let node = cluster.ok(&["get", "pod", "db-1", "-o", "jsonpath={.spec.nodeName}"]);
    cluster.until(&["get", "pvc", "data-db-1", "-o", NODE], &node);
    let described = cluster.ok(&["describe", "pvc", "data-db-1"]);
    let used = described.lines().find(|line| line.starts_with("Used By:"));
    assert!(
        used.is_some_and(|line| line.ends_with(" db-1")),
        "{described}"
    );

    cluster.ok(&["delete", "statefulset", "db"]);
    let claims = [
        "get",
        "pvc",
        "-l",
        "app=db",
        "-o",
        "jsonpath={.items[*].metadata.name}",
    ];
    assert_eq!(cluster.ok(&claims), "data-db-0 data-db-1");
    let reader = cluster.manifest(&READER.replace("IMAGE", IMAGE));
    cluster.ok(&["apply", "-f", &reader]);
    let complete = "--for=condition=complete";
    cluster.ok(&["wait", complete, "job/notes", "--timeout=300s"]);
    assert_eq!(cluster.ok(&["logs", "job/notes"]), "db-1\ndb-1");
    cluster.ok(&["delete", "-f", &reader]);

    cluster.ok(&["delete", "pvc", "-l", "app=db"]);
    cluster.ok(&["delete", "pvc", "papers"]);
    cluster.ok(&["apply", "-f", &file]);
    cluster.rolled_out("statefulset/db");
    assert_eq!(inside("db-1", "find /data /papers -type f"), "");
    cluster.ok(&["delete", "-f", &file]);
    cluster.ok(&["delete", "pvc", "-l", "app=db"]);
    assert_eq!(cluster.services("db"), "");
}

/// Drains the node that has the claims of both pods.
pub fn drained(cluster: &Cluster) {
    let file = cluster.manifest(&DB.replace("IMAGE", IMAGE));
    cluster.ok(&["apply", "-f", &file]);
    cluster.rolled_out("statefulset/db");
    let inside = |line: &str| cluster.ok(&["exec", "db-1", "--", "sh", "-c", line]);
    inside("echo own >/data/note; echo shared >/papers/note");
    let claim = ["get", "pvc", "papers", "-o", NODE];
    let first = cluster.ok(&claim);
    cluster.ok(&["drain", &first, "--ignore-daemonsets", "--timeout=300s"]);
    cluster.rolled_out("statefulset/db");
    assert_eq!(inside("cat /data/note /papers/note"), "own\nshared");
    assert_ne!(cluster.ok(&claim), first);
    cluster.ok(&["uncordon", &first]);
    cluster.ok(&["delete", "-f", &file]);
    cluster.ok(&["delete", "pvc", "-l", "app=db"]);
}
