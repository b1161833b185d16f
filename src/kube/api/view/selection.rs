//! Index of workloads by namespace, name and the labels of their pods. There may be thousands of them,
//! and as many objects that refer to them.

use std::collections::BTreeMap;

use serde_json::Value;

use super::super::workload::Workload;
use crate::by_label::{LabelIndex, label_pairs};
use crate::selector::LabelSelector;

/// Workloads by what refers to them.
#[derive(Debug)]
pub(super) struct WorkloadIndex<'a> {
    /// By namespace.
    by_label: BTreeMap<&'a str, LabelIndex<&'a Workload<'a>>>,
    /// By namespace, kind and name.
    by_name: BTreeMap<(&'a str, &'a str, &'a str), &'a Workload<'a>>,
}

impl<'a> WorkloadIndex<'a> {
    /// Indexes these workloads.
    pub fn new(workloads: &'a [Workload<'a>]) -> Self {
        let mut by_label: BTreeMap<&str, LabelIndex<_>> = BTreeMap::new();
        let mut by_name = BTreeMap::new();
        for workload in workloads {
            let of_space = by_label.entry(workload.space).or_default();
            of_space.add(label_pairs(pod_labels(workload)), workload);
            let name = (workload.space, workload.kind, workload.name);
            by_name.entry(name).or_insert(workload);
        }
        Self { by_label, by_name }
    }

    /// Returns the workloads of a namespace whose pods are selected, in order. An empty selector selects
    /// none.
    pub fn select<'s>(
        &'s self,
        space: &str,
        selector: &'s LabelSelector,
    ) -> impl Iterator<Item = &'a Workload<'a>> + use<'s, 'a> {
        let of_space = self.by_label.get(space);
        let of_space = of_space.filter(|_| !selector.is_empty()).into_iter();
        let near = of_space
            .flat_map(move |all| all.candidates(selector))
            .copied();
        near.filter(move |workload| selector.matches(pod_labels(workload)))
    }

    /// Returns the workload of this namespace, kind and name.
    pub fn find_by_name(&self, space: &str, kind: &str, name: &str) -> Option<&Workload<'a>> {
        self.by_name.get(&(space, kind, name)).copied()
    }
}

fn pod_labels<'a>(workload: &'a Workload<'_>) -> Option<&'a Value> {
    workload.template().pointer("/metadata/labels")
}
