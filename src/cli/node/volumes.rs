//! Volumes of a drained node: which of them move, and how far their moves are.

use std::collections::BTreeMap;

use serde::Serialize;
use skep_client::Client;
use skep_proto::human;
use skep_proto::objects::Identified;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Node, PlannedVolume, SwarmVolume, UpdateNode, VolumeMove};
use skep_proto::{Error, Result};

use super::drain::is_drained;
use crate::cli::rows::NameResolver;
use crate::cli::service::plan::{self, DryRunFlags, DryRunOutcome};
use crate::cli::values::format_bytes;
use crate::cli::{CommandResult, inspect};
use crate::ui::Ui;

/// Data for `--plan-format`: JSON output and template fields.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DrainPlanOutput<'a> {
    node: &'a str,
    volumes: Vec<VolumeOutput<'a>>,
    warnings: &'a [String],
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeOutput<'a> {
    name: &'a str,
    task: &'a str,
    /// Bytes; null if it was not measured in time.
    size: Option<i64>,
    /// Empty if the volume stays.
    to: &'a str,
    reason: &'a str,
}

/// Prints what a drain would do with the node's volumes.
pub async fn print_drain_plan(
    ui: &mut Ui,
    client: &Client,
    how: &DryRunFlags,
    node: &Node,
    drain: UpdateNode,
) -> CommandResult {
    let plan = plan::request_plan(client, Verb::UpdateNode(drain)).await?;
    ui.print_warnings(&plan.warnings);
    let name = node.hostname();
    let moves = plan.volumes.iter().any(|volume| !volume.to_node.is_empty());
    let outcome = match plan.unplaced {
        0 if is_drained(node) && !moves => DryRunOutcome::Nothing,
        0 => DryRunOutcome::Something,
        _ => DryRunOutcome::Unplaced,
    };
    if how.is_machine_readable() {
        let volumes = plan.volumes.iter().map(|volume| VolumeOutput {
            name: &volume.name,
            task: &volume.task,
            size: volume.size_bytes,
            to: &volume.to_node,
            reason: &volume.reason,
        });
        let shape = DrainPlanOutput {
            node: name,
            volumes: volumes.collect(),
            warnings: &plan.warnings,
        };
        inspect::print_objects(ui, how.plan_format.as_deref(), &[shape])?;
        return outcome.into_result();
    }
    ui.write_line(&match outcome {
        DryRunOutcome::Nothing => format!("{name}: nothing would change"),
        _ if plan.volumes.is_empty() => format!("{name}: drain; no volume would move"),
        _ => format!("{name}: drain"),
    })?;
    for volume in &plan.volumes {
        ui.write_line(&format!("  {}", describe_planned_volume(volume)))?;
    }
    outcome.into_result()
}

/// Returns what a drain will do with the node's volumes. Asks only if it has any, because a plan
/// waits for their sizes.
pub async fn plan_volume_moves(client: &Client, drain: &UpdateNode) -> Result<Vec<PlannedVolume>> {
    let records = client.volume_records().await?;
    if !records
        .iter()
        .any(|record| is_volume_on_node(record, &drain.node))
    {
        return Ok(Vec::new());
    }
    Ok(client
        .dry_run_write(Verb::UpdateNode(drain.clone()))
        .await?
        .volumes)
}

/// Describes a planned volume: `volume data (db.1, 5MiB) moves to beta`.
pub fn describe_planned_volume(volume: &PlannedVolume) -> String {
    let size = volume
        .size_bytes
        .map_or("size unknown".into(), human::bytes);
    let facts = match volume.task.as_str() {
        "" => size,
        task => format!("{task}, {size}"),
    };
    let fate = match volume.to_node.as_str() {
        "" => format!("stays on {}: {}", volume.from_node, volume.reason),
        to => format!("moves to {to}"),
    };
    format!("volume {} ({facts}) {fate}", volume.name)
}

