//! Marathon's apps and groups, reduced to the fields that are imported, and the keys without an
//! equivalent in a stack.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::import::field_use::Field;
use crate::import::read::{ScalarString, UnsupportedKey, ignore_silently, with_remark};

/// Value of an environment variable, or a reference to a secret.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Word(ScalarString),
    Secret { secret: ScalarString },
}

blocks! { "camelCase":
    // App or group, depending on which keys are present.
    App {
        id: ScalarString,
        apps: Vec<Field<App>>,
        groups: Vec<Field<App>>,
        cmd: ScalarString,
        args: Vec<ScalarString>,
        user: ScalarString,
        cpus: Field<f64>,
        mem: Field<f64>,
        gpus: Field<u64>,
        instances: Field<Option<u64>>,
        env: BTreeMap<String, Value>,
        labels: BTreeMap<String, ScalarString>,
        container: Container,
        constraints: Vec<Vec<ScalarString>>,
        health_checks: Vec<Field<Check>>,
        upgrade_strategy: Option<Strategy>,
        task_kill_grace_period_seconds: Field<Option<i64>>,
        backoff_seconds: Field<Option<i64>>,
        dependencies: Vec<ScalarString>,
        networks: Vec<Network>,
        ports: Field<Vec<u16>>,
        port_definitions: Field<Vec<Definition>>,
        require_ports: Field<bool>,
    }

    Network { mode: ScalarString, }
    // Port of an app on its host's network.
    Definition { port: Field<u16>, protocol: ScalarString, name: ScalarString, }

    Container {
        docker: Docker,
        volumes: Vec<Volume>,
        port_mappings: Vec<Port>,
    }

    Docker {
        image: ScalarString,
        network: ScalarString,
        privileged: Field<bool>,
        port_mappings: Vec<Port>,
        parameters: Vec<Parameter>,
    }

    Parameter { key: ScalarString, value: ScalarString, }

    Port {
        container_port: Field<u16>,
        host_port: Field<u16>,
        service_port: Field<u16>,
        protocol: ScalarString,
        name: ScalarString,
    }

    Volume {
        container_path: ScalarString,
        host_path: ScalarString,
        mode: ScalarString,
        persistent: Option<Persistent>,
        external: Option<External>,
    }

    Persistent {}
    External { name: ScalarString, options: BTreeMap<String, ScalarString>, }

    Check {
        protocol: ScalarString,
        path: ScalarString,
        port: Field<Option<u16>>,
        port_index: Field<usize>,
        command: Command,
        grace_period_seconds: Field<Option<i64>>,
        interval_seconds: Field<Option<i64>>,
        timeout_seconds: Field<Option<i64>>,
        max_consecutive_failures: Field<Option<i64>>,
    }

    Command { value: ScalarString, }

    Strategy {
        minimum_health_capacity: Field<Option<f64>>,
        maximum_over_capacity: Field<Option<f64>>,
    }
}

pub const UNSUPPORTED_KEYS: &[UnsupportedKey] = &[
    ignore_silently("version", "*"),
    ignore_silently("versionInfo", "*"),
    ignore_silently("tasksStaged", "*"),
    ignore_silently("tasksRunning", "*"),
    ignore_silently("tasksHealthy", "*"),
    ignore_silently("tasksUnhealthy", "*"),
    ignore_silently("deployments", "*"),
    ignore_silently("lastTaskFailure", "*"),
    ignore_silently("container.type", "*"),
    ignore_silently("disk", "*"),
    ignore_silently("executor", "*"),
    ignore_silently("backoffFactor", "*"),
    ignore_silently("maxLaunchDelaySeconds", "*"),
    ignore_silently("launchQueueLaunchRateLimit", "*"),
    ignore_silently("requirePorts", "*"),
    ignore_silently("networks.mode", "*"),
    ignore_silently("networks.name", "*"),
    ignore_silently("networks.labels", "*"),
    ignore_silently("portDefinitions.labels", "*"),
    ignore_silently("docker.forcePullImage", "*"),
    ignore_silently("killSelection", "*"),
    ignore_silently("unreachableStrategy", "*"),
    ignore_silently("tty", "*"),
    ignore_silently("persistent.size", "*"),
    ignore_silently("persistent.type", "*"),
    ignore_silently("external.provider", "*"),
    ignore_silently("portMappings.labels", "*"),
    ignore_silently("ignoreHttp1xx", "*"),
    ignore_silently("delaySeconds", "*"),
    ignore_silently("secrets", "*"),
    ignore_silently("enforceRole", "*"),
    ignore_silently("role", "*"),
    with_remark("fetch", "put the files into the image, or into configs"),
    with_remark("uris", "put the files into the image, or into configs"),
    with_remark("storeUrls", "put the files into the image, or into configs"),
    with_remark("acceptedResourceRoles", "use constraints to select nodes"),
    with_remark(
        "residency",
        "a task with its own volume returns to the node that holds it",
    ),
    with_remark(
        "ipAddress",
        "services in the stack reach each other by name",
    ),
    with_remark(
        "readinessChecks",
        "tasks have a single healthcheck, which also controls whether they receive connections",
    ),
    with_remark("pods", "define each of its containers as an app"),
    with_remark(
        "credential",
        "log in to the registry and deploy with --with-registry-auth",
    ),
    with_remark(
        "pullConfig",
        "log in to the registry and deploy with --with-registry-auth",
    ),
];
