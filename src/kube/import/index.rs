//! Index of the converted workloads: a manifest may have thousands of them, and as many objects that
//! refer to them.

use std::collections::BTreeMap;

use super::types::StringMap;
use super::{ConvertedWorkload, Importer};
use crate::by_label::LabelIndex;
use crate::selector::LabelSelector;

/// Places of workloads in [`Importer::workloads`].
pub struct WorkloadIndex {
    by_label: LabelIndex<usize>,
    /// By kind and name.
    by_name: BTreeMap<(String, String), usize>,
}

impl WorkloadIndex {
    fn new(made: &[ConvertedWorkload]) -> Self {
        let (mut by_label, mut by_name) = (LabelIndex::default(), BTreeMap::new());
        for (place, workload) in made.iter().enumerate() {
            by_label.add(label_pairs(&workload.labels), place);
            let name = (workload.kind.clone(), workload.name.clone());
            by_name.entry(name).or_insert(place);
        }
        Self { by_label, by_name }
    }
}

fn label_pairs(labels: &StringMap) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|(key, value)| (key.as_str(), &**value))
}

impl Importer {
    /// Returns the places of the first `most` workloads that `fits` accepts. `labels` only narrow the
    /// search: `fits` has to check them, and may accept no workload without them.
    pub(super) fn find_by_labels(
        &mut self,
        labels: &StringMap,
        fits: impl Fn(&ConvertedWorkload) -> bool,
        most: usize,
    ) -> Vec<usize> {
        let index = self
            .index
            .get_or_insert_with(|| WorkloadIndex::new(&self.workloads));
        let wanted: LabelSelector = label_pairs(labels).collect();
        let near = index.by_label.candidates(&wanted).copied();
        let found = near.filter(|place| self.workloads.get(*place).is_some_and(&fits));
        found.take(most).collect()
    }

    /// Returns the workload of this kind and name.
    pub(super) fn find_by_name(&mut self, kind: &str, name: &str) -> Option<&ConvertedWorkload> {
        let index = self
            .index
            .get_or_insert_with(|| WorkloadIndex::new(&self.workloads));
        let place = index.by_name.get(&(kind.to_owned(), name.to_owned()))?;
        self.workloads.get(*place)
    }
}
