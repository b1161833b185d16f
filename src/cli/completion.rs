//! `skep completion`, and dynamic completion of object names.

use std::future::Future;
use std::time::Duration;

use clap_complete::engine::CompletionCandidate;
use clap_complete::env::Shells;
use skep_client::{Client, Contexts, filter_term};
use skep_compose::NAMESPACE;
use skep_proto::objects::Identified;
use skep_proto::v1::{Kind, VolumesRequest};
use skep_proto::{Error, Result};

use super::rows::count_services_by_stack;
use super::stored_file::StoredSecretOrConfig;
use super::{CommandError, CommandResult, Connection, Session};
use crate::ui::Ui;

/// Timeout for fetching names; the shell blocks meanwhile.
const PATIENCE: Duration = Duration::from_millis(700);

/// Generate the completion script for a shell
///
/// For bash: source <(skep completion bash)
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Shell that the script is for
    #[arg(value_name = "SHELL", value_parser = ["bash", "elvish", "fish", "powershell", "zsh"])]
    shell: String,
}

/// Prints the completion script.
pub fn run(args: &Args, ui: &mut Ui) -> CommandResult {
    let shells = Shells::builtins();
    let shell = shells.completer(&args.shell).ok_or_else(|| {
        let why = format!("unsupported shell {}", args.shell);
        CommandError::usage(Error::invalid("SHELL", why))
    })?;
    let mut script = Vec::new();
    shell.write_registration("COMPLETE", "skep", "skep", "skep", &mut script)?;
    ui.write_bytes(&script)?;
    Ok(())
}

/// Returns the names of services, for shell completion.
pub fn complete_service_names() -> Vec<CompletionCandidate> {
    collect_candidates(fetch_object_names(Kind::Service))
}

/// Returns the hostnames of nodes, for shell completion.
pub fn complete_node_names() -> Vec<CompletionCandidate> {
    collect_candidates(fetch_object_names(Kind::Node))
}

/// Returns the names of secrets, for shell completion.
pub fn complete_secret_names() -> Vec<CompletionCandidate> {
    collect_candidates(fetch_object_names(Kind::Secret))
}

/// Returns the names of configs, for shell completion.
pub fn complete_config_names() -> Vec<CompletionCandidate> {
    collect_candidates(fetch_object_names(Kind::Config))
}

/// Returns the names of networks, for shell completion.
pub fn complete_network_names() -> Vec<CompletionCandidate> {
    collect_candidates(fetch_object_names(Kind::Network))
}

/// Returns the names of volumes, with their node where several have one.
pub fn complete_volume_names() -> Vec<CompletionCandidate> {
    collect_candidates(async {
        let client = connect_client().await?;
        Ok(client
            .volumes(VolumesRequest::default())
            .await?
            .unambiguous_names())
    })
}

/// Returns the ids of tasks, for shell completion.
pub fn complete_task_ids() -> Vec<CompletionCandidate> {
    collect_candidates(fetch_object_names(Kind::Task))
}

/// Returns the names of stacks, for shell completion.
pub fn complete_stack_names() -> Vec<CompletionCandidate> {
    collect_candidates(async {
        let labelled = vec![filter_term("label", NAMESPACE)];
        let services = connect_client().await?.service_summaries(labelled).await?;
        let stacks = count_services_by_stack(&services);
        Ok(stacks.iter().map(|(name, _)| (*name).to_owned()).collect())
    })
}

/// Returns the names of contexts, for shell completion.
pub fn complete_context_names() -> Vec<CompletionCandidate> {
    let names = Contexts::for_user().and_then(|c| c.names());
    to_candidates(names.ok())
}

/// Returns no candidates on an error, because a shell cannot show it during completion.
fn collect_candidates(
    names: impl Future<Output = Result<Vec<String>>>,
) -> Vec<CompletionCandidate> {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    else {
        return Vec::new();
    };
    let names = runtime.block_on(async { tokio::time::timeout(PATIENCE, names).await });
    runtime.shutdown_background();
    to_candidates(names.ok().and_then(Result::ok))
}

fn to_candidates(names: Option<Vec<String>>) -> Vec<CompletionCandidate> {
    let names = names.into_iter().flatten();
    names.map(CompletionCandidate::new).collect()
}

async fn connect_client() -> Result<Client> {
    let session = Session::new(Connection {
        timeout: i64::try_from(PATIENCE.as_nanos()).unwrap_or(i64::MAX),
        ..Connection::default()
    });
    session.client().await
}

async fn fetch_object_names(kind: Kind) -> Result<Vec<String>> {
    let client = connect_client().await?;
    Ok(match kind {
        Kind::Node => {
            let nodes = client.nodes(Vec::new()).await?;
            nodes.iter().map(|n| n.hostname().to_owned()).collect()
        }
        Kind::Service => {
            let services = client.service_summaries(Vec::new()).await?;
            services.iter().map(|s| s.name().to_owned()).collect()
        }
        Kind::Network => {
            let networks = client.networks(Vec::new()).await?;
            networks.iter().map(|n| n.name().to_owned()).collect()
        }
        Kind::Secret | Kind::Config => {
            let files = StoredSecretOrConfig::list(&client, kind, Vec::new()).await?;
            files.into_iter().map(|file| file.spec.name).collect()
        }
        _ => {
            let tasks = client.tasks(Vec::new()).await?;
            tasks.iter().map(|t| t.id().to_owned()).collect()
        }
    })
}
