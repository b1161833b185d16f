//! Keeps tasks that the swarm's state lacks, because it was restored from an older backup. The
//! leader is told what it needs to adopt them, and those that it does not adopt run on.

use skep_proto::v1::{Assignments, TaskPlace, TaskReport, TaskState, TaskStatus};

use crate::store::KnownManagers;

/// Adds their places to reports on live tasks; `place` looks one up.
pub(super) fn add_task_placements(
    mut reports: Vec<TaskReport>,
    place: impl Fn(&str) -> Option<TaskPlace>,
) -> Vec<TaskReport> {
    for report in reports.iter_mut().filter(|report| is_task_live(report)) {
        report.place = place(&report.task_id);
    }
    reports
}

/// Updates, from a full set of assignments, which tasks run on although no leader knows them.
/// Returns false if nothing changed.
pub(super) fn update_tasks_kept_after_restore(
    known: &mut KnownManagers,
    change: &Assignments,
    reports: &[TaskReport],
) -> bool {
    let is_restored = change.restored_at_ns != 0 && change.restored_at_ns != known.restored_at_ns;
    let is_new = is_restored || change.rolled_back;
    let may_stay = |id: &String| is_new || known.kept.contains(id);
    let kept: Vec<String> = reports
        .iter()
        .filter(|report| is_task_live(report))
        .map(|report| &report.task_id)
        .filter(|id| may_stay(id) && !change.put.iter().any(|put| put.task_id == **id))
        .cloned()
        .collect();
    if !is_new && kept == known.kept {
        return false;
    }
    if is_new && !kept.is_empty() {
        tracing::warn!(
            tasks = ?kept,
            "these tasks are not in the backup that the swarm was restored from: their containers \
             keep running until they exit or `docker rm --force` removes them"
        );
    }
    if is_restored {
        known.restored_at_ns = change.restored_at_ns;
    }
    known.kept = kept;
    true
}

fn is_task_live(report: &TaskReport) -> bool {
    let state = report.status.as_ref().map(TaskStatus::state);
    state.is_some_and(|state| state <= TaskState::Running)
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::Assignment;

    use super::*;

    fn report(id: &str, state: TaskState) -> TaskReport {
        TaskReport {
            task_id: id.to_owned(),
            status: Some(TaskStatus {
                state: state.into(),
                ..TaskStatus::default()
            }),
            ..TaskReport::default()
        }
    }

    fn full(restored_at_ns: i64, named: &[&str]) -> Assignments {
        let put = |id: &&str| Assignment {
            task_id: (*id).to_owned(),
            ..Assignment::default()
        };
        Assignments {
            full: true,
            restored_at_ns,
            put: named.iter().map(put).collect(),
            ..Assignments::default()
        }
    }

    #[test]
    fn tasks_unknown_to_a_restored_leader_are_kept() {
        let mut known = KnownManagers::default();
        let mut reports = vec![
            report("a", TaskState::Running),
            report("b", TaskState::Running),
            report("c", TaskState::Running),
            report("ended", TaskState::Failed),
        ];
        assert!(!update_tasks_kept_after_restore(
            &mut known,
            &full(0, &["a"]),
            &reports
        ));
        assert!(update_tasks_kept_after_restore(
            &mut known,
            &full(7, &["a"]),
            &reports
        ));
        assert_eq!((known.restored_at_ns, known.kept.len()), (7, 2));
        assert_eq!(known.kept, ["b", "c"]);
        assert!(!update_tasks_kept_after_restore(
            &mut known,
            &full(7, &["a"]),
            &reports
        ));
        // The leader has removed the task after the restore, so it is not kept.
        assert!(!update_tasks_kept_after_restore(
            &mut known,
            &full(7, &[]),
            &reports
        ));
        // A leader of an older version does not say when the state was restored.
        assert!(!update_tasks_kept_after_restore(
            &mut known,
            &full(0, &["a"]),
            &reports
        ));
        assert!(update_tasks_kept_after_restore(
            &mut known,
            &full(7, &["a", "b"]),
            &reports
        ));
        reports[2] = report("c", TaskState::Complete);
        assert!(update_tasks_kept_after_restore(
            &mut known,
            &full(7, &["a", "b"]),
            &reports
        ));
        assert!(known.kept.is_empty());
    }

    #[test]
    fn tasks_missing_from_rolled_back_state_are_kept() {
        let mut known = KnownManagers::default();
        let reports = [report("a", TaskState::Running)];
        let rolled_back = Assignments {
            rolled_back: true,
            ..full(0, &[])
        };
        assert!(update_tasks_kept_after_restore(
            &mut known,
            &rolled_back,
            &reports
        ));
        assert!(!update_tasks_kept_after_restore(
            &mut known,
            &full(0, &[]),
            &reports
        ));
        assert_eq!(known.kept, ["a"]);
    }

    #[test]
    fn hello_includes_placement_only_for_live_tasks() {
        let reports = vec![
            report("a", TaskState::Running),
            report("b", TaskState::Complete),
        ];
        let place = |id: &str| {
            Some(TaskPlace {
                service_id: format!("of {id}"),
                ..TaskPlace::default()
            })
        };
        let placed = add_task_placements(reports, place);
        assert_eq!(placed[0].place, place("a"));
        assert_eq!(placed[1].place, None);
    }
}
