//! Import of Nomad jobs: each task of a group becomes a service.

mod files;
mod interpolate;
mod periodic;
mod scaling;
mod task;
mod types;
mod unsupported_keys;

use skep_proto::v1::{
    Condition, Dependency, FailureAction, Placement, RestartPolicy, UpdateConfig,
};
use skep_proto::{Error, Result};

use super::remarks::ImportWarnings;
use super::specs::{self, ImportedService, ImportedStack};
use super::{ImportOutput, read, units};
use interpolate::GroupVariables;
use types::{Constraint, Group, Job, Spread, Update};
pub use unsupported_keys::UNSUPPORTED_KEYS;

/// Default progress deadline of a rollout, nanoseconds; Skep's is the same.
const PROGRESS_DEADLINE_NS: i64 = 600_000_000_000;
/// Default priority of a job in Nomad.
const PRIORITY: i64 = 50;

#[derive(Default)]
struct NomadImporter {
    stack: ImportedStack,
    remarks: ImportWarnings,
    objects: read::KeyTrackingReader,
}

/// Converts a Nomad job to a stack.
pub fn import(text: &str) -> Result<ImportOutput> {
    let as_json = |error: Error| {
        error.hint(
            "the job must be JSON: use nomad job run -output FILE.hcl, or nomad job inspect \
                 JOB",
        )
    };
    let documents = read::parse_documents(text).map_err(as_json)?;
    let mut import = NomadImporter::default();
    for document in documents {
        // Nomad's API accepts a job wrapped in an object, and returns it without one.
        let document = if document.get("Job").is_some() {
            document
        } else {
            serde_json::json!({ "Job": document })
        };
        let id = document.pointer("/Job/ID").and_then(|id| id.as_str());
        let who = format!("job {}", id.unwrap_or_default());
        let file: types::File = import.objects.read(&document, &who).map_err(as_json)?;
        if file.job.task_groups.is_empty() {
            return Err(as_json(Error::invalid(&who, "has no TaskGroups")));
        }
        import.convert_job(&file.job)?;
    }
    import
        .objects
        .report_unused_keys(UNSUPPORTED_KEYS, &mut import.remarks);
    Ok(ImportOutput::new(&import.stack, import.remarks))
}

impl NomadImporter {
    fn convert_job(&mut self, job: &Job) -> Result<()> {
        units::check_name_length("job", &job.id)?;
        if self.stack.name.is_empty() {
            self.stack.name = units::sanitize_name(&job.id).to_ascii_lowercase();
        }
        for group in &job.task_groups {
            self.convert_group(job, group)?;
        }
        Ok(())
    }

    fn convert_group(&mut self, job: &Job, group: &Group) -> Result<()> {
        units::check_name_length("group", &group.name)?;
        let who = format!("group {}", group.name);
        let mut base = ImportedService::default();
        let count = Some(group.count.unwrap_or(1));
        match &*job.kind {
            "system" => base.set_mode("global", None),
            "sysbatch" => base.set_mode("global-job", None),
            "batch" => base.set_mode("replicated-job", count),
            _ => base.set_mode("replicated", count),
        }
        let is_job = base.spec.mode_name().ends_with("-job");
        let is_global = base.spec.mode_name().starts_with("global");
        base.spec.schedule = periodic::convert_schedule(job, &mut self.remarks);
        let priority = job.priority.unwrap_or(PRIORITY).saturating_sub(PRIORITY);
        base.placement().priority = priority.try_into().unwrap_or(i32::MAX);
        let restart = group.restart_policy.as_ref();
        base.task().restart = restart.map(|r| convert_restart(r, is_job));
        // Updates are not reported as ignored: jobs have none, and a group's repeats the job's.
        job.update.mark_handled();
        group.update.mark_handled();
        if !is_job && let Some(update) = group.update.as_ref().or(job.update.as_ref()) {
            base.spec.update = Some(convert_update(update, is_global));
        }
        let constraints = job.constraints.iter().chain(&group.constraints);
        for constraint in constraints {
            self.convert_constraint(&who, constraint, base.placement());
        }
        for spread in job.spreads.iter().chain(&group.spreads) {
            self.convert_spread(&who, spread, base.placement());
        }
        self.convert_scaling(&who, group, &mut base);
        if group.tasks.len() > 1 {
            let text = "its tasks are services of their own: they reach each other by name and \
                        not at localhost, and share no folder";
            self.remarks.add(&who, text);
        }
        let vars = GroupVariables::new(job, group);
        for label in vars.auto_assigned_ports() {
            let text = format!(
                "the port {label} has no number of its own: it is {}, which the variable \
                 NOMAD_PORT_{label} says",
                vars.resolve_port(label).unwrap_or_default()
            );
            self.remarks.add(&who, text);
        }
        let mut before = Vec::new();
        let (first, others): (Vec<_>, Vec<_>) = group.tasks.iter().partition(|t| {
            let lifecycle = t.lifecycle.as_ref();
            lifecycle.is_some_and(|l| *l.hook != *"poststop" && !*l.sidecar)
        });
        for task in first {
            let mut service = ImportedService::default();
            let scope = if is_global { "global" } else { "replicated" };
            service.set_mode(&format!("{scope}-job"), None);
            service.task().restart = restart.map(|r| convert_restart(r, true));
            *service.placement() = Placement {
                priority: 0,
                ..base.placement().clone()
            };
            let Some(name) = self.convert_task(&who, &vars, group, task, service)? else {
                continue;
            };
            let is_before = task.lifecycle.iter().all(|l| *l.hook == *"prestart");
            let when = if is_before { "before" } else { "after" };
            let text = format!("{name} runs once when the stack is deployed, not {when} each task");
            self.remarks.add(&who, text);
            if is_before {
                before.push(Dependency {
                    service: name,
                    condition: Condition::Completed.into(),
                    timeout_ns: 0,
                });
            }
        }
        for task in others {
            if let Some(lifecycle) = &task.lifecycle
                && *lifecycle.hook == *"poststop"
            {
                let text = format!(
                    "the task {} is ignored: poststop tasks are not supported",
                    task.name
                );
                self.remarks.add(&who, text);
                task.mark_handled();
                continue;
            }
            let mut service = base.clone();
            service.spec.depends_on.clone_from(&before);
            self.convert_task(&who, &vars, group, task, service)?;
        }
        Ok(())
    }

