//! `skep swarm backup keygen`

use skep_proto::Error;

use crate::backup::Identity;
use crate::cli::CommandResult;
use crate::ui::Ui;

/// Generate a key that backups can be encrypted for
///
/// Prints the private key, to be kept away from the swarm: `skep swarm backup keygen > backup.key`.
/// The public key is on stderr and in the file's comment.
#[derive(Debug, clap::Args)]
pub struct Args {}

pub fn run(_: &Args, ui: &mut Ui) -> CommandResult {
    if ui.is_stdout_terminal() {
        return Err(
            Error::invalid("stdout", "refusing to write a private key to a terminal")
                .hint("redirect it to a file: skep swarm backup keygen > backup.key")
                .into(),
        );
    }
    let key = Identity::generate()?;
    let public = key.recipient();
    ui.write_line(&format!(
        "# public key: {public}\n{}",
        key.to_secret_string()
    ))?;
    ui.status(&format!("Public key: {public}"));
    Ok(())
}
