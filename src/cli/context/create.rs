//! `skep context create`

use skep_client::{Bundle, Contexts};
use skep_proto::Error;
use skep_proto::names::NamedEnum;
use skep_proto::v1::{ContextRole, IssueOperatorRequest, IssueOperatorResponse};

use crate::cli::{CommandResult, Session, parse};
use crate::ui::Ui;

/// Create a certificate for operating this swarm from another host
///
/// Run it on a manager; `skep context export` then writes a file for the other host.
///
/// Roles, each with the rights of those before it: a viewer reads, without join tokens and keys; a
/// deployer writes the services, networks, secrets and configs of its stacks and prefixes; an operator
/// runs all services and nodes, and enters containers; an administrator may do everything.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Validity period of the certificate [default: a year]
    #[arg(long, value_name = "DURATION", value_parser = parse::parse_duration_ns)]
    valid_for: Option<i64>,
    /// viewer, deployer, operator or administrator
    #[arg(long, value_name = "ROLE", default_value = "administrator", value_parser = parse_role)]
    role: ContextRole,
    /// Stack that a deployer may write (can be repeated)
    #[arg(long, value_name = "NAME")]
    stack: Vec<String>,
    /// Beginning of the names of objects that a deployer may write (can be repeated)
    #[arg(long, value_name = "TEXT")]
    prefix: Vec<String>,
    /// Name of the context, and of the operator in the certificate
    #[arg(value_name = "NAME")]
    name: String,
}

fn parse_role(word: &str) -> Result<ContextRole, String> {
    let roles = [
        ContextRole::Viewer,
        ContextRole::Deployer,
        ContextRole::Operator,
        ContextRole::Administrator,
    ];
    let found = roles.into_iter().find(|role| role.word() == word);
    found.ok_or_else(|| format!("expected one of {}", roles.map(NamedEnum::word).join(", ")))
}

/// Returns the context that a daemon has issued.
pub fn bundle_from_response(name: &str, issued: IssueOperatorResponse) -> Bundle {
    let text = |pem: Vec<u8>| String::from_utf8_lossy(&pem).into_owned();
    Bundle {
        name: name.to_owned(),
        cluster_id: issued.cluster_id,
        managers: issued.managers.into_iter().map(|m| m.addr).collect(),
        root_pem: text(issued.root_pem),
        cert_pem: text(issued.cert_pem),
        key_pem: text(issued.key_pem),
    }
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let contexts = Contexts::for_user()?;
    contexts.check_name_available(&args.name)?;
    let client = session.client().await?;
    let mut local = client.local_daemon_client("context create")?;
    let issued = client
        .call_with_timeout(local.issue_operator(IssueOperatorRequest {
            name: args.name.clone(),
            valid_for_ns: args.valid_for.unwrap_or_default(),
            role: args.role.into(),
            stacks: args.stack,
            prefixes: args.prefix,
        }))
        .await?;
    let bundle = bundle_from_response(&args.name, issued);
    let given = bundle
        .certificate_identity()
        .and_then(|peer| peer.role.context_role());
    if given != Some(args.role) {
        return Err(Error::unsupported(
            "the local daemon is an older version that grants every context full access",
        )
        .at("role")
        .hint(
            "restart the daemon with this version of Skep; the context's certificate was not saved",
        )
        .into());
    }
    contexts.save(&bundle)?;
    ui.write_line(&args.name)?;
    ui.hint(&format!(
        "to use the context on another host, run skep context export {name} {name}.skep, then run \
         skep context import on that host",
        name = args.name
    ));
    Ok(())
}
