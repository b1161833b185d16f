//! `skep swarm join-token ls`

use skep_proto::human;
use skep_proto::names::NamedEnum;

use crate::cli::values::join_pairs;
use crate::cli::{CommandResult, Session};
use crate::format::Table;
use crate::ui::Ui;

/// List the join tokens with labels
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// table, json, or a Go template such as '{{.Labels}} {{.Token}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print ids only
    #[arg(long, short)]
    quiet: bool,
}

pub async fn run(args: &Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let cluster = session.client().await?.cluster().await?;
    if args.quiet {
        return Ok(ui.write_lines(cluster.labelled_tokens.iter().map(|token| &token.id))?);
    }
    let table = Table::new(&cluster.labelled_tokens)
        .visible("ID", "ID", |t| &t.id)
        .visible("Role", "ROLE", |t| t.role().word())
        .visible("Labels", "LABELS", |t| join_pairs(&t.labels, ","))
        .visible("CreatedAt", "CREATED", |t| human::rfc3339(t.created_at_ns))
        .hidden("Token", "TOKEN", |t| &t.token);
    Ok(ui.write_text(&table.render(args.format.as_deref())?)?)
}
