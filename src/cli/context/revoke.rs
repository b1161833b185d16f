//! `skep context revoke`

use skep_proto::v1::RevokeContext;
use skep_proto::v1::write_request::Verb;

use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Refuse a context everywhere, from now on
///
/// Its next command is refused, and what it follows or has open ends within seconds. Other contexts
/// are not affected, and one with the same name can be created again.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of a context, as `skep context ls` on a manager shows it
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut each = BatchOutcome::default();
    for name in args.names {
        let verb = Verb::RevokeContext(RevokeContext { name: name.clone() });
        if let Some(done) = each.record(ui, client.write(verb).await) {
            ui.print_warnings(&done.warnings);
            ui.write_line(&name)?;
        }
    }
    each.finish()
}
