//! Joins a swarm: verifies its root certificate against the join token before trusting anything,
//! then requests a node certificate.

use std::time::{Duration, Instant};

use skep_proto::token::{JoinToken, root_digest};
use skep_proto::transport::{ClientTlsMode, DialOptions, dial, with_default_port};
use skep_proto::v1::identity_client::IdentityClient;
use skep_proto::v1::{
    Availability, IssueRequest, IssueResponse, ManagerPeer, NodeDescription, Role,
    RootCertificateRequest,
};
use skep_proto::{Code, Error, Result};

use super::files::CertificateFiles;
use super::request::KeyAndCsr;

/// Initial pause before all addresses are tried again.
const PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a call; longer than the manager's own timeout for it.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

/// Result of joining a swarm.
#[derive(Debug, Clone)]
pub struct JoinOutcome {
    /// Id of the new node.
    pub node_id: String,
    /// Id of the swarm.
    pub cluster_id: String,
    /// Role that the token grants.
    pub role: Role,
    /// All managers, the leader first.
    pub managers: Vec<ManagerPeer>,
    /// Certificate, private key and roots; must be saved before anything else happens.
    pub files: CertificateFiles,
}

/// Requests a certificate from the managers at `remote_addrs` (`host` or `host:port`) in turn, and
/// retries with backoff until `deadline`.
///
/// Retries are idempotent: the swarm gets one node. If no address works, the error names the
/// failure of each.
pub async fn join(
    remote_addrs: &[String],
    token: &str,
    availability: Availability,
    description: NodeDescription,
    deadline: Instant,
) -> Result<JoinOutcome> {
    if remote_addrs.is_empty() {
        return Err(
            Error::invalid("remote_addrs", "must include a manager address")
                .hint("run `skep swarm join --token TOKEN HOST:2377`, where HOST is any manager"),
        );
    }
    let checked = JoinToken::parse(token)?;
    let key = KeyAndCsr::generate()?;
    let request = IssueRequest {
        request_id: format!("{:032x}", rand::random::<u128>()),
        token: checked.to_string(),
        csr_pem: key.csr_pem.clone(),
        availability: availability.into(),
        description: Some(description),
    };
    let addrs = remote_addrs.iter();
    let mut managers: Vec<JoinAttempt> =
        addrs.map(|addr| (with_default_port(addr), None)).collect();
    let may_retry = |error: &Option<Error>| error.as_ref().is_none_or(is_transient);
    let mut pause = PAUSE;
    loop {
        for (addr, last_error) in managers.iter_mut().filter(|(_, error)| may_retry(error)) {
            if Instant::now() >= deadline {
                break;
            }
            match request_certificate(addr.as_str(), checked.digest(), &request, deadline).await {
                Ok(response) => return build_join_outcome(&key, response),
                Err(JoinFailure::Swarm(error)) => return Err(error),
                Err(JoinFailure::Address(error)) => *last_error = Some(error),
            }
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() || !managers.iter().any(|(_, error)| may_retry(error)) {
            return Err(combine_failures(managers));
        }
        tokio::time::sleep(pause.min(left)).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Address of a manager, and its last error.
type JoinAttempt = (String, Option<Error>);

/// Scope of a failure: the whole swarm, so that every other manager would refuse too, or a single
/// address.
enum JoinFailure {
    Swarm(Error),
    Address(Error),
}

fn is_transient(error: &Error) -> bool {
    matches!(
        error.code(),
        Code::Unavailable | Code::Timeout | Code::Internal | Code::Exhausted
    )
}

async fn request_certificate(
    addr: &str,
    digest: &str,
    request: &IssueRequest,
    deadline: Instant,
) -> Result<IssueResponse, JoinFailure> {
    let left = || deadline.saturating_duration_since(Instant::now());
    let options = DialOptions {
        connect_timeout: CONNECT_TIMEOUT.min(left()),
        ..DialOptions::default()
    };
    let root_pem = fetch_root_certificate(addr, digest, &options, CALL_TIMEOUT.min(left()))
        .await
        .map_err(JoinFailure::Address)?;
    let channel = dial(addr, &ClientTlsMode::Root(root_pem), &options)
        .await
        .map_err(JoinFailure::Address)?;
    let mut call = tonic::Request::new(request.clone());
    call.set_timeout(CALL_TIMEOUT);
    let mut client = IdentityClient::new(channel);
    let answer = tokio::time::timeout(CALL_TIMEOUT.min(left()), client.issue(call)).await;
    let answer = answer.map_err(|_| JoinFailure::Address(timeout_error()))?;
    match answer.map_err(Error::from) {
        Ok(response) => Ok(response.into_inner()),
        Err(error) if is_transient(&error) => Err(JoinFailure::Address(error)),
        Err(error) => Err(JoinFailure::Swarm(error)),
    }
}

/// Fetches the root certificate of the swarm at `addr` and verifies it against the token's digest.
async fn fetch_root_certificate(
    addr: &str,
    digest: &str,
    options: &DialOptions,
    timeout: Duration,
) -> Result<Vec<u8>> {
    // The server is not authenticated yet, so the request is empty and the answer is verified.
    let channel = dial(addr, &ClientTlsMode::Nobody, options).await?;
    let mut client = IdentityClient::new(channel);
    let call = client.root_certificate(RootCertificateRequest {});
    let response = tokio::time::timeout(timeout, call).await;
    let response = response.map_err(|_| timeout_error())??;
    let root_pem = response.into_inner().cert_pem;
    let got = root_digest(&root_pem);
    if got != digest {
        return Err(Error::precondition(format!(
            "remote CA does not match fingerprint. Expected: {digest}, got: {got}"
        ))
        .hint(
            "the address belongs to another swarm, or the token predates a root CA rotation: run \
             `skep swarm join-token worker` (or `manager`) on a manager to get the current token; \
             if it is the one you used, another server is responding at this address",
        ));
    }
    Ok(root_pem)
}

fn timeout_error() -> Error {
    Error::timeout("connected, but timed out waiting for a response")
}

fn build_join_outcome(key: &KeyAndCsr, response: IssueResponse) -> Result<JoinOutcome> {
    let files = key.to_certificate_files(&response)?;
    Ok(JoinOutcome {
        role: response.role(),
        node_id: response.node_id,
        cluster_id: response.cluster_id,
        managers: response.managers,
        files,
    })
}

/// Combines the failures of all addresses into one error; a single failure keeps its code.
fn combine_failures(managers: Vec<JoinAttempt>) -> Error {
    let mut failures = Vec::with_capacity(managers.len());
    for (addr, error) in managers {
        let mut error = error.unwrap_or_else(timeout_error);
        // Connection errors already contain the address.
        if !error.message.contains(&addr) {
            error.message = format!("{addr}: {}", error.message);
        }
        let hint = hint_for_error(&error);
        failures.push(error.with_default_hint(hint));
    }
    if failures.len() == 1 {
        return failures.pop().unwrap_or_else(timeout_error);
    }
    let lines: Vec<&str> = failures.iter().map(|e| e.message.as_str()).collect();
    let reasons = lines.join("; ");
    Error::unavailable(format!("no manager accepted this host: {reasons}"))
        .hint(failures.first().map_or(REACH, |error| error.hint.as_str()))
}

const REACH: &str = "use the address of a running manager, and check that its port (2377/tcp) is reachable from \
     this host";

fn hint_for_error(error: &Error) -> &'static str {
    let about = |what: &str| error.message.contains(what);
    if about("not valid yet") || about("certificate expired") {
        "this host's clock differs from the manager's by more than an hour, or the manager's \
         certificate has expired: compare `date` on both"
    } else {
        REACH
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_failed_address_is_reported_within_the_deadline() {
        // The ports were just released, so nothing listens there.
        let dead = || {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            listener.local_addr().unwrap().to_string()
        };
        let addrs = [dead(), dead()];
        let token = JoinToken::new(&root_digest(b"root"), [1; 16]).to_string();
        let began = Instant::now();
        let error = join(
            &addrs,
            &token,
            Availability::Active,
            NodeDescription::default(),
            began + Duration::from_millis(700),
        )
        .await
        .unwrap_err();
        assert!(began.elapsed() < Duration::from_secs(5));
        for addr in &addrs {
            assert!(error.message.contains(addr.as_str()), "{error}");
        }
        assert!(error.message.contains("refused"), "{error}");
        assert!(error.hint.contains("2377"));
    }

    #[tokio::test]
    async fn a_malformed_token_is_refused_before_anything_is_sent() {
        let error = join(
            &["127.0.0.1:1".to_owned()],
            "SWMTKN-1-x",
            Availability::Active,
            NodeDescription::default(),
            Instant::now() + Duration::from_secs(1),
        )
        .await
        .unwrap_err();
        assert_eq!(error.field, "token");
    }
}
