//! `skep volume prune`

use skep_client::{NodeVolume, Volumes, filter_term};
use skep_docker::json::volume::owner_state_name;
use skep_proto::Result;
use skep_proto::human;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::{FilterTerm, VolumeOwner, VolumesRequest};

use super::ls::{format_size, owner_name};
use super::warn_about_unreachable_nodes;
use crate::cli::batch::BatchOutcome;
use crate::cli::prompt::read_confirmation;
use crate::cli::{CommandResult, Session, parse};
use crate::ui::Ui;

/// Remove unused volumes on all nodes
///
/// Removes anonymous volumes that no container uses. With --all also those with a name, except the
/// volumes of services, even of stopped, idle or removed ones: only skep volume rm removes these.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Also remove volumes that have a name
    #[arg(long, short)]
    all: bool,
    /// Filter by label=KEY[=VALUE] or label!=KEY[=VALUE] (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    // Docker's client has the flag as a filter, too.
    let is_all = |term: &FilterTerm| term.key == "all";
    let all = args.all || args.filter.iter().any(|t| is_all(t) && t.value != "false");
    let mut filters: Vec<FilterTerm> = args.filter;
    filters.retain(|term| !is_all(term));
    if all {
        let request = VolumesRequest {
            filters: filters.clone(),
            ..VolumesRequest::default()
        };
        for line in client
            .volumes(request)
            .await?
            .held
            .iter()
            .filter_map(explain_retained_copy)
        {
            ui.status(&line);
        }
    }
    filters.push(filter_term("dangling", "true"));
    if !all {
        filters.push(filter_term("anonymous", "true"));
    }
    let request = VolumesRequest {
        sizes: true,
        filters,
        ..VolumesRequest::default()
    };
    let mut volumes = client.volumes(request).await?;
    volumes.held.retain(|held| held.volume.record.is_none());
    warn_about_unreachable_nodes(ui, &volumes);
    if !volumes.held.is_empty() && !args.force && !confirm_removal(ui, &volumes).await? {
        return Ok(());
    }
    let (mut each, mut freed) = (BatchOutcome::default(), 0_i64);
    if !volumes.held.is_empty() {
        ui.status("Deleted Volumes:");
    }
    for (held, reference) in volumes.held.iter().zip(volumes.unambiguous_names()) {
        let removed = client.remove_volume(held).await;
        if each.record(ui, removed).is_some() {
            freed = freed.saturating_add(held.volume.size_bytes.unwrap_or(0));
            ui.write_line(&reference)?;
        }
    }
    ui.status(&format!("Total reclaimed space: {}", human::bytes(freed)));
    each.finish()
}

/// Says why a copy that no task needs at present is kept, and how to remove it.
fn explain_retained_copy(held: &NodeVolume) -> Option<String> {
    let record = held.volume.record.as_ref()?;
    let why = match (
        held.copy_record().map(|copy| copy.state()),
        held.volume.owner(),
    ) {
        (Some(State::Outdated), _) => "an outdated copy".to_owned(),
        (Some(State::Discarded), _) | (_, VolumeOwner::Active) => return None,
        (_, VolumeOwner::None) => "which no service has mounted yet".to_owned(),
        (_, state) => format!(
            "which belongs to the {} service {}",
            owner_state_name(state),
            owner_name(record)
        ),
    };
    let copy = format!("{}/{}", held.node, record.name);
    Some(format!(
        "Keeping {copy}, {why}; to remove it: skep volume rm {copy}"
    ))
}

/// Lists what is to be removed, and asks.
async fn confirm_removal(ui: &mut Ui, volumes: &Volumes) -> Result<bool> {
    let mut total = 0_i64;
    ui.status("This will remove:");
    for held in &volumes.held {
        total = total.saturating_add(held.volume.size_bytes.unwrap_or(0));
        let (name, size) = (&held.volume.name, format_size(held.volume.size_bytes));
        ui.status(&format!("  {name} on {}, {size}", held.node));
    }
    ui.status(&format!(
        "{} in total. Are you sure you want to continue? [y/N]",
        human::bytes(total)
    ));
    read_confirmation().await
}
