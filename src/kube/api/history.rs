//! Earlier revisions of workloads, for `kubectl rollout history` and `undo`.
//!
//! They are kept in the record of the workload, and so in its service: each as the patch that leads
//! back to it from the one after it, which usually takes some hundred bytes. A change by `skep` or
//! Docker's clients is no part of that; the service's previous spec adds the latest one.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skep_proto::v1::update_status::State as Update;
use skep_proto::v1::{Service, UpdateStatus};

use super::stored::ObjectRecord;
use super::template::copy_images_from_task;
use super::workload::{REVISION, Workload, get_pod_template};
use crate::json::{items_at, value_at};
use crate::patch;

/// Revisions that are kept beside the present one unless the workload says otherwise, as in
/// Kubernetes.
const HISTORY_LIMIT_DEFAULT: u64 = 10;
/// Maximum size of all patches of a workload, bytes. The oldest revisions are dropped first.
const PATCHES_BYTES_MAX: usize = 64 << 10;
/// Annotation that is of the object as a whole, and too long to be kept with each revision.
const APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Annotation that `kubectl rollout history` shows beside a revision.
const CAUSE: &str = "kubernetes.io/change-cause";

/// Revisions in the record of a workload.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct RevisionHistory {
    /// Number of the record's own template; 0 if it has none.
    number: u64,
    /// Earlier revisions, the newest first.
    earlier: Vec<HistoryEntry>,
    /// Beginning of the rollback after which this was written, Unix ns. It may still go on then.
    rollback: Option<i64>,
}

#[derive(Debug, Clone, PartialEq)]
struct HistoryEntry {
    number: u64,
    version: u64,
    back: Value,
}

/// A template that a workload has or had.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Revision {
    /// Number that kubectl shows.
    pub number: u64,
    /// Version of the service's template; an impossible one if no task can have it.
    pub version: u64,
    /// `template`, and the `annotations` of the workload at that time.
    state: Value,
    /// The template without empty fields, which clients add when they write one back.
    normalized_template: Value,
}

impl Revision {
    fn new(number: u64, version: u64, state: Value) -> Self {
        let normalized_template = strip_empty_fields(state.get("template").unwrap_or(&Value::Null));
        Self {
            number,
            version,
            state,
            normalized_template,
        }
    }

    pub fn template(&self) -> &Value {
        value_at(&self.state, "/template")
    }

    pub fn annotations(&self) -> &Value {
        value_at(&self.state, "/annotations")
    }
}

impl RevisionHistory {
    /// Parses the stored form, in which the list may be absent.
    pub fn parse(record: &Value) -> Self {
        let number = |value: &Value, name: &str| value.get(name).and_then(Value::as_u64);
        let earlier = items_at(record, "/earlier").map(|step| HistoryEntry {
            number: number(step, "revision").unwrap_or_default(),
            version: number(step, "version").unwrap_or_default(),
            back: step.get("back").cloned().unwrap_or_default(),
        });
        Self {
            number: number(record, "revision").unwrap_or_default(),
            earlier: earlier.collect(),
            rollback: record.get("rollback").and_then(Value::as_i64),
        }
    }

    /// Adds the stored form to that of the record.
    pub fn write_to_record(&self, record: &mut Value) {
        if self.number == 0 {
            return;
        }
        let earlier = self.earlier.iter().map(
            |step| json!({"revision": step.number, "version": step.version, "back": step.back}),
        );
        let earlier: Vec<Value> = earlier.collect();
        let own = json!({
            "revision": self.number, "earlier": earlier, "rollback": self.rollback,
        });
        patch::json_merge_patch(record, &own);
    }

