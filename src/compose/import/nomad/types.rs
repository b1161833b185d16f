//! Nomad's jobs, as `nomad job run -output` and `nomad job inspect` write them, reduced to the
//! fields that are imported.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::import::field_use::Field;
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
        priority: Field<Option<i64>>,
        constraints: Vec<Constraint>,
        spreads: Vec<Spread>,
        periodic: Option<Periodic>,
        update: Field<Option<Update>>,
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
        enabled: Field<Option<bool>>,
        spec: ScalarString,
        specs: Vec<ScalarString>,
        time_zone: ScalarString,
        prohibit_overlap: Field<bool>,
    }

    Update {
        max_parallel: Field<Option<u64>>,
        min_healthy_time: Field<i64>,
        progress_deadline: Field<Option<i64>>,
        auto_revert: Field<bool>,
        auto_promote: Field<bool>,
        canary: Field<u64>,
        stagger: Field<i64>,
    }

    Group {
        name: ScalarString,
        count: Field<Option<u64>>,
        constraints: Vec<Constraint>,
        spreads: Vec<Spread>,
        networks: Vec<Network>,
        services: Vec<Service>,
        restart_policy: Option<Restart>,
        tasks: Vec<Field<Task>>,
        volumes: BTreeMap<String, Volume>,
        update: Field<Option<Update>>,
        shutdown_delay: Field<i64>,
        scaling: Field<Option<Scaling>>,
    }

    Scaling {
        enabled: Option<bool>,
        min: Option<u64>,
        max: u64,
        // Blocks of the autoscaler, which Nomad passes on as they are.
        policy: serde_json::Value,
    }

    Network { reserved_ports: Vec<Port>, dynamic_ports: Vec<Port>, }
    Port { label: ScalarString, value: Field<u16>, to: Field<i32>, }

    Volume {
        #[serde(rename = "Type")]
        kind: ScalarString,
        source: ScalarString,
        read_only: Field<bool>,
    }

    Restart { attempts: Field<u64>, delay: Field<i64>, }

    Service {
        name: ScalarString,
        port_label: ScalarString,
        tags: Vec<ScalarString>,
        checks: Vec<Field<Check>>,
        task_name: ScalarString,
    }

    Check {
        #[serde(rename = "Type")]
        kind: ScalarString,
        path: ScalarString,
        protocol: ScalarString,
        port_label: ScalarString,
        interval: Field<i64>,
        timeout: Field<i64>,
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
        templates: Vec<Field<Template>>,
        kill_timeout: Field<Option<i64>>,
        kill_signal: ScalarString,
        shutdown_delay: Field<i64>,
        lifecycle: Option<Lifecycle>,
        volume_mounts: Vec<VolumeMount>,
    }

    Resources {
        #[serde(rename = "MemoryMB")]
        memory: Field<i64>,
        #[serde(rename = "MemoryMaxMB")]
        memory_max: Field<i64>,
        cores: Field<u64>,
        devices: Vec<Device>,
        // Location of a job's ports before groups had networks.
        networks: Vec<Network>,
    }

    Device { name: ScalarString, count: Field<Option<u64>>, }

    Template {
        embedded_tmpl: Field<String>,
        dest_path: ScalarString,
        envvars: Field<bool>,
        perms: ScalarString,
    }

    Lifecycle { hook: ScalarString, sidecar: Field<bool>, }
    VolumeMount { volume: ScalarString, destination: ScalarString, read_only: Field<bool>, }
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
        mount: OneOrMany<Field<Mount>>,
        work_dir: ScalarString,
        hostname: ScalarString,
        privileged: Field<bool>,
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
        tty: Field<bool>,
        interactive: Field<bool>,
        readonly_rootfs: Field<bool>,
        init: Field<bool>,
        pids_limit: Field<Option<i64>>,
        shm_size: Field<Option<i64>>,
    }

    Mount {
        #[serde(rename = "type")]
        kind: ScalarString,
        source: ScalarString,
        target: ScalarString,
        readonly: Field<bool>,
    }
}
