//! Kubernetes keys without an equivalent in a stack: which of them can be ignored, and advice for
//! the others.

use skep_compose::import::read::{UnsupportedKey, ignore_silently, with_remark};

pub const UNSUPPORTED_KEYS: &[UnsupportedKey] = &[
    ignore_silently("apiVersion", "*"),
    ignore_silently("kind", "*"),
    // Metadata that the cluster generates.
    ignore_silently("status", "*"),
    ignore_silently("metadata.uid", "*"),
    ignore_silently("metadata.resourceVersion", "*"),
    ignore_silently("metadata.creationTimestamp", "*"),
    ignore_silently("metadata.generation", "*"),
    ignore_silently("metadata.managedFields", "*"),
    ignore_silently("metadata.selfLink", "*"),
    ignore_silently("metadata.ownerReferences", "*"),
    ignore_silently("metadata.finalizers", "*"),
    // Namespaces, and names of objects other than workloads, do not name a service.
    ignore_silently("metadata.namespace", "*"),
    ignore_silently("metadata.name", "*"),
    with_remark(
        "emptyDir.sizeLimit",
        "volumes have no size limit other than their node's disk",
    ),
    // Fields of workloads.
    ignore_silently("spec.selector", "*"),
    UnsupportedKey {
        key: "revisionHistoryLimit",
        usual: "10",
        why: "a service can only roll back to its previous spec",
    },
    // That tasks start together has a remark of its own.
    ignore_silently("podManagementPolicy", "*"),
    ignore_silently("completionMode", "NonIndexed"),
    ignore_silently("podReplacementPolicy", "*"),
    ignore_silently("manualSelector", "*"),
    ignore_silently("serviceName", "*"),
    UnsupportedKey {
        key: "spec.suspend",
        usual: "false",
        why: "use skep service stop NAME to suspend a job",
    },
    with_remark(
        "activeDeadlineSeconds",
        "jobs have no deadline: make the program time out itself",
    ),
    with_remark(
        "ttlSecondsAfterFinished",
        "the last runs are kept and the others removed",
    ),
    with_remark(
        "startingDeadlineSeconds",
        "a missed run is started once, however late",
    ),
    ignore_silently("failedJobsHistoryLimit", "*"),
    with_remark(
        "volumeClaimTemplates.spec",
        "a volume is a folder of its node, or what its driver makes of it",
    ),
    with_remark(
        "persistentVolumeClaimRetentionPolicy",
        "volumes are kept until deleted with skep volume rm",
    ),
    // Fields of pods.
    UnsupportedKey {
        key: "dnsPolicy",
        usual: "ClusterFirst",
        why: "names are asked of the swarm, then of the node's resolver",
    },
    ignore_silently("schedulerName", "default-scheduler"),
    ignore_silently("enableServiceLinks", "*"),
    ignore_silently("serviceAccount", "*"),
    UnsupportedKey {
        key: "serviceAccountName",
        usual: "default",
        why: "tasks are given no access to the swarm that an account would be for",
    },
    ignore_silently("automountServiceAccountToken", "*"),
    with_remark(
        "imagePullSecrets",
        "log in to the registry and deploy with --with-registry-auth",
    ),
    with_remark(
        "tolerations",
        "nodes have no taints: constraints and a node's availability say who takes tasks",
    ),
    with_remark(
        "priorityClassName",
        "set x-skep.priority to a number; the highest is scheduled first",
    ),
    ignore_silently("spec.priority", "0"),
    ignore_silently("preemptionPolicy", "*"),
    with_remark("subdomain", "tasks are resolved by their service name"),
    with_remark(
        "shareProcessNamespace",
        "each container has its own process namespace",
    ),
    ignore_silently("restartPolicy", "*"),
    // Fields of containers.
    ignore_silently("containers.name", "*"),
    ignore_silently("initContainers.name", "*"),
    ignore_silently("ports.containerPort", "*"),
    ignore_silently("ports.protocol", "*"),
    ignore_silently("ports.name", "*"),
    ignore_silently("optional", "*"),
    ignore_silently("imagePullPolicy", "*"),
    ignore_silently("terminationMessagePath", "*"),
    ignore_silently("terminationMessagePolicy", "*"),
    ignore_silently("resizePolicy", "*"),
    ignore_silently("stdinOnce", "*"),
    with_remark(
        "lifecycle",
        "services have no hooks; a task leaves load balancing before its stop signal, so a \
         preStop that only waits is not needed",
    ),
    ignore_silently("successThreshold", "1"),
    with_remark("grpc", "write a healthcheck that the container can run"),
    with_remark(
        "valueFrom.resourceFieldRef",
        "a container can read its limits from /sys/fs/cgroup",
    ),
    with_remark(
        "runAsNonRoot",
        "it is not enforced: set user to choose the container's user",
    ),
    ignore_silently("procMount", "Default"),
    ignore_silently("fsGroupChangePolicy", "*"),
    with_remark("seLinuxOptions", "use security_opt: [\"label=…\"] instead"),
    // Fields of Kubernetes Services.
    ignore_silently("spec.ports.nodePort", "*"),
    ignore_silently("clusterIPs", "*"),
    ignore_silently("ipFamilies", "*"),
    ignore_silently("ipFamilyPolicy", "*"),
    ignore_silently("internalTrafficPolicy", "Cluster"),
    ignore_silently("externalTrafficPolicy", "*"),
    ignore_silently("allocateLoadBalancerNodePorts", "*"),
    ignore_silently("healthCheckNodePort", "*"),
    ignore_silently("appProtocol", "*"),
    UnsupportedKey {
        key: "sessionAffinity",
        usual: "None",
        why: "each connection from a client may reach a different task",
    },
    ignore_silently("sessionAffinityConfig", "*"),
    // Fields of ConfigMaps and Secrets.
    ignore_silently("immutable", "*"),
    ignore_silently("type", "*"),
    // Autoscalers are reported as a whole.
    ignore_silently("spec.metrics", "*"),
    ignore_silently("targetCPUUtilizationPercentage", "*"),
    ignore_silently("unhealthyPodEvictionPolicy", "*"),
];

/// Returns the recommended replacement for a kind without an equivalent in a stack.
pub fn advice_for_kind(kind: &str) -> &'static str {
    match kind {
        "Ingress" | "IngressClass" | "Gateway" | "HTTPRoute" | "IngressRoute" => {
            "run a proxy such as Traefik or Caddy as a service and publish its port"
        }
        "Namespace" => "a stack is a space of its own",
        "ServiceAccount" | "Role" | "RoleBinding" | "ClusterRole" | "ClusterRoleBinding" => {
            "tasks are given no access to the swarm"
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