    /// Returns the history of a record that takes the place of a service's present one.
    pub fn for_update(now: &Service, object: &Value) -> Self {
        let mut all = service_revisions(now);
        let new = Revision::new(0, 0, revision_snapshot(object));
        let mut number = all.last().map_or(1, |present| present.number);
        if rolled_back_update_status(&Workload::from_service(now)).is_some() {
            // The revision that failed had the next number. This one is new even if its template is the
            // present one: whoever writes that again does not hear of the failure any more.
            number += 2;
        } else if all
            .last()
            .is_some_and(|last| last.normalized_template != new.normalized_template)
        {
            number += 1;
        }
        all.retain(|revision| revision.normalized_template != new.normalized_template);
        let mut left = PATCHES_BYTES_MAX;
        let mut earlier = Vec::new();
        let mut after = new.state;
        for revision in all.into_iter().rev().take(history_limit(object)) {
            let back = patch::diff(&after, &revision.state);
            let Some(rest) = left.checked_sub(back.to_string().len()) else {
                break;
            };
            left = rest;
            after = revision.state;
            earlier.push(HistoryEntry {
                number: revision.number,
                version: revision.version,
                back,
            });
        }
        Self {
            number,
            earlier,
            rollback: automatic_rollback_status(now).map(|update| update.started_at_ns),
        }
    }

    fn previous_revision(&self) -> u64 {
        self.earlier.first().map_or(0, |step| step.number)
    }
}

/// Returns how many earlier revisions of a workload are kept.
fn history_limit(object: &Value) -> usize {
    let limit = object.pointer("/spec/revisionHistoryLimit");
    let limit = limit
        .and_then(Value::as_u64)
        .unwrap_or(HISTORY_LIMIT_DEFAULT);
    usize::try_from(limit).unwrap_or(usize::MAX)
}

/// Returns what a revision restores of an object.
fn revision_snapshot(object: &Value) -> Value {
    let annotations = object.pointer("/metadata/annotations");
    let mut annotations = annotations.cloned().unwrap_or_else(|| json!({}));
    if let Value::Object(annotations) = &mut annotations {
        annotations.retain(|name, _| ![APPLIED, REVISION].contains(&name.as_str()));
    }
    json!({"template": get_pod_template(object), "annotations": annotations})
}

/// Returns a value without empty fields.
fn strip_empty_fields(value: &Value) -> Value {
    let is_empty = |value: &Value| value.is_null() || *value == json!({}) || *value == json!([]);
    match value {
        Value::Object(fields) => {
            let fields = fields.iter();
            let fields = fields.map(|(name, value)| (name.clone(), strip_empty_fields(value)));
            Value::Object(fields.filter(|(_, value)| !is_empty(value)).collect())
        }
        Value::Array(items) => items.iter().map(strip_empty_fields).collect(),
        other => other.clone(),
    }
}

/// Returns the number of a workload's present revision.
pub(super) fn current_revision(now: &Workload<'_>) -> u64 {
    let own = &now.record.history;
    let before = service_before_update(now.service).map_or(0, |before| {
        let before = Workload::from_service(&before).record;
        let template = |object| strip_empty_fields(get_pod_template(object));
        if template(&before.object) == template(&now.record.object) {
            before.history.previous_revision()
        } else {
            before.history.number.max(1)
        }
    });
    // A template that came back by a rollback is the newest again.
    match own.previous_revision().max(before) {
        latest if own.number > latest => own.number,
        latest => latest + 1,
    }
}

/// Returns the service as it was before its last change.
fn service_before_update(service: &Service) -> Option<Service> {
    Some(Service {
        meta: service.meta.clone(),
        spec: Some(service.previous_spec.clone()?),
        ..Service::default()
    })
}

