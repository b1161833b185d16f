//! `skep image ps`

use super::{list_node_images, short_image_id};
use crate::cli::{CommandResult, Session};
use crate::format::Table;
use crate::ui::Ui;

/// Show which nodes have an image and which lack it
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name or id of an image
    #[arg(value_name = "IMAGE")]
    image: String,
    /// table, json, or a Go template such as '{{.Node}} {{.State}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let nodes = list_node_images(&client, &args.image).await?;
    let table = Table::new(&nodes)
        .visible("Node", "NODE", |node| &node.hostname)
        .visible("State", "STATE", |node| match node.images.first() {
            Some(_) => "has it",
            None if node.error.is_empty() => "lacks it",
            None => "unknown",
        })
        .visible("ID", "IMAGE ID", |node| {
            short_image_id(node.images.first().map_or("", |image| &image.image_id))
        })
        .visible("Error", "ERROR", |node| &node.error);
    Ok(ui.write_text(&table.render(args.format.as_deref())?)?)
}
