//! Kubernetes keys without an equivalent in a stack: which of them can be ignored, and advice for
//! the others.

use skep_compose::import::read::{
    UnsupportedKeyRule, ignore_key_silently, ignore_key_with_warning,
};

pub const UNSUPPORTED_KEYS: &[UnsupportedKeyRule] = &[
    ignore_key_silently("apiVersion", "*"),
    ignore_key_silently("kind", "*"),
    // Metadata that the cluster generates.
    ignore_key_silently("status", "*"),
    ignore_key_silently("metadata.uid", "*"),
    ignore_key_silently("metadata.resourceVersion", "*"),
    ignore_key_silently("metadata.creationTimestamp", "*"),
    ignore_key_silently("metadata.generation", "*"),
    ignore_key_silently("metadata.managedFields", "*"),
    ignore_key_silently("metadata.selfLink", "*"),
    ignore_key_silently("metadata.ownerReferences", "*"),
    ignore_key_silently("metadata.finalizers", "*"),
    // Namespaces, and names of objects other than workloads, do not name a service.
    ignore_key_silently("metadata.namespace", "*"),
    ignore_key_silently("metadata.name", "*"),
    ignore_key_with_warning(
        "emptyDir.sizeLimit",
        "volumes have no size limit other than their node's disk",
    ),
    // Fields of workloads.
    ignore_key_silently("spec.selector", "*"),
    UnsupportedKeyRule {
        key: "revisionHistoryLimit",
        usual: "10",
        why: "a service can only roll back to its previous spec",
    },
    // That tasks start together has a remark of its own.
    ignore_key_silently("podManagementPolicy", "*"),
    ignore_key_silently("completionMode", "NonIndexed"),
    ignore_key_silently("podReplacementPolicy", "*"),
    ignore_key_silently("manualSelector", "*"),
    ignore_key_silently("serviceName", "*"),
    UnsupportedKeyRule {
        key: "spec.suspend",
        usual: "false",
        why: "use skep service stop NAME to suspend a job",
    },
    ignore_key_with_warning(
        "activeDeadlineSeconds",
        "jobs have no deadline: set a timeout in the program itself",
    ),
    ignore_key_with_warning(
        "ttlSecondsAfterFinished",
        "the last runs are kept and the others removed",
    ),
    ignore_key_with_warning(
        "startingDeadlineSeconds",
        "a missed scheduled run always starts once, with no deadline",
    ),
    ignore_key_silently("failedJobsHistoryLimit", "*"),
    ignore_key_with_warning(
        "volumeClaimTemplates.spec",
        "a volume is a folder of its node, or what its driver makes of it",
    ),
    ignore_key_with_warning(
        "persistentVolumeClaimRetentionPolicy",
        "volumes are kept until deleted with skep volume rm",
    ),
    // Fields of pods.
    UnsupportedKeyRule {
        key: "dnsPolicy",
        usual: "ClusterFirst",
        why: "names are asked of the swarm, then of the node's resolver",
    },
    ignore_key_silently("schedulerName", "default-scheduler"),
    ignore_key_silently("enableServiceLinks", "*"),
    ignore_key_silently("serviceAccount", "*"),
    UnsupportedKeyRule {
        key: "serviceAccountName",
        usual: "default",
        why: "tasks are given no access to the swarm that an account would be for",
    },
    ignore_key_silently("automountServiceAccountToken", "*"),
    ignore_key_with_warning(
        "imagePullSecrets",
        "log in to the registry and deploy with --with-registry-auth",
    ),
    ignore_key_with_warning(
        "tolerations",
        "nodes have no taints: constraints and a node's availability say who takes tasks",
    ),
    ignore_key_with_warning(
        "priorityClassName",
        "set x-skep.priority to a number; the highest is scheduled first",
    ),
    ignore_key_silently("spec.priority", "0"),
    ignore_key_silently("preemptionPolicy", "*"),
    ignore_key_with_warning("subdomain", "DNS resolves tasks by their service name"),
    ignore_key_with_warning(
        "shareProcessNamespace",
        "each container has its own process namespace",
    ),
    ignore_key_silently("restartPolicy", "*"),
    // Fields of containers.
    ignore_key_silently("containers.name", "*"),
    ignore_key_silently("initContainers.name", "*"),
    ignore_key_silently("ports.containerPort", "*"),
    ignore_key_silently("ports.protocol", "*"),
    ignore_key_silently("ports.name", "*"),
    ignore_key_silently("optional", "*"),
    ignore_key_silently("imagePullPolicy", "*"),
    ignore_key_silently("terminationMessagePath", "*"),
    ignore_key_silently("terminationMessagePolicy", "*"),
    ignore_key_silently("resizePolicy", "*"),
    ignore_key_silently("stdinOnce", "*"),
    ignore_key_with_warning(
        "lifecycle",
        "services have no hooks; a task leaves load balancing before its stop signal, so a \
         preStop that only waits is not needed",
    ),
    ignore_key_silently("successThreshold", "1"),
    ignore_key_with_warning(
        "grpc",
        "define a healthcheck command that runs inside the container",
    ),
    ignore_key_with_warning(
        "valueFrom.resourceFieldRef",
        "a container can read its limits from /sys/fs/cgroup",
    ),
    ignore_key_with_warning(
        "runAsNonRoot",
        "this setting is not enforced: set the user field to run the container as non-root",
    ),
    ignore_key_silently("procMount", "Default"),
    ignore_key_silently("fsGroupChangePolicy", "*"),
    ignore_key_with_warning("seLinuxOptions", "use security_opt: [\"label=…\"] instead"),
    // Fields of Kubernetes Services.
    ignore_key_silently("spec.ports.nodePort", "*"),
    ignore_key_silently("clusterIPs", "*"),
    ignore_key_silently("ipFamilies", "*"),
    ignore_key_silently("ipFamilyPolicy", "*"),
    ignore_key_silently("internalTrafficPolicy", "Cluster"),
    ignore_key_silently("externalTrafficPolicy", "*"),
    ignore_key_silently("allocateLoadBalancerNodePorts", "*"),
    ignore_key_silently("healthCheckNodePort", "*"),
    ignore_key_silently("appProtocol", "*"),
    UnsupportedKeyRule {
        key: "sessionAffinity",
        usual: "None",
        why: "each connection from a client may reach a different task",
    },
    ignore_key_silently("sessionAffinityConfig", "*"),
    // Fields of ConfigMaps and Secrets.
    ignore_key_silently("immutable", "*"),
    ignore_key_silently("type", "*"),
    // Autoscalers are reported as a whole.
    ignore_key_silently("spec.metrics", "*"),
    ignore_key_silently("targetCPUUtilizationPercentage", "*"),
    ignore_key_silently("unhealthyPodEvictionPolicy", "*"),
];

/// Returns the recommended replacement for a kind without an equivalent in a stack.
pub fn unsupported_kind_hint(kind: &str) -> &'static str {
    match kind {
        "Ingress" | "IngressClass" | "Gateway" | "HTTPRoute" | "IngressRoute" => {
            "run a proxy such as Traefik or Caddy as a service and publish its port"
        }
        "Namespace" => "a stack is a space of its own",
        "ServiceAccount" | "Role" | "RoleBinding" | "ClusterRole" | "ClusterRoleBinding" => {
            "tasks have no access to the cluster API"
        }
        "NetworkPolicy" => "services can only reach each other on shared networks",
        "PersistentVolume" | "StorageClass" => {
            "volumes are created where a task needs them; configure them with driver and \
             driver_opts"
        }
        "ResourceQuota" | "LimitRange" => "set resource limits on each service instead",
        "PriorityClass" => "set x-skep.priority on a service to schedule it first",
        _ => "a stack has nothing like it",
    }
}
