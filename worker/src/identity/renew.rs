//! Renews the node's certificate without a restart: well before it expires, or at once when the
//! swarm requests it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_proto::clock::{now_ns, to_duration, to_nanos};
use skep_proto::token::root_digest;
use skep_proto::transport::{
    CERT_BACKDATE_NS, ClientTlsMode, Credentials, DialOptions, PeerRole, dial, validity_ns,
};
use skep_proto::v1::identity_client::IdentityClient;
use skep_proto::v1::{IssueResponse, RenewExpiredRequest, RenewRequest, Role};
use skep_proto::{Code, Error, Result};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::cert_store::CertificateStore;
use super::managers::ManagerAddresses;
use super::request::KeyAndCsr;
use crate::publish::send_if_changed;

/// Start of the renewal window, as a fraction of the certificate's lifetime. The time within the
/// window is random, so that nodes which joined together do not renew together.
const RENEW_FROM: f64 = 0.5;
const RENEW_UNTIL: f64 = 0.8;
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
const BACKOFF: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// Maximum backoff once the certificate has expired.
const BACKOFF_EXPIRED_MAX: Duration = Duration::from_secs(5);
/// Interval between checks of the wall clock, which may be set, or jump when the host resumes.
const CLOCK_CHECK: Duration = Duration::from_secs(600);
/// Maximum renewals while waiting for a role that the swarm announced.
const ROLE_TRIES_MAX: u32 = 20;

/// Request to renew at once: its number, and the expected role.
type RenewalRequest = (u64, Option<Role>);

/// Issues a certificate on this host for a signing request (PEM), if a manager runs here that may.
/// The duration is how long the managers have been asked in vain.
pub type LocalIssuer = Arc<dyn Fn(&[u8], Duration) -> Option<Result<IssueResponse>> + Send + Sync>;

/// Handle of the Tokio task that renews the certificate; it ends on its shutdown token.
#[derive(Debug)]
pub struct Renewer {
    wish: watch::Sender<RenewalRequest>,
    role: watch::Receiver<Role>,
    last_error: watch::Receiver<Option<Error>>,
    task: JoinHandle<()>,
}

impl Renewer {
    /// Starts the Tokio task, which renews `credentials` and the files of `store` through any of
    /// `managers` that answers.
    pub fn start(
        credentials: Credentials,
        store: Arc<CertificateStore>,
        managers: impl Into<ManagerAddresses>,
        shutdown: CancellationToken,
    ) -> Self {
        let own: LocalIssuer = Arc::new(|_, _| None);
        Self::start_with_local_issuer(credentials, store, managers, own, shutdown)
    }

    /// Starts like [`Self::start`]. If the certificate has expired and no manager renews it, `own`
    /// is asked.
    pub fn start_with_local_issuer(
        credentials: Credentials,
        store: Arc<CertificateStore>,
        managers: impl Into<ManagerAddresses>,
        own: LocalIssuer,
        shutdown: CancellationToken,
    ) -> Self {
        let (role_sender, role) = watch::channel(certificate_role(&credentials));
        let (error_sender, last_error) = watch::channel(None);
        let (wish, wishes) = watch::channel((0, None));
        let work = RenewalLoop {
            credentials,
            store,
            managers: managers.into(),
            own,
            role: role_sender,
            last_error: error_sender,
            saved_trust: String::new(),
        };
        let task = tokio::spawn(async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = work.run(wishes) => {}
            }
        });
        Self {
            wish,
            role,
            last_error,
            task,
        }
    }

    /// Renews at once; a newer request replaces an older one. With `role`, which the swarm has
    /// announced, repeats the renewal until the certificate has that role, at most `ROLE_TRIES_MAX`
    /// times.
    pub fn renew_now(&self, role: Option<Role>) {
        self.wish.send_modify(|wish| *wish = (wish.0 + 1, role));
    }

    /// Returns the role in the newest certificate. It changes when the node is promoted or demoted,
    /// after the [`Credentials`] are replaced and the files saved (or saving them failed).
    pub fn role(&self) -> watch::Receiver<Role> {
        self.role.clone()
    }

    /// Returns why the last attempt failed; `None` after one that succeeded.
    pub fn watch_error(&self) -> watch::Receiver<Option<Error>> {
        self.last_error.clone()
    }

    /// Waits for the Tokio task to end after its shutdown.
    pub async fn wait_for_shutdown(self) {
        let _ = self.task.await;
    }
}

fn certificate_role(credentials: &Credentials) -> Role {
    match credentials.peer().role {
        PeerRole::Manager => Role::Manager,
        _ => Role::Worker,
    }
}

/// Returns when to renew a certificate with this validity; `at`, from 0 to 1, selects the point in
/// the renewal window.
fn renew_at_ns(not_before_ns: i64, not_after_ns: i64, at: f64) -> i64 {
    let issued_ns = not_before_ns.saturating_add(CERT_BACKDATE_NS);
    let from_ns = if issued_ns < not_after_ns {
        issued_ns
    } else {
        not_before_ns
    };
    let life_ns = not_after_ns.saturating_sub(from_ns).max(0);
    let part = RENEW_FROM + (RENEW_UNTIL - RENEW_FROM) * at.clamp(0.0, 1.0);
    from_ns.saturating_add(to_nanos(to_duration(life_ns).mul_f64(part)))
}

