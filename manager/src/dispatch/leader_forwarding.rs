//! Calls that only the leader can answer: handled here if this manager leads, otherwise forwarded
//! to the leader, with retries while there is none.

use std::sync::Arc;
use std::time::Duration;

use skep_proto::v1::control_client::ControlClient;
use skep_proto::{Error, Result};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::Dispatcher;
use super::leadership_term::LeadershipTerm;
use crate::seam::dial_manager;

/// Timeout for finding a leader that answers.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two attempts to find a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Timeout between winning an election and starting to dispatch.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for the leader's response to a forwarded call.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Location of the leader.
pub(super) enum LeaderLocation {
    /// This manager is the leader.
    Us(Arc<LeadershipTerm>),
    /// Another manager is the leader; a client for it.
    Other(ControlClient<Channel>),
}

impl Dispatcher {
    /// Returns the current leader. `forwarded`: another manager sent the call here because it takes
    /// this one for the leader; it is not forwarded again, which prevents loops.
    async fn locate_leader(&self, forwarded: bool) -> Result<LeaderLocation> {
        let leadership = self.shared.leadership();
        let ourselves = self.credentials.peer().node_id;
        let other = leadership
            .leader
            .filter(|leader| !leadership.is_self && leader.node_id != ourselves && !forwarded);
        let Some(leader) = other else {
            return Ok(LeaderLocation::Us(self.current_term(BEGIN_TIMEOUT).await?));
        };
        let client = dial_manager(&leader.addr, &self.credentials).await?;
        Ok(LeaderLocation::Other(client))
    }

    /// Makes a call to the leader, and retries until some manager leads and responds. A forwarded call
    /// is not retried here, because the manager that forwarded it retries itself.
    pub(super) async fn call_leader<T, F: Future<Output = Result<T>>>(
        &self,
        forwarded: bool,
        call: impl Fn(LeaderLocation) -> F,
    ) -> Result<T> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let result = match self.locate_leader(forwarded).await {
                Ok(leader) => call(leader).await,
                Err(error) => Err(error),
            };
            match result {
                Err(error) if error.is_retryable() && Instant::now() < deadline && !forwarded => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }
}

/// Waits for the leader's response to a forwarded call.
pub(super) async fn await_leader_response<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T> {
    let late = |_| Error::unavailable("the leader is not responding");
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await;
    Ok(response.map_err(late)??.into_inner())
}
