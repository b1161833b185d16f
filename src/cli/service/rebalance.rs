//! `skep service rebalance`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::planned_task::Action;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{PlanResponse, RebalanceService};

use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Move tasks from crowded nodes to less loaded ones
///
/// Moves as few tasks as possible, and stops each one only once its replacement runs. Tasks with
/// bind mounts or local volumes stay where their data is.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Show which tasks would move, without moving them
    #[arg(long)]
    dry_run: bool,
    /// Maximum number of tasks to move per service; 0 for no limit
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    max_moves: u64,
    /// Ids, names or unique prefixes; none for every service
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::complete_service_names))]
    services: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut services = args.services;
    if services.is_empty() {
        let all = client.services(Vec::new()).await?;
        services = all.iter().map(|s| s.name().to_owned()).collect();
        services.sort();
    }
    let mut each = BatchOutcome::default();
    for service in services {
        let verb = Verb::RebalanceService(RebalanceService {
            service: service.clone(),
            max_moves: args.max_moves,
        });
        let said = if args.dry_run {
            client
                .dry_run_write(verb)
                .await
                .map(|plan| describe_task_moves(&service, &plan))
        } else {
            client.write(verb).await.map(|done| done.warnings)
        };
        let lines = each.record(ui, said).unwrap_or_default();
        ui.write_lines(lines)?;
    }
    each.finish()
}

/// Returns a line per planned move, or the reasons why there is none.
fn describe_task_moves(service: &str, plan: &PlanResponse) -> Vec<String> {
    let moves = plan
        .tasks
        .iter()
        .filter(|t| t.action() == Action::Move && t.from_node != t.to_node);
    let mut lines: Vec<String> = moves
        .map(|t| {
            format!(
                "{service}: {} would move from {} to {}",
                t.name, t.from_node, t.to_node
            )
        })
        .collect();
    if lines.is_empty() {
        lines.extend(plan.warnings.iter().cloned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use skep_proto::v1::PlannedTask;

    #[test]
    fn only_moves_are_shown() {
        let task = |action: Action, to: &str| PlannedTask {
            action: action.into(),
            name: "web.1".into(),
            from_node: "n1".into(),
            to_node: to.into(),
            ..PlannedTask::default()
        };
        let plan = PlanResponse {
            tasks: vec![task(Action::Keep, "n1"), task(Action::Move, "n2")],
            warnings: vec!["web: moving task web.1 from n1 to n2".into()],
            ..PlanResponse::default()
        };
        assert_eq!(
            describe_task_moves("web", &plan),
            ["web: web.1 would move from n1 to n2"]
        );
        let nothing = PlanResponse {
            warnings: vec!["web: nothing to move".into()],
            ..PlanResponse::default()
        };
        assert_eq!(
            describe_task_moves("web", &nothing),
            ["web: nothing to move"]
        );
    }
}
