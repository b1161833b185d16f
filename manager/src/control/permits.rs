//! Places for calls that stay open for as long as the client likes, even if it reads nothing. One caller
//! has half of them at most, so that it cannot keep out the others alone.

use std::sync::Arc;

use skep_proto::shares::KeyedSemaphores;
use skep_proto::transport::{Caller, PeerRole};
use skep_proto::{Code, Error, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Places for calls of one kind.
pub(super) struct StreamLimiter {
    all: Arc<Semaphore>,
    shares: KeyedSemaphores<String>,
    max: usize,
    /// Name of the calls, for errors.
    what: &'static str,
}

/// Place of an open call, which is free again when this is dropped.
#[derive(Debug)]
pub(super) struct StreamPermit {
    _place: OwnedSemaphorePermit,
    _share: Option<OwnedSemaphorePermit>,
}

impl StreamLimiter {
    pub fn new(max: usize, what: &'static str) -> Self {
        Self {
            all: Arc::new(Semaphore::new(max)),
            shares: KeyedSemaphores::new(max / 2),
            max,
            what,
        }
    }

    /// Takes a place, or fails if the caller has too many, or all callers together.
    pub fn try_acquire(&self, caller: &Caller) -> Result<StreamPermit> {
        let (max, what) = (self.max, self.what);
        let full = |who: &str, has: usize| {
            let message = format!("{who} already has {has} {what} open, which is the limit");
            Error::new(Code::Exhausted, message)
                .hint("close some of the open streams, or try another manager")
        };
        let share = match caller {
            // Managers and the local socket forward the calls of others.
            Caller::Certified(peer, _) if peer.role != PeerRole::Manager => {
                let shares = self.shares.semaphore_for(peer.node_id.clone());
                let share = shares.try_acquire_owned();
                Some(share.map_err(|_| full(&peer.node_id, max / 2))?)
            }
            _ => None,
        };
        let place = self.all.clone().try_acquire_owned();
        Ok(StreamPermit {
            _place: place.map_err(|_| full("this manager", max))?,
            _share: share,
        })
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::transport::Peer;

    use super::*;

    #[test]
    fn one_caller_cannot_take_all_permits() {
        let places = StreamLimiter::new(4, "watches");
        let caller = |name: &str, role| {
            let peer = Peer {
                node_id: name.to_owned(),
                role,
                cluster_id: "c".to_owned(),
                not_after_ns: i64::MAX,
            };
            Caller::Certified(peer, ([10, 0, 0, 1], 1).into())
        };
        let (ann, bob) = (
            caller("ann", PeerRole::Viewer),
            caller("bob", PeerRole::Operator),
        );
        let mut open: Vec<StreamPermit> =
            (0..2).map(|_| places.try_acquire(&ann).unwrap()).collect();
        let refused = places.try_acquire(&ann).unwrap_err();
        assert!(
            refused.message.contains("ann already has 2 watches"),
            "{refused}"
        );
        open.push(places.try_acquire(&bob).unwrap());
        let forwarded = places
            .try_acquire(&caller("m1", PeerRole::Manager))
            .unwrap();
        let refused = places.try_acquire(&bob).unwrap_err();
        assert!(
            refused.message.contains("this manager already has 4"),
            "{refused}"
        );
        drop(forwarded);
        assert!(places.try_acquire(&bob).is_ok());
        assert!(places.try_acquire(&Caller::Local).is_ok());
    }
}
