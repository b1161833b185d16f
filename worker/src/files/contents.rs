//! Contents of secrets and configs, and the expansion of their templates.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use skep_proto::template;
use skep_proto::v1::{File, FileReference, Kind};

use crate::runtime::template::{Context, expand};
use crate::runtime::{Result, RuntimeError, container_spec};

/// Secrets and configs received from the leader, by id.
pub type FileContents = BTreeMap<String, Arc<File>>;

/// Returns the requested secrets and configs, or describes the first one that is missing.
pub fn find_requested_files(
    all: &FileContents,
    wanted: &[(Kind, &FileReference)],
) -> Result<Vec<Arc<File>>, String> {
    let get = |(kind, reference): &(Kind, &FileReference)| {
        let FileReference { id, name, .. } = reference;
        let file = all.get(id).filter(|file| file.kind() == *kind).cloned();
        file.ok_or_else(|| format!("{} {name} ({id})", kind_name(*kind)))
    };
    wanted.iter().map(get).collect()
}

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Secret => "secret",
        _ => "config",
    }
}

/// Data that the templates of one task can read.
struct TemplateData {
    secrets: BTreeMap<String, Arc<File>>,
    configs: BTreeMap<String, Arc<File>>,
    env: BTreeMap<String, String>,
}

impl template::ContentSource for TemplateData {
    fn secret(&self, target: &str) -> Option<Vec<u8>> {
        self.secrets.get(target).map(|file| file.data.clone())
    }

    fn config(&self, target: &str) -> Option<Vec<u8>> {
        self.configs.get(target).map(|file| file.data.clone())
    }

    fn env(&self, name: &str) -> Option<String> {
        self.env.get(name).cloned()
    }
}

/// Returns the data of each secret or config, with templates expanded.
pub fn expand_templates(
    context: Context<'_>,
    wanted: &[(Kind, &FileReference)],
    files: Vec<Arc<File>>,
) -> Result<Vec<Vec<u8>>> {
    if files.iter().all(|file| file.templating.is_empty()) {
        return Ok(files.iter().map(|file| file.data.clone()).collect());
    }
    let by_target = |kind: Kind| {
        let pairs = wanted.iter().zip(&files);
        pairs
            .filter(|((k, _), _)| *k == kind)
            .map(|((_, reference), file)| (reference.target.clone(), file.clone()))
            .collect()
    };
    let task = Rc::new(TemplateData {
        secrets: by_target(Kind::Secret),
        configs: by_target(Kind::Config),
        env: task_environment(context)?,
    });
    let facts = context.placeholder_values();
    let fill = |((kind, reference), file): (&(Kind, &FileReference), &Arc<File>)| {
        if file.templating.is_empty() {
            return Ok(file.data.clone());
        }
        let word = kind_name(*kind);
        template::expand_file(&file.data, &facts, task.clone())
            .map_err(|fault| RuntimeError::Refused(format!("{word} {}: {fault}", reference.name)))
    };
    wanted.iter().zip(&files).map(fill).collect()
}

fn task_environment(context: Context<'_>) -> Result<BTreeMap<String, String>> {
    let container = container_spec(context.assignment);
    let env = container.map(|c| c.env.as_slice()).unwrap_or_default();
    env.iter()
        .filter_map(|variable| variable.split_once('='))
        .map(|(name, value)| {
            let value = expand(context, &format!("env {name}"), value)?;
            Ok((name.to_owned(), value))
        })
        .collect()
}
