//! Secrets and configs of a stack, with the sources of their content.

use std::path::Path;

use skep_proto::Result;
use skep_proto::v1::{FileSpec, Kind};

use super::{StackConverter, is_external, stack_labels};
use crate::view::NodeView;

/// Secret or config that the stack creates.
#[derive(Debug, Clone, PartialEq)]
pub struct DesiredSecretOrConfig {
    /// Whether it is a secret or a config.
    pub kind: Kind,
    /// Desired spec of the secret or config.
    pub spec: FileSpec,
}

/// Converts an entry of the `secrets` or `configs` section; `None` if it is external.
pub fn convert_secret_or_config(
    project: &StackConverter<'_>,
    kind: Kind,
    name: &str,
    view: &NodeView<'_>,
) -> Result<Option<DesiredSecretOrConfig>> {
    if is_external(view) {
        let keys = [
            "file",
            "content",
            "environment",
            "labels",
            "template_driver",
        ];
        view.reject_keys(&keys, "cannot be set on an external secret or config")?;
        return Ok(None);
    }
    let mut given = vec!["file", "content", "environment"];
    given.retain(|key| view.get(key).is_present());
    let [source] = given.as_slice() else {
        let error = if given.is_empty() {
            view.error("has no content")
        } else {
            view.error(format!("{} cannot be combined", given.join(" and ")))
        };
        return Err(
            error.hint("set exactly one of file, content or environment, or external: true")
        );
    };
    let from = view.get(source);
    let text = from.text();
    let data = match *source {
        "file" => project
            .files
            .read(Path::new(&text))
            .map_err(|e| from.error(format!("{text}: {e}")))?,
        "content" => text.into_bytes(),
        _ => project
            .lookup_variable(&text)
            .ok_or_else(|| from.error(format!("the variable {text} is not set")))?
            .into_bytes(),
    };
    if data.is_empty() {
        return Err(from.error("the content is empty"));
    }
    Ok(Some(DesiredSecretOrConfig {
        kind,
        spec: FileSpec {
            name: name.to_owned(),
            labels: stack_labels(project.name, view),
            data,
            templating: view.get("template_driver").text(),
        },
    }))
}
