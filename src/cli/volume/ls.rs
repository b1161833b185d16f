//! `skep volume ls`

use std::collections::BTreeSet;

use skep_client::{NodeVolume, VolumeInventory, Volumes};
use skep_docker::json::volume::{copy_state_name, move_stage_name, owner_state_name};
use skep_proto::Result;
use skep_proto::human;
use skep_proto::names::NamedEnum;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{FilterTerm, SwarmVolume, Volume, VolumeOwner, VolumeUse, VolumesRequest};

use super::warn_about_unreachable_nodes;
use crate::cli::values::join_pairs;
use crate::cli::{CommandResult, Session, parse};
use crate::format::{Column, Listing};
use crate::ui::Ui;

/// List the volumes of all nodes, and which service and slot uses each
///
/// A volume is called NAME, or NODE/NAME where several nodes have one of that name.
///
/// Volumes of services also have a kind, an owner, and a state: the current copy has the data, an
/// outdated one is not used, and a missing one was deleted from its node's engine. Copies on nodes
/// that are down or removed are listed as unreachable.
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// Filter by name, driver, label, node, service or dangling=true (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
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

const fn optional_column(shown: bool, field: &'static str, header: &'static str) -> Column {
    if shown {
        Column::visible(field, header)
    } else {
        Column::hidden(field, header)
    }
}

/// Returns the columns. The default table has sizes, and the swarm's records, only if there are any.
const fn table_columns(sizes: bool, records: bool) -> [Column; 14] {
    [
        Column::visible("Driver", "DRIVER"),
        Column::visible("Name", "VOLUME NAME"),
        Column::visible("Node", "NODE"),
        Column::visible("UsedBy", "USED BY"),
        optional_column(sizes, "Size", "SIZE"),
        Column::hidden("Scope", "SCOPE"),
        Column::hidden("Mountpoint", "MOUNTPOINT"),
        Column::hidden("Labels", "LABELS"),
        Column::hidden("Links", "LINKS"),
        Column::hidden("CreatedAt", "CREATED AT"),
        optional_column(records, "Kind", "KIND"),
        optional_column(records, "State", "STATE"),
        optional_column(records, "Stack", "STACK"),
        optional_column(records, "Owner", "OWNER"),
    ]
}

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
    let inventory = client.volume_inventory(request).await?;
    let volumes = &inventory.volumes;
    if args.quiet {
        ui.write_lines(volumes.unambiguous_names())?;
    } else {
        let records = volumes.held.iter().any(|held| held.volume.record.is_some());
        let columns: &[Column] = match (args.size, records) {
            (false, false) => &const { table_columns(false, false) },
            (false, true) => &const { table_columns(false, true) },
            (true, false) => &const { table_columns(true, false) },
            (true, true) => &const { table_columns(true, true) },
        };
        ui.write_text(&render_volume_table(
            &inventory,
            columns,
            args.format.as_deref(),
        )?)?;
    }
    warn_about_unreachable_nodes(ui, volumes);
    if args.size {
        warn_about_unknown_sizes(ui, volumes);
    }
    Ok(())
}

/// Names the volumes that have no size although they are mounted.
fn warn_about_unknown_sizes(ui: &mut Ui, volumes: &Volumes) {
    for held in &volumes.held {
        let volume = &held.volume;
        if volume.size_bytes.is_none() && volume.uses.iter().any(|used| used.running) {
            ui.warning(&format!(
                "the size of volume {} on node {} is unknown: the disk or file server is not \
                 responding, or the volume driver stores data outside the host's filesystem",
                volume.name, held.node
            ));
        }
    }
}

/// Names what uses a volume: tasks as `db.1`, and other containers.
pub(super) fn format_volume_users(uses: &[VolumeUse]) -> String {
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
pub(super) fn format_size(bytes: Option<i64>) -> String {
    bytes.map_or_else(|| "N/A".to_owned(), human::bytes)
}

/// Names the service or slot that a volume belongs to: `db`, `db.1`, or nothing.
pub(super) fn owner_name(record: &SwarmVolume) -> String {
    match (record.service_name.as_str(), record.slot) {
        (service, 0) | (service @ "", _) => service.to_owned(),
        (service, slot) => format!("{service}.{slot}"),
    }
}

/// Names a volume's owner, with its state unless it is active: `db.1 (stopped)`.
fn format_owner(volume: &Volume) -> String {
    let name = volume.record.as_ref().map(owner_name).unwrap_or_default();
    match volume.owner() {
        VolumeOwner::None | VolumeOwner::Active => name,
        state => format!("{name} ({})", owner_state_name(state)),
    }
}

/// Describes a copy: `current`, `outdated, unreachable`, `current, moving (copying)`.
fn format_copy_state(held: &NodeVolume, unreachable: bool) -> String {
    let state = held.copy_record().map(copy_state_name);
    let mut words: Vec<String> = state.into_iter().map(Into::into).collect();
    if unreachable {
        words.push("unreachable".into());
    }
    let moving = held.volume.record.as_ref().and_then(|r| r.r#move.as_ref());
    if let Some(moving) = moving.filter(|moving| moving.from_node_id == held.node_id) {
        let stage = move_stage_name(moving.stage());
        match moving.stage() {
            Stage::Done => {}
            Stage::Stranded => words.push(stage.into()),
            Stage::Failed | Stage::Blocked => words.push(format!("move {stage}")),
            _ => words.push(format!("moving ({stage})")),
        }
    }
    words.join(", ")
}

fn render_volume_table(
    all: &VolumeInventory,
    columns: &'static [Column],
    format: Option<&str>,
) -> Result<String> {
    let mut listing = Listing::new(columns);
    for held in &all.volumes.held {
        let volume = &held.volume;
        let record = volume.record.as_ref();
        listing.push(vec![
            volume.driver.clone(),
            volume.name.clone(),
            held.node.clone(),
            format_volume_users(&volume.uses),
            format_size(volume.size_bytes),
            volume.scope.clone(),
            volume.mountpoint.clone(),
            join_pairs(&volume.labels, ","),
            volume.uses.len().to_string(),
            volume.created_at.clone(),
            record.map_or("", |record| record.kind().word()).to_owned(),
            format_copy_state(held, all.unreachable_reason(held).is_some()),
            record.map_or("", |record| &record.stack).to_owned(),
            format_owner(volume),
        ]);
    }
    listing.render(format)
}
