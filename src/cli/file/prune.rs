//! `skep secret prune`, `skep config prune`

use std::marker::PhantomData;

use skep_proto::Error;
use skep_proto::v1::PruneFiles;
use skep_proto::v1::write_request::Verb;

use super::SecretOrConfigKind;
use crate::cli::{CommandError, CommandResult, Session};
use crate::ui::Ui;

#[derive(Debug, clap::Args)]
#[command(about = format!("Remove old revisions of {}s that no service can roll back to", K::WORD))]
pub struct Args<K: SecretOrConfigKind> {
    /// Also remove the newest revisions that no service uses; needs --force
    #[arg(long, short)]
    all: bool,
    /// Confirm a removal that cannot be undone
    #[arg(long, short)]
    force: bool,
    #[arg(skip)]
    kind: PhantomData<K>,
}

pub async fn run<K: SecretOrConfigKind>(
    args: Args<K>,
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    if args.all && !args.force {
        let why = format!("would remove every {} that no service uses", K::WORD);
        let error = Error::invalid("--all", why).hint("add --force to confirm");
        return Err(CommandError::usage(error));
    }
    let client = session.client().await?;
    let verb = Verb::PruneFiles(PruneFiles {
        kind: K::KIND.into(),
        all: args.all,
    });
    let response = client.write(verb).await?;
    ui.write_lines(&response.related)?;
    Ok(())
}
