//! `skep context export`

use std::path::PathBuf;

use clap_complete::ArgValueCandidates;
use skep_client::{Contexts, write_context_file, write_private_file_in};
use skep_proto::Error;

use crate::cli::prompt::ensure_stdout_not_terminal;
use crate::cli::{CommandResult, completion};
use crate::ui::Ui;

/// Export a context to a file that another host can import
///
/// The file contains a private key: anyone who has it can operate the swarm.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of a context
    #[arg(value_name = "NAME", add = ArgValueCandidates::new(completion::complete_context_names))]
    name: String,
    /// File to write, - for stdout [default: NAME.skep]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Write cert.pem and key.pem for Docker's clients to this folder instead; ca.pem is the CA of the
    /// daemon's own certificate
    #[arg(long, value_name = "DIR", conflicts_with = "file")]
    docker: Option<PathBuf>,
}

pub fn run(args: &Args, ui: &mut Ui) -> CommandResult {
    let bundle = Contexts::for_user()?.load(&args.name)?;
    if let Some(dir) = &args.docker {
        for (name, text) in [("cert.pem", &bundle.cert_pem), ("key.pem", &bundle.key_pem)] {
            write_private_file_in(dir, name, text.as_bytes())?;
        }
        ui.status(&format!(
            "Wrote cert.pem and key.pem to \"{}\".",
            dir.display()
        ));
        return Ok(());
    }
    let path = args
        .file
        .clone()
        .unwrap_or_else(|| format!("{}.skep", args.name).into());
    if path.as_os_str() == "-" {
        ensure_stdout_not_terminal(ui, "a private key")?;
        ui.write_line(
            &serde_json::to_string_pretty(&bundle).map_err(|e| {
                Error::internal(format!("failed to encode the context as JSON: {e}"))
            })?,
        )?;
        return Ok(());
    }
    write_context_file(&path, &bundle)?;
    ui.status(&format!("Wrote file \"{}\".", path.display()));
    Ok(())
}
