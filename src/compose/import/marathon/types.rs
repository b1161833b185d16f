//! Marathon's apps and groups, reduced to the fields that are imported, and the keys without an
//! equivalent in a stack.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::import::field_use::Field;
use crate::import::read::{ScalarString, UnsupportedKey, reported_key_rule, silent_key_rule};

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

const REGISTRY_AUTH: &str = "log in to the registry and deploy with --with-registry-auth";

pub const UNSUPPORTED_KEYS: &[UnsupportedKey] = &[
    silent_key_rule("version", "*"),
    silent_key_rule("versionInfo", "*"),
    silent_key_rule("tasksStaged", "*"),
    silent_key_rule("tasksRunning", "*"),
    silent_key_rule("tasksHealthy", "*"),
    silent_key_rule("tasksUnhealthy", "*"),
    silent_key_rule("deployments", "*"),
    silent_key_rule("lastTaskFailure", "*"),
    silent_key_rule("container.type", "*"),
    silent_key_rule("disk", "*"),
    silent_key_rule("executor", "*"),
    silent_key_rule("backoffFactor", "*"),
    silent_key_rule("maxLaunchDelaySeconds", "*"),
    silent_key_rule("launchQueueLaunchRateLimit", "*"),
    silent_key_rule("requirePorts", "*"),
    silent_key_rule("networks.mode", "*"),
    silent_key_rule("networks.name", "*"),
    silent_key_rule("networks.labels", "*"),
    silent_key_rule("portDefinitions.labels", "*"),
    silent_key_rule("docker.forcePullImage", "*"),
    silent_key_rule("killSelection", "*"),
    silent_key_rule("unreachableStrategy", "*"),
    silent_key_rule("tty", "*"),
    silent_key_rule("persistent.size", "*"),
    silent_key_rule("persistent.type", "*"),
    silent_key_rule("external.provider", "*"),
    silent_key_rule("portMappings.labels", "*"),
    silent_key_rule("ignoreHttp1xx", "*"),
    silent_key_rule("delaySeconds", "*"),
    silent_key_rule("secrets", "*"),
    silent_key_rule("enforceRole", "*"),
    silent_key_rule("role", "*"),
    reported_key_rule("fetch", "put the files into the image, or into configs"),
    reported_key_rule("uris", "put the files into the image, or into configs"),
    reported_key_rule("storeUrls", "put the files into the image, or into configs"),
    reported_key_rule("acceptedResourceRoles", "use constraints to select nodes"),
    reported_key_rule(
        "residency",
        "a task with its own volume returns to the node that holds it",
    ),
    reported_key_rule(
        "ipAddress",
        "services in the stack reach each other by name",
    ),
    reported_key_rule(
        "readinessChecks",
        "tasks have a single healthcheck, which also controls whether they receive connections",
    ),
    reported_key_rule("pods", "define each container as a separate app"),
    reported_key_rule("credential", REGISTRY_AUTH),
    reported_key_rule("pullConfig", REGISTRY_AUTH),
];
