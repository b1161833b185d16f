//! Volumes that this node offers to others. A manager asks for each offer when it moves a volume,
//! and names the one node that may read it, once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_proto::id::NodeId;
use skep_proto::v1::{OfferVolume, ReadVolume};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Time within which the other node has to begin to read.
const LIFETIME: Duration = Duration::from_secs(60);

/// Offers that nobody has read yet, by their ids. There are no more than connections of managers.
#[derive(Debug, Default)]
pub struct TransferGrants(Mutex<BTreeMap<String, TransferGrant>>);

#[derive(Debug)]
struct TransferGrant {
    read: ReadVolume,
    /// Id of the node that may read the volume.
    reader: NodeId,
    until: Instant,
    withdrawn: CancellationToken,
}

/// An offer. Dropping it withdraws it, and ends the reading.
#[derive(Debug)]
pub struct TransferGrantGuard {
    /// Names the offer. It is of no use to other nodes than the reader.
    pub id: String,
    offers: Arc<TransferGrants>,
    _withdraws: DropGuard,
}

impl Drop for TransferGrantGuard {
    fn drop(&mut self) {
        self.offers.0.lock().remove(&self.id);
    }
}

impl TransferGrants {
    /// Offers a volume until the returned value is dropped.
    pub fn create(self: &Arc<Self>, asked: OfferVolume, now: Instant) -> TransferGrantGuard {
        let id = format!("{:032x}", rand::random::<u128>());
        let withdrawn = CancellationToken::new();
        let offer = TransferGrant {
            read: asked.read.unwrap_or_default(),
            reader: asked.reader.into(),
            until: now + LIFETIME,
            withdrawn: withdrawn.clone(),
        };
        self.0.lock().insert(id.clone(), offer);
        TransferGrantGuard {
            id,
            offers: self.clone(),
            _withdraws: withdrawn.drop_guard(),
        }
    }

    /// Returns what the node `reader` is offered, and a token that is cancelled when the offer is
    /// withdrawn. `None`: there is no such offer, it is another node's, or it was taken already.
    pub fn take(
        &self,
        id: &str,
        reader: &str,
        now: Instant,
    ) -> Option<(ReadVolume, CancellationToken)> {
        let mut offers = self.0.lock();
        offers.get(id).filter(|offer| offer.reader == reader)?;
        let offer = offers.remove(id).filter(|offer| offer.until > now)?;
        Some((offer.read, offer.withdrawn))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offer_is_for_one_node_and_one_read_and_expires() {
        let (offers, now) = (Arc::new(TransferGrants::default()), Instant::now());
        let make = || {
            let read = ReadVolume {
                name: "data".into(),
                ..ReadVolume::default()
            };
            let asked = OfferVolume {
                read: Some(read),
                reader: "b".into(),
            };
            offers.create(asked, now)
        };
        let held = make();
        assert!(offers.take(&held.id, "c", now).is_none(), "it is for b");
        assert!(offers.take("", "b", now).is_none());
        let (read, withdrawn) = offers.take(&held.id, "b", now).unwrap();
        assert_eq!(read.name, "data");
        assert!(offers.take(&held.id, "b", now).is_none(), "it was taken");
        assert!(!withdrawn.is_cancelled());
        drop(held);
        assert!(withdrawn.is_cancelled(), "the reading ends with the offer");

        let late = make();
        assert!(offers.take(&late.id, "b", now + LIFETIME).is_none());
        let gone = make().id.clone();
        assert!(offers.take(&gone, "b", now).is_none(), "it was withdrawn");
        drop(late);
        assert!(offers.0.lock().is_empty());
    }
}