fn is_volume_on_node(record: &SwarmVolume, node_id: &str) -> bool {
    record
        .current_copy()
        .is_some_and(|copy| copy.node_id == node_id)
}

/// Returns the unfinished move that takes a volume off the node. An operator's move that failed
/// earlier is no part of the drain.
pub fn outgoing_volume_move<'a>(record: &'a SwarmVolume, node_id: &str) -> Option<&'a VolumeMove> {
    record.r#move.as_ref().filter(|moving| {
        let is_open = moving.automatic && moving.stage() != Stage::Done;
        moving.from_node_id == node_id && (moving.is_active() || is_open)
    })
}

/// State of the moves off a drained node.
#[derive(Debug, Default)]
pub struct DrainVolumeMoves {
    /// Progress of each volume that has yet to leave, by name.
    pub pending: BTreeMap<String, String>,
    /// Whether a move is under way.
    pub is_active: bool,
    /// Error of a move that has failed or is blocked.
    pub trouble: Option<Error>,
    /// Descriptions of the volumes that have left, or that stay.
    pub settled: Vec<String>,
}

impl DrainVolumeMoves {
    /// Compares the records with the plan. `with_bytes` adds the bytes that were sent so far.
    pub fn from_records(
        node: &Node,
        records: &[SwarmVolume],
        planned: &[PlannedVolume],
        names: &NameResolver,
        with_bytes: bool,
    ) -> Self {
        let mut moves = Self::default();
        let planned: BTreeMap<&str, &PlannedVolume> = planned
            .iter()
            .map(|plan| (plan.name.as_str(), plan))
            .collect();
        for record in records {
            let (name, plan) = (&record.name, planned.get(record.name.as_str()));
            let stays = |why: &str| format!("volume {name} stays on {}: {why}", node.hostname());
            match (
                outgoing_volume_move(record, node.id()),
                plan,
                record.current_copy(),
            ) {
                (Some(moving), ..) if moving.stage() == Stage::Stranded => {
                    moves.settled.push(stays(&moving.error));
                }
                // The failure of an earlier drain, after which the volume stayed on its target.
                (Some(moving), None, _)
                    if !moving.is_active() && !is_volume_on_node(record, node.id()) => {}
                (Some(moving), ..) => {
                    let text = describe_move(moving, names, with_bytes);
                    let is_stuck = !moving.is_active() || is_move_failing_on_target(moving);
                    moves.is_active |= !is_stuck;
                    if is_stuck && moves.trouble.is_none() {
                        moves.trouble = Some(stuck_move_error(node, record, &text, moving));
                    }
                    moves.pending.insert(name.clone(), text);
                }
                (None, Some(_), Some(copy)) if copy.node_id != node.id() => {
                    let moved = format!("volume {name} has moved to {}", copy.hostname);
                    moves.settled.push(moved);
                }
                (None, Some(plan), Some(_)) if plan.to_node.is_empty() => {
                    moves.settled.push(stays(&plan.reason));
                }
                (None, Some(_), Some(_)) => {
                    moves
                        .pending
                        .insert(name.clone(), "is waiting its turn".into());
                }
                _ => {}
            }
        }
        moves
    }
}

fn is_move_failing_on_target(moving: &VolumeMove) -> bool {
    moving.stage() == Stage::Starting && !moving.error.is_empty()
}

fn describe_move(moving: &VolumeMove, names: &NameResolver, with_bytes: bool) -> String {
    let (to, task, error) = (
        names.node_name(&moving.to_node_id),
        &moving.task,
        &moving.error,
    );
    match moving.stage() {
        _ if is_move_failing_on_target(moving) => format!("is on {to}: {error}"),
        Stage::Copying if with_bytes => {
            let bytes = format_bytes(moving.bytes);
            format!("is being copied to {to}: {bytes}")
        }
        Stage::Copying => format!("is being copied to {to}"),
        Stage::Stopping if !task.is_empty() => format!("is waiting for {task} to stop"),
        Stage::Starting if !task.is_empty() => {
            format!("is waiting for {task} to become healthy on {to}")
        }
        Stage::Stopping | Stage::Finishing | Stage::Starting | Stage::Done => {
            format!("is syncing its final changes to {to}")
        }
        Stage::Returning => format!("is moving back from {to}: {error}"),
        Stage::Failed => format!("failed to move: {error}"),
        Stage::Blocked | Stage::Stranded => format!("cannot move: {error}"),
    }
}

