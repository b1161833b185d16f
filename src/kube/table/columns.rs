//! Columns of each kind, as Kubernetes' own.

use serde_json::{Value, json};

use super::cells::*;
use super::{Column, format_age, text_or_none};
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
const fn wide_column(name: &'static str, cell: fn(&Value, i64) -> Value) -> Column {
    Column {
        is_wide: true,
        ..column(name, cell)
    }
}

const fn number_column(name: &'static str, cell: fn(&Value, i64) -> Value) -> Column {
    Column {
        of: "integer",
        ..column(name, cell)
    }
}

const NAME: Column = column("Name", |o, _| json!(text(o, "/metadata/name")));
const AGE: Column = column("Age", |o, now| {
    json!(format_age(text(o, "/metadata/creationTimestamp"), now))
});
const CONTAINERS: Column = wide_column("Containers", |o, _| json!(join_container_field(o, "name")));
const IMAGES: Column = wide_column("Images", |o, _| json!(join_container_field(o, "image")));
const SELECTOR: Column = wide_column("Selector", |o, _| {
    json!(format_pairs(o, "/spec/selector/matchLabels"))
});

/// Returns the columns of a kind; its name and age for one without columns of its own.
pub(super) fn for_kind(kind: &str) -> &'static [Column] {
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
            column("Ready", |o, _| json!(ready_replicas(o))),
            number_column("Up-to-date", |o, _| {
                count_cell(o, "/status/updatedReplicas")
            }),
            number_column("Available", |o, _| {
                count_cell(o, "/status/availableReplicas")
            }),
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
            number_column("Revision", |o, _| o["revision"].clone()),
            AGE,
        ],
    ),
    (
        "ReplicaSet",
        &[
            NAME,
            number_column("Desired", |o, _| count_cell(o, "/spec/replicas")),
            number_column("Current", |o, _| count_cell(o, "/status/replicas")),
            number_column("Ready", |o, _| count_cell(o, "/status/readyReplicas")),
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
            column("Ready", |o, _| json!(ready_replicas(o))),
            AGE,
            CONTAINERS,
            IMAGES,
        ],
    ),
    (
        "DaemonSet",
        &[
            NAME,
            number_column("Desired", |o, _| {
                count_cell(o, "/status/desiredNumberScheduled")
            }),
            number_column("Current", |o, _| {
                count_cell(o, "/status/currentNumberScheduled")
            }),
            number_column("Ready", |o, _| count_cell(o, "/status/numberReady")),
            number_column("Up-to-date", |o, _| {
                count_cell(o, "/status/updatedNumberScheduled")
            }),
            number_column("Available", |o, _| count_cell(o, "/status/numberAvailable")),
            column("Node Selector", |o, _| {
                json!(format_pairs(o, "/spec/template/spec/nodeSelector"))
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
            column("Restarts", |o, _| json!(restart_count(o))),
            AGE,
            wide_column("IP", |o, _| json!(text_or_none(o, "/status/podIP"))),
            wide_column("Node", |o, _| json!(text_or_none(o, "/spec/nodeName"))),
            wide_column("Nominated Node", |_, _| json!("<none>")),
            wide_column("Readiness Gates", |_, _| json!("<none>")),
        ],
    ),
    (
        "Service",
        &[
            NAME,
            column("Type", |o, _| json!(text(o, "/spec/type"))),
            column("Cluster-IP", |o, _| {
                json!(text_or_none(o, "/spec/clusterIP"))
            }),
            column("External-IP", |o, _| json!(external_ip(o))),
            column("Port(s)", |o, _| json!(service_ports(o))),
            AGE,
            wide_column("Selector", |o, _| json!(format_pairs(o, "/spec/selector"))),
        ],
    ),
    (
        "ConfigMap",
        &[
            NAME,
            number_column("Data", |o, _| json!(entry_count(o))),
            AGE,
        ],
    ),
    (
        "Secret",
        &[
            NAME,
            column("Type", |o, _| json!(text(o, "/type"))),
            number_column("Data", |o, _| json!(entry_count(o))),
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
            column("Roles", |o, _| json!(node_roles(o))),
            AGE,
            column("Version", |o, _| {
                json!(text(o, "/status/nodeInfo/kubeletVersion"))
            }),
            wide_column("Internal-IP", |o, _| json!(node_address(o, "InternalIP"))),
            wide_column("External-IP", |o, _| json!(node_address(o, "ExternalIP"))),
            wide_column("OS-Image", |o, _| {
                json!(text_or_none(o, "/status/nodeInfo/osImage"))
            }),
            wide_column("Kernel-Version", |o, _| {
                json!(text_or_none(o, "/status/nodeInfo/kernelVersion"))
            }),
            wide_column("Container-Runtime", |o, _| {
                json!(text_or_none(o, "/status/nodeInfo/containerRuntimeVersion"))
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
            column("Timezone", |o, _| json!(text_or_none(o, "/spec/timeZone"))),
            column("Suspend", |o, _| json!(format_bool(o, "/spec/suspend"))),
            number_column("Active", |o, _| json!(length_at(o, "/status/active"))),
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
            column("Targets", |o, _| json!(autoscaler_targets(o))),
            number_column("MinPods", |o, _| count_cell(o, "/spec/minReplicas")),
            number_column("MaxPods", |o, _| count_cell(o, "/spec/maxReplicas")),
            number_column("Replicas", |o, _| count_cell(o, "/status/currentReplicas")),
            AGE,
        ],
    ),
    (
        "ResourceQuota",
        &[
            NAME,
            column("Request", |o, _| json!(quota_usage(o, false))),
            column("Limit", |o, _| json!(quota_usage(o, true))),
            AGE,
        ],
    ),
    (
        "PodDisruptionBudget",
        &[
            NAME,
            column("Min Available", |o, _| {
                json!(format_amount(o, "/spec/minAvailable"))
            }),
            column("Max Unavailable", |o, _| {
                json!(format_amount(o, "/spec/maxUnavailable"))
            }),
            number_column("Allowed Disruptions", |o, _| {
                count_cell(o, "/status/disruptionsAllowed")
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
            wide_column("VolumeMode", |o, _| json!(text(o, "/spec/volumeMode"))),
        ],
    ),
    (
        "Ingress",
        &[
            NAME,
            column("Class", |o, _| {
                json!(text_or_none(o, "/spec/ingressClassName"))
            }),
            column("Hosts", |o, _| json!(ingress_hosts(o))),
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
                json!(text_or_none(o, "/spec/parameters/name"))
            }),
            AGE,
        ],
    ),
    (
        "NetworkPolicy",
        &[
            NAME,
            column("Pod-Selector", |o, _| {
                json!(format_pairs(o, "/spec/podSelector/matchLabels"))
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
                json!(format_age(text(o, "/lastTimestamp"), now))
            }),
            column("Type", |o, _| json!(text(o, "/type"))),
            column("Reason", |o, _| json!(text(o, "/reason"))),
            column("Object", |o, _| {
                let kind = text(o, "/involvedObject/kind").to_lowercase();
                json!(format!("{kind}/{}", text(o, "/involvedObject/name")))
            }),
            wide_column("Subobject", |o, _| {
                json!(text(o, "/involvedObject/fieldPath"))
            }),
            wide_column("Source", |o, _| json!(text(o, "/source/component"))),
            column("Message", |o, _| json!(text(o, "/message"))),
            wide_column("First Seen", |o, now| {
                json!(format_age(text(o, "/firstTimestamp"), now))
            }),
            wide_column("Count", |o, _| count_cell(o, "/count")),
            wide_column("Name", |o, _| json!(text(o, "/metadata/name"))),
        ],
    ),
];
