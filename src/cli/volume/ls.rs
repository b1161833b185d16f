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
use crate::format::{Column, Table};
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
        let table = render_volume_table(&inventory, args.size, args.format.as_deref())?;
        ui.write_text(&table)?;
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

fn render_volume_table(all: &VolumeInventory, sizes: bool, format: Option<&str>) -> Result<String> {
    let held = &all.volumes.held;
    // The default table has sizes, and the swarm's records, only if there are any.
    let records = held.iter().any(|h| h.volume.record.is_some());
    let optional = |by_default, field, header| Column {
        field,
        header,
        by_default,
    };
    Table::new(held)
        .visible("Driver", "DRIVER", |h| &h.volume.driver)
        .visible("Name", "VOLUME NAME", |h| &h.volume.name)
        .visible("Node", "NODE", |h| &h.node)
        .visible("UsedBy", "USED BY", |h| format_volume_users(&h.volume.uses))
        .column(optional(sizes, "Size", "SIZE"), |h| {
            format_size(h.volume.size_bytes)
        })
        .hidden("Scope", "SCOPE", |h| &h.volume.scope)
        .hidden("Mountpoint", "MOUNTPOINT", |h| &h.volume.mountpoint)
        .hidden("Labels", "LABELS", |h| join_pairs(&h.volume.labels, ","))
        .hidden("Links", "LINKS", |h| h.volume.uses.len())
        .hidden("CreatedAt", "CREATED AT", |h| &h.volume.created_at)
        .column(optional(records, "Kind", "KIND"), |h| {
            h.volume.record.as_ref().map_or("", |r| r.kind().word())
        })
        .column(optional(records, "State", "STATE"), |h| {
            format_copy_state(h, all.unreachable_reason(h).is_some())
        })
        .column(optional(records, "Stack", "STACK"), |h| {
            h.volume.record.as_ref().map_or("", |r| r.stack.as_str())
        })
        .column(optional(records, "Owner", "OWNER"), |h| {
            format_owner(&h.volume)
        })
        .render(format)
}