fn stuck_move_error(node: &Node, record: &SwarmVolume, text: &str, moving: &VolumeMove) -> Error {
    let (name, has_left) = (&record.name, !is_volume_on_node(record, node.id()));
    let node = node.hostname();
    let retry = format!(
        "tasks that mount the volume keep running on node {node} while the swarm retries the move"
    );
    let hint = match moving.hint.as_str() {
        hint if has_left => hint.to_owned(),
        "" => retry,
        hint => format!("{hint}; {retry}"),
    };
    Error::precondition(format!("{node} is not drained: volume {name} {text}")).hint(hint)
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::VolumeCopy;

    use super::*;
    use crate::cli::rows::tests::node;

    /// Returns the moves off n1 for a volume that is on `on`, and was planned to move to `to`.
    fn moves(on: &str, to: &str, stage: Option<(Stage, bool)>) -> DrainVolumeMoves {
        let record = SwarmVolume {
            name: "data".into(),
            copies: vec![VolumeCopy {
                node_id: on.into(),
                hostname: on.into(),
                ..VolumeCopy::default()
            }],
            r#move: stage.map(|(stage, automatic)| VolumeMove {
                from_node_id: "n1".into(),
                to_node_id: "n2".into(),
                stage: stage.into(),
                automatic,
                bytes: 5 << 20,
                error: if stage > Stage::Done { "no space" } else { "" }.into(),
                hint: "free some".into(),
                ..VolumeMove::default()
            }),
            ..SwarmVolume::default()
        };
        let plan = PlannedVolume {
            name: "data".into(),
            to_node: to.into(),
            reason: "its service was removed".into(),
            ..PlannedVolume::default()
        };
        let names = NameResolver::from_objects(Vec::new(), vec![node("n2", "two", None)]);
        DrainVolumeMoves::from_records(&node("n1", "one", None), &[record], &[plan], &names, true)
    }

    #[test]
    fn a_volume_is_pending_until_its_move_is_over() {
        assert_eq!(
            moves("n1", "two", None).pending["data"],
            "is waiting its turn"
        );
        let copying = moves("n1", "two", Some((Stage::Copying, true)));
        assert_eq!(copying.pending["data"], "is being copied to two: 5MiB");
        let starting = moves("n2", "two", Some((Stage::Starting, true)));
        assert!(starting.is_active && starting.settled.is_empty());
        let done = moves("n2", "two", Some((Stage::Done, true)));
        assert!(done.pending.is_empty());
        assert_eq!(done.settled, ["volume data has moved to n2"]);
    }

    #[test]
    fn only_failures_of_this_drain_are_errors() {
        for stage in [Stage::Failed, Stage::Blocked] {
            let error = moves("n1", "two", Some((stage, true))).trouble.unwrap();
            assert!(error.message.ends_with("move: no space"), "{error}");
            assert!(error.hint.starts_with("free some; "), "{error:?}");
        }
        let earlier = moves("n1", "two", Some((Stage::Failed, false)));
        assert!(earlier.trouble.is_none() && !earlier.pending.is_empty());
    }

    #[test]
    fn volumes_that_stay_are_named_and_not_waited_for() {
        let stranded = moves("n1", "two", Some((Stage::Stranded, true)));
        assert_eq!(stranded.settled, ["volume data stays on one: no space"]);
        let removed = moves("n1", "", None);
        assert!(removed.settled[0].ends_with("its service was removed"));
        assert!(stranded.pending.is_empty() && removed.pending.is_empty());
    }
}
