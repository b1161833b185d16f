//! Common parts of all `inspect` commands.

use std::future::Future;

use serde::Serialize;
use skep_docker::json;

use super::batch::BatchOutcome;
use super::{CommandError, CommandResult};
use crate::format::Template;
use crate::ui::Ui;

/// Output format flag.
#[derive(Debug, Default, clap::Args)]
pub struct FormatFlag {
    /// json, or a Go template such as '{{.Spec.Name}}'
    #[arg(long, short = 'f', value_name = "FORMAT")]
    pub format: Option<String>,
}

/// Prints objects as JSON, or in `format` if given.
pub fn print<T: Serialize>(ui: &mut Ui, format: Option<&str>, objects: &[T]) -> CommandResult {
    match format.map(str::trim) {
        None | Some("") => ui.line(&json::pretty(&objects)?)?,
        Some("json") => {
            for object in objects {
                ui.line(&json::value(object)?.to_string())?;
            }
        }
        Some(format) => {
            let template = Template::parse(format)?;
            for object in objects {
                ui.line(&template.render(object)?)?;
            }
        }
    }
    Ok(())
}

/// Runs `act` for each reference; reports failures and continues with the next.
pub async fn inspect_each<T, F>(
    ui: &mut Ui,
    references: &[String],
    act: impl Fn(String) -> F,
) -> Result<Vec<T>, (Vec<T>, CommandError)>
where
    F: Future<Output = skep_proto::Result<T>>,
{
    let mut done = Vec::new();
    let mut each = BatchOutcome::default();
    for reference in references {
        done.extend(each.record(ui, act(reference.clone()).await));
    }
    match each.finish() {
        Ok(()) => Ok(done),
        Err(error) => Err((done, error)),
    }
}

/// Prints the objects that were found, then returns the error, if any.
pub fn print_found<T: Serialize>(
    ui: &mut Ui,
    format: Option<&str>,
    found: Result<Vec<T>, (Vec<T>, CommandError)>,
) -> CommandResult {
    match found {
        Ok(objects) => print(ui, format, &objects),
        Err((objects, error)) => {
            print(ui, format, &objects)?;
            Err(error)
        }
    }
}