struct RenewalLoop {
    credentials: Credentials,
    store: Arc<CertificateStore>,
    managers: ManagerAddresses,
    own: LocalIssuer,
    role: watch::Sender<Role>,
    last_error: watch::Sender<Option<Error>>,
    /// Digest of the roots that this process last saved with a certificate. The files alone do not
    /// tell, because a crash may leave new roots beside an old certificate.
    saved_trust: String,
}

/// A new certificate.
struct RenewedCertificate {
    role: Role,
    /// Whether the swarm has recorded all of it. Otherwise it is exchanged at once: it replaces an
    /// expired certificate and is short-lived, or the swarm waits to hear that new roots were saved.
    is_recorded: bool,
}

impl RenewalLoop {
    async fn run(mut self, mut wishes: watch::Receiver<RenewalRequest>) {
        loop {
            self.wait_for_renewal_time(&mut wishes).await;
            let mut expected = wishes.borrow_and_update().1;
            let (mut failures, mut role_tries) = (0u32, 0u32);
            let began = Instant::now();
            // Whether the certificate was issued just now, and is to be exchanged.
            let mut is_new = false;
            loop {
                let outcome = self.renew(began.elapsed(), is_new).await;
                is_new = matches!(&outcome, Ok(renewed) if !renewed.is_recorded);
                let again = match &outcome {
                    Err(error) => {
                        failures = failures.saturating_add(1);
                        self.report_failure(error);
                        true
                    }
                    Ok(_) if is_new => {
                        failures = 1;
                        true
                    }
                    Ok(RenewedCertificate { role, .. }) => {
                        self.last_error.send_replace(None);
                        role_tries += 1;
                        expected.is_some_and(|e| e != *role) && role_tries < ROLE_TRIES_MAX
                    }
                };
                if !again {
                    break;
                }
                let tries = failures.saturating_add(role_tries);
                tokio::select! {
                    () = tokio::time::sleep(self.backoff(tries)) => {}
                    // The handle may be dropped, after which retries follow the backoff alone.
                    Ok(()) = wishes.changed() => {
                        expected = wishes.borrow_and_update().1;
                        (failures, role_tries) = (0, 0);
                    }
                    // The list of managers changed, and one of them may be reachable.
                    Ok(()) = self.managers.listed.changed(), if outcome.is_err() => {}
                }
            }
        }
    }

    /// Waits until the renewal time, or until a renewal is requested.
    async fn wait_for_renewal_time(&self, wishes: &mut watch::Receiver<RenewalRequest>) {
        let (from_ns, until_ns) = self.validity();
        let at_ns = renew_at_ns(from_ns, until_ns, rand::random());
        loop {
            let left = to_duration(at_ns.saturating_sub(now_ns()));
            if left.is_zero() {
                return;
            }
            let begins_later = from_ns > now_ns();
            tokio::select! {
                // The certificate is not valid yet, because a clock was ahead when it was issued.
                // If this is still so after the interval, renews it; the clock should be correct by
                // then.
                () = tokio::time::sleep(CLOCK_CHECK), if begins_later => {
                    if from_ns > now_ns() {
                        return;
                    }
                }
                () = tokio::time::sleep(left.min(CLOCK_CHECK)), if !begins_later => {}
                Ok(()) = wishes.changed() => return,
            }
        }
    }

    fn validity(&self) -> (i64, i64) {
        let pem = self.credentials.cert_pem();
        validity_ns(&pem).unwrap_or_else(|| {
            let until_ns = self.credentials.peer().not_after_ns;
            (until_ns, until_ns)
        })
    }

    /// Returns an exponential backoff with jitter, capped at a tenth of the remaining validity, so
    /// that retries are more frequent shortly before the certificate expires.
    fn backoff(&self, tries: u32) -> Duration {
        let not_after_ns = self.credentials.peer().not_after_ns;
        let most = match to_duration(not_after_ns.saturating_sub(now_ns())) {
            Duration::ZERO => BACKOFF_EXPIRED_MAX,
            left => (left / 10).clamp(BACKOFF, BACKOFF_MAX),
        };
        let full = BACKOFF
            .saturating_mul(1u32 << tries.saturating_sub(1).min(16))
            .min(most);
        full.mul_f64(0.5 + rand::random::<f64>() / 2.0)
    }

    fn has_expired(&self) -> bool {
        self.credentials.peer().not_after_ns <= now_ns()
    }

    fn report_failure(&self, error: &Error) {
        if !send_if_changed(&self.last_error, Some(error.clone())) {
            tracing::debug!(%error, "cannot renew this node's certificate; will retry");
        } else if self.has_expired() {
            tracing::error!(%error, hint = error.hint,
                "this node's certificate has expired and has not been renewed yet; retrying");
        } else {
            tracing::warn!(%error, "cannot renew this node's certificate; will retry");
        }
    }

