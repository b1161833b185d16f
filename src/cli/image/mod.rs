//! `skep image …`

mod ls;
mod ps;
mod push;

use futures_util::TryStreamExt;
use skep_client::Client;
use skep_proto::v1::{ListImagesRequest, NodeImages};
use skep_proto::{Error, Result};

use super::{CommandResult, Session};
use crate::ui::Ui;
use crate::ui::table::natural_cmp;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    Push(push::Args),
    Ls(ls::Args),
    Ps(ps::Args),
}

pub async fn run(command: Command, ui: &mut Ui, session: &Session) -> CommandResult {
    match command {
        Command::Push(args) => push::run(args, ui, session).await,
        Command::Ls(args) => ls::run(args, ui, session).await,
        Command::Ps(args) => ps::run(args, ui, session).await,
    }
}

/// Lists the images of every node, sorted by hostname.
async fn list_node_images(client: &Client, reference: &str) -> Result<Vec<NodeImages>> {
    let request = ListImagesRequest {
        reference: reference.to_owned(),
    };
    let mut images = client.images_client()?;
    let nodes = client.call_with_timeout(images.list(request)).await?;
    let all = tokio::time::timeout(client.timeout(), nodes.try_collect::<Vec<_>>());
    let mut nodes = all.await.map_err(|_| {
        Error::timeout("some nodes did not respond in time")
            .hint("increase --timeout to wait longer")
    })??;
    nodes.sort_by(|a, b| natural_cmp(&a.hostname, &b.hostname));
    Ok(nodes)
}

/// Returns the first twelve digits of an id, as Docker's client shows them.
fn short_image_id(id: &str) -> String {
    let digits = id.strip_prefix("sha256:").unwrap_or(id);
    digits.chars().take(12).collect()
}
