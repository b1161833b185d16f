//! Replicas, placement, resources and update policy of a service.

use skep_proto::Result;
use skep_proto::v1::{
    EndpointMode, EndpointSpec, GenericResource, GpuRequest, LogDriver, Placement, Platform,
    PortConfig, ResourceRequirements, RestartCondition, RestartPolicy, ServiceSpec, TaskSpec,
    UpdateConfig,
};

use crate::parse::{self, MODES, parse_mode};
use crate::view::{NodeView, parse_number};

/// Fills in all parts of the spec except the container. Returns whether the file sets the number of
/// replicas.
pub fn apply_deploy_settings(spec: &mut ServiceSpec, view: &NodeView<'_>) -> Result<bool> {
    let deploy = view.get("deploy");
    let mode = deploy.get("mode");
    let word = mode.as_str().unwrap_or("replicated");
    if !MODES.contains(&word) {
        return Err(mode.error(format!("{word:?} is not one of {}", MODES.join(", "))));
    }
    let (replicas, scale) = (deploy.get("replicas"), view.get("scale"));
    let place = if replicas.is_present() {
        &replicas
    } else {
        &scale
    };
    let count = place.parse_number::<u64>()?;
    spec.mode = Some(parse_mode(word, count).map_err(|e| place.error(e.message))?);
    spec.update = deploy.get("update_config").convert(convert_update_config)?;
    spec.rollback = deploy
        .get("rollback_config")
        .convert(convert_update_config)?;
    let ports = view.get("ports").items().map(|item| convert_port(&item));
    let ports = ports.collect::<Result<_>>()?;
    let endpoint_mode = deploy.get("endpoint_mode").parse_enum()?;
    spec.endpoint = Some(EndpointSpec {
        ports,
        mode: endpoint_mode.unwrap_or(EndpointMode::Vip).into(),
        ..EndpointSpec::default()
    });
    let task = spec.task.get_or_insert_default();
    task.resources = convert_resources(task, view)?;
    task.restart = convert_restart_policy(view)?;
    task.placement = convert_placement(view)?;
    let logging = view.get("logging");
    task.log_driver = logging.is_present().then(|| LogDriver {
        name: logging.get("driver").text(),
        options: logging.get("options").string_pairs(),
    });
    Ok(count.is_some())
}

fn convert_update_config(view: &NodeView<'_>) -> Result<UpdateConfig> {
    let mut config = UpdateConfig {
        // Without a default of 1, the unset field would be 0, which means all at once.
        parallelism: view.get("parallelism").parse_number()?.unwrap_or(1),
        delay_ns: view.get("delay").parse_duration()?.unwrap_or(0),
        monitor_ns: view.get("monitor").parse_duration()?,
        max_failure_ratio: view
            .get("max_failure_ratio")
            .parse_or_default(parse::parse_ratio)?,
        ..UpdateConfig::default()
    };
    config.set_failure_action(view.get("failure_action").parse_enum()?.unwrap_or_default());
    config.set_order(view.get("order").parse_enum()?.unwrap_or_default());
    Ok(config)
}

fn convert_port(view: &NodeView<'_>) -> Result<PortConfig> {
    let bind = view.get("host_ip").text();
    let number = |key| {
        view.get(key).parse_with(|text| {
            text.parse::<u16>()
                .map(u32::from)
                .map_err(|_| format!("{text} is not a port from 1 to 65535"))
        })
    };
    let mut port = PortConfig {
        name: view.get("name").text(),
        target_port: number("target")?.unwrap_or_default(),
        published_port: number("published")?.unwrap_or_default(),
        bind: match bind.as_str() {
            "0.0.0.0" | "::" => String::new(),
            _ => bind,
        },
        ..PortConfig::default()
    };
    port.set_protocol(view.get("protocol").parse_enum()?.unwrap_or_default());
    port.set_mode(view.get("mode").parse_enum()?.unwrap_or_default());
    let version = view.get("x-skep").get("proxy_protocol");
    port.proxy_protocol = version.parse_or_default(parse::parse_proxy_protocol)?;
    Ok(port)
}