    /// Adds a network alias to a service.
    fn add_network_alias(&mut self, target: &str, name: &str) {
        if name.is_empty() || name == target || self.stack.services.contains_key(name) {
            return;
        }
        if let Some(service) = self.stack.services.get_mut(target)
            && !service.aliases.iter().any(|alias| alias == name)
        {
            service.aliases.push(name.to_owned());
        }
    }

    fn convert_constraint(
        &mut self,
        who: &str,
        constraint: &Constraint,
        placement: &mut Placement,
    ) {
        let (left, right) = (&*constraint.left, &*constraint.right);
        let operator = match &*constraint.operand {
            "distinct_hosts" if right != "false" => {
                placement.max_replicas = 1;
                return;
            }
            "" | "=" | "==" | "is" => "==",
            "!=" | "not" => "!=",
            operand => {
                let text = format!(
                    "the constraint {left} {operand} {right} is left out: one compares for being \
                     equal or not"
                );
                return self.remarks.add(who, text);
            }
        };
        match convert_node_attribute(left) {
            Some(key) => {
                let constraint = format!("{key}{operator}{right}");
                placement.constraints.push(constraint);
                self.remarks.add_node_label_hint(who, &key);
            }
            None => {
                let text = format!(
                    "the constraint on {left} is ignored: label the nodes and use a node.labels \
                     constraint"
                );
                self.remarks.add(who, text);
            }
        }
    }

    fn convert_spread(&mut self, who: &str, spread: &Spread, placement: &mut Placement) {
        let key = convert_node_attribute(&spread.attribute);
        match key.filter(|key| key.starts_with("node.labels.")) {
            Some(key) => {
                self.remarks.add_node_label_hint(who, &key);
                placement.spread_over.push(key);
            }
            // Spreading over nodes needs no setting, because Skep's scheduler does it by default.
            None if spread.attribute.contains("unique") => {}
            None => {
                let text = format!(
                    "the spread on attribute {} is ignored: use a node label instead",
                    spread.attribute
                );
                self.remarks.add(who, text);
            }
        }
    }
}

/// Returns Skep's name of a node attribute.
fn convert_node_attribute(text: &str) -> Option<String> {
    let inside = text.strip_prefix("${")?.strip_suffix('}')?;
    let meta = inside
        .strip_prefix("meta.")
        .or(inside.strip_prefix("node.meta."));
    if let Some(label) = meta {
        return Some(format!("node.labels.{label}"));
    }
    let key = match inside {
        "node.unique.name" | "attr.unique.hostname" => "node.hostname",
        "node.datacenter" => "node.labels.datacenter",
        "node.class" => "node.labels.class",
        "node.pool" => "node.labels.pool",
        "attr.kernel.name" => "node.platform.os",
        "attr.cpu.arch" => "node.platform.arch",
        _ => return None,
    };
    Some(key.to_owned())
}

/// Converts a restart policy of Nomad.
fn convert_restart(restart: &types::Restart, is_job: bool) -> RestartPolicy {
    let most = *restart.attempts;
    RestartPolicy {
        delay_ns: Some(*restart.delay),
        // In Nomad, a service task that fails for good on one node is rescheduled on another, so
        // its restarts are not limited.
        ..if is_job {
            specs::on_failure_restart_policy(most)
        } else {
            RestartPolicy::default()
        }
    }
}

fn convert_update(update: &Update, is_global: bool) -> UpdateConfig {
    let deadline = update.progress_deadline.filter(|ns| *ns > 0);
    // For system jobs, `stagger` is the time between two nodes.
    let stagger = if is_global { *update.stagger } else { 0 };
    let mut config = UpdateConfig {
        monitor_ns: Some(*update.min_healthy_time).filter(|ns| *ns > 0),
        delay_ns: stagger.max(0),
        progress_deadline_ns: deadline.filter(|ns| *ns != PROGRESS_DEADLINE_NS),
        canary: *update.canary,
        auto_promote: *update.auto_promote && *update.canary > 0,
        ..specs::batched_update_config(update.max_parallel.unwrap_or(1))
    };
    if *update.auto_revert {
        config.set_failure_action(FailureAction::Rollback);
    }
    config
}
