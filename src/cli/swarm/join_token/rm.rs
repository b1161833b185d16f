//! `skep swarm join-token rm`

use skep_proto::v1::RemoveJoinToken;
use skep_proto::v1::write_request::Verb;

use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Remove join tokens with labels
///
/// They are no longer accepted. Nodes that have joined with them stay.
#[derive(Debug, clap::Args)]
#[command(visible_alias = "remove")]
pub struct Args {
    /// Id or unique prefix, as `skep swarm join-token ls` shows it, or the token itself
    #[arg(value_name = "TOKEN", required = true)]
    tokens: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let known = client.cluster().await?.labelled_tokens;
    let mut each = BatchOutcome::default();
    for given in args.tokens {
        // A token is a secret, so only its id is sent on.
        let its = known.iter().find(|token| token.token == given);
        let token = its.map_or(given, |token| token.id.clone());
        let verb = Verb::RemoveJoinToken(RemoveJoinToken {
            token: token.clone(),
        });
        if each.record(ui, client.write(verb).await).is_some() {
            ui.write_line(&token)?;
        }
    }
    each.finish()
}
