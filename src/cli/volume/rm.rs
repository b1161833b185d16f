//! `skep volume rm`

use clap_complete::ArgValueCandidates;
use skep_proto::Code;

use crate::cli::each::Each;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Remove volumes that no container uses and no slot owns
#[derive(Debug, clap::Args)]
#[command(visible_alias = "remove")]
pub struct Args {
    /// Ignore volumes that do not exist
    #[arg(long, short)]
    force: bool,
    /// NAME, or NODE/NAME where several nodes have one
    #[arg(value_name = "VOLUME", required = true,
          add = ArgValueCandidates::new(completion::volumes))]
    volumes: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut each = Each::default();
    for name in &args.volumes {
        let removed = async {
            let held = client.volume(name, false).await?;
            client.remove_volume(&held).await
        };
        let removed = removed.await;
        let is_gone = |code| code == Code::NotFound;
        if args.force && removed.as_ref().is_err_and(|error| is_gone(error.code())) {
            continue;
        }
        if each.went(ui, removed).is_some() {
            ui.line(name)?;
        }
    }
    each.end()
}
