//! `skep secret inspect`, `skep config inspect`

use std::fmt::Write;
use std::marker::PhantomData;

use clap_complete::ArgValueCandidates;
use skep_docker::json;
use skep_proto::human;
use skep_proto::v1::Kind;

use super::{SecretOrConfigKind, StoredSecretOrConfig};
use crate::cli::batch::fetch_each;
use crate::cli::inspect::FormatFlag;
use crate::cli::values::{build_text, write_section};
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

#[derive(Debug, clap::Args)]
#[command(about = format!("Display detailed information on {}s", K::WORD))]
pub struct Args<K: SecretOrConfigKind> {
    #[command(flatten)]
    format: FormatFlag,
    /// Print in a human-readable format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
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
    let (objects, result) = fetch_each(ui, &args.names, |name| client.get(K::KIND, name)).await;
    if args.pretty {
        let texts: Vec<String> = objects
            .iter()
            .filter_map(StoredSecretOrConfig::from_object)
            .map(|file| format_pretty(K::KIND, &file))
            .collect();
        ui.write_text(&texts.join("\n"))?;
    } else {
        args.format
            .print(ui, objects.iter().filter_map(json::File::from_object))?;
    }
    result
}

/// Formats a secret or config for `--pretty`, in Docker's layout.
pub(super) fn format_pretty(kind: Kind, file: &StoredSecretOrConfig) -> String {
    let StoredSecretOrConfig { meta, spec } = file;
    build_text(|text| {
        writeln!(text, "ID:\t\t\t{}", meta.id)?;
        writeln!(text, "Name:\t\t\t{}", spec.name)?;
        let labels = spec.labels.iter().map(|(k, v)| format!(" - {k}={v}"));
        write_section(text, "Labels:", labels)?;
        if kind == Kind::Secret {
            writeln!(text, "Driver:\t\t\t")?;
        }
        writeln!(text, "Created at:\t\t{}", human::utc(meta.created_at_ns))?;
        writeln!(text, "Updated at:\t\t{}", human::utc(meta.updated_at_ns))?;
        if kind == Kind::Config {
            writeln!(text, "Data:\n{}", String::from_utf8_lossy(&spec.data))?;
        }
        Ok(())
    })
}
