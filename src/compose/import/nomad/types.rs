//! Nomad's jobs, as `nomad job run -output` and `nomad job inspect` write them, reduced to the
//! fields that are imported.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::import::field_use::TrackedField;
use crate::import::read::{OneOrMany, ScalarString};

/// String map.
pub type StringMap = BTreeMap<String, ScalarString>;

blocks! { "PascalCase":
    File { job: Job, }

    Job {
        #[serde(rename = "ID")]
        id: ScalarString,
        #[serde(rename = "Type")]
        kind: ScalarString,
        priority: TrackedField<Option<i64>>,
        constraints: Vec<Constraint>,
        spreads: Vec<Spread>,
        periodic: Option<Periodic>,
        update: TrackedField<Option<Update>>,
        task_groups: Vec<Group>,
    }

    Constraint {
        #[serde(rename = "LTarget")]
        left: ScalarString,
        #[serde(rename = "RTarget")]
        right: ScalarString,
        operand: ScalarString,
    }

    Spread { attribute: ScalarString, }

    Periodic {
        enabled: TrackedField<Option<bool>>,
        spec: ScalarString,
        specs: Vec<ScalarString>,
        time_zone: ScalarString,
        prohibit_overlap: TrackedField<bool>,
    }

    Update {
        max_parallel: TrackedField<Option<u64>>,
        min_healthy_time: TrackedField<i64>,
        progress_deadline: TrackedField<Option<i64>>,
        auto_revert: TrackedField<bool>,
        auto_promote: TrackedField<bool>,
        canary: TrackedField<u64>,
        stagger: TrackedField<i64>,
    }

    Group {
        name: ScalarString,
        count: TrackedField<Option<u64>>,
        constraints: Vec<Constraint>,
        spreads: Vec<Spread>,
        networks: Vec<Network>,
        services: Vec<Service>,
        restart_policy: Option<Restart>,
        tasks: Vec<TrackedField<Task>>,
        volumes: BTreeMap<String, Volume>,
        update: TrackedField<Option<Update>>,
        shutdown_delay: TrackedField<i64>,
        scaling: TrackedField<Option<Scaling>>,
    }

    Scaling {
        enabled: Option<bool>,
        min: Option<u64>,
        max: u64,
        // Blocks of the autoscaler, which Nomad passes on as they are.
        policy: serde_json::Value,
    }

    Network { reserved_ports: Vec<Port>, dynamic_ports: Vec<Port>, }
    Port { label: ScalarString, value: TrackedField<u16>, to: TrackedField<i32>, }

    Volume {
        #[serde(rename = "Type")]
        kind: ScalarString,
        source: ScalarString,
        read_only: TrackedField<bool>,
    }

    Restart { attempts: TrackedField<u64>, delay: TrackedField<i64>, }

    Service {
        name: ScalarString,
        port_label: ScalarString,
        tags: Vec<ScalarString>,
        checks: Vec<TrackedField<Check>>,
        task_name: ScalarString,
    }

    Check {
        #[serde(rename = "Type")]
        kind: ScalarString,
        path: ScalarString,
        protocol: ScalarString,
        port_label: ScalarString,
        interval: TrackedField<i64>,
        timeout: TrackedField<i64>,
        command: ScalarString,
        args: Vec<ScalarString>,
    }

    Task {
        name: ScalarString,
        driver: ScalarString,
        user: ScalarString,
        config: Config,
        env: StringMap,
        constraints: Vec<Constraint>,
        resources: Resources,
        services: Vec<Service>,
        templates: Vec<TrackedField<Template>>,
        kill_timeout: TrackedField<Option<i64>>,
        kill_signal: ScalarString,
        shutdown_delay: TrackedField<i64>,
        lifecycle: Option<Lifecycle>,
        volume_mounts: Vec<VolumeMount>,
    }

    Resources {
        #[serde(rename = "MemoryMB")]
        memory: TrackedField<i64>,
        #[serde(rename = "MemoryMaxMB")]
        memory_max: TrackedField<i64>,
        cores: TrackedField<u64>,
        devices: Vec<Device>,
        // Location of a job's ports before groups had networks.
        networks: Vec<Network>,
    }

    Device { name: ScalarString, count: TrackedField<Option<u64>>, }

    Template {
        embedded_tmpl: TrackedField<String>,
        dest_path: ScalarString,
        envvars: TrackedField<bool>,
        perms: ScalarString,
    }

    Lifecycle { hook: ScalarString, sidecar: TrackedField<bool>, }
    VolumeMount { volume: ScalarString, destination: ScalarString, read_only: TrackedField<bool>, }
}

blocks! { "snake_case":
    // Configuration of the drivers that run containers.
    Config {
        image: ScalarString,
        command: ScalarString,
        args: Vec<ScalarString>,
        entrypoint: Vec<ScalarString>,
        ports: Vec<ScalarString>,
        port_map: OneOrMany<BTreeMap<String, f64>>,
        volumes: Vec<ScalarString>,
        #[serde(alias = "mounts")]
        mount: OneOrMany<TrackedField<Mount>>,
        work_dir: ScalarString,
        hostname: ScalarString,
        privileged: TrackedField<bool>,
        cap_add: Vec<ScalarString>,
        cap_drop: Vec<ScalarString>,
        extra_hosts: Vec<ScalarString>,
        dns_servers: Vec<ScalarString>,
        dns_search_domains: Vec<ScalarString>,
        dns_options: Vec<ScalarString>,
        group_add: Vec<ScalarString>,
        labels: OneOrMany<StringMap>,
        sysctl: OneOrMany<StringMap>,
        security_opt: Vec<ScalarString>,
        tty: TrackedField<bool>,
        interactive: TrackedField<bool>,
        readonly_rootfs: TrackedField<bool>,
        init: TrackedField<bool>,
        pids_limit: TrackedField<Option<i64>>,
        shm_size: TrackedField<Option<i64>>,
    }

    Mount {
        #[serde(rename = "type")]
        kind: ScalarString,
        source: ScalarString,
        target: ScalarString,
        readonly: TrackedField<bool>,
    }
}
