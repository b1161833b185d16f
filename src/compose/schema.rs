//! Schema of compose files: keys, the shapes of their values, and whether they are used. This one
//! table drives validation, merging, warnings and `docs/stacks.md`.

use skep_proto::Result;

use super::canonical::ValuePosition;
use super::tree::Node;
use super::{forms, identity};

/// Key of a mapping in a compose file.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// Name of the key in the file.
    pub name: &'static str,
    /// Shape of the key's value.
    pub shape: &'static Shape,
    /// Reason why the key is ignored; `None` if it is used.
    pub ignored: Option<&'static str>,
}

/// Returns an item's identity in a list; when merging, an item replaces one of the same identity.
pub type Identity = fn(&Node) -> Option<String>;
/// Expands a short form to the long one.
pub type Rewrite = fn(&Node, &ValuePosition<'_>) -> Result<Node>;

/// Shape of a value in a compose file.
#[derive(Debug)]
pub enum Shape {
    /// Any value.
    Any,
    /// String; a number is accepted too.
    Text,
    /// Path of a file or folder, relative to the project folder.
    Path,
    /// Boolean.
    Bool,
    /// Integer.
    Integer,
    /// A number.
    Number,
    /// Mapping with these keys, and any that begin with `x-`.
    Keys(&'static [Key]),
    /// Mapping with user-defined keys.
    Names(&'static Shape),
    /// Mapping with user-defined keys, or a list of keys alone.
    NamesOrList(&'static Shape),
    /// List; merging replaces items of the same identity, or else appends those that are new.
    List(&'static Shape, Option<Identity>),
    /// Single item, or a list.
    OneOrList(&'static Shape, Option<Identity>),
    /// `KEY=value` items, or a mapping. When merging, a key without a value overrides one with a
    /// value.
    Pairs,
    /// Driver options: like `Pairs`, but when merging, a key without a value changes nothing.
    Options,
    /// List of arguments, or a line that is split like a shell's. Replaced as a whole when merging.
    Command,
    /// Value of this shape that is replaced as a whole when merging. An item of a list still inherits
    /// from the replaced item of the same identity.
    Whole(&'static Shape),
    /// Scalar of the first shape, or a list or mapping of the second.
    Either(&'static Shape, &'static Shape),
    /// Long form of this shape, or a short form that is expanded to it first.
    Short(Rewrite, &'static Shape),
}

pub const fn done(name: &'static str, shape: &'static Shape) -> Key {
    Key {
        name,
        shape,
        ignored: None,
    }
}

const fn ignored(name: &'static str, why: &'static str) -> Key {
    Key {
        name,
        shape: &Shape::Any,
        ignored: Some(why),
    }
}

use Shape::{Bool, Command, Integer, Number, Options, Pairs, Path, Text};

const WORDS: Shape = Shape::OneOrList(&Text, Some(identity::text));
const LIST: Shape = Shape::List(&Text, Some(identity::text));

/// Top-level keys of a compose file.
pub const FILE: Shape = Shape::Keys(&[
    done("version", &Text),
    done("name", &Text),
    done("include", &Shape::List(&INCLUDE, None)),
    done("services", &Shape::Names(&SERVICE)),
    done("networks", &Shape::Names(&NETWORK)),
    done("volumes", &Shape::Names(&VOLUME)),
    done("secrets", &Shape::Names(&SECRET)),
    done("configs", &Shape::Names(&CONFIG)),
    ignored(
        "models",
        "Docker's model runner is not available in a swarm",
    ),
]);

const INCLUDE: Shape = Shape::Short(
    forms::include,
    &Shape::Keys(&[
        done("path", &Shape::OneOrList(&Path, None)),
        done("env_file", &Shape::OneOrList(&Path, None)),
        done("project_directory", &Path),
    ]),
);

const EXTERNAL: Shape = Shape::Either(&Bool, &Shape::Keys(&[done("name", &Text)]));

const VOLUME: Shape = Shape::Keys(&[
    done("name", &Text),
    done("driver", &Text),
    done("driver_opts", &Options),
    done("external", &EXTERNAL),
    done("labels", &Pairs),
    done("x-skep", &super::skep::VOLUME),
]);

const SUBNETS: Shape = Shape::List(
    &Shape::Keys(&[
        done("subnet", &Text),
        done("ip_range", &Text),
        done("gateway", &Text),
        done("aux_addresses", &Options),
    ]),
    Some(identity::subnet),
);

const NETWORK: Shape = Shape::Keys(&[
    done("name", &Text),
    done("driver", &Text),
    done("driver_opts", &Options),
    done("external", &EXTERNAL),
    done("labels", &Pairs),
    done("attachable", &Bool),
    done("internal", &Bool),
    done("enable_ipv6", &Bool),
    ignored("enable_ipv4", "swarm networks always have IPv4"),
    done(
        "ipam",
        &Shape::Keys(&[
            done("driver", &Text),
            ignored("options", "managers assign addresses without an IPAM driver"),
            done("config", &Shape::Whole(&SUBNETS)),
        ]),
    ),
]);

const ONE_OF_MANY: &str = "a service can have many tasks, each with its own address";
const ROUTES: &str = "the node chooses a task's default route";

/// Keys of a service's attachment to a network.
const ATTACHMENT: Shape = Shape::Keys(&[
    done("aliases", &LIST),
    done("driver_opts", &Options),
    ignored("gw_priority", ROUTES),
    ignored("interface_name", "the engine names the interfaces"),
    done("ipv4_address", &Text),
    ignored("ipv6_address", ONE_OF_MANY),
    ignored("link_local_ips", ONE_OF_MANY),
    ignored("mac_address", ONE_OF_MANY),
    ignored("priority", ROUTES),
    done("x-skep", &super::skep::ADDRESSES),
]);

const NO_DRIVERS: &str = "managers store secrets and configs without a driver";

const SECRET: Shape = Shape::Keys(&[
    done("name", &Text),
    done("file", &Path),
    done("environment", &Text),
    done("content", &Text),
    done("external", &EXTERNAL),
    done("labels", &Pairs),
    done("template_driver", &Text),
    ignored("driver", NO_DRIVERS),
    ignored("driver_opts", NO_DRIVERS),
]);

const CONFIG: Shape = Shape::Keys(&[
    done("name", &Text),
    done("file", &Path),
    done("environment", &Text),
    done("content", &Text),
    done("external", &EXTERNAL),
    done("labels", &Pairs),
    done("template_driver", &Text),
]);

const FILE_REFERENCE: Shape = Shape::Short(
    forms::file_reference,
    &Shape::Keys(&[
        done("source", &Text),
        done("target", &Text),
        done("uid", &Text),
        done("gid", &Text),
        done("mode", &Shape::Short(forms::mode, &Text)),
    ]),
);

const PORT: Shape = Shape::Keys(&[
    done("name", &Text),
    done("target", &Integer),
    done("published", &Text),
    done("protocol", &Text),
    done("mode", &Text),
    done("host_ip", &Text),
    ignored("app_protocol", "informational only"),
    done("x-skep", &super::skep::PORT),
]);

const MOUNT: Shape = Shape::Short(
    forms::mount,
    &Shape::Keys(&[
        done("type", &Text),
        done("source", &Text),
        done("target", &Text),
        done("read_only", &Bool),
        done("consistency", &Text),
        done(
            "bind",
            &Shape::Keys(&[
                done("propagation", &Text),
                done("create_host_path", &Bool),
                done("recursive", &Text),
                ignored(
                    "selinux",
                    "set SELinux labels with security_opt",
                ),
            ]),
        ),
        done(
            "volume",
            &Shape::Keys(&[
                done("labels", &Pairs),
                done("nocopy", &Bool),
                done("subpath", &Text),
            ]),
        ),
        done(
            "tmpfs",
            &Shape::Keys(&[
                done("size", &Text),
                done("mode", &Shape::Short(forms::mode, &Text)),
                done("options", &WORDS),
            ]),
        ),
        ignored("image", "image mounts are not supported for services"),
    ]),
);

const DEVICE: Shape = Shape::Short(
    forms::device,
    &Shape::Keys(&[
        done("source", &Text),
        done("target", &Text),
        done("permissions", &Text),
    ]),
);

const ENV_FILE: Shape = Shape::Short(
    forms::env_file,
    &Shape::Keys(&[
        done("path", &Path),
        done("required", &Bool),
        done("format", &Text),
    ]),
);

const DEPENDENCY: Shape = Shape::Keys(&[
    done("condition", &Text),
    done("required", &Bool),
    ignored(
        "restart",
        "a service keeps running when its dependency is replaced; it only waits at its next start",
    ),
]);

const ULIMIT: Shape = Shape::Either(
    &Integer,
    &Shape::Keys(&[done("soft", &Integer), done("hard", &Integer)]),
);

const GPU: Shape = Shape::Keys(&[
    done("capabilities", &LIST),
    done("count", &Text),
    done("device_ids", &LIST),
    done("driver", &Text),
    ignored(
        "options",
        "GPU drivers only receive the device ids",
    ),
]);

const HEALTHCHECK: Shape = Shape::Keys(&[
    done(
        "test",
        &Shape::Whole(&Shape::Either(&Text, &Shape::List(&Text, None))),
    ),
    done("interval", &Text),
    done("timeout", &Text),
    done("retries", &Integer),
    done("start_period", &Text),
    done("start_interval", &Text),
    done("disable", &Bool),
]);

const ROLLOUT: Shape = Shape::Keys(&[
    done("parallelism", &Integer),
    done("delay", &Text),
    done("failure_action", &Text),
    done("monitor", &Text),
    done("max_failure_ratio", &Number),
    done("order", &Text),
]);

const GENERIC: Shape = Shape::Keys(&[done(
    "discrete_resource_spec",
    &Shape::Keys(&[done("kind", &Text), done("value", &Integer)]),
)]);

/// Keys of a service's `deploy` section.
pub const DEPLOY: Shape = Shape::Keys(&[
    done("mode", &Text),
    done("replicas", &Integer),
    done("labels", &Pairs),
    done("endpoint_mode", &Text),
    done("update_config", &ROLLOUT),
    done("rollback_config", &ROLLOUT),
    done(
        "resources",
        &Shape::Keys(&[
            done(
                "limits",
                &Shape::Keys(&[
                    done("cpus", &Text),
                    done("memory", &Text),
                    done("pids", &Integer),
                ]),
            ),
            done(
                "reservations",
                &Shape::Keys(&[
                    done("cpus", &Text),
                    done("memory", &Text),
                    done("generic_resources", &Shape::List(&GENERIC, None)),
                    done("devices", &Shape::List(&GPU, None)),
                ]),
            ),
        ]),
    ),
    done(
        "restart_policy",
        &Shape::Keys(&[
            done("condition", &Text),
            done("delay", &Text),
            done("max_attempts", &Integer),
            done("window", &Text),
        ]),
    ),
    done(
        "placement",
        &Shape::Keys(&[
            done("constraints", &LIST),
            done(
                "preferences",
                &Shape::List(&Shape::Keys(&[done("spread", &Text)]), None),
            ),
            done("max_replicas_per_node", &Integer),
        ]),
    ),
]);

const LOGGING: Shape = Shape::Keys(&[done("driver", &Text), done("options", &Options)]);

const EXTENDS: Shape = Shape::Whole(&Shape::Short(
    forms::extends,
    &Shape::Keys(&[done("service", &Text), done("file", &Path)]),
));

const BY_HAND: &str = "build the image with docker build, which supports it, and set image";

const BUILD: Shape = Shape::Short(
    forms::build,
    &Shape::Keys(&[
        ignored("additional_contexts", BY_HAND),
        done("args", &Pairs),
        ignored("cache_from", BY_HAND),
        ignored("cache_to", BY_HAND),
        done("context", &Path),
        done("dockerfile", &Text),
        done("dockerfile_inline", &Text),
        ignored("entitlements", BY_HAND),
        ignored("extra_hosts", BY_HAND),
        ignored("isolation", BY_HAND),
        done("labels", &Pairs),
        done("network", &Text),
        done("no_cache", &Bool),
        ignored("no_cache_filter", BY_HAND),
        ignored("platforms", BY_HAND),
        ignored("privileged", BY_HAND),
        ignored("provenance", BY_HAND),
        done("pull", &Bool),
        ignored("sbom", BY_HAND),
        ignored("secrets", BY_HAND),
        ignored("shm_size", BY_HAND),
        ignored("ssh", BY_HAND),
        ignored("tags", BY_HAND),
        done("target", &Text),
        ignored("ulimits", BY_HAND),
    ]),
);

const BY_NAME: &str = "services on the same network resolve each other by name";
const NO_LIMIT_OF_IT: &str = "services have no such limit; see deploy.resources for the supported ones";
const OTHERS_SPACE: &str = "each task has its own namespaces";
const NO_HOOKS: &str = "services have no hooks";
const PULLING: &str = "the engine pulls images that are missing";

/// Keys of a service.
pub const SERVICE: Shape = Shape::Keys(&[
    ignored("annotations", "use labels instead"),
    ignored(
        "attach",
        "services run detached; use skep service logs to see their output",
    ),
    done("build", &BUILD),
    ignored("blkio_config", NO_LIMIT_OF_IT),
    done("cap_add", &LIST),
    done("cap_drop", &LIST),
    ignored("cgroup", OTHERS_SPACE),
    ignored("cgroup_parent", "the engine chooses the parent cgroup"),
    done("command", &Command),
    done(
        "configs",
        &Shape::List(&FILE_REFERENCE, Some(identity::config)),
    ),
    ignored(
        "container_name",
        "tasks are named STACK_SERVICE.SLOT.ID",
    ),
    ignored("cpu_count", NO_LIMIT_OF_IT),
    ignored("cpu_percent", NO_LIMIT_OF_IT),
    ignored("cpu_period", NO_LIMIT_OF_IT),
    ignored("cpu_quota", NO_LIMIT_OF_IT),
    ignored("cpu_rt_period", NO_LIMIT_OF_IT),
    ignored("cpu_rt_runtime", NO_LIMIT_OF_IT),
    ignored("cpu_shares", NO_LIMIT_OF_IT),
    done("cpus", &Text),
    ignored("cpuset", NO_LIMIT_OF_IT),
    ignored(
        "credential_spec",
        "credential specs are for Windows; nodes run Linux",
    ),
    done(
        "depends_on",
        &Shape::Short(forms::depends_on, &Shape::Names(&DEPENDENCY)),
    ),
    done("deploy", &DEPLOY),
    ignored(
        "develop",
        "it only applies to local development",
    ),
    ignored("device_cgroup_rules", "nodes allow devices by path"),
    done("devices", &Shape::List(&DEVICE, Some(identity::mount))),
    done("dns", &Shape::Short(forms::without_empty, &WORDS)),
    done("dns_opt", &WORDS),
    done("dns_search", &WORDS),
    ignored("domainname", "include the domain in hostname instead"),
    done("entrypoint", &Command),
    done(
        "env_file",
        &Shape::OneOrList(&ENV_FILE, Some(identity::env_file)),
    ),
    done("environment", &Pairs),
    ignored(
        "expose",
        "tasks can reach each other's ports without it; use ports to publish them",
    ),
    done("extends", &EXTENDS),
    ignored("external_links", BY_NAME),
    done("extra_hosts", &Shape::Short(forms::extra_hosts, &LIST)),
    done("gpus", &Shape::Short(forms::gpus, &Shape::List(&GPU, None))),
    done("group_add", &LIST),
    done("healthcheck", &HEALTHCHECK),
    done("hostname", &Text),
    done("image", &Text),
    done("init", &Bool),
    ignored("ipc", OTHERS_SPACE),
    done("isolation", &Text),
    done("label_file", &Shape::OneOrList(&Path, Some(identity::text))),
    done("labels", &Pairs),
    ignored("links", BY_NAME),
    done("logging", &LOGGING),
    ignored("mac_address", ONE_OF_MANY),
    done("mem_limit", &Text),
    done("mem_reservation", &Text),
    done("mem_swappiness", &Integer),
    done("memswap_limit", &Text),
    ignored(
        "models",
        "Docker's model runner is not available in a swarm",
    ),
    done("network_mode", &Text),
    done("networks", &Shape::NamesOrList(&ATTACHMENT)),
    ignored(
        "oom_kill_disable",
        "a task that uses all memory would bring down its node",
    ),
    done("oom_score_adj", &Integer),
    ignored("pid", OTHERS_SPACE),
    done("pids_limit", &Integer),
    done("platform", &Text),
    done(
        "ports",
        &Shape::Short(forms::ports, &Shape::List(&PORT, Some(identity::port))),
    ),
    ignored("post_start", NO_HOOKS),
    ignored("pre_start", NO_HOOKS),
    ignored("pre_stop", NO_HOOKS),
    done("privileged", &Bool),
    done("profiles", &LIST),
    ignored("provider", "a swarm only runs containers"),
    ignored("pull_policy", PULLING),
    ignored("pull_refresh_after", PULLING),
    done("read_only", &Bool),
    done("restart", &Text),
    ignored("runtime", "each node chooses its container runtime"),
    done("scale", &Integer),
    done(
        "secrets",
        &Shape::List(&FILE_REFERENCE, Some(identity::secret)),
    ),
    done(
        "security_opt",
        &Shape::List(
            &Shape::Short(forms::security_opt, &Text),
            Some(identity::text),
        ),
    ),
    done("shm_size", &Text),
    done("stdin_open", &Bool),
    done("stop_grace_period", &Text),
    done("stop_signal", &Text),
    ignored("storage_opt", "each engine chooses its storage options"),
    done("sysctls", &Pairs),
    done("tmpfs", &Shape::OneOrList(&Text, Some(identity::tmpfs))),
    done("tty", &Bool),
    done("ulimits", &Shape::Names(&ULIMIT)),
    ignored(
        "use_api_socket",
        "mount the engine's socket explicitly if a task needs it",
    ),
    done("user", &Text),
    ignored("userns_mode", OTHERS_SPACE),
    ignored("uts", OTHERS_SPACE),
    done("volumes", &Shape::List(&MOUNT, Some(identity::mount))),
    ignored("volumes_from", "tasks share volumes by name"),
    done("working_dir", &Text),
    done("x-skep", &super::skep::SHAPE),
]);

impl Shape {
    /// Returns the keys of a mapping; empty if keys are user-defined.
    pub fn keys(&self) -> &'static [Key] {
        match self {
            Self::Keys(keys) => keys,
            Self::Short(_, shape) | Self::Whole(shape) => shape.keys(),
            _ => &[],
        }
    }

    /// Returns the shape of the value of `key`.
    pub fn of(&self, key: &str) -> Option<&'static Shape> {
        let found = self.keys().iter().find(|k| k.name == key);
        found.map(|key| key.shape)
    }
}
