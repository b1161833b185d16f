//! Filters as given by `--filter key=value`: keys are AND-ed, the values of one key OR-ed,
//! except for labels, which are AND-ed too.

use std::collections::BTreeMap;

use skep_proto::kube::label_form;
use skep_proto::v1::{FilterTerm, Service};
use skep_proto::{Error, Result, filters};

/// Filter values by key.
#[derive(Debug, Clone, Default)]
pub(crate) struct FilterTerms(BTreeMap<String, FilterValues>);

/// Values of one key.
#[derive(Debug, Clone, Default)]
struct FilterValues {
    given: Vec<String>,
    /// Values in lowercase, converted once for the comparisons with all objects.
    lowercase: Vec<String>,
}

impl FilterTerms {
    /// Parses filter terms. Fails on a key that is not in `known`, and past [`filters`]' limits.
    pub fn new(terms: &[FilterTerm], known: &[&str]) -> Result<Self> {
        filters::check_limits(terms)?;
        let mut by_key: BTreeMap<String, FilterValues> = BTreeMap::new();
        for (i, term) in terms.iter().enumerate() {
            if !known.contains(&term.key.as_str()) {
                let mut shown = known.to_vec();
                shown.retain(|key| !key.starts_with('_'));
                let message = format!("invalid filter '{}'", term.key);
                return Err(Error::invalid(format!("filters[{i}]"), message)
                    .hint(format!("valid filters are {}", shown.join(", "))));
            }
            let values = by_key.entry(term.key.clone()).or_default();
            values.given.push(term.value.clone());
            values.lowercase.push(term.value.to_lowercase());
        }
        Ok(Self(by_key))
    }

    /// Returns the values given for `key`; empty if it was not given.
    pub fn values(&self, key: &str) -> &[String] {
        self.0
            .get(key)
            .map_or(&[], |values| values.given.as_slice())
    }

    /// Whether `key` was not given, or one of its values matches.
    pub fn matches_any(&self, key: &str, mut fits: impl FnMut(&str) -> bool) -> bool {
        let values = self.values(key);
        values.is_empty() || values.iter().any(|value| fits(value))
    }

    /// Whether `key` was not given, or `word` is one of its values, ignoring case.
    pub fn matches_ignoring_case(&self, key: &str, word: &str) -> bool {
        self.matches_any(key, |wanted| word.eq_ignore_ascii_case(wanted))
    }

    /// Whether `key` was not given, or `holds` is one of its boolean values.
    pub fn matches_flag(&self, key: &str, holds: bool) -> bool {
        self.matches_any(key, |wanted| holds == matches!(wanted, "true" | "1"))
    }

    /// Whether `key` was not given, or `text` starts with one of its values, ignoring case.
    pub fn matches_prefix(&self, key: &str, text: &str) -> bool {
        self.0.get(key).is_none_or(|values| {
            let text = text.to_lowercase();
            values.lowercase.iter().any(|value| text.starts_with(value))
        })
    }

    /// Whether `key` was not given, or `text` contains one of its values, ignoring case.
    pub fn matches_substring(&self, key: &str, text: &str) -> bool {
        self.0.get(key).is_none_or(|values| {
            let text = text.to_lowercase();
            values.lowercase.iter().any(|value| text.contains(value))
        })
    }

    /// Whether `labels` match every value of `key`: `k`, or `k=v`.
    pub fn matches_all_labels(&self, key: &str, labels: Option<&BTreeMap<String, String>>) -> bool {
        self.values(key)
            .iter()
            .all(|wanted| has_label(labels, wanted))
    }

    /// Whether a service's labels, as the APIs show them, match every value of `label`.
    pub fn matches_service_labels(&self, service: Option<&Service>) -> bool {
        let spec = service.and_then(|service| service.spec.as_ref());
        let mut values = self.values("label").iter();
        values.all(|wanted| matches_label(wanted, |name| label_form::service_label(spec?, name)))
    }

    /// Whether `labels` match at least one value of `key`.
    pub fn matches_any_label(&self, key: &str, labels: Option<&BTreeMap<String, String>>) -> bool {
        self.values(key)
            .iter()
            .any(|named| has_label(labels, named))
    }

    /// Fails on a value of `key` that is not one of the allowed `words`.
    pub fn check_allowed_values(&self, key: &str, words: &[&str]) -> Result<()> {
        for value in self.values(key) {
            if !words.iter().any(|word| word.eq_ignore_ascii_case(value)) {
                let message = format!("invalid filter '{key}={value}'");
                return Err(Error::invalid("filters", message)
                    .hint(format!("{key} can be {}", words.join(", "))));
            }
        }
        Ok(())
    }
}

/// Whether the labels match `k` or `k=v`.
fn has_label(labels: Option<&BTreeMap<String, String>>, wanted: &str) -> bool {
    matches_label(wanted, |name| labels?.get(name).map(String::as_str))
}

fn matches_label<'a>(wanted: &str, look_up: impl FnOnce(&str) -> Option<&'a str>) -> bool {
    match wanted.split_once('=') {
        Some((name, value)) => look_up(name) == Some(value),
        None => look_up(wanted).is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_filter_is_case_insensitive() {
        let term = FilterTerm {
            key: "name".to_owned(),
            value: "WEB".to_owned(),
        };
        let terms = FilterTerms::new(std::slice::from_ref(&term), &["name"]).unwrap();
        assert_eq!(terms.0["name"].lowercase, ["web"]);
        assert_eq!(terms.values("name"), ["WEB"]);
        assert!(terms.matches_prefix("name", "Web-1") && !terms.matches_prefix("name", "my-web"));
        assert!(
            terms.matches_substring("name", "my-Web") && !terms.matches_substring("name", "we")
        );
        assert!(terms.matches_prefix("id", "x") && terms.matches_substring("id", "x"));
        let many = vec![term; filters::TERMS_MAX + 1];
        assert_eq!(
            FilterTerms::new(&many, &["name"]).unwrap_err().field,
            "filters"
        );
    }
}
