//! `skep stack config`

use super::source::ComposeSource;
use crate::cli::CommandResult;
use crate::ui::Ui;

/// Print the final compose file, as a deploy would use it
///
/// Files are merged, variables interpolated, includes and extensions resolved, and
/// every value is in its long form.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    source: ComposeSource,
    /// Do not interpolate variables
    #[arg(long)]
    skip_interpolation: bool,
}

pub fn run(args: Args, ui: &mut Ui) -> CommandResult {
    let loaded = args.source.load(args.skip_interpolation)?;
    ui.print_warnings(&loaded.warnings);
    ui.write_text(&loaded.to_yaml()?)?;
    Ok(())
}