/// Reads the resources from `deploy`, else from the older keys of the service itself.
pub fn convert_resources(
    task: &mut TaskSpec,
    view: &NodeView<'_>,
) -> Result<Option<ResourceRequirements>> {
    let resources = view.get("deploy").get("resources");
    let (limits, reservations) = (resources.get("limits"), resources.get("reservations"));
    let mut converted = ResourceRequirements::default();
    let either = |a: NodeView<'_>, b: &str, parse: fn(&str) -> parse::ParseResult<i64>| {
        let place = if a.as_str().is_some() { a } else { view.get(b) };
        place.parse_with(parse)
    };
    let memory = either(limits.get("memory"), "mem_limit", parse::parse_byte_size)?;
    let cpus = either(limits.get("cpus"), "cpus", parse::parse_nano_cpus)?;
    let pids = match limits.get("pids").parse_number::<i64>()? {
        Some(pids) => Some(pids),
        // In compose files, -1 means no limit.
        None => view
            .get("pids_limit")
            .parse_number::<i64>()?
            .filter(|n| *n >= 0),
    };
    let swap = convert_swap_limit(&view.get("memswap_limit"), memory)?;
    let swappiness = view.get("mem_swappiness").parse_number()?;
    if [cpus, memory, pids, swap, swappiness] != [None; 5] {
        let limits = converted.limits.get_or_insert_default();
        limits.nano_cpus = cpus.unwrap_or_default();
        limits.memory_bytes = memory.unwrap_or_default();
        limits.pids = pids.unwrap_or_default();
        limits.swap_bytes = swap;
        limits.swappiness = swappiness;
    }
    let cpus = reservations
        .get("cpus")
        .parse_with(parse::parse_nano_cpus)?;
    let memory = either(
        reservations.get("memory"),
        "mem_reservation",
        parse::parse_byte_size,
    )?;
    if cpus.is_some() || memory.is_some() {
        let reservations = converted.reservations.get_or_insert_default();
        reservations.nano_cpus = cpus.unwrap_or_default();
        reservations.memory_bytes = memory.unwrap_or_default();
    }
    for item in reservations.get("generic_resources").items() {
        let discrete = item.get("discrete_resource_spec");
        let (kind, value) = (discrete.get("kind"), discrete.get("value"));
        if !(kind.is_present() && value.is_present()) {
            return Err(item.error("expected discrete_resource_spec with kind and value"));
        }
        task.generic_resources.push(GenericResource {
            kind: kind.text(),
            count: value.parse_number()?.unwrap_or_default(),
            names: Vec::new(),
        });
    }
    let mut devices = Vec::new();
    for (list, is_implied) in [
        (reservations.get("devices"), false),
        (view.get("gpus"), true),
    ] {
        for device in list.items() {
            require_gpu_device(&device, is_implied)?;
            devices.push(device);
        }
    }
    task.gpus = match devices.as_slice() {
        [] => None,
        [one] => Some(convert_gpus(one)?),
        [_, more, ..] => {
            return Err(more.error("GPUs are requested twice; request them all in one entry"));
        }
    };
    Ok((converted != ResourceRequirements::default()).then_some(converted))
}

/// Returns the swap limit. Compose's value is the sum of memory and swap; Skep's is swap alone.
fn convert_swap_limit(view: &NodeView<'_>, memory: Option<i64>) -> Result<Option<i64>> {
    let Some(both) = view.parse_with(parse::parse_swap_limit)?.flatten() else {
        return Ok(None);
    };
    match (both, memory) {
        (-1, _) => Ok(Some(-1)),
        // 0 counts as unset.
        (0, _) => Ok(None),
        (both, Some(memory)) if both >= memory => Ok(Some(both - memory)),
        (_, Some(_)) => Err(view.error(
            "must be at least the memory limit, because it limits memory and swap combined",
        )),
        (_, None) => {
            Err(view.error("requires a memory limit, because it limits memory and swap combined"))
        }
    }
}

