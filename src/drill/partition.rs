//! `skep drill partition`: cuts the leader off as a minority, and checks both sides of the cut.

use std::time::Duration;

use skep_proto::v1::{Kind, ListRequest, RemoveService, WriteRequest, write_request::Verb};
use skep_proto::{Code, Error};
use tonic::Status;

use super::load::create_service_request;
use super::{Manager, with_timeout};

/// Timeout of a call to the minority; it has to end well before the cut does.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reaction of the cut-off manager to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallOutcome {
    /// It said that it has no quorum.
    Refused,
    /// It answered from a state that may be outdated.
    Answered,
    /// Nothing arrived in time, which proves neither.
    Silent,
}

impl CallOutcome {
    /// Returns the word for reports.
    pub fn label(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Answered => "answered",
            Self::Silent => "got no reply",
        }
    }
}

/// Observations on the cut-off manager.
#[derive(Debug, Default)]
pub(crate) struct IsolatedLeaderReport {
    /// Reactions during the cut, by the kind of call.
    pub reactions: Vec<(&'static str, CallOutcome)>,
    /// Whether it had every write of the majority after the cut.
    pub caught_up: bool,
}

/// Calls the cut-off manager over the one connection that the cut spares. The name of the service
/// that it is asked to create begins with `prefix`.
pub(super) async fn probe_isolated_leader(
    manager: &Manager,
    prefix: &str,
) -> Vec<(&'static str, CallOutcome)> {
    let list = ListRequest {
        kind: Kind::Node.into(),
        ..ListRequest::default()
    };
    let remove = WriteRequest {
        verb: Some(Verb::RemoveService(RemoveService {
            service: format!("{prefix}-absent"),
        })),
        ..WriteRequest::default()
    };
    let create = create_service_request(format!("{prefix}-minority"));
    let (mut reader, mut writer) = (manager.control_client(), manager.control_client());
    // The removal goes first, so that it does not just wait behind an entry that cannot commit.
    let mut remover = manager.control_client();
    let (read, removal, write) = tokio::join!(
        reader.list(with_timeout(list, PROBE_TIMEOUT)),
        remover.write(with_timeout(remove, PROBE_TIMEOUT)),
        async {
            tokio::time::sleep(PROBE_TIMEOUT / 10).await;
            writer.write(with_timeout(create, PROBE_TIMEOUT)).await
        },
    );
    vec![
        ("read", classify_outcome(read.err())),
        ("write", classify_outcome(write.err())),
        ("lookup", classify_outcome(removal.err())),
    ]
}

fn classify_outcome(failure: Option<Status>) -> CallOutcome {
    match failure {
        None => CallOutcome::Answered,
        // Only the manager's own errors have details.
        Some(status) if status.details().is_empty() => CallOutcome::Silent,
        Some(status) => match Error::from(status).code() {
            Code::Unavailable | Code::Timeout => CallOutcome::Refused,
            _ => CallOutcome::Answered,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_manager_error_counts_as_a_refusal() {
        let own = |error: Error| classify_outcome(Some(error.into()));
        assert_eq!(own(Error::unavailable("no quorum")), CallOutcome::Refused);
        assert_eq!(
            own(Error::not_found("service", "web")),
            CallOutcome::Answered
        );
        assert_eq!(classify_outcome(None), CallOutcome::Answered);
        assert_eq!(
            classify_outcome(Some(Status::cancelled("timeout"))),
            CallOutcome::Silent
        );
    }
}