/// Returns all known revisions of a service, the present one last.
pub(super) fn service_revisions(service: &Service) -> Vec<Revision> {
    let now = Workload::from_service(service);
    let object = &now.record.object;
    let (number, version) = (current_revision(&now), service.template_version);
    let present = Revision::new(number, version, revision_snapshot(object));
    let mut known: BTreeMap<u64, Revision> = BTreeMap::new();
    let mut add = |revision: Revision| {
        // The same template may have an older number in the other spec.
        let is_newer = |other: &Revision| {
            other.normalized_template == revision.normalized_template
                && other.number >= revision.number
        };
        if !is_newer(&present) && !known.values().any(is_newer) {
            known.retain(|_, other| other.normalized_template != revision.normalized_template);
            known.entry(revision.number).or_insert(revision);
        }
    };
    earlier_revisions(service).into_iter().for_each(&mut add);
    if let Some(before) = service_before_update(service) {
        let others = service.templates.iter().map(|template| template.version);
        let others = others.filter(|version| *version != service.template_version);
        let record = Workload::from_service(&before).record;
        let number = record.history.number.max(1);
        let state = revision_snapshot(&record.object);
        add(Revision::new(number, others.max().unwrap_or(0), state));
        earlier_revisions(&before).into_iter().for_each(&mut add);
    }
    while known.len() > history_limit(object) {
        known.pop_first();
    }
    // Templates that differ for Kubernetes only share a version. Its tasks are of the newest of them.
    let mut taken = BTreeSet::from([0, service.template_version]);
    for revision in known.values_mut().rev() {
        if !taken.insert(revision.version) {
            revision.version = u64::MAX - revision.number;
        }
    }
    known.into_values().chain([present]).collect()
}

/// Returns the status of a workload's last update if that failed and was rolled back by itself, and
/// nobody has written the workload since.
pub(super) fn rolled_back_update_status<'a>(now: &Workload<'a>) -> Option<&'a UpdateStatus> {
    let known = now.record.history.rollback;
    automatic_rollback_status(now.service).filter(|update| known != Some(update.started_at_ns))
}

/// Returns the status of a rollback that began by itself. One that somebody asked for has no failure
/// before it.
fn automatic_rollback_status(service: &Service) -> Option<&UpdateStatus> {
    let update = service.update_status.as_ref()?;
    let is_rollback = matches!(
        update.state(),
        Update::RollbackStarted | Update::RollbackPaused | Update::RollbackCompleted
    );
    (is_rollback && !update.first_failure.is_empty()).then_some(update)
}

/// Returns all known revisions of a workload, also the one that was rolled back.
pub(super) fn revisions_including_failed(now: &Workload<'_>) -> Vec<Revision> {
    let mut all = service_revisions(now.service);
    if let Some(failed) = failed_revision(now) {
        // An earlier revision that somebody went back to is the newest, as if it had not failed.
        all.retain(|revision| revision.version != failed.version);
        all.push(failed);
    }
    all
}

/// Returns the revision that failed and was rolled back, as the newest one. `kubectl rollout undo` goes
/// to the one before the newest: that is then the present one, not an even older one.
///
/// Its object is gone with the rollback. Only its images are known, from the service's task spec.
fn failed_revision(now: &Workload<'_>) -> Option<Revision> {
    let service = now.service;
    let update = rolled_back_update_status(now)?;
    let others = service.templates.iter();
    let others = others.filter(|template| template.version != service.template_version);
    let tried = others.max_by_key(|template| template.version);
    let mut state = revision_snapshot(&now.record.object);
    let task = tried.and_then(|template| template.task.as_ref());
    if let (Some(template), Some(task)) = (state.get_mut("template"), task) {
        copy_images_from_task(template, task);
    }
    let why = json!({ CAUSE: format!("rolled back: {}", update.first_failure) });
    let noted = json!({"annotations": why, "template": {"metadata": {"annotations": why}}});
    patch::json_merge_patch(&mut state, &noted);
    let number = current_revision(now) + 1;
    let version = tried.map_or(u64::MAX - number, |template| template.version);
    Some(Revision::new(number, version, state))
}