    /// Tries the managers one by one until one renews the certificate. If it has expired and none does,
    /// this host's own manager may. `asked_for`: how long that has been tried. One that `is_new`
    /// counts as valid, because this host's clock may be far ahead.
    async fn renew(&mut self, asked_for: Duration, is_new: bool) -> Result<RenewedCertificate> {
        let has_expired = !is_new && self.has_expired();
        let mut failed =
            Error::unavailable("cannot request a certificate: no manager address is known");
        for addr in self.managers.addrs_to_try(is_new || has_expired) {
            let key = KeyAndCsr::generate()?;
            match self.request_certificate(&addr, &key, has_expired).await {
                Ok(response) => {
                    let role = self.install_certificate(&key, &response)?;
                    return Ok(RenewedCertificate {
                        role,
                        is_recorded: !has_expired && !response.confirm,
                    });
                }
                // The swarm has decided; another manager would say the same.
                Err(error) if error.code() == Code::Permission => return Err(error),
                Err(error) => {
                    let message = format!("{addr}: {}", error.message);
                    failed = Error { message, ..error };
                }
            }
        }
        if has_expired {
            let key = KeyAndCsr::generate()?;
            if let Some(response) = (self.own)(&key.csr_pem, asked_for) {
                let role = self.install_certificate(&key, &response?)?;
                tracing::warn!(
                    "this manager's certificate expired and no other manager responded; using a \
                     self-issued certificate until the swarm has a leader"
                );
                return Ok(RenewedCertificate {
                    role,
                    is_recorded: false,
                });
            }
        }
        Err(failed)
    }

    /// Asks a manager for a new certificate.
    async fn request_certificate(
        &self,
        addr: &str,
        key: &KeyAndCsr,
        has_expired: bool,
    ) -> Result<IssueResponse> {
        let options = DialOptions::default();
        let csr_pem = key.csr_pem.clone();
        let late = |_| Error::timeout("the certificate request timed out");
        let response = if has_expired {
            // The certificate opens no connection any more, so its key signs the request.
            let signature = self.credentials.sign_renewal(&csr_pem);
            let signature = signature.map_err(|e| Error::internal(e.to_string()))?;
            let trust = ClientTlsMode::Root(self.credentials.root_pem());
            let mut client = IdentityClient::new(dial(addr, &trust, &options).await?);
            let mut request = tonic::Request::new(RenewExpiredRequest {
                csr_pem,
                cert_pem: self.credentials.cert_pem(),
                signature,
            });
            request.set_timeout(CALL_TIMEOUT);
            tokio::time::timeout(CALL_TIMEOUT, client.renew_expired(request)).await
        } else {
            let trust = ClientTlsMode::Credentials(self.credentials.clone());
            let mut client = IdentityClient::new(dial(addr, &trust, &options).await?);
            let mut request = tonic::Request::new(RenewRequest {
                csr_pem,
                saved_trust: Some(self.saved_trust.clone()),
            });
            request.set_timeout(CALL_TIMEOUT);
            tokio::time::timeout(CALL_TIMEOUT, client.renew(request)).await
        };
        Ok(response.map_err(late)??.into_inner())
    }

    /// Saves and uses the certificate that was issued for `key`.
    fn install_certificate(&mut self, key: &KeyAndCsr, response: &IssueResponse) -> Result<Role> {
        let files = key.to_certificate_files(response)?;
        // A certificate that cannot be saved still serves this process. The one on disk is older
        // but valid, and the next renewal tries to save again.
        let saved = self.store.save(&files);
        self.credentials
            .replace(&files.cert_pem, &files.key_pem, &files.root_pem)
            .map_err(|e| Error::internal(format!("cannot use the new certificate: {e}")))?;
        let role = response.role();
        tracing::info!(?role, "renewed this node's certificate");
        send_if_changed(&self.role, role);
        saved?;
        self.saved_trust = root_digest(&files.root_pem);
        Ok(role)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_renews_at_50_to_80_percent_of_its_lifetime() {
        const DAY_NS: i64 = 24 * 3600 * 1_000_000_000;
        let issued_ns = 1_000 * DAY_NS;
        let (from, until) = (issued_ns - CERT_BACKDATE_NS, issued_ns + 90 * DAY_NS);
        assert_eq!(renew_at_ns(from, until, 0.0), issued_ns + 45 * DAY_NS);
        assert_eq!(renew_at_ns(from, until, 1.0), issued_ns + 72 * DAY_NS);
    }

    #[test]
    fn very_short_certificate_is_renewed_before_expiry() {
        const SECOND_NS: i64 = 1_000_000_000;
        let issued_ns = 1_000_000 * SECOND_NS;
        let (from, until) = (issued_ns - CERT_BACKDATE_NS, issued_ns + 10 * SECOND_NS);
        assert_eq!(renew_at_ns(from, until, 0.0), issued_ns + 5 * SECOND_NS);
        assert_eq!(renew_at_ns(from, until, 1.0), issued_ns + 8 * SECOND_NS);
    }
}
