//! `skep context import`

use std::io::Read;
use std::path::{Path, PathBuf};

use skep_client::{Contexts, parse_bundle};
use skep_proto::Error;
use skep_proto::transport::Credentials;

use crate::cli::CommandResult;
use crate::ui::Ui;

/// Maximum size of an imported file, bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Import a context that was exported on another host
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name for the imported context
    #[arg(value_name = "NAME")]
    name: String,
    /// File to read, - for stdin
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub fn run(args: &Args, ui: &mut Ui) -> CommandResult {
    let text = read_bundle_file(&args.file)
        .map_err(|e| Error::invalid("FILE", format!("{}: {e}", args.file.display())))?;
    let mut bundle = parse_bundle(&text, &args.file.display().to_string())?;
    bundle.name = args.name.clone();
    // Checks that the certificate, key and root match before they are stored.
    let [cert, key, root] = [&bundle.cert_pem, &bundle.key_pem, &bundle.root_pem];
    Credentials::from_pem(cert.as_bytes(), key.as_bytes(), root.as_bytes()).map_err(|e| {
        Error::invalid("context", e.to_string())
            .hint("export the context again on the host that created it: skep context export NAME")
    })?;
    Contexts::for_user()?.save(&bundle)?;
    ui.write_line(&args.name)?;
    ui.status(&format!(
        "Successfully imported context \"{name}\"; to switch to it, run skep context use {name}",
        name = args.name
    ));
    Ok(())
}

fn read_bundle_file(path: &Path) -> std::io::Result<String> {
    let input: Box<dyn Read> = if path.as_os_str() == "-" {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path)?)
    };
    std::io::read_to_string(input.take(FILE_BYTES_MAX))
}
