//! Common parts of all `inspect` commands.

use serde::Serialize;
use skep_docker::json;
use skep_proto::Result;

use super::CommandResult;
use crate::format::Template;
use crate::ui::Ui;

/// Output format flag.
#[derive(Debug, Default, clap::Args)]
pub struct FormatFlag {
    /// json, or a Go template such as '{{.Spec.Name}}'
    #[arg(long, short = 'f', value_name = "FORMAT")]
    pub format: Option<String>,
}

impl FormatFlag {
    /// Prints objects as JSON, or in the requested format.
    pub fn print<T: Serialize>(
        &self,
        ui: &mut Ui,
        objects: impl IntoIterator<Item = T>,
    ) -> CommandResult {
        print_objects(ui, self.format.as_deref(), &Vec::from_iter(objects))
    }

    /// Prints `object` in the requested format, or `text` if there is none.
    pub fn print_formatted_or_text(
        &self,
        ui: &mut Ui,
        object: impl Serialize,
        text: &str,
    ) -> CommandResult {
        match self.format.as_deref().map(str::trim) {
            None | Some("") => Ok(ui.write_text(text)?),
            format => print_objects(ui, format, &[object]),
        }
    }
}

/// Value of `--format` for commands that print no table.
pub enum Format {
    Default,
    Json,
    Template(Template),
}

impl Format {
    pub fn parse(text: Option<&str>) -> Result<Self> {
        Ok(match text.map(str::trim) {
            None | Some("") => Self::Default,
            Some("json") => Self::Json,
            Some(text) => Self::Template(Template::parse(text)?),
        })
    }
}

/// Prints objects as JSON, or in `format` if given.
pub fn print_objects<T: Serialize>(
    ui: &mut Ui,
    format: Option<&str>,
    objects: &[T],
) -> CommandResult {
    match Format::parse(format)? {
        Format::Default => ui.write_line(&json::to_pretty_json(&objects)?)?,
        Format::Json => {
            for object in objects {
                ui.write_line(&json::to_json_value(object)?.to_string())?;
            }
        }
        Format::Template(template) => {
            for object in objects {
                ui.write_line(&template.render(object)?)?;
            }
        }
    }
    Ok(())
}