/// Checks that a reserved device is a GPU, the only kind that can be reserved. `is_implied`: one
/// without capabilities counts as a GPU.
fn require_gpu_device(view: &NodeView<'_>, is_implied: bool) -> Result<()> {
    let capabilities = view.get("capabilities").string_list();
    let is_gpu = capabilities.iter().any(|c| c == "gpu" || c == "nvidia");
    if is_gpu || (capabilities.is_empty() && is_implied) {
        return Ok(());
    }
    Err(view
        .error("only GPUs can be reserved as devices; set capabilities: [gpu]")
        .hint("for other devices, use generic_resources or the service's devices key"))
}

fn convert_gpus(view: &NodeView<'_>) -> Result<GpuRequest> {
    let (count, ids) = (view.get("count"), view.get("device_ids").string_list());
    if count.is_present() && !ids.is_empty() {
        return Err(view.error("count and device_ids are mutually exclusive"));
    }
    let number = count.parse_with(|word| match word.parse::<i64>() {
        Ok(number @ -1..) => Ok(number),
        _ if word == "all" => Ok(-1),
        _ => Err(format!("expected a number or all, got {word:?}")),
    })?;
    Ok(GpuRequest {
        count: number.unwrap_or(if ids.is_empty() { -1 } else { 0 }),
        ids,
    })
}

fn convert_restart_policy(view: &NodeView<'_>) -> Result<Option<RestartPolicy>> {
    let policy = view.get("deploy").get("restart_policy");
    if policy.is_present() {
        let mut converted = RestartPolicy {
            delay_ns: policy.get("delay").parse_duration()?,
            max_attempts: policy.get("max_attempts").parse_or_default(parse_number)?,
            window_ns: policy.get("window").parse_duration()?.unwrap_or(0),
            ..RestartPolicy::default()
        };
        converted.set_condition(policy.get("condition").parse_enum()?.unwrap_or_default());
        return Ok(Some(converted));
    }
    view.get("restart").parse_with(|word| {
        let (word, most) = word.split_once(':').unwrap_or((word, "0"));
        let mut policy = RestartPolicy::default();
        policy.set_condition(match word {
            "no" | "false" | "none" => RestartCondition::None,
            "always" | "unless-stopped" => RestartCondition::Any,
            "on-failure" => RestartCondition::OnFailure,
            _ => {
                return Err(format!(
                    "{word:?} is not one of no, always, unless-stopped, on-failure, on-failure:N"
                ));
            }
        });
        policy.max_attempts = most
            .parse()
            .map_err(|_| format!("{most} is not a valid number of attempts"))?;
        Ok(policy)
    })
}

fn convert_placement(view: &NodeView<'_>) -> Result<Option<Placement>> {
    let section = view.get("deploy").get("placement");
    let mut converted = Placement {
        constraints: section.get("constraints").string_list(),
        max_replicas: section
            .get("max_replicas_per_node")
            .parse_or_default(parse_number)?,
        ..Placement::default()
    };
    for item in section.get("preferences").items() {
        let label = item.get("spread").as_str();
        let label = label.ok_or_else(|| item.error("spread is missing"))?;
        converted.spread_over.push(label.to_owned());
    }
    let platform = view.get("platform").parse_with(parse_platform)?;
    converted.platforms.extend(platform);
    Ok((converted != Placement::default()).then_some(converted))
}

/// Parses a platform such as `linux/amd64`; a variant after it is ignored, since the image
/// determines it.
fn parse_platform(text: &str) -> Result<Platform, String> {
    let mut parts = text.split('/');
    let (os, architecture) = match (parts.next(), parts.next()) {
        (Some(os), Some(architecture)) if !os.is_empty() => (os, architecture),
        (Some(os @ "linux"), None) => (os, ""),
        _ => return Err(format!("{text:?}: expected a platform such as linux/amd64")),
    };
    // Nodes report the kernel's names of architectures, which differ from those of images.
    let architecture = match architecture {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        "386" => "i386",
        other => other,
    };
    Ok(Platform {
        architecture: architecture.to_owned(),
        os: os.to_owned(),
    })
}
