//! Kubernetes objects, reduced to the fields that are imported. All other keys are reported as left
//! out.

use std::collections::BTreeMap;

use serde::Deserialize;
use skep_compose::import::field_use::TrackedField;
use skep_compose::import::read::ScalarString;

/// Defines structs of manifests; absent fields have their defaults.
macro_rules! objects {
    ($($name:ident { $($(#[$meta:meta])* $field:ident: $kind:ty,)* })*) => {
        $(
            #[derive(Debug, Clone, Default, Deserialize)]
            #[serde(default, rename_all = "camelCase")]
            pub struct $name {
                $($(#[$meta])* pub $field: $kind,)*
            }
        )*
    };
}

/// String map, such as labels, annotations or data.
pub type StringMap = BTreeMap<String, ScalarString>;

objects! {
    Meta {
        name: ScalarString,
        generate_name: ScalarString,
        namespace: ScalarString,
        labels: TrackedField<StringMap>,
        annotations: TrackedField<StringMap>,
    }

    // ---- Workloads ----

    Workload {
        metadata: Meta,
        spec: WorkloadSpec,
    }

    // Fields of all kinds of workloads; each kind has some of them.
    WorkloadSpec {
        replicas: TrackedField<Option<u64>>,
        min_ready_seconds: TrackedField<i64>,
        progress_deadline_seconds: TrackedField<Option<i64>>,
        strategy: Strategy,
        update_strategy: Strategy,
        service_name: ScalarString,
        volume_claim_templates: Vec<Claim>,
        completions: TrackedField<Option<u64>>,
        parallelism: TrackedField<Option<u64>>,
        backoff_limit: TrackedField<Option<u64>>,
        suspend: TrackedField<bool>,
        schedule: ScalarString,
        time_zone: ScalarString,
        concurrency_policy: ScalarString,
        successful_jobs_history_limit: TrackedField<Option<u64>>,
        job_template: Option<Box<Template>>,
        template: Pod,
    }

    Template { spec: WorkloadSpec, }

    Strategy {
        #[serde(rename = "type")]
        kind: ScalarString,
        rolling_update: Rolling,
    }

    Rolling { max_surge: Option<ScalarString>, max_unavailable: Option<ScalarString>, }

    Claim { metadata: Meta, }

    // ---- Pods ----

    Pod { metadata: Meta, spec: PodSpec, }

    PodSpec {
        containers: Vec<Container>,
        init_containers: Vec<Container>,
        volumes: Vec<TrackedField<Volume>>,
        restart_policy: ScalarString,
        termination_grace_period_seconds: TrackedField<Option<i64>>,
        node_selector: StringMap,
        node_name: ScalarString,
        affinity: Affinity,
        topology_spread_constraints: Vec<Spread>,
        security_context: PodSecurity,
        hostname: ScalarString,
        host_network: TrackedField<bool>,
        host_aliases: Vec<HostAlias>,
        dns_config: Dns,
    }

    Named { name: ScalarString, optional: TrackedField<bool>, }
    HostAlias { ip: ScalarString, hostnames: Vec<ScalarString>, }
    Dns { nameservers: Vec<ScalarString>, searches: Vec<ScalarString>, options: Vec<Pair>, }
    Pair { name: ScalarString, value: Option<ScalarString>, }

    PodSecurity {
        run_as_user: TrackedField<Option<i64>>,
        run_as_group: TrackedField<Option<i64>>,
        run_as_non_root: TrackedField<Option<bool>>,
        fs_group: TrackedField<Option<i64>>,
        supplemental_groups: TrackedField<Vec<i64>>,
        sysctls: Vec<Pair>,
        seccomp_profile: Profile,
    }

    Profile {
        #[serde(rename = "type")]
        kind: ScalarString,
    }

    Container {
        name: ScalarString,
        image: ScalarString,
        command: Vec<ScalarString>,
        args: Vec<ScalarString>,
        working_dir: ScalarString,
        env: Vec<Variable>,
        env_from: Vec<Variables>,
        ports: Vec<ContainerPort>,
        resources: Resources,
        volume_mounts: Vec<VolumeMount>,
        liveness_probe: TrackedField<Option<Probe>>,
        readiness_probe: TrackedField<Option<Probe>>,
        startup_probe: TrackedField<Option<Probe>>,
        security_context: Security,
        restart_policy: ScalarString,
        stdin: TrackedField<bool>,
        tty: TrackedField<bool>,
    }

    Variable { name: ScalarString, value: ScalarString, value_from: Option<Source>, }

    Source {
        config_map_key_ref: Option<KeyRef>,
        secret_key_ref: Option<KeyRef>,
        field_ref: Option<FieldRef>,
    }

    KeyRef { name: ScalarString, key: ScalarString, optional: TrackedField<bool>, }
    FieldRef { field_path: ScalarString, }
    Variables { prefix: ScalarString, config_map_ref: Option<Named>, secret_ref: Option<Named>, }

    ContainerPort {
        name: ScalarString,
        container_port: TrackedField<u16>,
        host_port: TrackedField<Option<u16>>,
        #[serde(rename = "hostIP")]
        host_ip: ScalarString,
        protocol: ScalarString,
    }

    Resources { limits: StringMap, requests: StringMap, }

    VolumeMount {
        name: ScalarString,
        mount_path: ScalarString,
        sub_path: ScalarString,
        read_only: TrackedField<bool>,
        mount_propagation: ScalarString,
    }

    Probe {
        exec: Option<Exec>,
        http_get: Option<Get>,
        tcp_socket: Option<Socket>,
        initial_delay_seconds: TrackedField<i64>,
        period_seconds: TrackedField<Option<i64>>,
        timeout_seconds: TrackedField<Option<i64>>,
        failure_threshold: TrackedField<Option<i64>>,
    }

    Exec { command: Vec<ScalarString>, }
    Get { path: ScalarString, port: ScalarString, scheme: ScalarString, }
    Socket { port: ScalarString, }

    Security {
        run_as_user: TrackedField<Option<i64>>,
        run_as_group: TrackedField<Option<i64>>,
        run_as_non_root: TrackedField<Option<bool>>,
        privileged: TrackedField<bool>,
        read_only_root_filesystem: TrackedField<bool>,
        allow_privilege_escalation: TrackedField<Option<bool>>,
        capabilities: Capabilities,
        seccomp_profile: Profile,
    }

    Capabilities { add: Vec<ScalarString>, drop: Vec<ScalarString>, }

    // ---- Volumes ----

    Volume {
        name: ScalarString,
        empty_dir: Option<EmptyDir>,
        host_path: Option<HostPath>,
        persistent_volume_claim: Option<ClaimRef>,
        config_map: Option<Projection>,
        secret: Option<Projection>,
        projected: Option<Projected>,
        nfs: Option<Nfs>,
    }

    EmptyDir { medium: ScalarString, size_limit: ScalarString, }

    HostPath {
        path: ScalarString,
        #[serde(rename = "type")]
        kind: ScalarString,
    }

    ClaimRef { claim_name: ScalarString, read_only: TrackedField<bool>, }
    Nfs { server: ScalarString, path: ScalarString, read_only: TrackedField<bool>, }

    // A ConfigMap sets `name`; a Secret sets `secretName`, except in `projected`, where it sets
    // `name`.
    Projection {
        name: ScalarString,
        secret_name: ScalarString,
        items: Vec<Item>,
        default_mode: TrackedField<Option<u32>>,
        optional: TrackedField<bool>,
    }

    Item { key: ScalarString, path: ScalarString, mode: TrackedField<Option<u32>>, }
    Projected { sources: Vec<ProjectedSource>, default_mode: TrackedField<Option<u32>>, }
    ProjectedSource { config_map: Option<Projection>, secret: Option<Projection>, }

    // ---- Placement ----

    Affinity { node_affinity: NodeAffinity, pod_anti_affinity: AntiAffinity, }

    NodeAffinity {
        #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution")]
        required: NodeTerms,
    }

    NodeTerms { node_selector_terms: Vec<NodeTerm>, }
    NodeTerm { match_expressions: Vec<Expression>, }
    Expression { key: ScalarString, operator: ScalarString, values: Vec<ScalarString>, }

    AntiAffinity {
        #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution")]
        required: Vec<AffinityTerm>,
    }

    AffinityTerm { label_selector: TrackedField<Selector>, topology_key: ScalarString, }
    Selector { match_labels: StringMap, match_expressions: Vec<Expression>, }
    Spread { topology_key: ScalarString, when_unsatisfiable: ScalarString, }

    // ---- Around workloads ----

    Service { metadata: Meta, spec: TrackedField<ServiceSpec>, }

    ServiceSpec {
        #[serde(rename = "type")]
        kind: ScalarString,
        selector: StringMap,
        ports: Vec<ServicePort>,
        #[serde(rename = "clusterIP")]
        cluster_ip: ScalarString,
        external_name: ScalarString,
    }

    ServicePort {
        port: TrackedField<u16>,
        target_port: Option<ScalarString>,
        node_port: TrackedField<Option<u16>>,
        protocol: ScalarString,
    }

    // A ConfigMap or a Secret.
    Data {
        metadata: Meta,
        data: StringMap,
        binary_data: StringMap,
        string_data: StringMap,
    }

    Autoscaler { metadata: Meta, spec: TrackedField<AutoscalerSpec>, }
    AutoscalerSpec {
        scale_target_ref: TargetRef,
        min_replicas: TrackedField<Option<u64>>,
        max_replicas: TrackedField<u64>,
        metrics: TrackedField<Vec<Metric>>,
        behavior: Behavior,
    }
    Behavior { scale_down: ScalingRules, scale_up: ScalingRules, }
    ScalingRules { stabilization_window_seconds: Option<i64>, policies: Vec<serde_json::Value>, }
    Metric { r#type: ScalarString, resource: MetricOfResource, }
    MetricOfResource { name: ScalarString, target: MetricTarget, }
    MetricTarget { r#type: ScalarString, average_utilization: Option<u64>, }
    TargetRef { kind: ScalarString, name: ScalarString, }

    Budget { metadata: Meta, spec: TrackedField<BudgetSpec>, }
    BudgetSpec {
        selector: Selector,
        min_available: Option<ScalarString>,
        max_unavailable: Option<ScalarString>,
    }
}
