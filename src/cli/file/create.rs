//! `skep secret create`, `skep config create`

use std::marker::PhantomData;
use std::path::PathBuf;

use skep_compose::parse::{self, KeyValuePair};
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{CreateFile, FileSpec};

use super::{SecretOrConfigKind, data};
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

#[derive(Debug, clap::Args)]
#[command(about = format!("Create a {} from a file or from standard input", K::WORD))]
pub struct Args<K: SecretOrConfigKind> {
    /// Label (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_key_value)]
    label: Vec<KeyValuePair>,
    /// Template driver that expands placeholders in the content for each task: golang
    #[arg(long, value_name = "NAME")]
    template_driver: Option<String>,
    /// Name of the new object
    #[arg(value_name = "NAME")]
    name: String,
    /// File with the content, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[arg(skip)]
    kind: PhantomData<K>,
}

pub async fn run<K: SecretOrConfigKind>(
    args: Args<K>,
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    let spec = FileSpec {
        name: args.name,
        labels: args.label.into_iter().collect(),
        data: data::read_file_or_stdin(&args.file)?,
        templating: args.template_driver.unwrap_or_default(),
    };
    let client = session.client().await?;
    let response = client
        .write(Verb::CreateFile(CreateFile {
            kind: K::KIND.into(),
            spec: Some(spec),
        }))
        .await?;
    ui.write_line(&response.id)?;
    Ok(())
}
