//! Marathon's apps and groups, reduced to the fields that are imported, and the keys without an
//! equivalent in a stack.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::import::field_use::TrackedField;
use crate::import::read::{
    ScalarString, UnsupportedKeyRule, ignore_key_silently, ignore_key_with_warning,
};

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
        apps: Vec<TrackedField<App>>,
        groups: Vec<TrackedField<App>>,
        cmd: ScalarString,
        args: Vec<ScalarString>,
        user: ScalarString,
        cpus: TrackedField<f64>,
        mem: TrackedField<f64>,
        gpus: TrackedField<u64>,
        instances: TrackedField<Option<u64>>,
        env: BTreeMap<String, Value>,
        labels: BTreeMap<String, ScalarString>,
        container: Container,
        constraints: Vec<Vec<ScalarString>>,
        health_checks: Vec<TrackedField<Check>>,
        upgrade_strategy: Option<Strategy>,
        task_kill_grace_period_seconds: TrackedField<Option<i64>>,
        backoff_seconds: TrackedField<Option<i64>>,
        dependencies: Vec<ScalarString>,
        networks: Vec<Network>,
        ports: TrackedField<Vec<u16>>,
        port_definitions: TrackedField<Vec<Definition>>,
        require_ports: TrackedField<bool>,
    }

    Network { mode: ScalarString, }
    // Port of an app on its host's network.
    Definition { port: TrackedField<u16>, protocol: ScalarString, name: ScalarString, }

    Container {
        docker: Docker,
        volumes: Vec<Volume>,
        port_mappings: Vec<Port>,
    }

    Docker {
        image: ScalarString,
        network: ScalarString,
        privileged: TrackedField<bool>,
        port_mappings: Vec<Port>,
        parameters: Vec<Parameter>,
    }

    Parameter { key: ScalarString, value: ScalarString, }

    Port {
        container_port: TrackedField<u16>,
        host_port: TrackedField<u16>,
        service_port: TrackedField<u16>,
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
        port: TrackedField<Option<u16>>,
        port_index: TrackedField<usize>,
        command: Command,
        grace_period_seconds: TrackedField<Option<i64>>,
        interval_seconds: TrackedField<Option<i64>>,
        timeout_seconds: TrackedField<Option<i64>>,
        max_consecutive_failures: TrackedField<Option<i64>>,
    }

    Command { value: ScalarString, }

    Strategy {
        minimum_health_capacity: TrackedField<Option<f64>>,
        maximum_over_capacity: TrackedField<Option<f64>>,
    }
}

const REGISTRY_AUTH: &str = "log in to the registry and deploy with --with-registry-auth";

pub const UNSUPPORTED_KEYS: &[UnsupportedKeyRule] = &[
    ignore_key_silently("version", "*"),
    ignore_key_silently("versionInfo", "*"),
    ignore_key_silently("tasksStaged", "*"),
    ignore_key_silently("tasksRunning", "*"),
    ignore_key_silently("tasksHealthy", "*"),
    ignore_key_silently("tasksUnhealthy", "*"),
    ignore_key_silently("deployments", "*"),
    ignore_key_silently("lastTaskFailure", "*"),
    ignore_key_silently("container.type", "*"),
    ignore_key_silently("disk", "*"),
    ignore_key_silently("executor", "*"),
    ignore_key_silently("backoffFactor", "*"),
    ignore_key_silently("maxLaunchDelaySeconds", "*"),
    ignore_key_silently("launchQueueLaunchRateLimit", "*"),
    ignore_key_silently("requirePorts", "*"),
    ignore_key_silently("networks.mode", "*"),
    ignore_key_silently("networks.name", "*"),
    ignore_key_silently("networks.labels", "*"),
    ignore_key_silently("portDefinitions.labels", "*"),
    ignore_key_silently("docker.forcePullImage", "*"),
    ignore_key_silently("killSelection", "*"),
    ignore_key_silently("unreachableStrategy", "*"),
    ignore_key_silently("tty", "*"),
    ignore_key_silently("persistent.size", "*"),
    ignore_key_silently("persistent.type", "*"),
    ignore_key_silently("external.provider", "*"),
    ignore_key_silently("portMappings.labels", "*"),
    ignore_key_silently("ignoreHttp1xx", "*"),
    ignore_key_silently("delaySeconds", "*"),
    ignore_key_silently("secrets", "*"),
    ignore_key_silently("enforceRole", "*"),
    ignore_key_silently("role", "*"),
    ignore_key_with_warning("fetch", "put the files into the image, or into configs"),
    ignore_key_with_warning("uris", "put the files into the image, or into configs"),
    ignore_key_with_warning("storeUrls", "put the files into the image, or into configs"),
    ignore_key_with_warning("acceptedResourceRoles", "use constraints to select nodes"),
    ignore_key_with_warning(
        "residency",
        "a task with its own volume returns to the node that holds it",
    ),
    ignore_key_with_warning(
        "ipAddress",
        "services in the stack reach each other by name",
    ),
    ignore_key_with_warning(
        "readinessChecks",
        "tasks have a single healthcheck, which also controls whether they receive connections",
    ),
    ignore_key_with_warning("pods", "define each container as a separate app"),
    ignore_key_with_warning("credential", REGISTRY_AUTH),
    ignore_key_with_warning("pullConfig", REGISTRY_AUTH),
];
