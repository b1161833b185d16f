//! Kubernetes keys without an equivalent in a stack: which of them can be ignored, and advice for
//! the others.

use skep_compose::import::read::{UnsupportedKey, reported_key_rule, silent_key_rule};

pub const UNSUPPORTED_KEYS: &[UnsupportedKey] = &[
    silent_key_rule("apiVersion", "*"),
    silent_key_rule("kind", "*"),
    // Metadata that the cluster generates.
    silent_key_rule("status", "*"),
    silent_key_rule("metadata.uid", "*"),
    silent_key_rule("metadata.resourceVersion", "*"),
    silent_key_rule("metadata.creationTimestamp", "*"),
    silent_key_rule("metadata.generation", "*"),
    silent_key_rule("metadata.managedFields", "*"),
    silent_key_rule("metadata.selfLink", "*"),
    silent_key_rule("metadata.ownerReferences", "*"),
    silent_key_rule("metadata.finalizers", "*"),
    // Namespaces, and names of objects other than workloads, do not name a service.
    silent_key_rule("metadata.namespace", "*"),
    silent_key_rule("metadata.name", "*"),
    reported_key_rule(
        "emptyDir.sizeLimit",
        "volumes have no size limit other than their node's disk",
    ),
    // Fields of workloads.
    silent_key_rule("spec.selector", "*"),
    UnsupportedKey {
        key: "revisionHistoryLimit",
        usual: "10",
        why: "a service can only roll back to its previous spec",
    },
    // That tasks start together has a remark of its own.
    silent_key_rule("podManagementPolicy", "*"),
    silent_key_rule("completionMode", "NonIndexed"),
    silent_key_rule("podReplacementPolicy", "*"),
    silent_key_rule("manualSelector", "*"),
    silent_key_rule("serviceName", "*"),
    UnsupportedKey {
        key: "spec.suspend",
        usual: "false",
        why: "use skep service stop NAME to suspend a job",
    },
    reported_key_rule(
        "activeDeadlineSeconds",
        "jobs have no deadline: make the program time out itself",
    ),
    reported_key_rule(
        "ttlSecondsAfterFinished",
        "the last runs are kept and the others removed",
    ),
    reported_key_rule(
        "startingDeadlineSeconds",
        "a missed scheduled run always starts once, with no deadline",
    ),
    silent_key_rule("failedJobsHistoryLimit", "*"),
    reported_key_rule(
        "volumeClaimTemplates.spec",
        "a volume is a folder of its node, or what its driver makes of it",
    ),
    reported_key_rule(
        "persistentVolumeClaimRetentionPolicy",
        "volumes are kept until deleted with skep volume rm",
    ),
    // Fields of pods.
    UnsupportedKey {
        key: "dnsPolicy",
        usual: "ClusterFirst",
        why: "names are asked of the swarm, then of the node's resolver",
    },
    silent_key_rule("schedulerName", "default-scheduler"),
    silent_key_rule("enableServiceLinks", "*"),
    silent_key_rule("serviceAccount", "*"),
    UnsupportedKey {
        key: "serviceAccountName",
        usual: "default",
        why: "tasks are given no access to the swarm that an account would be for",
    },
    silent_key_rule("automountServiceAccountToken", "*"),
    reported_key_rule(
        "imagePullSecrets",
        "log in to the registry and deploy with --with-registry-auth",
    ),
    reported_key_rule(
        "tolerations",
        "nodes have no taints: constraints and a node's availability say who takes tasks",
    ),
    reported_key_rule(
        "priorityClassName",
        "set x-skep.priority to a number; the highest is scheduled first",
    ),
    silent_key_rule("spec.priority", "0"),
    silent_key_rule("preemptionPolicy", "*"),
    reported_key_rule("subdomain", "DNS resolves tasks by their service name"),
    reported_key_rule(
        "shareProcessNamespace",
        "each container has its own process namespace",
    ),
    silent_key_rule("restartPolicy", "*"),
    // Fields of containers.
    silent_key_rule("containers.name", "*"),
    silent_key_rule("initContainers.name", "*"),
    silent_key_rule("ports.containerPort", "*"),
    silent_key_rule("ports.protocol", "*"),
    silent_key_rule("ports.name", "*"),
    silent_key_rule("optional", "*"),
    silent_key_rule("imagePullPolicy", "*"),
    silent_key_rule("terminationMessagePath", "*"),
    silent_key_rule("terminationMessagePolicy", "*"),
    silent_key_rule("resizePolicy", "*"),
    silent_key_rule("stdinOnce", "*"),
    reported_key_rule(
        "lifecycle",
        "services have no hooks; a task leaves load balancing before its stop signal, so a \
         preStop that only waits is not needed",
    ),
    silent_key_rule("successThreshold", "1"),
    reported_key_rule(
        "grpc",
        "define a healthcheck command that runs inside the container",
    ),
    reported_key_rule(
        "valueFrom.resourceFieldRef",
        "a container can read its limits from /sys/fs/cgroup",
    ),
    reported_key_rule(
        "runAsNonRoot",
        "this setting is not enforced: set the user field to run the container as non-root",
    ),
    silent_key_rule("procMount", "Default"),
    silent_key_rule("fsGroupChangePolicy", "*"),
    reported_key_rule("seLinuxOptions", "use security_opt: [\"label=…\"] instead"),
    // Fields of Kubernetes Services.
    silent_key_rule("spec.ports.nodePort", "*"),
    silent_key_rule("clusterIPs", "*"),
    silent_key_rule("ipFamilies", "*"),
    silent_key_rule("ipFamilyPolicy", "*"),
    silent_key_rule("internalTrafficPolicy", "Cluster"),
    silent_key_rule("externalTrafficPolicy", "*"),
    silent_key_rule("allocateLoadBalancerNodePorts", "*"),
    silent_key_rule("healthCheckNodePort", "*"),
    silent_key_rule("appProtocol", "*"),
    UnsupportedKey {
        key: "sessionAffinity",
        usual: "None",
        why: "each connection from a client may reach a different task",
    },
    silent_key_rule("sessionAffinityConfig", "*"),
    // Fields of ConfigMaps and Secrets.
    silent_key_rule("immutable", "*"),
    silent_key_rule("type", "*"),
    // Autoscalers are reported as a whole.
    silent_key_rule("spec.metrics", "*"),
    silent_key_rule("targetCPUUtilizationPercentage", "*"),
    silent_key_rule("unhealthyPodEvictionPolicy", "*"),
];

/// Returns the recommended replacement for a kind without an equivalent in a stack.
pub fn advice_for_kind(kind: &str) -> &'static str {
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
