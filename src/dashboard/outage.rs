//! Detects that the swarm's state cannot be read, so that the page never passes old state off as
//! current. An event stream cannot tell: without a quorum it is merely silent.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use skep_client::Client;
use skep_proto::v1::WatchRequest;
use skep_proto::{Code, Error};
use tokio::time::{sleep, timeout};

use super::viewer::ViewerHub;

/// Pause between two probes. With the two timeouts it adds up to less than 3 s.
const PROBE_PAUSE: Duration = Duration::from_millis(300);
/// Time after which an unanswered probe counts as an outage; a failover takes less.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout of the call that tells a lost quorum from a lost connection.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_millis(500);

/// Reason why the state that viewers have may be outdated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Outage {
    cause: Cause,
    /// The error, if there is one.
    message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Cause {
    /// A manager answers, but cannot confirm its state with a majority.
    Quorum,
    /// No manager answers.
    Connection,
    /// A read failed for another reason, such as a revoked context.
    Error,
}

impl From<&Error> for Outage {
    fn from(error: &Error) -> Self {
        Self {
            cause: Cause::Error,
            message: error.to_string(),
        }
    }
}

/// Probes the swarm with linearizable reads while there are viewers; never returns.
pub(super) async fn run(client: Arc<Client>, hub: Arc<ViewerHub>) {
    loop {
        hub.wait_for_viewer().await;
        // Stays pending during the outage, because its retries move the client to the next manager.
        let mut probe = pin!(client.cluster_state_version());
        let answer = loop {
            match timeout(PROBE_TIMEOUT, &mut probe).await {
                Ok(answer) => break answer,
                Err(_) => tokio::select! {
                    biased;
                    answer = &mut probe => break answer,
                    outage = diagnose_outage(&client) => hub.set_outage(Some(outage)),
                },
            }
        };
        hub.set_outage(match answer {
            Ok(_) => None,
            // Older managers lack the call; the feed still reports its own errors.
            Err(error) if error.code() == Code::Unsupported => None,
            Err(error) if matches!(error.code(), Code::Unavailable | Code::Timeout) => {
                Some(diagnose_outage(&client).await)
            }
            Err(error) => Some(Outage::from(&error)),
        });
        sleep(PROBE_PAUSE).await;
    }
}

/// Finds the cause of an outage by asking for past events, which a manager has without a quorum.
async fn diagnose_outage(client: &Client) -> Outage {
    let request = WatchRequest {
        since_ns: i64::MAX,
        past: true,
        ..WatchRequest::default()
    };
    let call = async { Ok::<_, Error>(client.control_client()?.watch(request).await?) };
    let (cause, message) = match timeout(DIAGNOSIS_TIMEOUT, call).await {
        Ok(Ok(_)) => (Cause::Quorum, String::new()),
        Ok(Err(error)) => (Cause::Connection, error.to_string()),
        Err(_) => (Cause::Connection, String::new()),
    };
    Outage { cause, message }
}
