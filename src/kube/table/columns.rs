//! Columns of each kind, as Kubernetes' own.

use serde_json::{Value, json};

use super::cells::*;
use super::{Column, or_none, since};
use crate::text;

const fn column(name: &'static str, cell: fn(&Value, i64) -> Value) -> Column {
    Column {
        name,
        of: "string",
        is_wide: false,
        cell,
    }
}

/// Column that `-o wide` adds.
const fn wide(name: &'static str, cell: fn(&Value, i64) -> Value) -> Column {
    Column {
        is_wide: true,
        ..column(name, cell)
    }
}

const fn number(name: &'static str, cell: fn(&Value, i64) -> Value) -> Column {
    Column {
        of: "integer",
        ..column(name, cell)
    }
}

const NAME: Column = column("Name", |o, _| json!(text(o, "/metadata/name")));
const AGE: Column = column("Age", |o, now| {
    json!(since(text(o, "/metadata/creationTimestamp"), now))
});
const CONTAINERS: Column = wide("Containers", |o, _| json!(containers(o, "name")));
const IMAGES: Column = wide("Images", |o, _| json!(containers(o, "image")));
const SELECTOR: Column = wide("Selector", |o, _| {
    json!(pairs(o, "/spec/selector/matchLabels"))
});

/// Returns the columns of a kind; its name and age for one without columns of its own.
pub(super) fn of(kind: &str) -> &'static [Column] {
    let found = ALL.iter().find(|(name, _)| *name == kind);
    found.map_or(OTHERS, |(_, columns)| columns)
}

const OTHERS: &[Column] = &[NAME, AGE];
/// Columns of objects that give a role to somebody.
const BINDING: &[Column] = &[
    NAME,
    column("Role", |o, _| {
        let of = |name| text(o, name);
        json!(format!("{}/{}", of("/roleRef/kind"), of("/roleRef/name")))
    }),
    AGE,
];

