//! `skep swarm join-token`

mod ls;
mod rm;

use std::collections::BTreeMap;

use skep_client::Client;
use skep_compose::parse::{self, KeyValuePair};
use skep_proto::names::NamedEnum;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Cluster, CreateJoinToken, LabelledToken, Node, Reachability, Role, object};
use skep_proto::{Error, Result};

use super::update::update_cluster;
use crate::cli::{CommandError, CommandResult, Session};
use crate::ui::Ui;

/// Show or rotate the join token
///
/// Nodes that join with a token of --label have these labels before the first task is placed there.
/// Such a token is created when it is first asked for.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Role that nodes join with: worker or manager
    #[arg(value_name = "ROLE", value_parser = parse::parse_enum_variant::<Role>, required = true)]
    role: Option<Role>,
    /// Label of the nodes that join with this token (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::parse_key_value)]
    label: Vec<KeyValuePair>,
    /// Rotate the join token; the old one is no longer accepted
    #[arg(long)]
    rotate: bool,
    /// Print the token only
    #[arg(long, short)]
    quiet: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Ls(ls::Args),
    Rm(rm::Args),
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    match args.command {
        Some(Command::Ls(args)) => return ls::run(&args, ui, session).await,
        Some(Command::Rm(args)) => return rm::run(args, ui, session).await,
        None => {}
    }
    let role = args.role.ok_or_else(|| {
        CommandError::usage(Error::invalid("ROLE", "is required: worker or manager"))
    })?;
    let client = session.client().await?;
    let labels: BTreeMap<String, String> = args.label.into_iter().collect();
    let token = if labels.is_empty() {
        fetch_role_token(&client, role, args.rotate).await?
    } else {
        get_or_create_labelled_token(&client, role, labels, args.rotate).await?
    };
    if args.quiet {
        ui.write_line(&token)?;
        return Ok(());
    }
    if args.rotate {
        ui.write_text(&format!(
            "Successfully rotated {} join token.\n\n",
            role.word()
        ))?;
    }
    let addr = manager_addr(&client.nodes(Vec::new()).await?).unwrap_or("MANAGER:2377".into());
    ui.write_text(&format!(
        "To add a {} to this swarm, run the following command:\n\n    \
         skep swarm join --token {token} {addr}\n\n",
        role.word()
    ))?;
    Ok(())
}

/// Returns the token of a role, which may be rotated first.
async fn fetch_role_token(client: &Client, role: Role, rotate: bool) -> Result<String> {
    if rotate {
        let rotated = update_cluster(client, |update, _| {
            update.rotate_worker_token = role == Role::Worker;
            update.rotate_manager_token = role == Role::Manager;
        });
        rotated.await?;
    }
    let tokens = client.cluster().await?.join_tokens.unwrap_or_default();
    let token = match role {
        Role::Worker => tokens.worker,
        Role::Manager => tokens.manager,
    };
    if token.is_empty() {
        return Err(token_permission_error());
    }
    Ok(token)
}

/// Returns the token of a role whose nodes get these labels; creates it if there is none.
async fn get_or_create_labelled_token(
    client: &Client,
    role: Role,
    labels: BTreeMap<String, String>,
    rotate: bool,
) -> Result<String> {
    let find = |cluster: Cluster| {
        let mut tokens = cluster.labelled_tokens.into_iter();
        let is_it = |token: &LabelledToken| token.role() == role && token.labels == labels;
        tokens.find(is_it).map(|token| token.token)
    };
    if !rotate && let Some(token) = find(client.cluster().await?) {
        return Ok(token);
    }
    let verb = Verb::CreateJoinToken(CreateJoinToken {
        role: role.into(),
        labels: labels.clone(),
        rotate,
        secret: String::new(),
    });
    let done = client.write(verb).await?;
    match done.object.and_then(|object| object.object) {
        Some(object::Object::Cluster(cluster)) => find(cluster).ok_or_else(token_permission_error),
        _ => Err(token_permission_error()),
    }
}

fn token_permission_error() -> Error {
    Error::permission("you are not permitted to view join tokens")
}

/// Returns the leader's address, else that of a manager, preferably a reachable one.
fn manager_addr(nodes: &[Node]) -> Option<String> {
    let managers = || nodes.iter().filter_map(|n| n.manager.as_ref());
    managers()
        .find(|m| m.leader)
        .or_else(|| managers().find(|m| m.reachability() == Reachability::Reachable))
        .or_else(|| managers().next())
        .map(|m| m.addr.clone())
}
