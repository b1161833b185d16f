//! `skep node update`

use std::time::Duration;

use clap_complete::ArgValueCandidates;
use skep_client::{Client, build_node_update};
use skep_compose::parse::{self, KeyValuePair};
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Availability, Node, NodePermissions, NodeSpec, Role, UpdateNode};
use skep_proto::{Error, Result};

use super::address::change_manager_addr;
use super::{drain, volumes};
use crate::cli::service::plan::DryRunFlags;
use crate::cli::values::parse_duration;
use crate::cli::{CommandError, CommandResult, Session, completion};
use crate::ui::Ui;

/// Update a node
///
/// A drain moves the node's tasks to other nodes, and their volumes with them. --dry-run lists these
/// volumes with their sizes and targets; it does not plan the tasks.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Availability of the node: active, pause or drain
    #[arg(long, value_name = "WORD", value_parser = parse::parse_enum_variant::<Availability>)]
    availability: Option<Availability>,
    /// With --availability drain: wait until the node's tasks and volumes have left
    #[arg(long, requires = "availability")]
    wait: bool,
    /// Give up waiting after this long; 0 waits for ever
    #[arg(long, value_name = "DURATION", default_value = "10m", requires = "wait",
          value_parser = parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    pub(super) dry_run: DryRunFlags,
    /// Role of the node: worker or manager
    #[arg(long, value_name = "ROLE", value_parser = parse::parse_enum_variant::<Role>)]
    role: Option<Role>,
    /// Add or change a label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::parse_key_value)]
    label_add: Vec<KeyValuePair>,
    /// Remove a label (can be repeated)
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Grant tasks on the node host access: privileged, devices, gpus
    #[arg(long, value_name = "WORD", value_delimiter = ',', value_parser = parse_permission)]
    allow: Vec<Permission>,
    /// Revoke this host access: privileged, devices, gpus
    #[arg(long, value_name = "WORD", value_delimiter = ',', value_parser = parse_permission)]
    disallow: Vec<Permission>,
    /// Address of a manager that has moved; a name is resolved again for each connection
    #[arg(long, value_name = "HOST[:PORT]")]
    addr: Option<String>,
    /// Id, hostname, unique prefix, or self
    #[arg(value_name = "NODE", add = ArgValueCandidates::new(completion::complete_node_names))]
    node: String,
}

/// One of a node's permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Permission {
    Privileged,
    Devices,
    Gpus,
}

impl Permission {
    fn set_allowed(self, allow: &mut NodePermissions, on: bool) {
        match self {
            Self::Privileged => allow.privileged = on,
            Self::Devices => allow.devices = on,
            Self::Gpus => allow.gpus = on,
        }
    }
}

fn parse_permission(word: &str) -> std::result::Result<Permission, String> {
    match word.to_ascii_lowercase().as_str() {
        "privileged" => Ok(Permission::Privileged),
        "devices" => Ok(Permission::Devices),
        "gpus" => Ok(Permission::Gpus),
        _ => Err("expected one of privileged, devices, gpus".to_owned()),
    }
}

