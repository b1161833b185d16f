//! `skep swarm inspect`

use skep_docker::json;

use crate::cli::inspect::FormatFlag;
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Show the swarm's settings and tokens
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlag,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let cluster = session.client().await?.cluster().await?;
    args.format.print(ui, [json::Cluster::from(&cluster)])
}
