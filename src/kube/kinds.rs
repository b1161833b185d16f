//! Resources that are served, with their names and verbs.

pub use crate::compat::kinds::*;

/// A resource of the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kind {
    /// API group; empty for the core group.
    pub group: &'static str,
    pub version: &'static str,
    /// Name in paths, such as `deployments`.
    pub plural: &'static str,
    pub singular: &'static str,
    /// Name in objects, such as `Deployment`; also the schema's message.
    pub kind: &'static str,
    pub is_namespaced: bool,
    pub verbs: &'static [&'static str],
    pub short: &'static [&'static str],
    /// Whether `kubectl get all` includes it.
    pub is_in_all: bool,
    pub parts: &'static [Part],
}

/// A subresource, such as `deployments/scale`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    pub name: &'static str,
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
    pub verbs: &'static [&'static str],
}

const READ: &[&str] = &["get", "list", "watch"];
const ALL: &[&str] = &[
    "create", "delete", "get", "list", "patch", "update", "watch",
];

const SCALE: &[Part] = &[Part {
    name: "scale",
    group: "autoscaling",
    version: "v1",
    kind: "Scale",
    verbs: &["get", "patch", "update"],
}];

const OF_PODS: &[Part] = &[
    subresource("log", "Pod", &["get"]),
    subresource("exec", "PodExecOptions", &["create", "get"]),
    subresource("attach", "PodAttachOptions", &["create", "get"]),
    subresource("portforward", "PodPortForwardOptions", &["create", "get"]),
    Part {
        group: "policy",
        ..subresource("eviction", "Eviction", &["create"])
    },
];

const fn subresource(
    name: &'static str,
    kind: &'static str,
    verbs: &'static [&'static str],
) -> Part {
    Part {
        name,
        group: "",
        version: "v1",
        kind,
        verbs,
    }
}

/// Defines a namespaced resource that can be written; the other ones differ in some fields.
const fn namespaced_kind(
    group: &'static str,
    version: &'static str,
    [plural, singular, kind]: [&'static str; 3],
    short: &'static [&'static str],
) -> Kind {
    Kind {
        group,
        version,
        plural,
        singular,
        kind,
        is_namespaced: true,
        verbs: ALL,
        short,
        is_in_all: false,
        parts: &[],
    }
}

/// Defines a resource without namespaces that can be written.
const fn cluster_kind(group: &'static str, names: [&'static str; 3]) -> Kind {
    Kind {
        is_namespaced: false,
        ..namespaced_kind(group, "v1", names, &[])
    }
}

/// Group of Kubernetes' own access control.
const RBAC: &str = "rbac.authorization.k8s.io";

