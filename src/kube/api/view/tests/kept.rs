//! Tests of the status of objects that are kept.

use skep_proto::v1::{
    Load, LoadPoint, LoadResponse, ResourceLimits, ResourceRequirements, SwarmVolume, VolumeCopy,
};

use super::super::super::claims::VolumeIndex;
use super::super::super::convert::convert_workload;
use super::*;

/// Returns a swarm with a Deployment of two tasks, one of them ready, and a stored object.
fn with(kind: &str, spec: Value) -> SwarmObjects {
    let tasks = vec![
        task(1, 2, TaskState::Running),
        task(2, 2, TaskState::Starting),
    ];
    let mut web = written("web", &deployment());
    let spec_of_web = web.spec.as_mut().unwrap();
    spec_of_web.max_unavailable = Some(1);
    spec_of_web.task.as_mut().unwrap().resources = Some(ResourceRequirements {
        limits: Some(ResourceLimits {
            nano_cpus: 500_000_000,
            ..ResourceLimits::default()
        }),
        ..ResourceRequirements::default()
    });
    let mut state = state(web, tasks);
    let object = json!({
        "kind": kind, "metadata": {"name": "own", "namespace": "shop"}, "spec": spec,
    });
    state.stored = vec![StoredObject {
        meta: meta("config", 3).unwrap(),
        record: ObjectRecord {
            object,
            ..ObjectRecord::default()
        },
    }];
    state
}

#[test]
fn a_claim_names_its_volume() {
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}},
    });
    let kind = "PersistentVolumeClaim";
    let claim = one(kind, &with(kind, spec));
    assert_eq!(
        row(kind, &claim)[..5],
        ["own", "Bound", "shop_own", "1Gi", "RWO"]
    );
    // So is the volume called that its pods have.
    let mut web = deployment();
    let pod = web.pointer_mut("/spec/template/spec").unwrap();
    pod["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "own"}}]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    for space in ["shop", "default"] {
        let made = convert_workload(space, &web, &[]).unwrap().spec;
        let mounts = &made.container().unwrap().mounts;
        assert_eq!(mounts[0].source, format!("{space}_own"));
    }
}

#[test]
fn claim_is_lost_when_its_data_copy_is_lost() {
    let kind = "PersistentVolumeClaim";
    let shown = |node_id: &str, missing: bool| {
        let mut state = with(kind, json!({}));
        let volume = SwarmVolume {
            name: "shop_own".to_owned(),
            copies: vec![VolumeCopy {
                node_id: node_id.to_owned(),
                hostname: "former".to_owned(),
                missing,
                ..VolumeCopy::default()
            }],
            ..SwarmVolume::default()
        };
        state.volumes = VolumeIndex::new([volume].into_iter(), &state.nodes);
        let claim = one(kind, &state);
        let node = "/metadata/annotations/volume.kubernetes.io~1selected-node";
        format!(
            "{} {}",
            str_at(&claim, "/status/phase"),
            str_at(&claim, node)
        )
    };
    assert_eq!(shown("n1", false), "Bound host1");
    assert_eq!(shown("n1", true), "Lost host1");
    assert_eq!(shown("removed", false), "Lost former");
}

#[test]
fn disruption_budget_counts_allowed_disruptions() {
    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}});
    let kind = "PodDisruptionBudget";
    let budget = one(kind, &with(kind, spec));
    assert_eq!(row(kind, &budget)[..4], ["own", "1", "N/A", "0"]);
    assert_eq!(budget["status"]["expectedPods"], 2);
    assert_eq!(budget["status"]["desiredHealthy"], 1);
}

#[test]
fn autoscaler_shows_the_deciding_metric() {
    let target = json!({"kind": "Deployment", "name": "web"});
    let spec = json!({"scaleTargetRef": target, "maxReplicas": 4});
    let kind = "HorizontalPodAutoscaler";
    let mut state = with(kind, spec);
    let cells = |state: &SwarmObjects| row(kind, &one(kind, state))[2..6].join(" ");
    assert_eq!(cells(&state), "cpu: <unknown>/80% 1 4 2");
    let point = LoadPoint {
        tasks: 2,
        nano_cpus: 250_000_000,
        ..LoadPoint::default()
    };
    state.load = LoadResponse {
        services: vec![Load {
            id: "id-web".to_owned(),
            points: vec![point],
            ..Load::default()
        }],
        ..LoadResponse::default()
    };
    assert_eq!(cells(&state), "cpu: 25%/80% 1 4 2");
}
