//! Import of a task group's scaling policy, written for the Nomad Autoscaler.

use serde_json::Value;
use skep_proto::v1::Scaling;

use super::NomadImporter;
use super::types::Group;
use crate::import::specs::ImportedService;

impl NomadImporter {
    /// Converts a group's scaling policy, with targets for average CPU and memory use only.
    pub(super) fn convert_scaling(
        &mut self,
        who: &str,
        group: &Group,
        service: &mut ImportedService,
    ) {
        group.scaling.mark_handled();
        let Some(scaling) = &*group.scaling else {
            return;
        };
        if scaling.enabled == Some(false) {
            let text = "the disabled scaling policy is ignored";
            return self.remarks.add(who, text);
        }
        if service.spec.mode_name().ends_with("-job") {
            let text = "the scaling policy is ignored: jobs cannot be autoscaled";
            return self.remarks.add(who, text);
        }
        let policy = &scaling.policy;
        let mut scale = Scaling {
            // The minimum is at least 1, although the Nomad Autoscaler's may be 0.
            min: scaling.min.or(*group.count).unwrap_or(1).max(1),
            max: scaling.max,
            ..Scaling::default()
        };
        for (name, check) in labelled_blocks(&policy["check"]) {
            if let Err(why) = apply_scaling_check(check, &mut scale) {
                let text = format!("the scaling check {name} is ignored: {why}");
                self.remarks.add(who, text);
            }
        }
        if scale.cpu_percent == 0 && scale.memory_percent == 0 {
            let text =
                "is not autoscaled, because no supported metric remains: set one in x-skep.scale";
            return self.remarks.add(who, text);
        }
        if scaling.min == Some(0) {
            let text = "scales down to one task, not zero: x-skep.scale.min sets the minimum";
            self.remarks.add(who, text);
        }
        let has_cores = group.tasks.iter().any(|task| *task.resources.cores > 0);
        if scale.cpu_percent > 0 && !has_cores {
            let text = "scales on CPU usage as a percentage of one CPU, because reservations in \
                MHz are not imported; set reservations.cpus to change the baseline";
            self.remarks.add(who, text);
        }
        // The number of replicas stays unset, because scaling by load sets it.
        service.set_mode(service.spec.mode_name(), None);
        service.spec.scaling = Some(scale);
        service.unparsed.scale_window = string_field(policy, "cooldown").to_owned();
    }
}

/// Returns the labelled blocks of a list: `[{"label": [{…}]}, …]`.
fn labelled_blocks(list: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = list.as_array().into_iter().flatten();
    let all = all.filter_map(Value::as_object).flatten();
    all.filter_map(|(label, inner)| Some((label.as_str(), inner.get(0)?)))
}

fn string_field<'a>(block: &'a Value, key: &str) -> &'a str {
    block[key].as_str().unwrap_or_default()
}

/// Sets the target of an autoscaler check, or returns the reason why it has no equivalent.
fn apply_scaling_check(check: &Value, scale: &mut Scaling) -> Result<(), String> {
    let (source, query) = (string_field(check, "source"), string_field(check, "query"));
    let (strategy, settings) = labelled_blocks(&check["strategy"])
        .next()
        .unwrap_or(("", &Value::Null));
    if strategy != "target-value" {
        return Err(format!(
            "unsupported strategy {strategy}; only target-value is supported"
        ));
    }
    let target = &settings["target"];
    let number = target.as_f64().or_else(|| target.as_str()?.parse().ok());
    let number = number.filter(|number| *number >= 1.0);
    let number = number.ok_or_else(|| "the target must be a number of at least 1".to_owned())?;
    if !matches!(source, "" | "nomad-apm") {
        return Err(format!(
            "a {source} query needs a server address: set x-skep.scale.prometheus with a query \
             for the whole service; the original query is {query}"
        ));
    }
    // The names of the group and the job may follow the metric.
    let metric = query.split('/').next().unwrap_or_default();
    let percent = match metric.trim_start_matches("taskgroup_") {
        "avg_cpu" | "avg_cpu-allocated" => &mut scale.cpu_percent,
        "avg_memory-allocated" => &mut scale.memory_percent,
        _ => {
            return Err(format!(
                "unsupported metric {query}; only average CPU and memory usage are supported"
            ));
        }
    };
    *percent = number.round_ties_even() as u32;
    Ok(())
}
