//! `skep image ps`

use super::{list_node_images, short_image_id};
use crate::cli::{CommandResult, Session};
use crate::format::{Column, Listing};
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

const COLUMNS: &[Column] = &[
    Column::visible("Node", "NODE"),
    Column::visible("State", "STATE"),
    Column::visible("ID", "IMAGE ID"),
    Column::visible("Error", "ERROR"),
];

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut listing = Listing::new(COLUMNS);
    for node in list_node_images(&client, &args.image).await? {
        let (state, id) = match node.images.first() {
            Some(image) => ("has it", short_image_id(&image.image_id)),
            None if node.error.is_empty() => ("lacks it", String::new()),
            None => ("unknown", String::new()),
        };
        listing.push(vec![node.hostname, state.to_owned(), id, node.error]);
    }
    ui.write_text(&listing.render(args.format.as_deref())?)?;
    Ok(())
}
