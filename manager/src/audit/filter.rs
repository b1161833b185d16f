//! Filters of the audit log.

use std::collections::BTreeMap;

use skep_proto::names::NamedEnum;
use skep_proto::v1::{AuditFilter, AuditRecord};
use skep_proto::{Error, Result};

const KEYS: &[&str] = &[
    "user", "role", "via", "action", "object", "result", "manager",
];

/// Selects records. Values of one key are alternatives.
#[derive(Debug, Clone, Default)]
pub struct AuditRecordFilter(BTreeMap<String, Vec<String>>);

impl AuditRecordFilter {
    /// Validates the filters of a request.
    pub fn new(asked: &[AuditFilter]) -> Result<Self> {
        let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for AuditFilter { key, value } in asked {
            if !KEYS.contains(&key.as_str()) {
                return Err(Error::invalid("filters", format!("invalid filter '{key}'"))
                    .hint(format!("valid filters: {}", KEYS.join(", "))));
            }
            values.entry(key.clone()).or_default().push(value.clone());
        }
        Ok(Self(values))
    }

    /// Whether the record matches all keys.
    pub fn matches(&self, record: &AuditRecord) -> bool {
        self.0.iter().all(|(key, values)| {
            let is = |value: &String| match key.as_str() {
                "user" => record.user == *value,
                "role" => record.role().word() == value,
                "via" => record.via == *value,
                "object" => record.object == *value,
                "manager" => record.manager == *value,
                "result" if record.refused.is_empty() => value == "done",
                "result" => value == "refused",
                // `service` stands for all actions that begin with this word.
                _ => {
                    let rest = record.action.strip_prefix(value.as_str());
                    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
                }
            };
            values.iter().any(is)
        })
    }
}
