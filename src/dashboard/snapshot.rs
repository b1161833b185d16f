//! State that the dashboard's viewers have: each object's JSON, and what changed between two reads.
//!
//! Invariant: pure. A viewer that has a snapshot and all later deltas has the same objects.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::Serialize;
use skep_client::FetchScope;

/// Maximum events kept for new viewers, of tasks and of other objects each.
const EVENTS_MAX: usize = 256;

/// Objects of one kind by id, as JSON.
type JsonObjectsById = BTreeMap<String, String>;

/// Kind of object that the dashboard shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Node,
    Service,
    Task,
    Network,
}

impl Kind {
    /// Returns the name of this kind's list in messages.
    fn list_name(self) -> &'static str {
        match self {
            Self::Node => "nodes",
            Self::Service => "services",
            Self::Task => "tasks",
            Self::Network => "networks",
        }
    }
}

/// All objects that viewers know.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    tables: BTreeMap<Kind, JsonObjectsById>,
    /// Ids of each service's tasks, sorted.
    of_service: BTreeMap<String, Vec<String>>,
    problems: String,
    events: VecDeque<String>,
    /// Kept apart, because they are so many that they would displace all other events.
    task_events: VecDeque<String>,
}

/// Changes to send to the viewers, as JSON.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Delta {
    changed: BTreeMap<Kind, Vec<String>>,
    gone: BTreeMap<Kind, Vec<String>>,
    problems: Option<String>,
    events: Vec<String>,
}

/// Returns a value as JSON on one line; `null` if it cannot be serialized, which the page's types
/// always can.
pub(super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_else(|_| "null".to_owned())
}

impl Delta {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns a JSON object with these changes, and before them the fields in `more`.
    pub fn to_json(&self, more: &[(&str, String)]) -> String {
        let mut fields: Vec<String> = Vec::new();
        let mut add = |name: &str, value: &str| fields.push(format!("\"{name}\":{value}"));
        for (name, value) in more {
            add(name, value);
        }
        for (kind, objects) in &self.changed {
            add(kind.list_name(), &format!("[{}]", objects.join(",")));
        }
        if !self.gone.is_empty() {
            let gone = self.gone.iter().map(|(kind, ids)| (kind.list_name(), ids));
            add("gone", &to_json(&gone.collect::<BTreeMap<_, _>>()));
        }
        if let Some(problems) = &self.problems {
            add("problems", problems);
        }
        if !self.events.is_empty() {
            add("events", &format!("[{}]", self.events.join(",")));
        }
        format!("{{{}}}", fields.join(","))
    }

    fn record_change(&mut self, table: &mut JsonObjectsById, kind: Kind, id: &str, object: String) {
        if table.get(id) != Some(&object) {
            self.changed.entry(kind).or_default().push(object.clone());
            table.insert(id.to_owned(), object);
        }
    }

    fn record_removal(&mut self, table: &mut JsonObjectsById, kind: Kind, id: String) {
        if table.remove(&id).is_some() {
            self.gone.entry(kind).or_default().push(id);
        }
    }
}

impl Snapshot {
    /// Stores the objects that a read of `scope` returned, and adds the changes to `delta`.
    pub fn update_objects<'a, T: Serialize>(
        &mut self,
        delta: &mut Delta,
        kind: Kind,
        scope: &FetchScope,
        objects: impl IntoIterator<Item = (&'a str, T)>,
    ) {
        let table = self.tables.entry(kind).or_default();
        let mut absent: BTreeSet<String> = match scope {
            FetchScope::All => table.keys().cloned().collect(),
            FetchScope::Ids(ids) => ids.iter().cloned().collect(),
        };
        for (id, object) in objects {
            absent.remove(id);
            delta.record_change(table, kind, id, to_json(&object));
        }
        for id in absent {
            delta.record_removal(table, kind, id);
        }
    }

    /// Stores all tasks of one service, and adds the changes to `delta`.
    pub fn update_tasks<'a, T: Serialize>(
        &mut self,
        delta: &mut Delta,
        service: &str,
        tasks: impl IntoIterator<Item = (&'a str, T)>,
    ) {
        let table = self.tables.entry(Kind::Task).or_default();
        let mut ids = Vec::new();
        for (id, task) in tasks {
            delta.record_change(table, Kind::Task, id, to_json(&task));
            ids.push(id.to_owned());
        }
        ids.sort();
        for id in self.of_service.remove(service).unwrap_or_default() {
            if ids.binary_search(&id).is_err() {
                delta.record_removal(table, Kind::Task, id);
            }
        }
        if !ids.is_empty() {
            self.of_service.insert(service.to_owned(), ids);
        }
    }

