//! Kubernetes objects, reduced to the fields that are imported. All other keys are reported as left
//! out.

use std::collections::BTreeMap;

use serde::Deserialize;
use skep_compose::import::field_use::Field;
use skep_compose::import::read::Word;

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
pub type Words = BTreeMap<String, Word>;

objects! {
    Meta {
        name: Word,
        generate_name: Word,
        namespace: Word,
        labels: Field<Words>,
        annotations: Field<Words>,
    }

    // ---- Workloads ----

    Workload {
        metadata: Meta,
        spec: WorkloadSpec,
    }

    // Fields of all kinds of workloads; each kind has some of them.
    WorkloadSpec {
        replicas: Field<Option<u64>>,
        min_ready_seconds: Field<i64>,
        progress_deadline_seconds: Field<Option<i64>>,
        strategy: Strategy,
        update_strategy: Strategy,
        service_name: Word,
        volume_claim_templates: Vec<Claim>,
        completions: Field<Option<u64>>,
        parallelism: Field<Option<u64>>,
        backoff_limit: Field<Option<u64>>,
        suspend: Field<bool>,
        schedule: Word,
        time_zone: Word,
        concurrency_policy: Word,
        successful_jobs_history_limit: Field<Option<u64>>,
        job_template: Option<Box<Template>>,
        template: Pod,
    }

    Template { spec: WorkloadSpec, }

    Strategy {
        #[serde(rename = "type")]
        kind: Word,
        rolling_update: Rolling,
    }

    Rolling { max_surge: Option<Word>, max_unavailable: Option<Word>, }

    Claim { metadata: Meta, }

    // ---- Pods ----

    Pod { metadata: Meta, spec: PodSpec, }

    PodSpec {
        containers: Vec<Container>,
        init_containers: Vec<Container>,
        volumes: Vec<Field<Volume>>,
        restart_policy: Word,
        termination_grace_period_seconds: Field<Option<i64>>,
        node_selector: Words,
        node_name: Word,
        affinity: Affinity,
        topology_spread_constraints: Vec<Spread>,
        security_context: PodSecurity,
        hostname: Word,
        host_network: Field<bool>,
        host_aliases: Vec<HostAlias>,
        dns_config: Dns,
    }

    Named { name: Word, optional: Field<bool>, }
    HostAlias { ip: Word, hostnames: Vec<Word>, }
    Dns { nameservers: Vec<Word>, searches: Vec<Word>, options: Vec<Pair>, }
    Pair { name: Word, value: Option<Word>, }

    PodSecurity {
        run_as_user: Field<Option<i64>>,
        run_as_group: Field<Option<i64>>,
        run_as_non_root: Field<Option<bool>>,
        fs_group: Field<Option<i64>>,
        supplemental_groups: Field<Vec<i64>>,
        sysctls: Vec<Pair>,
        seccomp_profile: Profile,
    }

    Profile {
        #[serde(rename = "type")]
        kind: Word,
    }

    Container {
        name: Word,
        image: Word,
        command: Vec<Word>,
        args: Vec<Word>,
        working_dir: Word,
        env: Vec<Variable>,
        env_from: Vec<Variables>,
        ports: Vec<ContainerPort>,
        resources: Resources,
        volume_mounts: Vec<VolumeMount>,
        liveness_probe: Field<Option<Probe>>,
        readiness_probe: Field<Option<Probe>>,
        startup_probe: Field<Option<Probe>>,
        security_context: Security,
        restart_policy: Word,
        stdin: Field<bool>,
        tty: Field<bool>,
    }

    Variable { name: Word, value: Word, value_from: Option<Source>, }

    Source {
        config_map_key_ref: Option<KeyRef>,
        secret_key_ref: Option<KeyRef>,
        field_ref: Option<FieldRef>,
    }

    KeyRef { name: Word, key: Word, optional: Field<bool>, }
    FieldRef { field_path: Word, }
    Variables { prefix: Word, config_map_ref: Option<Named>, secret_ref: Option<Named>, }

    ContainerPort {
        name: Word,
        container_port: Field<u16>,
        host_port: Field<Option<u16>>,
        #[serde(rename = "hostIP")]
        host_ip: Word,
        protocol: Word,
    }

    Resources { limits: Words, requests: Words, }

    VolumeMount {
        name: Word,
        mount_path: Word,
        sub_path: Word,
        read_only: Field<bool>,
        mount_propagation: Word,
    }

    Probe {
        exec: Option<Exec>,
        http_get: Option<Get>,
        tcp_socket: Option<Socket>,
        initial_delay_seconds: Field<i64>,
        period_seconds: Field<Option<i64>>,
        timeout_seconds: Field<Option<i64>>,
        failure_threshold: Field<Option<i64>>,
    }

    Exec { command: Vec<Word>, }
    Get { path: Word, port: Word, scheme: Word, }
    Socket { port: Word, }

    Security {
        run_as_user: Field<Option<i64>>,
        run_as_group: Field<Option<i64>>,
        run_as_non_root: Field<Option<bool>>,
        privileged: Field<bool>,
        read_only_root_filesystem: Field<bool>,
        allow_privilege_escalation: Field<Option<bool>>,
        capabilities: Capabilities,
        seccomp_profile: Profile,
    }

    Capabilities { add: Vec<Word>, drop: Vec<Word>, }

    // ---- Volumes ----

    Volume {
        name: Word,
        empty_dir: Option<EmptyDir>,
        host_path: Option<HostPath>,
        persistent_volume_claim: Option<ClaimRef>,
        config_map: Option<Projection>,
        secret: Option<Projection>,
        projected: Option<Projected>,
        nfs: Option<Nfs>,
    }

    EmptyDir { medium: Word, size_limit: Word, }

    HostPath {
        path: Word,
        #[serde(rename = "type")]
        kind: Word,
    }

    ClaimRef { claim_name: Word, read_only: Field<bool>, }
    Nfs { server: Word, path: Word, read_only: Field<bool>, }

    // A ConfigMap sets `name`; a Secret sets `secretName`, except in `projected`, where it sets
    // `name`.
    Projection {
        name: Word,
        secret_name: Word,
        items: Vec<Item>,
        default_mode: Field<Option<u32>>,
        optional: Field<bool>,
    }

    Item { key: Word, path: Word, mode: Field<Option<u32>>, }
    Projected { sources: Vec<ProjectedSource>, default_mode: Field<Option<u32>>, }
    ProjectedSource { config_map: Option<Projection>, secret: Option<Projection>, }

    // ---- Placement ----

    Affinity { node_affinity: NodeAffinity, pod_anti_affinity: AntiAffinity, }

    NodeAffinity {
        #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution")]
        required: NodeTerms,
    }

    NodeTerms { node_selector_terms: Vec<NodeTerm>, }
    NodeTerm { match_expressions: Vec<Expression>, }
    Expression { key: Word, operator: Word, values: Vec<Word>, }

    AntiAffinity {
        #[serde(rename = "requiredDuringSchedulingIgnoredDuringExecution")]
        required: Vec<AffinityTerm>,
    }

    AffinityTerm { label_selector: Field<Selector>, topology_key: Word, }
    Selector { match_labels: Words, match_expressions: Vec<Expression>, }
    Spread { topology_key: Word, when_unsatisfiable: Word, }

    // ---- Around workloads ----

    Service { metadata: Meta, spec: Field<ServiceSpec>, }

    ServiceSpec {
        #[serde(rename = "type")]
        kind: Word,
        selector: Words,
        ports: Vec<ServicePort>,
        #[serde(rename = "clusterIP")]
        cluster_ip: Word,
        external_name: Word,
    }

    ServicePort {
        port: Field<u16>,
        target_port: Option<Word>,
        node_port: Field<Option<u16>>,
        protocol: Word,
    }

    // A ConfigMap or a Secret.
    Data {
        metadata: Meta,
        data: Words,
        binary_data: Words,
        string_data: Words,
    }

    Autoscaler { metadata: Meta, spec: Field<AutoscalerSpec>, }
    AutoscalerSpec {
        scale_target_ref: TargetRef,
        min_replicas: Field<Option<u64>>,
        max_replicas: Field<u64>,
        metrics: Field<Vec<Metric>>,
        behavior: Behavior,
    }
    Behavior { scale_down: ScalingRules, scale_up: ScalingRules, }
    ScalingRules { stabilization_window_seconds: Option<i64>, policies: Vec<serde_json::Value>, }
    Metric { r#type: Word, resource: MetricOfResource, }
    MetricOfResource { name: Word, target: MetricTarget, }
    MetricTarget { r#type: Word, average_utilization: Option<u64>, }
    TargetRef { kind: Word, name: Word, }

    Budget { metadata: Meta, spec: Field<BudgetSpec>, }
    BudgetSpec {
        selector: Selector,
        min_available: Option<Word>,
        max_unavailable: Option<Word>,
    }
}
