//! Finds the context and the manager with which Kubernetes' and Docker's clients reach the swarm.

use skep_client::{Bundle, Client, ConnectTarget, Contexts};
use skep_proto::objects::Identified;
use skep_proto::transport::{
    Credentials, HTTP_SERVER_NAME, host_without_port, probe_https_handshake, with_default_port,
};
use skep_proto::v1::{Cluster, IssueOperatorRequest};
use skep_proto::{Code, Error, Result, human};

use crate::cli::Session;
use crate::cli::context::create::bundle_from_response;
use crate::ui::Ui;

/// Remaining lifetime below which the context of a manager's user is replaced: 30 days.
const RENEW_BEFORE_NS: i64 = 30 * 24 * 3600 * 1_000_000_000;
/// Maximum length of a context's name, in characters.
const NAME_MAX: usize = 63;

/// Name that a client expects in the manager's certificate.
#[derive(Clone, Copy)]
pub(super) enum ExpectedTlsName {
    /// The name that all managers have.
    Common,
    /// The host that the client connects to.
    Host,
}

/// A context, and a manager that serves HTTP and has just accepted it.
pub(super) struct ManagerEndpoint {
    pub bundle: Bundle,
    /// Address of the manager, `host:port`.
    pub addr: String,
}

impl ManagerEndpoint {
    /// Tries `server`, or else each manager in turn, with the context in use. On a manager without one,
    /// it is an administrator's context for this user.
    pub async fn discover(
        server: Option<&str>,
        verified: ExpectedTlsName,
        ui: &mut Ui,
        session: &Session,
    ) -> Result<Self> {
        let (bundle, mut addrs) = match session.connection_target()? {
            ConnectTarget::Managers { addrs, bundle } => (*bundle, addrs),
            ConnectTarget::Socket(_) => {
                ensure_local_user_context(&session.client().await?, ui).await?
            }
        };
        if let Some(server) = server {
            let addr = server.split_once("://").map_or(server, |(_, addr)| addr);
            addrs = vec![addr.trim_end_matches('/').to_owned()];
        }
        let credentials = load_credentials(&bundle, ui.now_ns())?;
        let mut failure = None;
        for addr in addrs.iter().map(|addr| with_default_port(addr)) {
            if let Some(error) = failure.take() {
                ui.warning(&format!("{error}; trying the next manager"));
            }
            let name = match verified {
                ExpectedTlsName::Common => HTTP_SERVER_NAME,
                ExpectedTlsName::Host => host_without_port(&addr),
            };
            if let Err(error) = probe_https_handshake(&addr, name, &credentials).await {
                failure = Some(error);
                continue;
            }
            let target = ConnectTarget::Managers {
                addrs: vec![addr.clone()],
                bundle: Box::new(bundle.clone()),
            };
            let accepted = async {
                let client = Client::connect(&target, session.timeout()).await?;
                client.cluster_state_version().await
            };
            match accepted.await {
                Ok(_) => return Ok(Self { bundle, addr }),
                Err(error) if error.code() == Code::Permission => return Err(error),
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.unwrap_or_else(|| {
            Error::unavailable(format!("context {} lists no managers", bundle.name))
                .hint("specify a manager with --server")
        }))
    }
}

fn load_credentials(bundle: &Bundle, now_ns: i64) -> Result<Credentials> {
    let unusable = |why: String| {
        Error::precondition(format!("context {} {why}", bundle.name))
            .hint("create a new context on a manager: skep context create NAME")
    };
    let [cert, key, root] =
        [&bundle.cert_pem, &bundle.key_pem, &bundle.root_pem].map(|pem| pem.as_bytes());
    let credentials =
        Credentials::from_pem(cert, key, root).map_err(|e| unusable(format!("is damaged: {e}")))?;
    match credentials.peer().not_after_ns {
        at_ns if at_ns <= now_ns => Err(unusable(format!("expired at {}", human::rfc3339(at_ns)))),
        _ => Ok(credentials),
    }
}

/// Returns the context `USER-HOST` of a user of a manager's socket, which is created or renewed if
/// necessary, and the managers' addresses with this host's first.
async fn ensure_local_user_context(client: &Client, ui: &mut Ui) -> Result<(Bundle, Vec<String>)> {
    let cluster = client.cluster().await?;
    let mut info = client.info().await?;
    info.managers.sort_by_key(|m| m.node_id != info.node_id);
    let user = ["SUDO_USER", "USER", "LOGNAME"]
        .into_iter()
        .find_map(|name| std::env::var(name).ok().filter(|user| !user.is_empty()));
    let name = context_name(user.as_deref().unwrap_or("admin"), &info.hostname);
    let contexts = Contexts::for_user()?;
    let is_saved = contexts.names()?.contains(&name);
    if is_saved {
        let saved = contexts.load(&name)?;
        if saved.cluster_id != cluster.id() {
            return Err(
                Error::precondition(format!("context {name} belongs to another swarm")).hint(
                    format!("remove it with skep context rm {name}, or use another with --context"),
                ),
            );
        }
        if is_context_reusable(&saved, &cluster, ui.now_ns()) && !info.managers.is_empty() {
            return Ok((saved, info.managers.into_iter().map(|m| m.addr).collect()));
        }
    }
    let request = IssueOperatorRequest {
        name: name.clone(),
        ..IssueOperatorRequest::default()
    };
    let mut local = client.local_daemon_client("creating a context")?;
    let issued = client.call_with_timeout(local.issue_operator(request));
    let mut issued = issued.await?;
    issued.managers.sort_by_key(|m| m.node_id != info.node_id);
    let bundle = bundle_from_response(&name, issued);
    if is_saved {
        contexts.replace(&bundle)?;
    } else {
        contexts.save(&bundle)?;
    }
    ui.status(&format!(
        "Created administrator context \"{name}\"; to revoke it, run skep context revoke {name}"
    ));
    let addrs = bundle.managers.clone();
    Ok((bundle, addrs))
}

/// Whether a context is from the current root, not revoked, and far from its expiry.
fn is_context_reusable(bundle: &Bundle, cluster: &Cluster, now_ns: i64) -> bool {
    let (Some(peer), Some(root)) = (bundle.certificate_identity(), &cluster.root_ca) else {
        return false;
    };
    let is_granted = cluster.contexts.iter().any(|grant| {
        (&grant.name, grant.not_after_ns) == (&peer.node_id, peer.not_after_ns)
            && grant.revoked_at_ns == 0
    });
    is_granted
        && peer.not_after_ns.saturating_sub(now_ns) > RENEW_BEFORE_NS
        && bundle
            .root_pem
            .contains(&*String::from_utf8_lossy(&root.cert_pem))
}

fn context_name(user: &str, hostname: &str) -> String {
    let name = format!("{user}-{hostname}");
    let allowed = |c: &char| c.is_ascii_alphanumeric() || "-_.".contains(*c);
    let start = name.chars().skip_while(|c| !c.is_ascii_alphanumeric());
    start.filter(allowed).take(NAME_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_user_name_gives_a_valid_context_name() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(context_name("ann", "alpha.lan"), "ann-alpha.lan");
        for user in ["_apt", "CORP\\ann", "../x", "åsa", &"a".repeat(100)] {
            let name = context_name(user, "alpha");
            Contexts::in_dir(dir.path())
                .check_name_available(&name)
                .unwrap();
        }
    }
}