/// Applies --allow and --disallow to the node's permissions.
fn apply_permissions(args: &Args, spec: &mut NodeSpec) -> Result<()> {
    if let Some(both) = args.allow.iter().find(|p| args.disallow.contains(p)) {
        let word = format!("{both:?}").to_lowercase();
        return Err(Error::invalid(
            "--disallow",
            format!("{word} cannot be both allowed and disallowed"),
        )
        .hint(format!("remove {word} from either --allow or --disallow")));
    }
    let mut allow = spec.allow.unwrap_or_default();
    for permission in &args.allow {
        permission.set_allowed(&mut allow, true);
    }
    for permission in &args.disallow {
        permission.set_allowed(&mut allow, false);
    }
    if spec.allow.is_some() || allow != NodePermissions::default() {
        spec.allow = Some(allow);
    }
    Ok(())
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let same_spec = args.availability.is_none()
        && args.role.is_none()
        && args.label_add.is_empty()
        && args.label_rm.is_empty()
        && args.allow.is_empty()
        && args.disallow.is_empty();
    if same_spec && args.addr.is_none() {
        return Err(CommandError::usage(
            Error::invalid("node update", "no changes specified")
                .hint("for example --availability drain, or --label-add zone=eu"),
        ));
    }
    let drains = args.availability == Some(Availability::Drain);
    if args.dry_run.dry_run && (!drains || args.wait || args.addr.is_some()) {
        return Err(CommandError::usage(
            Error::invalid(
                "--dry-run",
                "requires --availability drain, and cannot be combined with --wait or --addr",
            )
            .hint(format!(
                "to preview a drain: skep node update --availability drain --dry-run {}",
                args.node
            )),
        ));
    }
    if args.wait && !drains {
        return Err(CommandError::usage(
            Error::invalid("--wait", "requires --availability drain")
                .hint("--wait only applies to a drain; other node changes take effect at once"),
        ));
    }
    let client = session.client().await?;
    if let Some(addr) = &args.addr {
        change_manager_addr(ui, &client, &args.node, addr).await?;
        if same_spec {
            ui.write_line(&args.node)?;
            return Ok(());
        }
    }
    let edit = |spec: &mut NodeSpec| {
        if let Some(availability) = args.availability {
            spec.set_availability(availability);
        }
        if let Some(role) = args.role {
            spec.set_role(role);
        }
        for key in &args.label_rm {
            if spec.labels.remove(key).is_none() {
                return Err(
                    Error::invalid("--label-rm", format!("the node has no label {key}"))
                        .hint(format!("skep node inspect {} shows its labels", args.node)),
                );
            }
        }
        spec.labels.extend(args.label_add.iter().cloned());
        apply_permissions(&args, spec)
    };
    if args.dry_run.dry_run {
        let (node, drain) = build_update_request(&client, &args.node, edit).await?;
        return volumes::print_drain_plan(ui, &client, &args.dry_run, &node, drain).await;
    }
    let mut planned = Vec::new();
    if drains {
        let (_, drain) = build_update_request(&client, &args.node, edit).await?;
        match volumes::plan_volume_moves(&client, &drain).await {
            Ok(volumes) => planned = volumes,
            Err(error) => ui.warning(&format!(
                "cannot determine which volumes will move: {error}"
            )),
        }
    }
    ui.print_warnings(&update_spec(&client, &args.node, edit).await?);
    ui.write_line(&args.node)?;
    for volume in &planned {
        ui.status(&volumes::describe_planned_volume(volume));
    }
    if args.wait {
        return drain::wait_until_drained(ui, &client, &args.node, &planned, args.timeout).await;
    }
    Ok(())
}

/// Updates a node's spec and returns the manager's warnings.
pub async fn update_spec(
    client: &Client,
    reference: &str,
    edit: impl FnOnce(&mut NodeSpec) -> Result<()>,
) -> Result<Vec<String>> {
    let (_, update) = build_update_request(client, reference, edit).await?;
    Ok(client.write(Verb::UpdateNode(update)).await?.warnings)
}

/// Returns a node, and the request that edits its spec.
async fn build_update_request(
    client: &Client,
    reference: &str,
    edit: impl FnOnce(&mut NodeSpec) -> Result<()>,
) -> Result<(Node, UpdateNode)> {
    let node = client.node(reference).await?;
    let mut spec = node.spec.clone().unwrap_or_default();
    edit(&mut spec)?;
    let update = build_node_update(&node, spec);
    Ok((node, update))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn permitted(spec: &NodeSpec, line: &[&str]) -> Result<NodeSpec> {
        let line = Line::try_parse_from([&["update", "n1"], line].concat()).unwrap();
        let mut spec = spec.clone();
        apply_permissions(&line.args, &mut spec).map(|()| spec)
    }

    #[test]
    fn permissions_are_granted_and_revoked_by_name() {
        let none = NodeSpec::default();
        let spec = permitted(&none, &["--allow", "privileged,gpus"]).unwrap();
        let allow = spec.allow.unwrap();
        assert_eq!(
            (allow.privileged, allow.devices, allow.gpus),
            (true, false, true)
        );
        let spec = permitted(&spec, &["--allow", "devices", "--disallow", "gpus"]).unwrap();
        let allow = spec.allow.unwrap();
        assert_eq!(
            (allow.privileged, allow.devices, allow.gpus),
            (true, true, false)
        );
        let error = permitted(&none, &["--allow", "gpus", "--disallow", "gpus"]).unwrap_err();
        assert_eq!(error.field, "--disallow");
        assert_eq!(permitted(&none, &["--disallow", "gpus"]).unwrap(), none);
        let error = Line::try_parse_from(["update", "n1", "--allow", "root"]).unwrap_err();
        assert!(error.to_string().contains("privileged, devices, gpus"));
    }
}
