//! Index by labels. Of thousands of things, a selector has to be compared only with those that have a
//! label which it asks for.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;

pub use crate::compat::by_label::*;
use crate::selector::LabelSelector;

/// Things in the order in which they were added, and where those with each label are.
#[derive(Debug, Clone)]
pub struct LabelIndex<T> {
    things: Vec<T>,
    all: Vec<usize>,
    /// By the key of a label, and then by its value.
    places: BTreeMap<String, BTreeMap<String, Vec<usize>>>,
}

impl<T> Default for LabelIndex<T> {
    fn default() -> Self {
        Self {
            things: Vec::new(),
            all: Vec::new(),
            places: BTreeMap::new(),
        }
    }
}

impl<T> LabelIndex<T> {
    /// Adds a thing with these labels.
    pub fn add<'a>(&mut self, labels: impl IntoIterator<Item = (&'a str, &'a str)>, thing: T) {
        let place = self.things.len();
        for (key, value) in labels {
            let values = self.places.entry(key.to_owned()).or_default();
            values.entry(value.to_owned()).or_default().push(place);
        }
        self.all.push(place);
        self.things.push(thing);
    }

    /// Returns everything that a selector may select, in order: what has the rarest of the labels that
    /// it asks for. The other conditions are not checked.
    pub fn candidates<'a>(
        &'a self,
        selector: &LabelSelector,
    ) -> impl Iterator<Item = &'a T> + use<'a, T> {
        let asked = selector
            .required_labels()
            .map(|(key, values)| self.positions_for_label(key, values));
        let rarest = asked.min_by_key(|lists| lists.iter().map(|list| list.len()).sum::<usize>());
        let places: Cow<'a, [usize]> = match rarest.as_deref() {
            None => Cow::Borrowed(&self.all),
            Some([one]) => Cow::Borrowed(*one),
            Some(several) => {
                let mut places = several.concat();
                places.sort_unstable();
                places.dedup();
                Cow::Owned(places)
            }
        };
        (0..places.len()).filter_map(move |at| self.things.get(*places.get(at)?))
    }

    /// Returns the places of what has one of some values at a key, a list for each value; `None`: any.
    fn positions_for_label(&self, key: &str, values: Option<&[String]>) -> Vec<&[usize]> {
        let Some(known) = self.places.get(key) else {
            return Vec::new();
        };
        match values {
            None => known.values().map(Vec::as_slice).collect(),
            Some(values) => {
                let found = values.iter().filter_map(|value| known.get(value));
                found.map(Vec::as_slice).collect()
            }
        }
    }
}

/// Returns the labels of an object, which are texts.
pub fn label_pairs(labels: Option<&Value>) -> impl Iterator<Item = (&str, &str)> {
    let labels = labels.and_then(Value::as_object).into_iter().flatten();
    labels.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns an index of six things, of which each has two labels: all have one in common.
    fn six() -> LabelIndex<usize> {
        let mut index = LabelIndex::default();
        for number in 0..6 {
            let labels = json!({"app": "shop", "tier": (number % 3).to_string(), "not": 1});
            index.add(label_pairs(Some(&labels)), number);
        }
        index
    }

    #[test]
    fn selector_candidates_come_from_its_rarest_label() {
        let index = six();
        for (selector, near) in [
            ("", &[0, 1, 2, 3, 4, 5][..]),
            ("app=shop", &[0, 1, 2, 3, 4, 5]),
            ("app=shop,tier=1", &[1, 4]),
            ("tier in (2,0,2),app", &[0, 2, 3, 5]),
            ("tier,tier!=1", &[0, 1, 2, 3, 4, 5]),
            ("tier notin (0,1)", &[0, 1, 2, 3, 4, 5]),
            ("app=shop,tier=9", &[]),
            ("not=1", &[]),
            ("other", &[]),
        ] {
            let labels = LabelSelector::parse(selector).unwrap();
            let found: Vec<usize> = index.candidates(&labels).copied().collect();
            assert_eq!(found, near, "{selector}");
        }
    }
}
