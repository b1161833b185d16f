//! The table of terms, parsed from `fields.txt` and completed with the plain fields of a container.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use skep_compose::fields::FIELDS;

/// Terms by the path of their field, without indexes.
pub(super) static TABLE: LazyLock<BTreeMap<String, FieldNames>> = LazyLock::new(|| {
    let mut table = parse(include_str!("fields.txt"));
    let container = table.get("task.container").cloned().unwrap_or_default();
    for field in FIELDS {
        let row = FieldNames {
            flags: format!("--{}", field.flag),
            keys: field.key.to_owned(),
            docker: field.json.to_owned(),
            kube: cell_or_fallback(field.kube, &container.kube),
        };
        table.insert(format!("task.container.{}", field.name), row);
    }
    table
});

/// The terms for one field. Alternatives are separated by commas.
#[derive(Debug, Clone, Default)]
pub(super) struct FieldNames {
    pub flags: String,
    pub keys: String,
    /// Relative to the field's message.
    pub docker: String,
    pub kube: String,
}

fn parse(text: &str) -> BTreeMap<String, FieldNames> {
    let mut table = BTreeMap::new();
    // The messages that enclose the current line, outermost first.
    let mut open: Vec<(String, FieldNames)> = Vec::new();
    for line in text.lines() {
        let content = line.trim_start();
        if content.is_empty() || content.starts_with('#') {
            continue;
        }
        open.truncate((line.len() - content.len()) / 2);
        let mut cells = content.split('|').map(str::trim);
        let [name, flags, keys, docker, kube] = [(); 5].map(|()| cells.next().unwrap_or_default());
        let top = FieldNames {
            keys: flags.to_owned(),
            kube: flags.to_owned(),
            ..FieldNames::default()
        };
        let (path, parent) = match open.last() {
            Some((path, parent)) => (format!("{path}.{name}"), parent),
            None => (name.to_owned(), &top),
        };
        let row = FieldNames {
            flags: cell_or_fallback(flags, &parent.flags),
            keys: if keys.starts_with('.') {
                format!("{}{keys}", parent.keys)
            } else {
                cell_or_fallback(keys, &parent.keys)
            },
            docker: cell_or_fallback(docker, &to_pascal_case(name.trim_end_matches("_ns"))),
            kube: cell_or_fallback(kube, &parent.kube),
        };
        table.insert(path.clone(), row.clone());
        open.push((path, row));
    }
    table
}

fn cell_or_fallback(cell: &str, fallback: &str) -> String {
    if cell.is_empty() { fallback } else { cell }.to_owned()
}

fn to_pascal_case(name: &str) -> String {
    let words = name.split('_').filter_map(|word| word.split_at_checked(1));
    words
        .map(|(first, rest)| first.to_uppercase() + rest)
        .collect()
}