const ALL: &[(&str, &[Column])] = &[
    (
        "Deployment",
        &[
            NAME,
            column("Ready", |o, _| json!(ready(o))),
            number("Up-to-date", |o, _| count(o, "/status/updatedReplicas")),
            number("Available", |o, _| count(o, "/status/availableReplicas")),
            AGE,
            CONTAINERS,
            IMAGES,
            SELECTOR,
        ],
    ),
    (
        "ControllerRevision",
        &[
            NAME,
            column("Controller", |o, _| {
                let of = |name: &str| text(o, &format!("/metadata/ownerReferences/0/{name}"));
                json!(format!("{}/{}", of("kind").to_lowercase(), of("name")))
            }),
            number("Revision", |o, _| o["revision"].clone()),
            AGE,
        ],
    ),
    (
        "ReplicaSet",
        &[
            NAME,
            number("Desired", |o, _| count(o, "/spec/replicas")),
            number("Current", |o, _| count(o, "/status/replicas")),
            number("Ready", |o, _| count(o, "/status/readyReplicas")),
            AGE,
            CONTAINERS,
            IMAGES,
            SELECTOR,
        ],
    ),
    (
        "StatefulSet",
        &[
            NAME,
            column("Ready", |o, _| json!(ready(o))),
            AGE,
            CONTAINERS,
            IMAGES,
        ],
    ),
    (
        "DaemonSet",
        &[
            NAME,
            number("Desired", |o, _| count(o, "/status/desiredNumberScheduled")),
            number("Current", |o, _| count(o, "/status/currentNumberScheduled")),
            number("Ready", |o, _| count(o, "/status/numberReady")),
            number("Up-to-date", |o, _| {
                count(o, "/status/updatedNumberScheduled")
            }),
            number("Available", |o, _| count(o, "/status/numberAvailable")),
            column("Node Selector", |o, _| {
                json!(pairs(o, "/spec/template/spec/nodeSelector"))
            }),
            AGE,
            CONTAINERS,
            IMAGES,
            SELECTOR,
        ],
    ),
    (
        "Pod",
        &[
            NAME,
            column("Ready", |o, _| json!(containers_ready(o))),
            column("Status", |o, _| json!(pod_status(o))),
            column("Restarts", |o, _| json!(restarts(o))),
            AGE,
            wide("IP", |o, _| json!(or_none(o, "/status/podIP"))),
            wide("Node", |o, _| json!(or_none(o, "/spec/nodeName"))),
            wide("Nominated Node", |_, _| json!("<none>")),
            wide("Readiness Gates", |_, _| json!("<none>")),
        ],
    ),
    (
        "Service",
        &[
            NAME,
            column("Type", |o, _| json!(text(o, "/spec/type"))),
            column("Cluster-IP", |o, _| json!(or_none(o, "/spec/clusterIP"))),
            column("External-IP", |o, _| json!(external(o))),
            column("Port(s)", |o, _| json!(ports(o))),
            AGE,
            wide("Selector", |o, _| json!(pairs(o, "/spec/selector"))),
        ],
    ),
    (
        "ConfigMap",
        &[NAME, number("Data", |o, _| json!(entries(o))), AGE],
    ),
    (
        "Secret",
        &[
            NAME,
            column("Type", |o, _| json!(text(o, "/type"))),
            number("Data", |o, _| json!(entries(o))),
            AGE,
        ],
    ),
    (
        "Namespace",
        &[
            NAME,
            column("Status", |o, _| json!(text(o, "/status/phase"))),
            AGE,
        ],
    ),
    (
        "Node",
        &[
            NAME,
            column("Status", |o, _| json!(node_status(o))),
            column("Roles", |o, _| json!(roles(o))),
            AGE,
            column("Version", |o, _| {
                json!(text(o, "/status/nodeInfo/kubeletVersion"))
            }),
            wide("Internal-IP", |o, _| json!(address(o, "InternalIP"))),
            wide("External-IP", |o, _| json!(address(o, "ExternalIP"))),
            wide("OS-Image", |o, _| {
                json!(or_none(o, "/status/nodeInfo/osImage"))
            }),
            wide("Kernel-Version", |o, _| {
                json!(or_none(o, "/status/nodeInfo/kernelVersion"))
            }),
            wide("Container-Runtime", |o, _| {
                json!(or_none(o, "/status/nodeInfo/containerRuntimeVersion"))
            }),
        ],
    ),
    (
        "Job",
        &[
            NAME,
            column("Status", |o, _| json!(job_status(o))),
            column("Completions", |o, _| json!(completions(o))),
            column("Duration", |o, now| json!(job_duration(o, now))),
            AGE,
            CONTAINERS,
            IMAGES,
            SELECTOR,
        ],
    ),
    (
        "CronJob",
        &[
            NAME,
            column("Schedule", |o, _| json!(text(o, "/spec/schedule"))),
            column("Timezone", |o, _| json!(or_none(o, "/spec/timeZone"))),
            column("Suspend", |o, _| json!(is_set(o, "/spec/suspend"))),
            number("Active", |o, _| json!(length(o, "/status/active"))),
            column("Last Schedule", |o, now| json!(last_schedule(o, now))),
            AGE,
            CONTAINERS,
            IMAGES,
        ],
    ),
    (
        "HorizontalPodAutoscaler",
        &[
            NAME,
            column("Reference", |o, _| {
                let of = |name| text(o, name);
                json!(format!(
                    "{}/{}",
                    of("/spec/scaleTargetRef/kind"),
                    of("/spec/scaleTargetRef/name")
                ))
            }),
            column("Targets", |o, _| json!(targets(o))),
            number("MinPods", |o, _| count(o, "/spec/minReplicas")),
            number("MaxPods", |o, _| count(o, "/spec/maxReplicas")),
            number("Replicas", |o, _| count(o, "/status/currentReplicas")),
            AGE,
        ],
    ),
    (
        "ResourceQuota",
        &[
            NAME,
            column("Request", |o, _| json!(quotas(o, false))),
            column("Limit", |o, _| json!(quotas(o, true))),
            AGE,
        ],
    ),
    (
        "PodDisruptionBudget",
        &[
            NAME,
            column("Min Available", |o, _| {
                json!(amount(o, "/spec/minAvailable"))
            }),
            column("Max Unavailable", |o, _| {
                json!(amount(o, "/spec/maxUnavailable"))
            }),
            number("Allowed Disruptions", |o, _| {
                count(o, "/status/disruptionsAllowed")
            }),
            AGE,
        ],
    ),
    (
        "PersistentVolumeClaim",
        &[
            NAME,
            column("Status", |o, _| json!(text(o, "/status/phase"))),
            column("Volume", |o, _| json!(text(o, "/spec/volumeName"))),
            column("Capacity", |o, _| {
                json!(text(o, "/status/capacity/storage"))
            }),
            column("Access Modes", |o, _| json!(access_modes(o))),
            column("StorageClass", |o, _| {
                json!(text(o, "/spec/storageClassName"))
            }),
            column("VolumeAttributesClass", |_, _| json!("<unset>")),
            AGE,
            wide("VolumeMode", |o, _| json!(text(o, "/spec/volumeMode"))),
        ],
    ),
    (
        "Ingress",
        &[
            NAME,
            column("Class", |o, _| json!(or_none(o, "/spec/ingressClassName"))),
            column("Hosts", |o, _| json!(hosts(o))),
            column("Address", |o, _| {
                json!(text(o, "/status/loadBalancer/ingress/0/ip"))
            }),
            column("Ports", |o, _| json!(ingress_ports(o))),
            AGE,
        ],
    ),
    (
        "IngressClass",
        &[
            NAME,
            column("Controller", |o, _| json!(text(o, "/spec/controller"))),
            column("Parameters", |o, _| {
                json!(or_none(o, "/spec/parameters/name"))
            }),
            AGE,
        ],
    ),
    (
        "NetworkPolicy",
        &[
            NAME,
            column("Pod-Selector", |o, _| {
                json!(pairs(o, "/spec/podSelector/matchLabels"))
            }),
            AGE,
        ],
    ),
    ("RoleBinding", BINDING),
    ("ClusterRoleBinding", BINDING),
    (
        "Endpoints",
        &[NAME, column("Endpoints", |o, _| json!(endpoints(o))), AGE],
    ),
    (
        "EndpointSlice",
        &[
            NAME,
            column("AddressType", |o, _| json!(text(o, "/addressType"))),
            column("Ports", |o, _| json!(slice_ports(o))),
            column("Endpoints", |o, _| json!(slice_addresses(o))),
            AGE,
        ],
    ),
    (
        "Event",
        &[
            column("Last Seen", |o, now| {
                json!(since(text(o, "/lastTimestamp"), now))
            }),
            column("Type", |o, _| json!(text(o, "/type"))),
            column("Reason", |o, _| json!(text(o, "/reason"))),
            column("Object", |o, _| {
                let kind = text(o, "/involvedObject/kind").to_lowercase();
                json!(format!("{kind}/{}", text(o, "/involvedObject/name")))
            }),
            wide("Subobject", |o, _| {
                json!(text(o, "/involvedObject/fieldPath"))
            }),
            wide("Source", |o, _| json!(text(o, "/source/component"))),
            column("Message", |o, _| json!(text(o, "/message"))),
            wide("First Seen", |o, now| {
                json!(since(text(o, "/firstTimestamp"), now))
            }),
            wide("Count", |o, _| count(o, "/count")),
            wide("Name", |o, _| json!(text(o, "/metadata/name"))),
        ],
    ),
];
