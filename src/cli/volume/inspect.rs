//! `skep volume inspect`

use clap_complete::ArgValueCandidates;
use skep_docker::json::volume::Volume;

use crate::cli::batch::fetch_each;
use crate::cli::inspect::FormatFlag;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Show detailed information about volumes
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlag,
    /// Measure the disk space of each volume
    #[arg(long, short)]
    size: bool,
    /// NAME for the current copy, or NODE/NAME
    #[arg(value_name = "VOLUME", required = true,
          add = ArgValueCandidates::new(completion::complete_volume_names))]
    volumes: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = &session.client().await?;
    let (volumes, result) = fetch_each(ui, &args.volumes, |name| async move {
        let copies = client.volume_copies(name, args.size).await?;
        let held = copies.select_copy(name)?;
        let unreachable = copies.unreachable_reason(&held).is_some();
        Ok(Volume::for_node(
            &held.volume,
            &held.node_id,
            &held.node,
            unreachable,
        ))
    })
    .await;
    args.format.print(ui, volumes)?;
    result
}
