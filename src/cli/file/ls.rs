//! `skep secret ls`, `skep config ls`

use std::marker::PhantomData;

use skep_proto::human;
use skep_proto::v1::{FilterTerm, Kind};

use super::{SecretOrConfigKind, StoredSecretOrConfig};
use crate::cli::values::join_pairs;
use crate::cli::{CommandResult, Session, parse};
use crate::format::Table;
use crate::ui::Ui;
use crate::ui::table::natural_cmp;

#[derive(Debug, clap::Args)]
#[command(visible_alias = "list", about = format!("List {}s", K::WORD))]
pub struct Args<K: SecretOrConfigKind> {
    /// Filter by id, name or label (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    /// table, json, or a Go template such as '{{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print ids only
    #[arg(long, short)]
    quiet: bool,
    #[arg(skip)]
    kind: PhantomData<K>,
}

pub async fn run<K: SecretOrConfigKind>(
    args: Args<K>,
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    let client = session.client().await?;
    let mut found = StoredSecretOrConfig::list(&client, K::KIND, args.filter).await?;
    found.sort_by(|a, b| natural_cmp(&a.spec.name, &b.spec.name));
    if args.quiet {
        return Ok(ui.write_lines(found.iter().map(|file| &file.meta.id))?);
    }
    let table = render_table(K::KIND, &found, ui.now_ns(), args.format.as_deref())?;
    Ok(ui.write_text(&table)?)
}

pub(super) fn render_table(
    kind: Kind,
    found: &[StoredSecretOrConfig],
    now_ns: i64,
    format: Option<&str>,
) -> skep_proto::Result<String> {
    let ago = |ns: i64| human::ago(now_ns, ns).to_lowercase();
    let mut table = Table::new(found)
        .visible("ID", "ID", |f| &f.meta.id)
        .visible("Name", "NAME", |f| &f.spec.name);
    if kind == Kind::Secret {
        table = table.visible("Driver", "DRIVER", |_| "");
    }
    table
        .visible("CreatedAt", "CREATED", |f| ago(f.meta.created_at_ns))
        .visible("UpdatedAt", "UPDATED", |f| ago(f.meta.updated_at_ns))
        .hidden("Labels", "LABELS", |f| join_pairs(&f.spec.labels, ","))
        .render(format)
}
