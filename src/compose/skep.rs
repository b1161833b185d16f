//! `x-skep`: settings of a service that compose has no key for. Other tools ignore keys that begin
//! with `x-`, so the file stays portable.

use skep_proto::Result;
use skep_proto::image::name_tag;
use skep_proto::v1::service_spec::Mode;
use skep_proto::v1::{
    Affinity, Scaling, Schedule, ServiceSpec, TaskSpec, UpdateConfig, VolumeBackup,
};

use super::forms;
use super::schema::{Shape, done};
use super::view::View;
use crate::parse::affinity;
use crate::parse;
use Shape::{Bool, Integer, Text};

const SCHEDULE: Shape = Shape::Short(
    forms::schedule,
    &Shape::Keys(&[
        done("cron", &Text),
        done("timezone", &Text),
        done("concurrency", &Text),
        done("missed", &Text),
        done("history_limit", &Integer),
        done("suspended", &Bool),
    ]),
);

const RULES: Shape = Shape::OneOrList(&Text, None);

const SCALE: Shape = Shape::Keys(&[
    done("min", &Integer),
    done("max", &Integer),
    done("cpu", &Text),
    done("memory", &Text),
    done("connections", &Integer),
    done("prometheus", &Text),
    done("peak", &RULES),
    done("window", &Text),
    done("idle", &Text),
    done("wake_timeout", &Text),
]);

/// Static addresses of a network attachment.
pub const ADDRESSES: Shape = Shape::Keys(&[done("vip", &Text), done("ip", &RULES)]);

/// Settings of a volume.
pub const VOLUME: Shape = Shape::Keys(&[done("kind", &Text), done("backup", &BACKUP)]);

const BACKUP: Shape = Shape::Short(
    forms::backup,
    &Shape::Keys(&[
        done("schedule", &Text),
        done("timezone", &Text),
        done("keep", &Integer),
        done("stop", &Bool),
        done("before", &Text),
        done("after", &Text),
    ]),
);

/// Settings of a port.
pub const PORT: Shape = Shape::Keys(&[done("proxy_protocol", &Text)]);

/// Settings of a service, named like the flags of `service create`.
pub const SHAPE: Shape = Shape::Keys(&[
    done("schedule", &SCHEDULE),
    done("max_concurrent", &Integer),
    done("max_unavailable", &Integer),
    done("on_disconnect", &Text),
    done("replace_after", &Text),
    done("when_back", &Text),
    done("drain_period", &Text),
    done("progress_deadline", &Text),
    done("canary", &Integer),
    done("auto_promote", &Bool),
    done("follow_image", &Text),
    done("priority", &Integer),
    done("affinity", &RULES),
    done("anti_affinity", &RULES),
    done("sticky", &Bool),
    done("local_first", &Bool),
    done("virtual_ports", &RULES),
    done("scale", &SCALE),
    // Of services that run in the tasks of another one.
    done("role", &Text),
    done("container", &Text),
]);

/// Applies the `x-skep` settings to `spec`; `full_name` returns a service's name in the swarm.
pub fn apply(
    spec: &mut ServiceSpec,
    view: &View<'_>,
    full_name: &dyn Fn(&str) -> String,
) -> Result<()> {
    if let Some(most) = view.get("max_concurrent").number()? {
        match &mut spec.mode {
            Some(Mode::ReplicatedJob(job)) => job.max_concurrent = Some(most),
            _ => {
                let place = view.get("max_concurrent");
                return Err(place.wrong("requires deploy.mode: replicated-job"));
            }
        }
    }
    for key in ["role", "container"] {
        let place = view.get(key);
        if place.is_there() {
            return Err(place.wrong("requires network_mode: service:NAME"));
        }
    }
    let endpoint = spec.endpoint.get_or_insert_default();
    endpoint.sticky = view.get("sticky").flag();
    endpoint.local_first = view.get("local_first").flag();
    for port in view.get("virtual_ports").items() {
        let ports = port.read(parse::port)?.unwrap_or_default();
        endpoint.virtual_ports.extend(ports);
    }
    spec.schedule = schedule(&view.get("schedule"))?;
    spec.max_unavailable = view.get("max_unavailable").number()?;
    spec.scaling = scaling(&view.get("scale"))?;
    let interval = view.get("follow_image").read(parse::duration)?;
    spec.follow_image_ns = interval.unwrap_or_default();
    name_tag(spec);
    disconnect(spec, view)?;
    rollout(spec, view)?;
    let task = spec.task.get_or_insert_default();
    let period = view.get("drain_period").read(parse::duration)?;
    if let (Some(period), Some(container)) = (period, &mut task.container) {
        container.drain_period_ns = period;
    }
    placement(task, view, full_name)
}

