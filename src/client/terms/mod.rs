//! Translates the managers' errors and warnings to the terms of their reader. Managers name a field by
//! its path in the protocol, such as `update.monitor_ns`; the user knows it as a flag, a key of a compose
//! file, or a field of Docker's or Kubernetes' API.
//!
//! Invariant: every field of a spec has a row in `fields.txt`, or is in [`skep_compose::fields`].

mod path;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::Error;

use path::Segment;
use table::{FieldNames, TABLE};

/// Vocabulary of one interface.
#[derive(Debug, Clone)]
pub enum Terminology {
    /// The command line, with the flags that were typed.
    Flags(BTreeSet<String>),
    /// A compose file, with its services by their names in the swarm.
    Compose(BTreeMap<String, ComposeService>),
    /// Docker's API.
    Docker,
    /// Kubernetes' API.
    Kube,
}

/// A service as a compose file has it.
#[derive(Debug, Clone, Default)]
pub struct ComposeService {
    /// Its keys, such as `deploy` and `deploy.replicas`.
    pub keys: BTreeSet<String>,
    /// Names of its sidecars and init containers, in the order of its spec.
    pub companions: Vec<String>,
}

impl Terminology {
    /// Returns the terms of a command line with these arguments.
    pub fn from_args(args: impl IntoIterator<Item = String>) -> Self {
        let flags = args.into_iter().filter(|arg| arg.starts_with("--"));
        let names = flags.filter_map(|flag| flag.split('=').next().map(str::to_owned));
        Self::Flags(names.collect())
    }

    /// Translates an error about a field; `None` if it is about none that the table has.
    pub fn translate_error(&self, error: &Error) -> Option<Error> {
        let service = error.object.strip_prefix("service ").unwrap_or_default();
        let (field, "") = path::parse(&error.field) else {
            return None;
        };
        let term = self.display_name_for_field(service, &field)?;
        let translate = |text: &str| {
            path::replace_field_paths(text, |other| {
                let found = self.display_name_for_field(service, other)?;
                // Another entry of the same list.
                Some(if found == term && other != field.as_slice() {
                    format!("another entry of {found}")
                } else {
                    found
                })
            })
        };
        Some(Error {
            message: translate(&error.message),
            hint: translate(&error.hint),
            field: term.clone(),
            ..error.clone()
        })
    }

    /// Translates a warning about a service, and names the service unless the warning does.
    pub fn translate_warning(&self, service: &str, warning: &str) -> String {
        let text =
            path::replace_field_paths(warning, |path| self.display_name_for_field(service, path));
        let mentions = ["service", "of"].map(|word| format!("{word} {service} "));
        if service.is_empty() || mentions.iter().any(|mention| text.contains(mention)) {
            text
        } else {
            format!("service {service}: {text}")
        }
    }

    fn display_name_for_field(&self, service: &str, path: &[Segment<'_>]) -> Option<String> {
        let rows = lookup_field_names(path)?;
        let (row, (_, subscript)) = (rows.last()?, path.last()?);
        let written = match self {
            Self::Compose(services) => services.get(service),
            _ => None,
        };
        let mut term = match self {
            Self::Docker => return Some(docker_api_field_path(&rows, path)),
            Self::Kube => pick_used_alternatives(&row.kube, |_| None),
            Self::Flags(typed) => {
                pick_used_alternatives(&row.flags, |term| flag_as_entered(typed, term))
            }
            Self::Compose(_) => pick_used_alternatives(&row.keys, |key| {
                written?.has_key(key).then(|| key.to_owned())
            }),
        };
        // Indexes are dropped: a list of a spec is merged from several flags, keys and files.
        if let Some(key) = subscript.strip_prefix("[\"") {
            term = format!("{term} \"{}", key.trim_end_matches(']'));
        }
        if let [_, ("companions", index), ("container" | "resources", _), ..] = path {
            let index = index.trim_matches(['[', ']']).parse::<usize>().ok();
            term = match written.and_then(|written| written.companions.get(index?)) {
                Some(name) => format!("{term} of container {name}"),
                None => format!("{term} of a sidecar or init container"),
            };
        }
        Some(term)
    }
}

impl ComposeService {
    /// Whether the service has the key, or the list whose entries have it.
    fn has_key(&self, key: &str) -> bool {
        let top = key.split('.').next().unwrap_or(key);
        let is_section = matches!(top, "deploy" | "x-skep");
        self.keys.contains(if is_section { key } else { top })
    }
}

/// Returns the row of each segment of a path; `None` if the table lacks one.
fn lookup_field_names(path: &[Segment<'_>]) -> Option<Vec<&'static FieldNames>> {
    let mut key = String::new();
    let rows = path.iter().map(|(name, _)| {
        key = match key.as_str() {
            "" => (*name).to_owned(),
            "task.companions.container" => format!("task.container.{name}"),
            "task.companions.resources" => format!("task.resources.{name}"),
            message => format!("{message}.{name}"),
        };
        TABLE.get(&key)
    });
    rows.collect()
}

/// Returns those of the alternatives that were `typed`, or else the first.
fn pick_used_alternatives(alternatives: &str, typed: impl Fn(&str) -> Option<String>) -> String {
    let found: Vec<String> = alternatives.split(',').filter_map(typed).collect();
    if found.is_empty() {
        alternatives.split(',').take(1).collect()
    } else {
        found.join(" or ")
    }
}

/// Returns a term such as `--mount source` with its flag as it was typed.
fn flag_as_entered(typed: &BTreeSet<String>, term: &str) -> Option<String> {
    let (flag, rest) = term.split_at(term.find(' ').unwrap_or(term.len()));
    let flag = typed.get(&format!("{flag}-add")).or(typed.get(flag))?;
    Some(format!("{flag}{rest}"))
}

fn docker_api_field_path(rows: &[&FieldNames], path: &[Segment<'_>]) -> String {
    let mut parts = Vec::new();
    for (row, (_, subscript)) in rows.iter().zip(path) {
        if row.docker.starts_with('<') {
            parts.pop();
        }
        if row.docker != "-" {
            parts.push(format!("{}{subscript}", row.docker.trim_start_matches('<')));
        }
    }
    parts.join(".")
}
