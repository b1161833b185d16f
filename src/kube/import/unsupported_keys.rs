//! Kubernetes keys without an equivalent in a stack: which of them can be ignored, and advice for
//! the others.

use skep_compose::import::read::{LeftOut, silent, told};

pub const UNSUPPORTED_KEYS: &[LeftOut] = &[
    silent("apiVersion", "*"),
    silent("kind", "*"),
    // Metadata that the cluster generates.
    silent("status", "*"),
    silent("metadata.uid", "*"),
    silent("metadata.resourceVersion", "*"),
    silent("metadata.creationTimestamp", "*"),
    silent("metadata.generation", "*"),
    silent("metadata.managedFields", "*"),
    silent("metadata.selfLink", "*"),
    silent("metadata.ownerReferences", "*"),
    silent("metadata.finalizers", "*"),
    // Namespaces, and names of objects other than workloads, do not name a service.
    silent("metadata.namespace", "*"),
    silent("metadata.name", "*"),
    told(
        "emptyDir.sizeLimit",
        "volumes have no size limit other than their node's disk",
    ),
    // Fields of workloads.
    silent("spec.selector", "*"),
    LeftOut {
        key: "revisionHistoryLimit",
        usual: "10",
        why: "a service can roll back to its previous spec",
    },
    // That tasks start together has a remark of its own.
    silent("podManagementPolicy", "*"),
    silent("completionMode", "NonIndexed"),
    silent("podReplacementPolicy", "*"),
    silent("manualSelector", "*"),
    silent("serviceName", "*"),
    LeftOut {
        key: "spec.suspend",
        usual: "false",
        why: "use skep service stop NAME to suspend a job",
    },
    told(
        "activeDeadlineSeconds",
        "jobs have no deadline: make the program time out itself",
    ),
    told(
        "ttlSecondsAfterFinished",
        "the last runs are kept and the others removed",
    ),
    told(
        "startingDeadlineSeconds",
        "a missed run is started late, once",
    ),
    silent("failedJobsHistoryLimit", "*"),
    told(
        "volumeClaimTemplates.spec",
        "a volume is a folder of its node, or what its driver makes of it",
    ),
    told(
        "persistentVolumeClaimRetentionPolicy",
        "volumes are kept until deleted with skep volume rm",
    ),
    // Fields of pods.
    LeftOut {
        key: "dnsPolicy",
        usual: "ClusterFirst",
        why: "names are asked of the swarm, then of the node's resolver",
    },
    silent("schedulerName", "default-scheduler"),
    silent("enableServiceLinks", "*"),
    silent("serviceAccount", "*"),
    LeftOut {
        key: "serviceAccountName",
        usual: "default",
        why: "tasks are given no access to the swarm that an account would be for",
    },
    silent("automountServiceAccountToken", "*"),
    told(
        "imagePullSecrets",
        "log in to the registry and deploy with --with-registry-auth",
    ),
    told(
        "tolerations",
        "nodes have no taints: constraints and a node's availability say who takes tasks",
    ),
    told(
        "priorityClassName",
        "set x-skep.priority to a number; the highest is scheduled first",
    ),
    silent("spec.priority", "0"),
    silent("preemptionPolicy", "*"),
    told("subdomain", "tasks are resolved by their service name"),
    told(
        "shareProcessNamespace",
        "each container has its own process namespace",
    ),
    silent("restartPolicy", "*"),
    // Fields of containers.
    silent("containers.name", "*"),
    silent("initContainers.name", "*"),
    silent("ports.containerPort", "*"),
    silent("ports.protocol", "*"),
    silent("ports.name", "*"),
    silent("optional", "*"),
    silent("imagePullPolicy", "*"),
    silent("terminationMessagePath", "*"),
    silent("terminationMessagePolicy", "*"),
    silent("resizePolicy", "*"),
    silent("stdinOnce", "*"),
    told(
        "lifecycle",
        "services have no hooks; a task leaves load balancing before its stop signal, so a \
         preStop that only waits is not needed",
    ),
    silent("successThreshold", "1"),
    told("grpc", "write a healthcheck that the container can run"),
    told(
        "valueFrom.resourceFieldRef",
        "a container can read its limits from /sys/fs/cgroup",
    ),
    told(
        "runAsNonRoot",
        "it is only a check: set user to choose the container's user",
    ),
    silent("procMount", "Default"),
    silent("fsGroupChangePolicy", "*"),
    told("seLinuxOptions", "use security_opt: [\"label=…\"] instead"),
    // Fields of Kubernetes Services.
    silent("spec.ports.nodePort", "*"),
    silent("clusterIPs", "*"),
    silent("ipFamilies", "*"),
    silent("ipFamilyPolicy", "*"),
    silent("internalTrafficPolicy", "Cluster"),
    silent("externalTrafficPolicy", "*"),
    silent("allocateLoadBalancerNodePorts", "*"),
    silent("healthCheckNodePort", "*"),
    silent("appProtocol", "*"),
    LeftOut {
        key: "sessionAffinity",
        usual: "None",
        why: "each connection from a client may reach a different task",
    },
    silent("sessionAffinityConfig", "*"),
    // Fields of ConfigMaps and Secrets.
    silent("immutable", "*"),
    silent("type", "*"),
    // Autoscalers are reported as a whole.
    silent("spec.metrics", "*"),
    silent("targetCPUUtilizationPercentage", "*"),
    silent("unhealthyPodEvictionPolicy", "*"),
];

/// Returns the recommended replacement for a kind without an equivalent in a stack.
pub fn instead(kind: &str) -> &'static str {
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
        "ResourceQuota" | "LimitRange" => "each service has its own limits",
        "PriorityClass" => "set x-skep.priority on a service to schedule it first",
        _ => "a stack has nothing like it",
    }
}
