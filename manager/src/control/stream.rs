//! Response streams without an end of their own: they end with an error when this manager
//! stops or when the caller loses its authorization.
//!
//! A client may stop reading for as long as it likes. So a task of its own waits for the end:
//! the change feed keeps each transaction until its last receiver has read it.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream, Stream};
use skep_core::state::ObjectChange;
use skep_proto::transport::Caller;
use skep_proto::{Error, Result};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::identity::caller_rights;
use crate::seam::{StateReader, wait_for_change};

/// Conditions that end a stream from outside.
#[derive(Clone)]
pub(super) struct StreamTerminator {
    pub follow: Arc<dyn StateReader>,
    pub caller: Caller,
    pub shutdown: CancellationToken,
}

impl StreamTerminator {
    /// Fails if the caller may no longer read the stream.
    fn check_still_authorized(&self) -> Result<()> {
        caller_rights(&self.follow.world(), &self.caller).map(drop)
    }

    /// Waits until the stream has to end. Returns the reason.
    async fn wait_for_termination(self) -> Error {
        let mut applied = self.follow.applied();
        loop {
            if let Err(refusal) = self.check_still_authorized() {
                return refusal;
            }
            let changed = wait_for_change(&mut applied, affects_authorization);
            if self.shutdown.run_until_cancelled(changed).await != Some(true) {
                return shutdown_error();
            }
        }
    }
}

/// Whether a change may affect authorization, which depends on the cluster (removed nodes,
/// revoked contexts) and on nodes (their roles).
fn affects_authorization(changed: &ObjectChange) -> bool {
    matches!(changed, ObjectChange::Cluster(..) | ObjectChange::Node(..))
}

/// Streams the items until they end or until `ending`, whose reason is then the last item.
/// Meanwhile holds the call's place.
pub(super) fn stream_until_terminated<T: Send + 'static>(
    items: impl Stream<Item = Result<T>> + Send + 'static,
    ending: StreamTerminator,
    place: impl Send + 'static,
) -> BoxStream<'static, Result<T, Status>> {
    let reason = AbortOnDropHandle::new(tokio::spawn(ending.clone().wait_for_termination()));
    let state = Some((items.boxed(), ending, reason, place));
    stream::unfold(state, |state| async move {
        let (mut items, ending, mut reason, place) = state?;
        let item = tokio::select! {
            biased;
            reason = &mut reason => Err(reason.unwrap_or_else(|_| shutdown_error())),
            // The task may not have noticed yet that the caller has lost its authorization.
            item = items.next() => item?.and_then(|item| ending.check_still_authorized().map(|()| item)),
        };
        Some(match item {
            Ok(item) => (Ok(item), Some((items, ending, reason, place))),
            Err(error) => (Err(Status::from(error)), None),
        })
    })
    .boxed()
}

/// Error of a manager that is shutting down; the caller can retry at another one.
pub(super) fn shutdown_error() -> Error {
    Error::unavailable("this manager is shutting down").hint("try again on another manager")
}
