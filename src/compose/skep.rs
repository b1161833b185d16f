//! `x-skep`: settings of a service that compose has no key for. Other tools ignore keys that begin
//! with `x-`, so the file stays portable.

use std::sync::LazyLock;

use skep_proto::Result;
use skep_proto::image::make_tag_explicit;
use skep_proto::v1::service_spec::Mode;
use skep_proto::v1::{
    Affinity, Scaling, Schedule, ServiceSpec, TaskSpec, UpdateConfig, VolumeBackup,
};

use super::schema::{ValueSchema, container_field_keys, supported_key};
use super::view::NodeView;
use super::{fields, forms};
use crate::parse::{self, parse_affinity};
use ValueSchema::{Bool, Integer, Text};

const SCHEDULE: ValueSchema = ValueSchema::Short(
    |node, _| forms::wrap_in_mapping(node, "cron"),
    &ValueSchema::Keys(&[
        supported_key("cron", &Text),
        supported_key("timezone", &Text),
        supported_key("concurrency", &Text),
        supported_key("missed", &Text),
        supported_key("history_limit", &Integer),
        supported_key("suspended", &Bool),
    ]),
);

const RULES: ValueSchema = ValueSchema::OneOrList(&Text, None);

const SCALE: ValueSchema = ValueSchema::Keys(&[
    supported_key("min", &Integer),
    supported_key("max", &Integer),
    supported_key("cpu", &Text),
    supported_key("memory", &Text),
    supported_key("connections", &Integer),
    supported_key("prometheus", &Text),
    supported_key("peak", &RULES),
    supported_key("window", &Text),
    supported_key("idle", &Text),
    supported_key("wake_timeout", &Text),
]);

/// Static addresses of a network attachment.
pub const ADDRESSES: ValueSchema =
    ValueSchema::Keys(&[supported_key("vip", &Text), supported_key("ip", &RULES)]);

/// Settings of a volume.
pub const VOLUME: ValueSchema = ValueSchema::Keys(&[
    supported_key("kind", &Text),
    supported_key("backup", &BACKUP),
]);

const BACKUP: ValueSchema = ValueSchema::Short(
    |node, _| forms::wrap_in_mapping(node, "schedule"),
    &ValueSchema::Keys(&[
        supported_key("schedule", &Text),
        supported_key("timezone", &Text),
        supported_key("keep", &Integer),
        supported_key("stop", &Bool),
        supported_key("before", &Text),
        supported_key("after", &Text),
    ]),
);

/// Settings of a port.
pub const PORT: ValueSchema = ValueSchema::Keys(&[supported_key("proxy_protocol", &Text)]);

/// Settings of a service, named like the flags of `service create`.
pub static SHAPE: LazyLock<ValueSchema> = LazyLock::new(|| {
    let mut keys = vec![
        supported_key("schedule", &SCHEDULE),
        supported_key("max_concurrent", &Integer),
        supported_key("max_unavailable", &Integer),
        supported_key("on_disconnect", &Text),
        supported_key("replace_after", &Text),
        supported_key("when_back", &Text),
    ];
    keys.extend(container_field_keys("x-skep."));
    keys.extend([
        supported_key("progress_deadline", &Text),
        supported_key("canary", &Integer),
        supported_key("auto_promote", &Bool),
        supported_key("follow_image", &Text),
        supported_key("priority", &Integer),
        supported_key("affinity", &RULES),
        supported_key("anti_affinity", &RULES),
        supported_key("sticky", &Bool),
        supported_key("local_first", &Bool),
        supported_key("virtual_ports", &RULES),
        supported_key("scale", &SCALE),
        // Of services that run in the tasks of another one.
        supported_key("role", &Text),
        supported_key("container", &Text),
    ]);
    ValueSchema::Keys(keys.leak())
});

/// Applies the `x-skep` settings to `spec`; `full_name` returns a service's name in the swarm.
pub fn apply_skep_extension(
    spec: &mut ServiceSpec,
    view: &NodeView<'_>,
    full_name: &dyn Fn(&str) -> String,
) -> Result<()> {
    if let Some(most) = view.get("max_concurrent").parse_number()? {
        let Some(Mode::ReplicatedJob(job)) = &mut spec.mode else {
            let place = view.get("max_concurrent");
            return Err(place.error("requires deploy.mode: replicated-job"));
        };
        job.max_concurrent = Some(most);
    }
    view.reject_keys(
        &["role", "container"],
        "requires network_mode: service:NAME",
    )?;
    let endpoint = spec.endpoint.get_or_insert_default();
    endpoint.sticky = view.get("sticky").is_true();
    endpoint.local_first = view.get("local_first").is_true();
    for port in view.get("virtual_ports").items() {
        let ports = port.parse_or_default(parse::parse_port_spec)?;
        endpoint.virtual_ports.extend(ports);
    }
    spec.schedule = view.get("schedule").convert(read_schedule)?;
    spec.max_unavailable = view.get("max_unavailable").parse_number()?;
    spec.scaling = view.get("scale").convert(read_scaling)?;
    spec.follow_image_ns = view.get("follow_image").parse_duration()?.unwrap_or(0);
    make_tag_explicit(spec);
    apply_disconnect_policy(spec, view)?;
    apply_canary_and_deadline(spec, view)?;
    let task = spec.task.get_or_insert_default();
    if let Some(container) = &mut task.container {
        fields::read_fields_into_spec(container, view, "x-skep.")?;
    }
    apply_placement(task, view, full_name)
}

