//! Marathon's apps and groups, reduced to the fields that are imported, and the keys without an
//! equivalent in a stack.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::import::field_use::Field;
use crate::import::read::{LeftOut, Word, silent, told};

/// Defines structs of an app; absent fields have their defaults.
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

/// Value of an environment variable, or a reference to a secret.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Word(Word),
    Secret { secret: Word },
}

objects! {
    // App or group, depending on which keys are present.
    App {
        id: Word,
        apps: Vec<Field<App>>,
        groups: Vec<Field<App>>,
        cmd: Word,
        args: Vec<Word>,
        user: Word,
        cpus: Field<f64>,
        mem: Field<f64>,
        gpus: Field<u64>,
        instances: Field<Option<u64>>,
        env: BTreeMap<String, Value>,
        labels: BTreeMap<String, Word>,
        container: Container,
        constraints: Vec<Vec<Word>>,
        health_checks: Vec<Field<Check>>,
        upgrade_strategy: Option<Strategy>,
        task_kill_grace_period_seconds: Field<Option<i64>>,
        backoff_seconds: Field<Option<i64>>,
        dependencies: Vec<Word>,
        networks: Vec<Network>,
        ports: Field<Vec<u16>>,
        port_definitions: Field<Vec<Definition>>,
        require_ports: Field<bool>,
    }

    Network { mode: Word, }
    // Port of an app on its host's network.
    Definition { port: Field<u16>, protocol: Word, name: Word, }

    Container {
        docker: Docker,
        volumes: Vec<Volume>,
        port_mappings: Vec<Port>,
    }

    Docker {
        image: Word,
        network: Word,
        privileged: Field<bool>,
        port_mappings: Vec<Port>,
        parameters: Vec<Parameter>,
    }

    Parameter { key: Word, value: Word, }

    Port {
        container_port: Field<u16>,
        host_port: Field<u16>,
        service_port: Field<u16>,
        protocol: Word,
        name: Word,
    }

    Volume {
        container_path: Word,
        host_path: Word,
        mode: Word,
        persistent: Option<Persistent>,
        external: Option<External>,
    }

    Persistent {}
    External { name: Word, options: BTreeMap<String, Word>, }

    Check {
        protocol: Word,
        path: Word,
        port: Field<Option<u16>>,
        port_index: Field<usize>,
        command: Command,
        grace_period_seconds: Field<Option<i64>>,
        interval_seconds: Field<Option<i64>>,
        timeout_seconds: Field<Option<i64>>,
        max_consecutive_failures: Field<Option<i64>>,
    }

    Command { value: Word, }

    Strategy {
        minimum_health_capacity: Field<Option<f64>>,
        maximum_over_capacity: Field<Option<f64>>,
    }
}

pub const UNSUPPORTED_KEYS: &[LeftOut] = &[
    silent("version", "*"),
    silent("versionInfo", "*"),
    silent("tasksStaged", "*"),
    silent("tasksRunning", "*"),
    silent("tasksHealthy", "*"),
    silent("tasksUnhealthy", "*"),
    silent("deployments", "*"),
    silent("lastTaskFailure", "*"),
    silent("container.type", "*"),
    silent("disk", "*"),
    silent("executor", "*"),
    silent("backoffFactor", "*"),
    silent("maxLaunchDelaySeconds", "*"),
    silent("launchQueueLaunchRateLimit", "*"),
    silent("requirePorts", "*"),
    silent("networks.mode", "*"),
    silent("networks.name", "*"),
    silent("networks.labels", "*"),
    silent("portDefinitions.labels", "*"),
    silent("docker.forcePullImage", "*"),
    silent("killSelection", "*"),
    silent("unreachableStrategy", "*"),
    silent("tty", "*"),
    silent("persistent.size", "*"),
    silent("persistent.type", "*"),
    silent("external.provider", "*"),
    silent("portMappings.labels", "*"),
    silent("ignoreHttp1xx", "*"),
    silent("delaySeconds", "*"),
    silent("secrets", "*"),
    silent("enforceRole", "*"),
    silent("role", "*"),
    told("fetch", "put the files into the image, or into configs"),
    told("uris", "put the files into the image, or into configs"),
    told("storeUrls", "put the files into the image, or into configs"),
    told(
        "acceptedResourceRoles",
        "use constraints to select nodes",
    ),
    told(
        "residency",
        "a task with its own volume returns to the node that holds it",
    ),
    told(
        "ipAddress",
        "services in the stack reach each other by name",
    ),
    told(
        "readinessChecks",
        "a single healthcheck decides whether a task receives connections",
    ),
    told("pods", "define each of its containers as an app"),
    told(
        "credential",
        "log in to the registry and deploy with --with-registry-auth",
    ),
    told(
        "pullConfig",
        "log in to the registry and deploy with --with-registry-auth",
    ),
];
