//! `--dry-run` and `skep service plan`: previews of a change.

use serde::Serialize;
use skep_client::Client;
use skep_docker::json;
use skep_proto::names::NamedEnum;
use skep_proto::v1::planned_task::Action;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{PlanResponse, PlannedTask, Refusal};

use crate::cli::values::format_count;
use crate::cli::{CommandError, CommandResult, Exit, inspect};
use crate::ui::Ui;
use crate::ui::table::{align_columns_with, natural_cmp};

/// Maximum tasks listed by name per action; the others are only counted.
const TASKS_SHOWN_MAX: usize = 40;

/// Flags of commands that support a dry run.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub struct DryRunFlags {
    /// Show the changes without applying them. Exit status: 0 no changes, 1 changes, 2 some tasks
    /// would find no node, 255 the change is refused
    #[arg(long)]
    pub dry_run: bool,
    /// Output format of --dry-run: json, or a Go template such as '{{.Unplaced}}'
    #[arg(long, value_name = "FORMAT", requires = "dry_run")]
    pub plan_format: Option<String>,
}

impl DryRunFlags {
    /// Returns whether the output is JSON or a template.
    pub fn is_machine_readable(&self) -> bool {
        let format = self.plan_format.as_deref();
        format.is_some_and(|f| !f.trim().is_empty())
    }

    /// Creates the flags for `skep service plan`.
    pub fn for_plan_command(format: Option<String>) -> Self {
        Self {
            dry_run: true,
            plan_format: format,
        }
    }
}

/// Outcome of a dry run, which sets the exit status; ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DryRunOutcome {
    /// Nothing would change.
    Nothing,
    /// Something would change.
    Something,
    /// Some tasks would find no node.
    Unplaced,
}

impl DryRunOutcome {
    fn from_plan(plan: &PlanResponse) -> Self {
        match (plan.unplaced > 0, has_changes(plan)) {
            (true, _) => Self::Unplaced,
            (false, true) => Self::Something,
            (false, false) => Self::Nothing,
        }
    }

    /// Returns the result of the command, with its exit status.
    pub fn into_result(self) -> CommandResult {
        match self {
            Self::Unplaced => Err(CommandError::already_reported(Exit::Usage)),
            Self::Something => Err(CommandError::already_reported(Exit::Failed)),
            Self::Nothing => Ok(()),
        }
    }
}

/// Requests a dry run of `verb` and prints the result.
pub async fn print_dry_run(
    ui: &mut Ui,
    client: &Client,
    how: &DryRunFlags,
    verb: Verb,
) -> CommandResult {
    let checked = matches!(verb, Verb::UpdateService(_));
    let plan = request_plan(client, verb).await?;
    let outcome = print_plan(ui, how, &plan)?;
    if checked && has_changes(&plan) && !how.is_machine_readable() {
        ui.hint(&format!(
            "to apply exactly this plan, add --check-version {}",
            plan.service_version
        ));
    }
    outcome.into_result()
}

/// Requests a dry run of `verb`. Sets the exit status itself, for callers that report the error and
/// continue with the next service.
pub async fn request_plan(client: &Client, verb: Verb) -> Result<PlanResponse, CommandError> {
    let plan = client.dry_run_write(verb).await;
    plan.map_err(|error| CommandError::new(Exit::NotPlanned, error))
}

/// Prints the result of a dry run as text, as JSON or by a template.
pub fn print_plan(
    ui: &mut Ui,
    how: &DryRunFlags,
    plan: &PlanResponse,
) -> Result<DryRunOutcome, CommandError> {
    ui.print_service_warnings(service_name(plan), &plan.warnings);
    if how.is_machine_readable() {
        inspect::print_objects(ui, how.plan_format.as_deref(), &[PlanOutput::from(plan)])?
    } else {
        ui.write_text(&format_plan(plan))?
    }
    Ok(DryRunOutcome::from_plan(plan))
}

/// Returns whether the dry run changes any field or task.
fn has_changes(plan: &PlanResponse) -> bool {
    !plan.fields.is_empty() || plan.tasks.iter().any(|t| t.action() != Action::Keep)
}

