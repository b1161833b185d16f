//! `skep volume ls`

use std::collections::BTreeSet;

use skep_proto::Result;
use skep_proto::v1::{FilterTerm, VolumeUse, VolumesRequest};

use super::warn_of_silent;
use crate::cli::{CommandResult, Session, parse};
use crate::client::Volumes;
use crate::format::{Column, Listing};
use crate::ui::{Ui, human};

/// List the volumes of all nodes, and which service and slot uses each
///
/// A volume is called NAME, or NODE/NAME where several nodes have one of that name.
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// Filter by name, driver, label, node, service or dangling=true (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::filter)]
    filter: Vec<FilterTerm>,
    /// table, json, or a Go template such as '{{.Node}}/{{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print names only
    #[arg(long, short)]
    quiet: bool,
    /// Measure the disk space of each volume, which reads all its folders
    #[arg(long, short)]
    size: bool,
}

const fn columns(size: Column) -> [Column; 10] {
    [
        Column::shown("Driver", "DRIVER"),
        Column::shown("Name", "VOLUME NAME"),
        Column::shown("Node", "NODE"),
        Column::shown("UsedBy", "USED BY"),
        size,
        Column::extra("Scope", "SCOPE"),
        Column::extra("Mountpoint", "MOUNTPOINT"),
        Column::extra("Labels", "LABELS"),
        Column::extra("Links", "LINKS"),
        Column::extra("CreatedAt", "CREATED AT"),
    ]
}

const COLUMNS: &[Column] = &columns(Column::extra("Size", "SIZE"));
/// Columns with the size in the default table.
const SIZED: &[Column] = &columns(Column::shown("Size", "SIZE"));

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let (nodes, filters) = args.filter.into_iter().partition(|term| term.key == "node");
    let nodes: Vec<FilterTerm> = nodes;
    let request = VolumesRequest {
        nodes: nodes.into_iter().map(|term| term.value).collect(),
        filters,
        sizes: args.size,
        ..VolumesRequest::default()
    };
    let volumes = client.volumes(request).await?;
    if args.quiet {
        for reference in volumes.references() {
            ui.line(&reference)?;
        }
    } else {
        let columns = if args.size { SIZED } else { COLUMNS };
        ui.data(&render(&volumes, columns, args.format.as_deref())?)?;
    }
    warn_of_silent(ui, &volumes);
    if args.size {
        warn_of_unmeasured(ui, &volumes);
    }
    Ok(())
}

/// Names the volumes that have no size although they are mounted.
fn warn_of_unmeasured(ui: &mut Ui, volumes: &Volumes) {
    for held in &volumes.held {
        let volume = &held.volume;
        if volume.size_bytes.is_none() && volume.uses.iter().any(|used| used.running) {
            ui.warning(&format!(
                "the size of {} on {} is not known: its disk or file server does not answer, or its \
                 driver keeps it out of the host's files",
                volume.name, held.node
            ));
        }
    }
}

/// Names what uses a volume: tasks as `db.1`, and other containers.
pub(super) fn used_by(uses: &[VolumeUse]) -> String {
    let name = |used: &VolumeUse| match (used.service_name.as_str(), used.slot) {
        ("", _) => used.container_name.clone(),
        (service, 0) => service.to_owned(),
        (service, slot) => format!("{service}.{slot}"),
    };
    // A slot has a container for each of its last tasks.
    let names: BTreeSet<String> = uses.iter().map(name).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

/// Formats the size of a volume; `N/A` if it was not measured.
pub(super) fn size(bytes: Option<i64>) -> String {
    bytes.map_or_else(|| "N/A".to_owned(), human::bytes)
}

fn render(volumes: &Volumes, columns: &'static [Column], format: Option<&str>) -> Result<String> {
    let mut listing = Listing::new(columns);
    for held in &volumes.held {
        let volume = &held.volume;
        let labels = volume.labels.iter();
        let labels: Vec<String> = labels
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        listing.push(vec![
            volume.driver.clone(),
            volume.name.clone(),
            held.node.clone(),
            used_by(&volume.uses),
            size(volume.size_bytes),
            volume.scope.clone(),
            volume.mountpoint.clone(),
            labels.join(","),
            volume.uses.len().to_string(),
            volume.created_at.clone(),
        ]);
    }
    listing.render(format)
}