    /// Returns the services that have tasks.
    pub fn service_ids_with_tasks(&self) -> Vec<String> {
        self.of_service.keys().cloned().collect()
    }

    /// Stores the list of problems, and adds it to `delta` if it has changed.
    pub fn update_problems(&mut self, delta: &mut Delta, problems: &impl Serialize) {
        let problems = to_json(problems);
        if self.problems != problems {
            self.problems.clone_from(&problems);
            delta.problems = Some(problems);
        }
    }

    /// Stores an event, and adds it to `delta`.
    pub fn add_event(&mut self, delta: &mut Delta, event: &impl Serialize, is_of_task: bool) {
        let event = to_json(event);
        let kept = if is_of_task {
            &mut self.task_events
        } else {
            &mut self.events
        };
        if kept.len() >= EVENTS_MAX {
            kept.pop_front();
        }
        kept.push_back(event.clone());
        delta.events.push(event);
    }

    /// Returns the complete state as a delta, for a new viewer.
    pub fn to_full_delta(&self) -> Delta {
        let all =
            |(kind, table): (&Kind, &JsonObjectsById)| (*kind, table.values().cloned().collect());
        let events = self.events.iter().chain(&self.task_events);
        Delta {
            changed: self.tables.iter().map(all).collect(),
            problems: Some(match self.problems.as_str() {
                "" => "[]".to_owned(),
                problems => problems.to_owned(),
            }),
            events: events.cloned().collect(),
            ..Delta::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json as value};

    use super::*;

    fn object(id: &str, size: u8) -> (&str, Value) {
        (id, value!({"id": id, "size": size}))
    }

    #[test]
    fn delta_contains_only_changes() {
        let mut snapshot = Snapshot::default();
        let mut first = Delta::default();
        let all = [object("a", 1), object("b", 1)];
        snapshot.update_objects(&mut first, Kind::Node, &FetchScope::All, all.clone());
        assert_eq!(
            first.to_json(&[("name", to_json(&"x"))]),
            r#"{"name":"x","nodes":[{"id":"a","size":1},{"id":"b","size":1}]}"#
        );
        let mut same = Delta::default();
        snapshot.update_objects(&mut same, Kind::Node, &FetchScope::All, all);
        assert!(same.is_empty());
        let mut next = Delta::default();
        let asked = FetchScope::Ids(vec!["a".to_owned(), "b".to_owned()]);
        snapshot.update_objects(&mut next, Kind::Node, &asked, [object("b", 2)]);
        assert_eq!(
            next.to_json(&[]),
            r#"{"nodes":[{"id":"b","size":2}],"gone":{"nodes":["a"]}}"#
        );
    }

    #[test]
    fn task_events_do_not_displace_others() {
        let (mut snapshot, mut delta) = (Snapshot::default(), Delta::default());
        snapshot.add_event(&mut delta, &"deployed", false);
        for at in 0..EVENTS_MAX * 2 {
            snapshot.add_event(&mut delta, &at, true);
        }
        let events = snapshot.to_full_delta().events;
        assert_eq!(events.len(), EVENTS_MAX + 1);
        assert_eq!(events[0], r#""deployed""#);
    }

    /// Applies a message as the page does.
    fn apply(page: &mut BTreeMap<String, Value>, text: &str) {
        let message: Value = serde_json::from_str(text).unwrap();
        for task in message["tasks"].as_array().into_iter().flatten() {
            page.insert(task["id"].as_str().unwrap().to_owned(), task.clone());
        }
        for id in message["gone"]["tasks"].as_array().into_iter().flatten() {
            page.remove(id.as_str().unwrap());
        }
    }

    proptest! {
        #[test]
        fn applying_deltas_yields_the_snapshot(
            reads in proptest::collection::vec(
                (0_u8..3, proptest::collection::btree_map(0_u8..6, 0_u8..3, 0..6)),
                1..20,
            ),
        ) {
            let mut snapshot = Snapshot::default();
            let mut page = BTreeMap::new();
            for (service, tasks) in reads {
                let mut delta = Delta::default();
                let tasks: Vec<(String, u8)> = tasks
                    .into_iter()
                    .map(|(slot, size)| (format!("{service}.{slot}"), size))
                    .collect();
                let each = tasks.iter().map(|(id, size)| object(id, *size));
                snapshot.update_tasks(&mut delta, &service.to_string(), each);
                apply(&mut page, &delta.to_json(&[]));
            }
            let mut fresh = BTreeMap::new();
            apply(&mut fresh, &snapshot.to_full_delta().to_json(&[]));
            prop_assert_eq!(page, fresh);
        }
    }
}
