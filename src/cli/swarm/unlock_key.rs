//! `skep swarm unlock-key`

use skep_proto::Error;

use super::update::update_cluster;
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Show or rotate the unlock key of managers
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Rotate the unlock key; running managers are locked with the new one at once
    #[arg(long)]
    rotate: bool,
    /// Print the key only
    #[arg(long, short)]
    quiet: bool,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    if args.rotate {
        update_cluster(&client, |update, _| update.rotate_unlock_key = true).await?;
    }
    let key = client.unlock_key().await?;
    if key.is_empty() {
        return Err(Error::precondition("no unlock key is set")
            .hint("to enable autolock and get a key: skep swarm update --autolock")
            .into());
    }
    if args.quiet {
        ui.write_line(&key)?;
        return Ok(());
    }
    if args.rotate {
        ui.write_text("Successfully rotated manager unlock key.\n\n")?;
    }
    print_unlock_key(ui, &key)
}

/// Prints the unlock key and how to use it.
pub fn print_unlock_key(ui: &mut Ui, key: &str) -> CommandResult {
    ui.write_text(&format!(
        "To unlock a swarm manager after it restarts, run the `skep swarm unlock`\ncommand and \
         provide the following key:\n\n    {key}\n\nKeep it in a password manager: without it no \
         manager can be restarted.\nA manager that is offline during a key rotation needs the \
         previous key.\n"
    ))?;
    Ok(())
}
