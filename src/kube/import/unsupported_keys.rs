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
        "volumes have no limit of their own: the disk of their node has",
    ),
    // Fields of workloads.
    silent("spec.selector", "*"),
    LeftOut {
        key: "revisionHistoryLimit",
        usual: "10",
        why: "a service can go back to the spec that it had before",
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
        why: "skep service stop NAME keeps a job from running",
    },
    told(
        "activeDeadlineSeconds",
        "a job runs until it ends: let the program end itself",
    ),
    told(
        "ttlSecondsAfterFinished",
        "the last runs are kept and the others removed",
    ),
    told(
        "startingDeadlineSeconds",
        "a run that nobody could start in time is made up for once",
    ),
    silent("failedJobsHistoryLimit", "*"),
    told(
        "volumeClaimTemplates.spec",
        "a volume is a folder of its node, or what its driver makes of it",
    ),
    told(
        "persistentVolumeClaimRetentionPolicy",
        "volumes stay until skep volume rm deletes them",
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
        "x-skep.priority is a number, the highest is placed first",
    ),
    silent("spec.priority", "0"),
    silent("preemptionPolicy", "*"),
    told("subdomain", "tasks are found by the name of their service"),
    told(
        "shareProcessNamespace",
        "each container has processes of its own",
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
        "a container reads its limits from /sys/fs/cgroup",
    ),
    told(
        "runAsNonRoot",
        "it is only a check: user says whom the container runs as",
    ),
    silent("procMount", "Default"),
    silent("fsGroupChangePolicy", "*"),
    told("seLinuxOptions", "security_opt: [\"label=…\"] says it"),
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
        why: "each connection of a client may lead to another task",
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
            "run a proxy such as Traefik or Caddy as a service, and let it publish the port"
        }
        "Namespace" => "a stack is a space of its own",
        "ServiceAccount" | "Role" | "RoleBinding" | "ClusterRole" | "ClusterRoleBinding" => {
            "tasks are given no access to the swarm"
        }
        "NetworkPolicy" => "services meet only on the networks that they share",
        "PersistentVolume" | "StorageClass" => {
            "volumes are made where a task needs them; driver and driver_opts say how"
        }
        "ResourceQuota" | "LimitRange" => "each service has its own limits",
        "PriorityClass" => "x-skep.priority of a service says who is placed first",
        _ => "a stack has nothing like it",
    }
}
