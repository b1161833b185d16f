//! `skep secret rm`, `skep config rm`

use std::marker::PhantomData;

use clap_complete::ArgValueCandidates;
use skep_proto::v1::RemoveFile;
use skep_proto::v1::write_request::Verb;

use super::SecretOrConfigKind;
use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

#[derive(Debug, clap::Args)]
#[command(visible_alias = "remove", about = format!("Remove {}s that no service uses", K::WORD))]
pub struct Args<K: SecretOrConfigKind> {
    /// Id, name or unique prefix
    #[arg(value_name = "NAME", required = true, add = ArgValueCandidates::new(K::complete_names))]
    names: Vec<String>,
    #[arg(skip)]
    kind: PhantomData<K>,
}

pub async fn run<K: SecretOrConfigKind>(
    args: Args<K>,
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    let client = session.client().await?;
    let mut each = BatchOutcome::default();
    for name in &args.names {
        let verb = Verb::RemoveFile(RemoveFile {
            kind: K::KIND.into(),
            reference: name.clone(),
        });
        if let Some(response) = each.record(ui, client.write(verb).await) {
            ui.write_line(name)?;
            ui.print_warnings(&response.warnings);
        }
    }
    each.finish()
}
