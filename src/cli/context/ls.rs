//! `skep context ls`

use std::time::Duration;

use skep_client::{Bundle, Contexts, DEFAULT_CONTEXT, DEFAULT_SOCKET};
use skep_proto::human;
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::transport::Peer;
use skep_proto::v1::ContextGrant;

use crate::cli::{CommandResult, Session};
use crate::format::{Column, Listing};
use crate::ui::Ui;

/// Timeout for this host's manager to say who else has a context.
const PATIENCE: Duration = Duration::from_secs(1);

/// List contexts; the one in use has a star
///
/// On a manager, the table also has the contexts whose files are on other hosts.
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// Ask the managers for the contexts of the whole swarm, whatever the format
    #[arg(long, short)]
    all: bool,
    /// table, json, or a Go template such as '{{.Name}} {{.Role}} {{.Scope}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print names only
    #[arg(long, short)]
    quiet: bool,
}

const COLUMNS: &[Column] = &[
    Column::visible("Name", "NAME"),
    Column::visible("ClusterID", "CLUSTER ID"),
    Column::visible("Managers", "MANAGERS"),
    Column::hidden("Current", "CURRENT"),
    Column::visible("Role", "ROLE"),
    Column::visible("Scope", "SCOPE"),
    Column::visible("Expires", "EXPIRES"),
];

pub async fn run(args: &Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let contexts = Contexts::for_user()?;
    let current = contexts.current();
    let mut listing = Listing::new(COLUMNS);
    let names = contexts.names()?;
    if args.quiet && !args.all {
        ui.write_lines(std::iter::once(DEFAULT_CONTEXT).chain(names.iter().map(String::as_str)))?;
        return Ok(());
    }
    let mut swarm = fetch_context_grants(args, session).await?;
    let is_table = args.format.as_deref().is_none_or(|f| f.trim() == "table");
    let mut shown = vec![DEFAULT_CONTEXT.to_owned()];
    let mut row = |name: &str, cluster: String, managers: String, rights: [String; 3]| {
        let star = if is_table && name == current {
            " *"
        } else {
            ""
        };
        let [role, scope, expires] = rights;
        listing.push(vec![
            format!("{name}{star}"),
            cluster,
            managers,
            (name == current).to_string(),
            role,
            scope,
            expires,
        ]);
    };
    row(
        DEFAULT_CONTEXT,
        String::new(),
        format!("unix://{DEFAULT_SOCKET}"),
        Default::default(),
    );
    for name in names {
        match contexts.load(&name) {
            Ok(bundle) => {
                let rights = swarm.take_access_columns(&bundle);
                row(&name, bundle.cluster_id, bundle.managers.join(","), rights);
            }
            Err(error) => {
                row(&name, String::new(), String::new(), Default::default());
                ui.warning(&error.to_string());
            }
        }
        shown.push(name);
    }
    if is_table || args.all {
        for grant in swarm
            .contexts
            .iter()
            .filter(|grant| grant.revoked_at_ns == 0)
        {
            row(
                &grant.name,
                swarm.id.clone(),
                String::new(),
                access_columns_from_grant(grant),
            );
            shown.push(grant.name.clone());
        }
    }
    if args.quiet {
        ui.write_lines(&shown)?;
        return Ok(());
    }
    ui.write_text(&listing.render(args.format.as_deref())?)?;
    Ok(())
}

/// Contexts that the managers have recorded, without those that were shown.
#[derive(Default)]
struct ContextGrants {
    id: String,
    contexts: Vec<ContextGrant>,
}

/// Asks the managers. Without `--all` it is an addition, so that errors are ignored.
async fn fetch_context_grants(
    args: &Args,
    session: &Session,
) -> Result<ContextGrants, skep_proto::Error> {
    let cluster = if args.all {
        session.client().await?.cluster().await?
    } else {
        let asked = async { session.local_client(PATIENCE).await?.cluster().await.ok() };
        match tokio::time::timeout(PATIENCE, asked).await {
            Ok(Some(cluster)) => cluster,
            Ok(None) | Err(_) => return Ok(ContextGrants::default()),
        }
    };
    Ok(ContextGrants {
        id: cluster.id().to_owned(),
        contexts: cluster.contexts,
    })
}

impl ContextGrants {
    /// Returns role, scope and expiry of a context whose file is here.
    fn take_access_columns(&mut self, bundle: &Bundle) -> [String; 3] {
        let Some(peer) = bundle.certificate_identity() else {
            return Default::default();
        };
        let is_same = |grant: &ContextGrant| {
            bundle.cluster_id == self.id
                && grant.name == peer.node_id
                && grant.not_after_ns == peer.not_after_ns
        };
        match self.contexts.iter().position(is_same) {
            Some(at) => access_columns_from_grant(&self.contexts.remove(at)),
            None => access_columns_from_cert(&peer),
        }
    }
}

fn access_columns_from_grant(grant: &ContextGrant) -> [String; 3] {
    let expires = match grant.revoked_at_ns {
        0 => human::rfc3339(grant.not_after_ns),
        _ => "revoked".to_owned(),
    };
    let stacks = grant.stacks.iter().map(|stack| format!("stack={stack}"));
    let prefixes = grant.prefixes.iter();
    let prefixes = prefixes.map(|prefix| format!("prefix={prefix}"));
    let scope: Vec<String> = stacks.chain(prefixes).collect();
    [grant.role().word().to_owned(), scope.join(","), expires]
}

fn access_columns_from_cert(peer: &Peer) -> [String; 3] {
    let role = peer
        .role
        .context_role()
        .map(NamedEnum::word)
        .unwrap_or_default();
    let expires = human::rfc3339(peer.not_after_ns);
    [role.to_owned(), String::new(), expires]
}