fn read_schedule(view: &NodeView<'_>) -> Result<Schedule> {
    let cron = view.get("cron");
    if cron.text().trim().is_empty() {
        return Err(view.error("cron is missing; expected an expression such as \"0 3 * * *\""));
    }
    let mut schedule = Schedule {
        cron: cron.text(),
        timezone: view.get("timezone").text(),
        history_limit: view.get("history_limit").parse_number()?,
        suspended: view.get("suspended").is_true(),
        ..Schedule::default()
    };
    schedule.set_concurrency(view.get("concurrency").parse_enum()?.unwrap_or_default());
    schedule.set_missed(view.get("missed").parse_enum()?.unwrap_or_default());
    Ok(schedule)
}

/// Reads the scheduled backups of a volume, without its name.
pub fn read_backup(view: &NodeView<'_>) -> Result<VolumeBackup> {
    let cron = view.get("schedule").text();
    if cron.trim().is_empty() {
        return Err(view.error("schedule is missing; expected an expression such as \"0 4 * * *\""));
    }
    Ok(VolumeBackup {
        cron,
        timezone: view.get("timezone").text(),
        keep: view.get("keep").parse_number()?,
        stop: view.get("stop").is_true(),
        before: view.get("before").text(),
        after: view.get("after").text(),
        ..VolumeBackup::default()
    })
}

/// Reads the settings of scaling by load, named like the flags `--scale-…`.
fn read_scaling(view: &NodeView<'_>) -> Result<Scaling> {
    let percent = |key| view.get(key).parse_or_default(parse::parse_percentage);
    let peaks = view.get("peak").items();
    let peaks =
        peaks.filter_map(|peak| peak.parse_with(parse::parse_scheduled_minimum).transpose());
    Ok(Scaling {
        min: view.get("min").parse_number()?.unwrap_or(1),
        max: view.get("max").parse_number()?.unwrap_or_default(),
        cpu_percent: percent("cpu")?,
        memory_percent: percent("memory")?,
        connections: view.get("connections").parse_number()?.unwrap_or_default(),
        prometheus: view
            .get("prometheus")
            .parse_with(parse::parse_prometheus_query)?,
        peaks: peaks.collect::<Result<_>>()?,
        window_ns: view.get("window").parse_duration()?,
        idle_ns: view.get("idle").parse_duration()?,
        wake_timeout_ns: view.get("wake_timeout").parse_duration()?,
    })
}

fn apply_disconnect_policy(spec: &mut ServiceSpec, view: &NodeView<'_>) -> Result<()> {
    let never = view.get("on_disconnect").parse_with(|word| match word {
        "replace" => Ok(false),
        "keep" => Ok(true),
        _ => Err(format!("expected replace or keep, got {word:?}")),
    })?;
    let after = view.get("replace_after").parse_duration()?;
    let when_back = view.get("when_back").parse_enum()?;
    if never.is_none() && after.is_none() && when_back.is_none() {
        return Ok(());
    }
    let policy = spec.disconnect.get_or_insert_default();
    policy.never_replace = never.unwrap_or_default();
    policy.replace_after_ns = after;
    if let Some(who) = when_back {
        policy.set_when_back(who);
    }
    Ok(())
}

fn apply_canary_and_deadline(spec: &mut ServiceSpec, view: &NodeView<'_>) -> Result<()> {
    let deadline = view.get("progress_deadline").parse_duration()?;
    let canary = view.get("canary").parse_number()?;
    let auto_promote = view.get("auto_promote").is_true();
    if deadline.is_none() && canary.is_none() && !auto_promote {
        return Ok(());
    }
    let update = spec.update.get_or_insert_with(|| UpdateConfig {
        parallelism: 1,
        ..UpdateConfig::default()
    });
    update.progress_deadline_ns = deadline;
    update.canary = canary.unwrap_or_default();
    update.auto_promote = auto_promote;
    Ok(())
}

fn apply_placement(
    task: &mut TaskSpec,
    view: &NodeView<'_>,
    full_name: &dyn Fn(&str) -> String,
) -> Result<()> {
    let priority = view.get("priority").parse_number()?;
    let mut rules = Vec::new();
    for (key, away) in [("affinity", false), ("anti_affinity", true)] {
        for item in view.get(key).items() {
            let rule = item.parse_with(parse_affinity)?;
            rules.extend(rule.map(|rule| Affinity {
                service: full_name(&rule.service),
                away,
                ..rule
            }));
        }
    }
    if priority.is_none() && rules.is_empty() {
        return Ok(());
    }
    let placement = task.placement.get_or_insert_default();
    placement.priority = priority.unwrap_or_default();
    placement.affinities = rules;
    Ok(())
}
