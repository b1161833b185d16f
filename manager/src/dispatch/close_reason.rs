//! Reasons why a worker's connection ends, and the gRPC status for each.

use std::time::Duration;

pub use skep_proto::transport::{BUSY_METADATA, LEADER_METADATA};
use skep_proto::{Code, Error};
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::seam::{Leader, Leadership};

/// Pause between the calls of a worker that is denied a session.
const DENIED_PAUSE: Duration = Duration::from_secs(2);

/// Reason why a worker's connection ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CloseReason {
    /// This manager is not the leader, lost the leadership, or is shutting down.
    NotLeader,
    /// The node opened another session.
    Replaced,
    /// The node was removed from the swarm.
    Removed,
    /// The node gave no sign of life for longer than the grace period.
    Silent,
    /// The worker does not read its messages (backpressure timeout).
    Slow,
    /// The node announced that it leaves.
    Left,
    /// The worker closed the connection, or the connection broke.
    Gone,
    /// Too many concurrent session handshakes: the worker is to reconnect after this time.
    Busy(Duration),
    /// The worker sent an invalid message.
    Refused(Error),
    /// The worker gets no session until an operator acts, and keeps calling meanwhile.
    Denied(Error),
}

impl CloseReason {
    /// Returns the status to send to the worker; `None` if nobody is there to receive it.
    pub fn to_status(&self, leadership: &Leadership) -> Option<Status> {
        let error = match self {
            Self::NotLeader => return Some(not_leader_status(leadership)),
            Self::Gone | Self::Left => return None,
            Self::Busy(retry_after) => {
                let message =
                    format!("too many workers are opening sessions: retry in {retry_after:?}");
                let error = Error::new(Code::Exhausted, message);
                return Some(status_with_retry_delay(error, *retry_after));
            }
            Self::Denied(error) => {
                return Some(status_with_retry_delay(error.clone(), DENIED_PAUSE));
            }
            Self::Replaced => {
                return Some(Status::aborted(
                    "this session was replaced by a newer one from the same node",
                ));
            }
            Self::Removed => Error::permission("this node was removed from the swarm")
                .hint("run `skep swarm leave --force`, then join again with a new token"),
            Self::Silent => Error::unavailable(
                "this node sent no heartbeat for longer than its grace period: open a new session",
            ),
            Self::Slow => Error::unavailable(
                "this node stopped reading messages from its session with the leader",
            ),
            Self::Refused(error) => error.clone(),
        };
        Some(error.into())
    }
}

/// Returns the error with the time to wait before reconnecting.
fn status_with_retry_delay(error: Error, retry_after: Duration) -> Status {
    let mut status = Status::from(error);
    let millis = u64::try_from(retry_after.as_millis()).unwrap_or(u64::MAX);
    status.metadata_mut().insert(BUSY_METADATA, millis.into());
    status
}

/// Returns UNAVAILABLE with the leader's address, if one is known.
pub fn not_leader_status(leadership: &Leadership) -> Status {
    let leader = leadership.leader.as_ref().filter(|_| !leadership.is_self);
    let Some(Leader { addr, .. }) = leader else {
        return Error::unavailable("no leader is currently known").into();
    };
    let error = Error::unavailable(format!(
        "this manager is not the leader; the leader is at {addr}"
    ));
    let mut status = Status::from(error);
    if let Ok(addr) = MetadataValue::try_from(addr.as_str()) {
        status.metadata_mut().insert(LEADER_METADATA, addr);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_leader() {
        let leadership = Leadership {
            leader: Some(Leader {
                addr: "10.0.0.1:2377".to_owned(),
                ..Leader::default()
            }),
            ..Leadership::default()
        };
        let status = not_leader_status(&leadership);
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert_eq!(
            status.metadata().get(LEADER_METADATA).unwrap(),
            "10.0.0.1:2377"
        );
        assert!(
            not_leader_status(&Leadership::default())
                .metadata()
                .is_empty()
        );
        let busy = CloseReason::Busy(Duration::from_millis(750)).to_status(&leadership);
        assert_eq!(busy.unwrap().metadata().get(BUSY_METADATA).unwrap(), "750");
    }
}
