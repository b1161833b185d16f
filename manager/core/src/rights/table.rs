//! The table of who may set each field of a spec (`fields.txt`), and the walk that applies it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use skep_proto::{Error, Result};

use crate::descriptors::to_dynamic;

pub(super) const TEXT: &str = include_str!("fields.txt");

pub(super) static FIELDS: LazyLock<FieldAccessTable<'static>> =
    LazyLock::new(|| FieldAccessTable::parse(TEXT));

/// Callers that may set a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldAccess<'a> {
    Anybody,
    /// Deployers, as far as the rule of this name allows.
    Rule(&'a str),
    /// Operators. The text completes a sentence about a spec that sets the field.
    Operator(&'a str),
}

/// A line of the table.
#[derive(Debug, Clone, Copy)]
pub(super) struct FieldAccessRow<'a> {
    pub message: &'a str,
    /// Separated by blanks.
    pub fields: &'a str,
    pub class: &'a str,
    pub text: &'a str,
}

/// Iterates over the lines of a table.
pub(super) fn parse_rows(table: &str) -> impl Iterator<Item = FieldAccessRow<'_>> {
    let lines = table.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| {
        let (message, rest) = line.split_once(':')?;
        let mut columns = rest.splitn(3, '|').map(str::trim);
        Some(FieldAccessRow {
            message,
            fields: columns.next()?,
            class: columns.next().unwrap_or_default(),
            text: columns.next().unwrap_or_default(),
        })
    })
}

/// Classes by message and field.
#[derive(Debug, Clone)]
pub(super) struct FieldAccessTable<'a>(pub BTreeMap<(&'a str, &'a str), FieldAccess<'a>>);

impl<'a> FieldAccessTable<'a> {
    pub fn parse(text: &'a str) -> Self {
        let entries = parse_rows(text).flat_map(|row| {
            let class = match row.class {
                "" => FieldAccess::Anybody,
                "operator" => FieldAccess::Operator(row.text),
                rule => FieldAccess::Rule(rule),
            };
            let fields = row.fields.split_whitespace();
            fields.map(move |field| ((row.message, field), class))
        });
        Self(entries.collect())
    }

    /// Returns the rules for the fields that a spec sets, or refuses one that is an operator's.
    /// `name` is the spec's message.
    pub fn required_rules_for_spec(
        &self,
        name: &str,
        spec: &impl Message,
    ) -> Result<BTreeSet<&'a str>> {
        let name = format!("skep.v1.{name}");
        let spec = to_dynamic(&name, spec).ok_or_else(|| {
            Error::internal(format!("cannot check access to the fields of {name}"))
        })?;
        let mut rules = BTreeSet::new();
        self.collect_rules(&spec, &mut rules)?;
        Ok(rules)
    }

    fn collect_rules(&self, message: &DynamicMessage, rules: &mut BTreeSet<&'a str>) -> Result<()> {
        let descriptor = message.descriptor();
        for (field, value) in message.fields() {
            let classes: &BTreeMap<(&str, &str), FieldAccess<'a>> = &self.0;
            match classes.get(&(descriptor.name(), field.name())).copied() {
                Some(FieldAccess::Anybody) => {}
                Some(FieldAccess::Rule(rule)) => drop(rules.insert(rule)),
                Some(FieldAccess::Operator(what)) => return Err(host_access_error(what)),
                None => return Err(host_access_error(&format!("sets {}", field.name()))),
            }
            let items = value.as_list().unwrap_or(std::slice::from_ref(value));
            for inner in items.iter().filter_map(Value::as_message) {
                self.collect_rules(inner, rules)?;
            }
        }
        Ok(())
    }
}

/// Hint of every refusal that the role operator would not get, and no grant lifts.
pub(super) const NEEDS_OPERATOR: &str = "this needs the role operator";

/// Refuses a setting that reaches the hosts. `what` completes a sentence about the object.
pub(super) fn host_access_error(what: &str) -> Error {
    Error::permission(format!(
        "a deployer has no access to hosts, and this object {what}"
    ))
    .hint(NEEDS_OPERATOR)
}