/// Data for `--plan-format`: JSON output and template fields.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct PlanOutput {
    service: String,
    action: &'static str,
    world_version: u64,
    service_version: u64,
    fields: Vec<FieldChangeOutput>,
    tasks: Vec<TaskChangeOutput>,
    rolling: bool,
    unplaced: u64,
    verdicts: Vec<SchedulingVerdictOutput>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct FieldChangeOutput {
    path: String,
    before: String,
    after: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaskChangeOutput {
    name: String,
    action: &'static str,
    from: String,
    to: String,
    when: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SchedulingVerdictOutput {
    summary: String,
    refusals: Vec<NodeRejectionOutput>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeRejectionOutput {
    filter: &'static str,
    nodes: u32,
    reason: String,
    nearest: String,
    missing: String,
    remedy: String,
}

impl From<&PlanResponse> for PlanOutput {
    fn from(plan: &PlanResponse) -> Self {
        let fields = plan.fields.iter().map(|f| FieldChangeOutput {
            path: f.path.clone(),
            before: f.before.clone(),
            after: f.after.clone(),
        });
        let tasks = plan.tasks.iter().map(|t| TaskChangeOutput {
            name: t.name.clone(),
            action: t.action().word(),
            from: t.from_node.clone(),
            to: t.to_node.clone(),
            when: t.reason.clone(),
        });
        let rejection = |r: &Refusal| NodeRejectionOutput {
            filter: json::scheduling_filter_name(r.filter()),
            nodes: r.nodes,
            reason: r.reason.clone(),
            nearest: r.nearest.clone(),
            missing: r.missing.clone(),
            remedy: r.remedy.clone(),
        };
        let verdicts = plan.verdicts.iter().map(|v| SchedulingVerdictOutput {
            summary: v.summary.clone(),
            refusals: v.refusals.iter().map(rejection).collect(),
        });
        Self {
            service: service_name(plan).to_owned(),
            action: action_name(plan),
            world_version: plan.world_version,
            service_version: plan.service_version,
            fields: fields.collect(),
            tasks: tasks.collect(),
            rolling: plan.rolling,
            unplaced: plan.unplaced,
            verdicts: verdicts.collect(),
            warnings: plan.warnings.clone(),
        }
    }
}

fn service_name(plan: &PlanResponse) -> &str {
    let service = plan.after.as_ref().or(plan.before.as_ref());
    service.map_or("", |s| s.name())
}

fn action_name(plan: &PlanResponse) -> &'static str {
    match (&plan.before, &plan.after) {
        (None, _) => "create",
        (_, None) => "remove",
        _ if has_changes(plan) => "update",
        _ => "nothing",
    }
}

fn format_plan(plan: &PlanResponse) -> String {
    if !has_changes(plan) {
        return format!("{}: nothing would change\n", service_name(plan));
    }
    let mut text = format!("{}: {}\n", service_name(plan), action_name(plan));
    write_field_changes(&mut text, plan);
    write_task_changes(&mut text, plan);
    for verdict in &plan.verdicts {
        text.push_str(&format!(
            "\n{} would wait for a node: {}\n",
            format_count(plan.unplaced, "task"),
            verdict.summary
        ));
        for refusal in verdict.refusals.iter().filter(|r| !r.remedy.is_empty()) {
            text.push_str(&format!("  {}\n", refusal.remedy));
        }
    }
    text
}

/// Writes a line per field: `+` set, `-` unset, `~` changed.
fn write_field_changes(text: &mut String, plan: &PlanResponse) {
    let rows: Vec<Vec<String>> = plan
        .fields
        .iter()
        .map(|field| {
            let (sign, value) = match (field.before.as_str(), field.after.as_str()) {
                ("", after) => ('+', after.to_owned()),
                (before, "") => ('-', before.to_owned()),
                (before, after) => ('~', format!("{before} -> {after}")),
            };
            vec![format!("  {sign} {}", field.path), value]
        })
        .collect();
    if !rows.is_empty() {
        text.push_str("\nSpec\n");
        text.push_str(&align_columns_with(&rows, 0, 3));
    }
}

fn write_task_changes(text: &mut String, plan: &PlanResponse) {
    let mut counts = Vec::new();
    let mut rows = Vec::new();
    for (action, sign, done) in [
        (Action::Replace, '~', "replaced"),
        (Action::Move, '>', "moved"),
        (Action::Create, '+', "new"),
        (Action::Stop, '-', "stopped"),
        (Action::Keep, '=', "unchanged"),
    ] {
        let mut these: Vec<&PlannedTask> =
            plan.tasks.iter().filter(|t| t.action() == action).collect();
        these.sort_by(|a, b| natural_cmp(&a.name, &b.name));
        if these.is_empty() {
            continue;
        }
        counts.push(format!("{} {done}", these.len()));
        if action == Action::Keep {
            continue;
        }
        rows.extend(these.iter().take(TASKS_SHOWN_MAX).map(|task| {
            let place = match (task.from_node.as_str(), task.to_node.as_str()) {
                (from, to) if from == to || from.is_empty() => to.to_owned(),
                (from, "") => from.to_owned(),
                (from, to) => format!("{from} -> {to}"),
            };
            vec![
                format!("  {sign} {}", task.name),
                place,
                task.reason.clone(),
            ]
        }));
        if let Some(more) = these.len().checked_sub(TASKS_SHOWN_MAX).filter(|n| *n > 0) {
            rows.push(vec![format!("  {sign} {more} more")]);
        }
    }
    if counts.is_empty() {
        return;
    }
    text.push_str(&format!("\nTasks: {}\n", counts.join(", ")));
    text.push_str(&align_columns_with(&rows, 0, 3));
    if plan.rolling {
        text.push_str("  tasks are replaced gradually, according to the update config\n");
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{FieldDiff, Verdict};

    use super::*;
    use crate::cli::rows::tests::service;

    fn task(action: Action, name: &str, from: &str, to: &str, reason: &str) -> PlannedTask {
        PlannedTask {
            action: action.into(),
            name: name.into(),
            from_node: from.into(),
            to_node: to.into(),
            reason: reason.into(),
        }
    }

    #[test]
    fn a_plan_reads_as_a_diff() {
        let diff = |path: &str, before: &str, after: &str| FieldDiff {
            path: path.into(),
            before: before.into(),
            after: after.into(),
        };
        let plan = PlanResponse {
            before: Some(service("s1", "web", 3)),
            after: Some(service("s1", "web", 4)),
            service_version: 7,
            fields: vec![
                diff("replicated.replicas", "3", "4"),
                diff("labels[a]", "", "b"),
                diff("task.container.env[OLD]", "x", ""),
            ],
            tasks: vec![
                task(Action::Replace, "web.10", "one", "two", "in a later step"),
                task(Action::Replace, "web.2", "one", "one", "at once"),
                task(Action::Create, "web.4", "", "", "fits no node"),
                task(Action::Keep, "web.3", "one", "one", ""),
            ],
            verdicts: vec![Verdict {
                summary: "no suitable node: 2 nodes short of 1 GiB memory".into(),
                ..Verdict::default()
            }],
            unplaced: 1,
            rolling: true,
            ..PlanResponse::default()
        };
        insta::assert_snapshot!(format_plan(&plan), @r"
        web: update

        Spec
          ~ replicated.replicas       3 -> 4
          + labels[a]                 b
          - task.container.env[OLD]   x

        Tasks: 2 replaced, 1 new, 1 unchanged
          ~ web.2    one          at once
          ~ web.10   one -> two   in a later step
          + web.4                 fits no node
          tasks are replaced gradually, according to the update config

        1 task would wait for a node: no suitable node: 2 nodes short of 1 GiB memory
        ");
    }

    #[test]
    fn a_plan_without_changes_says_so() {
        let plan = PlanResponse {
            before: Some(service("s1", "web", 3)),
            after: Some(service("s1", "web", 3)),
            tasks: vec![task(Action::Keep, "web.1", "one", "one", "")],
            ..PlanResponse::default()
        };
        assert_eq!(format_plan(&plan), "web: nothing would change\n");
    }
}
