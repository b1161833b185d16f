//! `skep import kube|nomad|marathon`: converts a manifest to a stack file.

use std::path::PathBuf;

use crate::cli::CommandResult;
use crate::cli::values::read_text_file;
use crate::import::{System, import};
use crate::ui::Ui;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Convert Kubernetes objects to a stack file
    Kube(ManifestArgs),
    /// Convert a Nomad job, as JSON, to a stack file
    Nomad(ManifestArgs),
    /// Convert Marathon apps to a stack file
    Marathon(ManifestArgs),
}

#[derive(Debug, clap::Args)]
pub struct ManifestArgs {
    /// File to read, - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub fn run(command: &Command, ui: &mut Ui) -> CommandResult {
    let (system, file) = match command {
        Command::Kube(manifest) => (System::Kube, &manifest.file),
        Command::Nomad(manifest) => (System::Nomad, &manifest.file),
        Command::Marathon(manifest) => (System::Marathon, &manifest.file),
    };
    let imported = import(system, &read_text_file("FILE", file)?)?;
    ui.write_text(&imported.file.to_yaml()?)?;
    ui.print_warnings(&imported.remarks.into_lines());
    Ok(())
}