fn schedule(view: &View<'_>) -> Result<Option<Schedule>> {
    if !view.is_there() {
        return Ok(None);
    }
    let cron = view.get("cron");
    if cron.text().trim().is_empty() {
        return Err(view.wrong("cron is missing; expected an expression such as \"0 3 * * *\""));
    }
    let mut schedule = Schedule {
        cron: cron.text(),
        timezone: view.get("timezone").text(),
        history_limit: view.get("history_limit").number()?,
        suspended: view.get("suspended").flag(),
        ..Schedule::default()
    };
    if let Some(policy) = view.get("concurrency").choice()? {
        schedule.set_concurrency(policy);
    }
    if let Some(policy) = view.get("missed").choice()? {
        schedule.set_missed(policy);
    }
    Ok(Some(schedule))
}

/// Reads the scheduled backups of a volume, without its name.
pub fn backup(view: &View<'_>) -> Result<Option<VolumeBackup>> {
    if !view.is_there() {
        return Ok(None);
    }
    let cron = view.get("schedule").text();
    if cron.trim().is_empty() {
        return Err(view.wrong("schedule is missing; expected an expression such as \"0 4 * * *\""));
    }
    Ok(Some(VolumeBackup {
        cron,
        timezone: view.get("timezone").text(),
        keep: view.get("keep").number()?,
        stop: view.get("stop").flag(),
        before: view.get("before").text(),
        after: view.get("after").text(),
        ..VolumeBackup::default()
    }))
}

/// Reads the settings of scaling by load, named like the flags `--scale-…`.
fn scaling(view: &View<'_>) -> Result<Option<Scaling>> {
    if !view.is_there() {
        return Ok(None);
    }
    let peaks = view.get("peak");
    let peaks = peaks.items().map(|peak| peak.read(parse::peak));
    Ok(Some(Scaling {
        min: view.get("min").number()?.unwrap_or(1),
        max: view.get("max").number()?.unwrap_or_default(),
        cpu_percent: view.get("cpu").read(parse::percent)?.unwrap_or_default(),
        memory_percent: view.get("memory").read(parse::percent)?.unwrap_or_default(),
        connections: view.get("connections").number()?.unwrap_or_default(),
        prometheus: view.get("prometheus").read(parse::prometheus)?,
        peaks: peaks
            .collect::<Result<Vec<_>>>()?
            .into_iter()
            .flatten()
            .collect(),
        window_ns: view.get("window").read(parse::duration)?,
        idle_ns: view.get("idle").read(parse::duration)?,
        wake_timeout_ns: view.get("wake_timeout").read(parse::duration)?,
    }))
}

fn disconnect(spec: &mut ServiceSpec, view: &View<'_>) -> Result<()> {
    let never = view.get("on_disconnect").read(|word| match word {
        "replace" => Ok(false),
        "keep" => Ok(true),
        _ => Err(format!("expected replace or keep, got {word:?}")),
    })?;
    let after = view.get("replace_after").read(parse::duration)?;
    let when_back = view.get("when_back").choice()?;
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

fn rollout(spec: &mut ServiceSpec, view: &View<'_>) -> Result<()> {
    let deadline = view.get("progress_deadline").read(parse::duration)?;
    let canary = view.get("canary").number()?;
    let auto_promote = view.get("auto_promote").flag();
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

fn placement(
    task: &mut TaskSpec,
    view: &View<'_>,
    full_name: &dyn Fn(&str) -> String,
) -> Result<()> {
    let priority = view.get("priority").number()?;
    let mut rules = Vec::new();
    for (key, away) in [("affinity", false), ("anti_affinity", true)] {
        for item in view.get(key).items() {
            let rule = item.read(affinity)?;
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