/// Returns the earlier revisions in a service's record, the newest first.
fn earlier_revisions(service: &Service) -> Vec<Revision> {
    // As it was written, because the patches begin there.
    let Some(record) = ObjectRecord::from_service(service) else {
        return Vec::new();
    };
    let mut state = revision_snapshot(&record.object);
    let mut all = Vec::new();
    for step in record.history.earlier {
        if patch::json_patch(&mut state, &step.back).is_err() {
            break;
        }
        all.push(Revision::new(step.number, step.version, state.clone()));
    }
    all
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{ContainerSpec, ServiceSpec, TaskSpec, Template};

    use super::super::stored::OBJECT;
    use super::*;

    fn deployment(image: &str) -> Value {
        json!({"kind": "Deployment", "metadata": {"name": "web"}, "spec": {"template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": image, "args": ["serve", "--all"]}]},
        }}})
    }

    /// Returns the service after a client wrote `object` over the one of `now`.
    fn written(now: Option<&Service>, object: &Value) -> Service {
        let record = ObjectRecord {
            object: object.clone(),
            history: now.map_or_else(RevisionHistory::default, |now| {
                RevisionHistory::for_update(now, object)
            }),
            ..ObjectRecord::default()
        };
        let container = ContainerSpec {
            image: text(object).to_owned(),
            ..ContainerSpec::default()
        };
        Service {
            template_version: now.map_or(50, |now| now.template_version + 7),
            previous_spec: now.and_then(|now| now.spec.clone()),
            spec: Some(ServiceSpec {
                labels: [(OBJECT.to_owned(), record.serialize())].into(),
                task: Some(TaskSpec {
                    container: Some(container),
                    ..TaskSpec::default()
                }),
                ..ServiceSpec::default()
            }),
            ..Service::default()
        }
    }

    fn text(object: &Value) -> &str {
        crate::str_at(object, "/spec/template/spec/containers/0/image")
    }

    /// Returns the revisions with their images.
    fn seen(service: &Service) -> Vec<(u64, String)> {
        let all = service_revisions(service).into_iter();
        let seen = all.map(|revision| {
            let object = json!({"spec": {"template": revision.template()}});
            (revision.number, text(&object).to_owned())
        });
        let seen: Vec<(u64, String)> = seen.collect();
        assert_eq!(
            seen.last().unwrap().0,
            current_revision(&Workload::from_service(service))
        );
        seen
    }

    fn images(numbers: &[(u64, u64)]) -> Vec<(u64, String)> {
        let image = |(number, tag): &(u64, u64)| (*number, format!("web:{tag}"));
        numbers.iter().map(image).collect()
    }

    /// Returns a service whose image was changed so often, beginning with `web:1`.
    fn changed(times: u64) -> Service {
        let first = written(None, &deployment("web:1"));
        (2..=times + 1).fold(first, |now, tag| {
            written(Some(&now), &deployment(&format!("web:{tag}")))
        })
    }

    #[test]
    fn ten_earlier_revisions_are_stored_compactly() {
        assert_eq!(seen(&changed(0)), images(&[(1, 1)]));
        let service = changed(13);
        let all: Vec<(u64, u64)> = (4..=14).map(|number| (number, number)).collect();
        assert_eq!(seen(&service), images(&all));
        let label = &service.spec.as_ref().unwrap().labels[OBJECT];
        assert!(label.len() < 2_000, "{} bytes", label.len());
        let versions: BTreeSet<u64> = service_revisions(&service)
            .iter()
            .map(|r| r.version)
            .collect();
        assert_eq!(versions, (4..=14).map(|n| 43 + n * 7).collect());

        let mut few = deployment("web:15");
        few["spec"]["revisionHistoryLimit"] = json!(1);
        let service = written(Some(&service), &few);
        assert_eq!(seen(&service), images(&[(14, 14), (15, 15)]));
    }

    #[test]
    fn a_revision_that_is_restored_is_the_newest() {
        let mut second = deployment("web:2");
        // As kubectl writes it back.
        second["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({});
        let service = written(Some(&changed(3)), &second);
        let wanted = images(&[(1, 1), (3, 3), (4, 4), (5, 2)]);
        assert_eq!(seen(&service), wanted);
        // What does not change the template is no revision.
        let mut noted = second.clone();
        noted["metadata"]["labels"] = json!({"a": "b"});
        assert_eq!(seen(&written(Some(&service), &noted)), wanted);
    }

    #[test]
    fn rolled_back_revision_is_newest_until_the_next_write() {
        let task = |image: &str| TaskSpec {
            container: Some(ContainerSpec {
                image: image.to_owned(),
                ..ContainerSpec::default()
            }),
            ..TaskSpec::default()
        };
        let mut service = changed(1);
        service.previous_spec = None;
        service.templates = vec![Template {
            version: 90,
            task: Some(task("web:bad")),
            ..Template::default()
        }];
        let failed = |service: &Service| failed_revision(&Workload::from_service(service));
        assert_eq!(failed(&service), None);
        service.update_status = Some(UpdateStatus {
            state: Update::RollbackCompleted.into(),
            first_failure: "web.1 is failed".to_owned(),
            ..UpdateStatus::default()
        });
        assert_eq!(seen(&service), images(&[(1, 1), (2, 2)]));
        let last = failed(&service).unwrap();
        assert_eq!((last.number, last.version), (3, 90));
        assert_eq!(last.annotations()[CAUSE], "rolled back: web.1 is failed");
        let image = last.template().pointer("/spec/containers/0/image");
        assert_eq!(image, Some(&json!("web:bad")));
        // Even the present template is then a new revision.
        let mut again = written(Some(&service), &deployment("web:2"));
        assert_eq!(seen(&again), images(&[(1, 1), (4, 2)]));
        // The rollback may still go on, but whoever writes during it knows of it.
        again.update_status.clone_from(&service.update_status);
        assert_eq!(
            rolled_back_update_status(&Workload::from_service(&again)),
            None
        );
        let mut third = written(Some(&again), &deployment("web:2"));
        assert_eq!(seen(&third), images(&[(1, 1), (4, 2)]));
        third.update_status.clone_from(&service.update_status);
        assert_eq!(
            rolled_back_update_status(&Workload::from_service(&third)),
            None
        );
        third.update_status.as_mut().unwrap().started_at_ns += 1;
        assert!(
            rolled_back_update_status(&Workload::from_service(&third)).is_some(),
            "another one"
        );
    }

    #[test]
    fn earlier_revision_that_failed_again_is_listed_once() {
        let mut service = changed(2);
        service.previous_spec = None;
        service.templates = vec![Template {
            version: 50,
            ..Template::default()
        }];
        service.update_status = Some(UpdateStatus {
            state: Update::RollbackCompleted.into(),
            first_failure: "web.1 is failed".to_owned(),
            ..UpdateStatus::default()
        });
        let all = revisions_including_failed(&Workload::from_service(&service));
        let all: Vec<(u64, u64)> = all.iter().map(|r| (r.number, r.version)).collect();
        assert_eq!(all, [(2, 57), (3, 64), (4, 50)]);
    }

    #[test]
    fn changes_by_others_are_revisions_as_well() {
        let mut service = changed(2);
        std::mem::swap(&mut service.spec, &mut service.previous_spec);
        let rolled_back = images(&[(1, 1), (3, 3), (4, 2)]);
        assert_eq!(seen(&service), rolled_back);
        let next = written(Some(&service), &deployment("web:5"));
        let all = [rolled_back, images(&[(5, 5)])].concat();
        assert_eq!(seen(&next), all);

        let mut service = written(Some(&changed(2)), &deployment("web:1"));
        std::mem::swap(&mut service.spec, &mut service.previous_spec);
        assert_eq!(seen(&service), images(&[(2, 2), (4, 1), (5, 3)]));

        let mut service = changed(1);
        service.previous_spec = service.spec.clone();
        let task = service.spec.as_mut().unwrap().task.as_mut().unwrap();
        task.container.as_mut().unwrap().image = "web:9".to_owned();
        assert_eq!(seen(&service), images(&[(1, 1), (2, 2), (3, 9)]));
    }
}
