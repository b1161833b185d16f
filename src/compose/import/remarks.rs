//! Remarks on an import: each sentence once, with all objects that it concerns.

use std::collections::BTreeMap;

pub use crate::compat::import_remarks::*;

/// Remarks in the order of their first appearance.
#[derive(Debug, Clone, Default)]
pub struct ImportWarnings {
    /// Names of objects by sentence. Sentences are numbered as they came, and so are the names of each.
    found: BTreeMap<String, (usize, BTreeMap<String, usize>)>,
}

impl ImportWarnings {
    /// Adds a remark on the object `who`.
    pub fn add(&mut self, who: &str, text: impl Into<String>) {
        let number = self.found.len();
        let place = self.found.entry(text.into());
        let (_, names) = place.or_insert_with(|| (number, BTreeMap::new()));
        if !names.contains_key(who) {
            names.insert(who.to_owned(), names.len());
        }
    }

    /// Tells the user to label nodes, if a constraint or preference has a label as its `key`.
    pub(super) fn add_node_label_hint(&mut self, who: &str, key: &str) {
        if let Some(label) = key.strip_prefix("node.labels.") {
            let text = format!(
                "asks nodes for the label {label}: skep node update --label-add {label}=VALUE NODE"
            );
            self.add(who, text);
        }
    }

    /// Returns the remarks on `who`, each with its name.
    pub fn for_object(&self, who: &str) -> Vec<String> {
        let found = self.found.iter();
        let own = found.filter(|(_, (_, names))| names.contains_key(who));
        sort_by_insertion_order(own.map(|(text, (number, _))| (*number, format!("{who}: {text}"))))
    }

    /// Formats the remarks, one per line.
    pub fn into_lines(self) -> Vec<String> {
        let found = self.found.into_iter();
        sort_by_insertion_order(found.map(|(text, (number, names))| {
            let names = names.into_iter().map(|(name, number)| (number, name));
            let names = sort_by_insertion_order(names).join(", ");
            (number, format!("{names}: {text}"))
        }))
    }
}

/// Returns texts in the order of their numbers.
fn sort_by_insertion_order(numbered: impl Iterator<Item = (usize, String)>) -> Vec<String> {
    let texts: BTreeMap<usize, String> = numbered.collect();
    texts.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remarks_keep_first_appearance_order() {
        let mut remarks = ImportWarnings::default();
        for (who, text) in [("b", "z"), ("b", "a"), ("a", "z"), ("b", "z"), ("c", "z")] {
            remarks.add(who, text);
        }
        assert_eq!(remarks.for_object("b"), ["b: z", "b: a"]);
        assert_eq!(remarks.for_object("c"), ["c: z"]);
        assert_eq!(remarks.into_lines(), ["b, a, c: z", "b: a"]);
    }
}
