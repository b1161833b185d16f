//! Issues the clients' contexts, as an administrator does through a manager's local socket.

use std::time::{Duration, Instant};

use skep_manager::control::ControlService;
use skep_proto::transport::{Credentials, RequestOrigin};
use skep_proto::v1::{IssueOperatorRequest, IssueOperatorResponse};
use skep_proto::{Error, Result};
use tokio::time::sleep;

use super::Daemon;
use crate::system::now;

const INTERVAL: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(2);

impl Daemon {
    /// While this host leads, keeps the clients supplied. A new root ends all earlier contexts.
    pub(super) async fn issue_contexts(&self) {
        loop {
            if let Err(error) = self.issue_missing().await {
                tracing::info!(%error, "cannot issue a context");
            }
            sleep(INTERVAL).await;
        }
    }

    async fn issue_missing(&self) -> Result<()> {
        let manager = self.node.lock().manager.upgrade();
        let leader = manager.filter(|manager| manager.is_leader());
        let Some((control, world)) =
            leader.map(|leader| (leader.control_service(), leader.world()))
        else {
            return Ok(());
        };
        let root = world.cluster().and_then(|cluster| cluster.root_ca.as_ref());
        if let Some(root) = root.filter(|root| root.digest != self.board.lock().root_digest) {
            let issued = request_context(&control, "client").await?;
            let mut board = self.board.lock();
            match &board.credentials {
                Some(credentials) => credentials
                    .replace(&issued.cert_pem, &issued.key_pem, &issued.root_pem)
                    .map_err(|error| Error::internal(error.to_string()))?,
                None => board.credentials = Some(credentials(&issued)?),
            }
            (board.root_digest, board.guest) = (root.digest.clone(), None);
        }
        if self.board.lock().guest.is_none() {
            let name = format!("guest{}-{}", self.host, now());
            let issued = request_context(&control, &name).await?;
            self.board.lock().guest = Some((name, credentials(&issued)?));
        }
        Ok(())
    }
}

async fn request_context(control: &ControlService, name: &str) -> Result<IssueOperatorResponse> {
    let request = IssueOperatorRequest {
        name: name.to_owned(),
        ..IssueOperatorRequest::default()
    };
    let (origin, deadline) = (RequestOrigin::default(), Instant::now() + TIMEOUT);
    control
        .issue_client_certificate(&request, &origin, deadline)
        .await
}

fn credentials(issued: &IssueOperatorResponse) -> Result<Credentials> {
    Credentials::from_pem(&issued.cert_pem, &issued.key_pem, &issued.root_pem)
        .map_err(|error| Error::internal(error.to_string()))
}
