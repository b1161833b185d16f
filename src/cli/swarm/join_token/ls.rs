//! `skep swarm join-token ls`

use skep_proto::human;
use skep_proto::names::NamedEnum;

use crate::cli::values::join_pairs;
use crate::cli::{CommandResult, Session};
use crate::format::{Column, Listing};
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

const COLUMNS: &[Column] = &[
    Column::visible("ID", "ID"),
    Column::visible("Role", "ROLE"),
    Column::visible("Labels", "LABELS"),
    Column::visible("CreatedAt", "CREATED"),
    Column::hidden("Token", "TOKEN"),
];

pub async fn run(args: &Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let cluster = session.client().await?.cluster().await?;
    if args.quiet {
        return Ok(ui.write_lines(cluster.labelled_tokens.iter().map(|token| &token.id))?);
    }
    let mut listing = Listing::new(COLUMNS);
    for token in &cluster.labelled_tokens {
        listing.push(vec![
            token.id.clone(),
            token.role().word().to_owned(),
            join_pairs(&token.labels, ","),
            human::rfc3339(token.created_at_ns),
            token.token.clone(),
        ]);
    }
    Ok(ui.write_text(&listing.render(args.format.as_deref())?)?)
}