/// All resources, ordered by group.
pub const KINDS: &[Kind] = &[
    Kind {
        is_in_all: true,
        parts: OF_PODS,
        ..namespaced_kind("", "v1", ["pods", "pod", "Pod"], &["po"])
    },
    Kind {
        is_in_all: true,
        ..namespaced_kind("", "v1", ["services", "service", "Service"], &["svc"])
    },
    Kind {
        verbs: READ,
        ..namespaced_kind("", "v1", ["endpoints", "endpoints", "Endpoints"], &["ep"])
    },
    namespaced_kind("", "v1", ["configmaps", "configmap", "ConfigMap"], &["cm"]),
    namespaced_kind("", "v1", ["secrets", "secret", "Secret"], &[]),
    namespaced_kind(
        "",
        "v1",
        ["resourcequotas", "resourcequota", "ResourceQuota"],
        &["quota"],
    ),
    namespaced_kind(
        "",
        "v1",
        ["serviceaccounts", "serviceaccount", "ServiceAccount"],
        &["sa"],
    ),
    namespaced_kind(
        "",
        "v1",
        [
            "persistentvolumeclaims",
            "persistentvolumeclaim",
            "PersistentVolumeClaim",
        ],
        &["pvc"],
    ),
    Kind {
        verbs: READ,
        ..namespaced_kind("", "v1", ["events", "event", "Event"], &["ev"])
    },
    Kind {
        is_namespaced: false,
        ..namespaced_kind("", "v1", ["namespaces", "namespace", "Namespace"], &["ns"])
    },
    Kind {
        is_namespaced: false,
        verbs: &["get", "list", "patch", "update", "watch"],
        ..namespaced_kind("", "v1", ["nodes", "node", "Node"], &["no"])
    },
    Kind {
        is_in_all: true,
        parts: SCALE,
        ..namespaced_kind(
            "apps",
            "v1",
            ["deployments", "deployment", "Deployment"],
            &["deploy"],
        )
    },
    Kind {
        is_in_all: true,
        parts: SCALE,
        ..namespaced_kind(
            "apps",
            "v1",
            ["statefulsets", "statefulset", "StatefulSet"],
            &["sts"],
        )
    },
    Kind {
        is_in_all: true,
        ..namespaced_kind(
            "apps",
            "v1",
            ["daemonsets", "daemonset", "DaemonSet"],
            &["ds"],
        )
    },
    Kind {
        is_in_all: true,
        verbs: READ,
        ..namespaced_kind(
            "apps",
            "v1",
            ["replicasets", "replicaset", "ReplicaSet"],
            &["rs"],
        )
    },
    Kind {
        verbs: READ,
        ..namespaced_kind(
            "apps",
            "v1",
            [
                "controllerrevisions",
                "controllerrevision",
                "ControllerRevision",
            ],
            &[],
        )
    },
    Kind {
        is_in_all: true,
        ..namespaced_kind("batch", "v1", ["jobs", "job", "Job"], &[])
    },
    Kind {
        is_in_all: true,
        ..namespaced_kind("batch", "v1", ["cronjobs", "cronjob", "CronJob"], &["cj"])
    },
    namespaced_kind(
        "autoscaling",
        "v2",
        [
            "horizontalpodautoscalers",
            "horizontalpodautoscaler",
            "HorizontalPodAutoscaler",
        ],
        &["hpa"],
    ),
    namespaced_kind(
        "policy",
        "v1",
        [
            "poddisruptionbudgets",
            "poddisruptionbudget",
            "PodDisruptionBudget",
        ],
        &["pdb"],
    ),
    namespaced_kind(
        "networking.k8s.io",
        "v1",
        ["ingresses", "ingress", "Ingress"],
        &["ing"],
    ),
    namespaced_kind(
        "networking.k8s.io",
        "v1",
        ["networkpolicies", "networkpolicy", "NetworkPolicy"],
        &["netpol"],
    ),
    cluster_kind(
        "networking.k8s.io",
        ["ingressclasses", "ingressclass", "IngressClass"],
    ),
    namespaced_kind(RBAC, "v1", ["roles", "role", "Role"], &[]),
    namespaced_kind(
        RBAC,
        "v1",
        ["rolebindings", "rolebinding", "RoleBinding"],
        &[],
    ),
    cluster_kind(RBAC, ["clusterroles", "clusterrole", "ClusterRole"]),
    cluster_kind(
        RBAC,
        [
            "clusterrolebindings",
            "clusterrolebinding",
            "ClusterRoleBinding",
        ],
    ),
    Kind {
        verbs: READ,
        ..namespaced_kind(
            "discovery.k8s.io",
            "v1",
            ["endpointslices", "endpointslice", "EndpointSlice"],
            &[],
        )
    },
    Kind {
        is_namespaced: false,
        verbs: &["create"],
        ..namespaced_kind(
            "authorization.k8s.io",
            "v1",
            [
                "selfsubjectaccessreviews",
                "selfsubjectaccessreview",
                "SelfSubjectAccessReview",
            ],
            &[],
        )
    },
    Kind {
        is_namespaced: false,
        verbs: &["get", "list"],
        ..namespaced_kind(
            "metrics.k8s.io",
            "v1beta1",
            ["nodes", "", "NodeMetrics"],
            &[],
        )
    },
    Kind {
        verbs: &["get", "list"],
        ..namespaced_kind("metrics.k8s.io", "v1beta1", ["pods", "", "PodMetrics"], &[])
    },
];

impl Kind {
    /// Returns the name with its group, such as `deployments.apps`.
    pub fn resource(&self) -> String {
        with_group(self.plural, self.group)
    }

    /// Returns the kind with its group, such as `Deployment.apps`.
    pub fn qualified(&self) -> String {
        with_group(self.kind, self.group)
    }

    /// Returns the value of `apiVersion` in objects, such as `apps/v1`.
    pub fn api_version(&self) -> String {
        group_version(self.group, self.version)
    }
}

fn with_group(name: &str, group: &str) -> String {
    match group {
        "" => name.to_owned(),
        group => format!("{name}.{group}"),
    }
}

/// Returns `apps/v1`, or `v1` for the core group.
pub fn group_version(group: &str, version: &str) -> String {
    match group {
        "" => version.to_owned(),
        group => format!("{group}/{version}"),
    }
}

/// Returns the resource with this name in paths.
pub fn find(group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
    KINDS
        .iter()
        .find(|k| (k.group, k.version, k.plural) == (group, version, plural))
}

/// Returns the resource with this `kind` in objects.
pub fn find_by_kind(kind: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|k| k.kind == kind)
}

/// Returns the served groups and versions in the order of their first resource.
pub fn groups() -> Vec<(&'static str, &'static str)> {
    let mut groups = Vec::new();
    for kind in KINDS {
        if !groups.contains(&(kind.group, kind.version)) {
            groups.push((kind.group, kind.version));
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema;

    #[test]
    fn every_kind_that_can_be_watched_is_in_the_schema() {
        // Clients write some of them, and `kubectl explain` prints the fields of all.
        for kind in KINDS.iter().filter(|k| k.verbs.contains(&"watch")) {
            assert!(!schema::fields(kind.kind).is_empty(), "{}", kind.kind);
        }
    }

    #[test]
    fn names_carry_their_group() {
        let deployments = find("apps", "v1", "deployments").unwrap();
        assert_eq!(deployments.resource(), "deployments.apps");
        assert_eq!(deployments.api_version(), "apps/v1");
        let pods = find_by_kind("Pod").unwrap();
        assert_eq!(
            (pods.qualified().as_str(), pods.api_version().as_str()),
            ("Pod", "v1")
        );
        assert_eq!(find("apps", "v1", "pods"), None);
        assert_eq!(groups()[..2], [("", "v1"), ("apps", "v1")]);
    }
}
