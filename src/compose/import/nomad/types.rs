//! Nomad's jobs, as `nomad job run -output` and `nomad job inspect` write them, reduced to the
//! fields that are imported.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::import::field_use::Field;
use crate::import::read::{Many, Word};

/// Defines structs of a job; absent fields have their defaults.
macro_rules! blocks {
    ($case:literal: $($name:ident { $($(#[$meta:meta])* $field:ident: $kind:ty,)* })*) => {
        $(
            #[derive(Debug, Clone, Default, Deserialize)]
            #[serde(default, rename_all = $case)]
            pub struct $name {
                $($(#[$meta])* pub $field: $kind,)*
            }
        )*
    };
}

/// String map.
pub type Words = BTreeMap<String, Word>;

blocks! { "PascalCase":
    File { job: Job, }

    Job {
        #[serde(rename = "ID")]
        id: Word,
        #[serde(rename = "Type")]
        kind: Word,
        priority: Field<Option<i64>>,
        constraints: Vec<Constraint>,
        spreads: Vec<Spread>,
        periodic: Option<Periodic>,
        update: Field<Option<Update>>,
        task_groups: Vec<Group>,
    }

    Constraint {
        #[serde(rename = "LTarget")]
        left: Word,
        #[serde(rename = "RTarget")]
        right: Word,
        operand: Word,
    }

    Spread { attribute: Word, }

    Periodic {
        enabled: Field<Option<bool>>,
        spec: Word,
        specs: Vec<Word>,
        time_zone: Word,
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
        name: Word,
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
    Port { label: Word, value: Field<u16>, to: Field<i32>, }

    Volume {
        #[serde(rename = "Type")]
        kind: Word,
        source: Word,
        read_only: Field<bool>,
    }

    Restart { attempts: Field<u64>, delay: Field<i64>, }

    Service {
        name: Word,
        port_label: Word,
        tags: Vec<Word>,
        checks: Vec<Field<Check>>,
        task_name: Word,
    }

    Check {
        #[serde(rename = "Type")]
        kind: Word,
        path: Word,
        protocol: Word,
        port_label: Word,
        interval: Field<i64>,
        timeout: Field<i64>,
        command: Word,
        args: Vec<Word>,
    }

    Task {
        name: Word,
        driver: Word,
        user: Word,
        config: Config,
        env: Words,
        constraints: Vec<Constraint>,
        resources: Resources,
        services: Vec<Service>,
        templates: Vec<Field<Template>>,
        kill_timeout: Field<Option<i64>>,
        kill_signal: Word,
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

    Device { name: Word, count: Field<Option<u64>>, }

    Template {
        embedded_tmpl: Field<String>,
        dest_path: Word,
        envvars: Field<bool>,
        perms: Word,
    }

    Lifecycle { hook: Word, sidecar: Field<bool>, }
    VolumeMount { volume: Word, destination: Word, read_only: Field<bool>, }
}

blocks! { "snake_case":
    // Configuration of the drivers that run containers.
    Config {
        image: Word,
        command: Word,
        args: Vec<Word>,
        entrypoint: Vec<Word>,
        ports: Vec<Word>,
        port_map: Many<BTreeMap<String, f64>>,
        volumes: Vec<Word>,
        #[serde(alias = "mounts")]
        mount: Many<Field<Mount>>,
        work_dir: Word,
        hostname: Word,
        privileged: Field<bool>,
        cap_add: Vec<Word>,
        cap_drop: Vec<Word>,
        extra_hosts: Vec<Word>,
        dns_servers: Vec<Word>,
        dns_search_domains: Vec<Word>,
        dns_options: Vec<Word>,
        group_add: Vec<Word>,
        labels: Many<Words>,
        sysctl: Many<Words>,
        security_opt: Vec<Word>,
        tty: Field<bool>,
        interactive: Field<bool>,
        readonly_rootfs: Field<bool>,
        init: Field<bool>,
        pids_limit: Field<Option<i64>>,
        shm_size: Field<Option<i64>>,
    }

    Mount {
        #[serde(rename = "type")]
        kind: Word,
        source: Word,
        target: Word,
        readonly: Field<bool>,
    }
}
