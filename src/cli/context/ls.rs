//! `skep context ls`

use std::time::Duration;

use skep_client::{Bundle, Contexts, DEFAULT_CONTEXT, DEFAULT_SOCKET};
use skep_proto::human;
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::ContextGrant;

use crate::cli::{CommandResult, Session};
use crate::format::Table;
use crate::ui::Ui;

/// Timeout for this host's manager to say who else has a context.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(1);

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

#[derive(Default)]
struct ContextRow {
    name: String,
    cluster_id: String,
    managers: String,
    role: &'static str,
    scope: String,
    expires: String,
}

pub async fn run(args: &Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let contexts = Contexts::for_user()?;
    let current = contexts.current();
    let names = contexts.names()?;
    if args.quiet && !args.all {
        ui.write_lines(std::iter::once(DEFAULT_CONTEXT).chain(names.iter().map(String::as_str)))?;
        return Ok(());
    }
    let mut swarm = fetch_context_grants(args, session).await?;
    let is_table = args.format.as_deref().is_none_or(|f| f.trim() == "table");
    let mut rows = vec![ContextRow {
        name: DEFAULT_CONTEXT.to_owned(),
        managers: format!("unix://{DEFAULT_SOCKET}"),
        ..ContextRow::default()
    }];
    for name in names {
        let row = match contexts.load(&name) {
            Ok(bundle) => ContextRow {
                managers: bundle.managers.join(","),
                cluster_id: bundle.cluster_id.clone(),
                ..swarm.take_row_for_context(&bundle)
            },
            Err(error) => {
                ui.warning(&error.to_string());
                ContextRow::default()
            }
        };
        rows.push(ContextRow { name, ..row });
    }
    if is_table || args.all {
        let valid = swarm.contexts.iter().filter(|g| g.revoked_at_ns == 0);
        rows.extend(valid.map(|grant| swarm.row_from_grant(grant)));
    }
    if args.quiet {
        return Ok(ui.write_lines(rows.iter().map(|row| &row.name))?);
    }
    let table = Table::new(&rows)
        .visible("Name", "NAME", |row| {
            let has_star = is_table && row.name == current;
            format!("{}{}", row.name, if has_star { " *" } else { "" })
        })
        .visible("ClusterID", "CLUSTER ID", |row| &row.cluster_id)
        .visible("Managers", "MANAGERS", |row| &row.managers)
        .hidden("Current", "CURRENT", |row| row.name == current)
        .visible("Role", "ROLE", |row| row.role)
        .visible("Scope", "SCOPE", |row| &row.scope)
        .visible("Expires", "EXPIRES", |row| &row.expires);
    Ok(ui.write_text(&table.render(args.format.as_deref())?)?)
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
        let client = session.local_client(LOCAL_TIMEOUT);
        let asked = async { client.await?.cluster().await.ok() };
        match tokio::time::timeout(LOCAL_TIMEOUT, asked).await {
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
    /// Returns a row with the role, scope and expiry of a context whose file is here.
    fn take_row_for_context(&mut self, bundle: &Bundle) -> ContextRow {
        let Some(peer) = bundle.certificate_identity() else {
            return ContextRow::default();
        };
        let is_same = |grant: &ContextGrant| {
            bundle.cluster_id == self.id
                && grant.name == peer.node_id
                && grant.not_after_ns == peer.not_after_ns
        };
        if let Some(at) = self.contexts.iter().position(is_same) {
            let grant = self.contexts.remove(at);
            return self.row_from_grant(&grant);
        }
        ContextRow {
            role: peer.role.context_role().map_or("", NamedEnum::word),
            expires: human::rfc3339(peer.not_after_ns),
            ..ContextRow::default()
        }
    }

    fn row_from_grant(&self, grant: &ContextGrant) -> ContextRow {
        let stacks = grant.stacks.iter().map(|stack| format!("stack={stack}"));
        let prefixes = grant.prefixes.iter().map(|text| format!("prefix={text}"));
        ContextRow {
            name: grant.name.clone(),
            cluster_id: self.id.clone(),
            managers: String::new(),
            role: grant.role().word(),
            scope: stacks.chain(prefixes).collect::<Vec<_>>().join(","),
            expires: match grant.revoked_at_ns {
                0 => human::rfc3339(grant.not_after_ns),
                _ => "revoked".to_owned(),
            },
        }
    }
}
