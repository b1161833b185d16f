//! Removal of volumes and of their copies.

use super::*;

#[test]
fn a_removed_volume_is_deleted_before_its_next_task_starts() {
    let mut lab = with_db();
    let discard = |when_unused| {
        Action::Discard(DiscardVolume {
            when_unused,
            node: String::new(),
        })
    };
    assert!(lab.ask(discard(false)).is_err());
    lab.ask(discard(true)).unwrap();
    lab.run_workers();
    assert_eq!(lab.copies(), [("n1", State::Current)]);
    lab.update_spec("db", true, on("n1"));
    lab.run_workers();
    assert_eq!(
        (lab.copies(), lab.runs_on("db").len()),
        (vec![("n1", State::Discarded)], 0)
    );
    let deleted = ReportVolume {
        name: "data".into(),
        node_id: "n1".into(),
        event: Event::Deleted.into(),
        ..ReportVolume::default()
    };
    lab.ok(Verb::ReportVolume(deleted));
    lab.run_workers();
    assert_eq!(lab.runs_on("db"), ["n1"]);
}

#[test]
fn a_copy_in_use_is_kept_while_another_task_on_its_node_stops() {
    for stopping in 0..2 {
        let mut lab = lab();
        lab.has("n1", "copy1");
        lab.add_service("cache", 2, |spec| {
            on("n1")(spec);
            mount("data")(spec);
        });
        lab.run_workers();
        let mut task = lab.live_tasks("cache").remove(stopping);
        task.set_desired(TaskState::Shutdown);
        lab.put(task);
        let discard = DiscardVolume {
            node: "n1".into(),
            when_unused: false,
        };
        let error = lab.ask(Action::Discard(discard)).unwrap_err();
        assert!(error.message.contains("is in use by cache."), "{error}");
    }
}
