//! `skep image ls`

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::human;
use skep_proto::image::strip_digest;
use skep_proto::v1::{HeldImage, NodeImages};

use super::{list_node_images, short_image_id};
use crate::cli::{CommandResult, Session};
use crate::format::{Column, Listing};
use crate::ui::Ui;

/// List images on the nodes, and how many nodes lack each
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// Name or id of an image [default: all]
    #[arg(value_name = "IMAGE", default_value = "", hide_default_value = true)]
    image: String,
    /// table, json, or a Go template such as '{{.Image}} {{.Lacking}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

const COLUMNS: &[Column] = &[
    Column::visible("Image", "IMAGE"),
    Column::visible("ID", "IMAGE ID"),
    Column::visible("Size", "SIZE"),
    Column::visible("Nodes", "NODES"),
    Column::visible("Lacking", "LACKING"),
];
/// Maximum hostnames per row.
const NAMED_MAX: usize = 3;

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let nodes = list_node_images(&client, &args.image).await?;
    ui.write_text(&render_image_table(&nodes, args.format.as_deref())?)?;
    for node in nodes.iter().filter(|node| !node.error.is_empty()) {
        ui.warning(&format!(
            "images on node {} are not included: {}",
            node.hostname, node.error
        ));
    }
    Ok(())
}

/// Returns an image's tags, else its repository.
fn display_names(image: &HeldImage) -> Vec<String> {
    if !image.names.is_empty() {
        return image.names.clone();
    }
    let repository = image.digests.first().map(|d| strip_digest(d));
    vec![format!("{}:<none>", repository.unwrap_or("<none>"))]
}

/// Maps image ids to the id to show. Engines may have different ids for one image, of which the
/// smallest that any node has is shown.
fn choose_display_ids<'a>(nodes: &[&'a NodeImages]) -> BTreeMap<&'a str, &'a str> {
    let held: BTreeSet<&str> = nodes
        .iter()
        .flat_map(|node| &node.images)
        .map(|image| image.image_id.as_str())
        .collect();
    let mut shown = BTreeMap::new();
    for image in nodes.iter().flat_map(|node| &node.images) {
        let digests = image
            .digests
            .iter()
            .filter_map(|d| d.split('@').next_back());
        let others = image.other_ids.iter().map(String::as_str).chain(digests);
        let mut same: BTreeSet<&str> = others.filter(|id| held.contains(id)).collect();
        same.insert(&image.image_id);
        let known = same.iter().filter_map(|id| shown.get(id).copied());
        if let Some(first) = known.chain(same.iter().copied()).min() {
            shown.extend(same.into_iter().map(|id| (id, first)));
        }
    }
    shown
}

fn render_image_table(nodes: &[NodeImages], format: Option<&str>) -> skep_proto::Result<String> {
    let known: Vec<&NodeImages> = nodes.iter().filter(|n| n.error.is_empty()).collect();
    let shown = choose_display_ids(&known);
    let mut images: BTreeMap<(String, &str), (i64, Vec<&str>)> = BTreeMap::new();
    for node in &known {
        for image in &node.images {
            for name in display_names(image) {
                let id = image.image_id.as_str();
                let id = shown.get(id).copied().unwrap_or(id);
                let row = images.entry((name, id)).or_default();
                row.0 = image.size_bytes;
                row.1.push(&node.hostname);
            }
        }
    }
    let mut listing = Listing::new(COLUMNS);
    for ((name, id), (size, holders)) in images {
        let lacking: Vec<&str> = known
            .iter()
            .map(|node| node.hostname.as_str())
            .filter(|name| !holders.contains(name))
            .collect();
        let mut named = lacking
            .get(..NAMED_MAX)
            .unwrap_or(lacking.as_slice())
            .join(", ");
        if lacking.len() > NAMED_MAX {
            named = format!("{named} and {} more", lacking.len() - NAMED_MAX);
        }
        listing.push(vec![
            name,
            short_image_id(id),
            human::bytes(size),
            format!("{}/{}", holders.len(), known.len()),
            named,
        ]);
    }
    listing.render(format)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_image_says_who_lacks_it() {
        let image = |name: &str, id: &str| HeldImage {
            image_id: format!("sha256:{}", id.repeat(64)),
            names: vec![name.to_owned()],
            size_bytes: 5 << 20,
            ..HeldImage::default()
        };
        let node = |hostname: &str, images: Vec<HeldImage>| NodeImages {
            hostname: hostname.to_owned(),
            images,
            ..NodeImages::default()
        };
        let silent = NodeImages {
            error: "the node is not up".to_owned(),
            ..node("gone", Vec::new())
        };
        let nodes = [
            node("a", vec![image("web:1", "1"), image("db:1", "2")]),
            node("b", vec![image("web:1", "3")]),
            node("c", Vec::new()),
            node("d", Vec::new()),
            node("e", Vec::new()),
            silent,
        ];
        insta::assert_snapshot!(render_image_table(&nodes, None).unwrap(), @r"
        IMAGE     IMAGE ID       SIZE      NODES     LACKING
        db:1      222222222222   5MiB      1/5       b, c, d and 1 more
        web:1     111111111111   5MiB      1/5       b, c, d and 1 more
        web:1     333333333333   5MiB      1/5       a, c, d and 1 more
        ");

        // Engines may have different ids for the same image.
        let mut same = image("web:1", "3");
        same.other_ids = vec![format!("sha256:{}", "1".repeat(64))];
        let nodes = [
            node("a", vec![image("web:1", "1")]),
            node("b", vec![same]),
            node("c", vec![image("web:1", "1")]),
        ];
        insta::assert_snapshot!(render_image_table(&nodes, None).unwrap(), @r"
        IMAGE     IMAGE ID       SIZE      NODES     LACKING
        web:1     111111111111   5MiB      3/3       
        ");
    }
}
