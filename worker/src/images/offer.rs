//! Chooses how another node gets a blob of an image: from the spool, from this host's engine, or
//! while it still arrives here.
//!
//! Nodes that fetch the same image relay it to each other. A node may wait for a blob that is still
//! arriving elsewhere only if its own id is the greater one, so that waits never form a cycle.

use std::sync::Arc;

use skep_proto::{Code, Error, Result};
use tokio::sync::watch;

use super::digest::Digest;
use super::fetch::{self, Means};
use super::flights::{Progress, follow};
use super::spool::Part;
use super::{Images, engine, told};
use crate::runtime::RuntimeError;

/// Source of a blob for another node.
pub enum Offer {
    /// The blob can be read now.
    Ready(Arc<Part>),
    /// This node is fetching the image; the other node may wait for the blob.
    Arriving(watch::Receiver<Progress>),
    /// This host's engine is exporting the image.
    Export(watch::Receiver<Progress>),
}

impl Images {
    /// Chooses the source of the blob for the node `reader`.
    pub(super) fn offer(&self, id: &Digest, digest: &Digest, reader: &str) -> Result<Offer> {
        let Means { spool, ids, .. } = &self.means;
        let all = ids.all(id);
        if all.contains(digest)
            && spool.get(digest).is_none()
            && let Some(document) = ids.document(digest)
        {
            spool
                .put(digest, &document)
                .map_err(|e| Error::unavailable(format!("cannot write {digest}: {e}")))?;
        }
        if let Some(part) = spool.part_of(&all, digest).filter(|part| part.is_whole()) {
            return Ok(Offer::Ready(part));
        }
        match self.fetches.of(id) {
            Some(_) if !self.may_wait(reader) => Err(arriving(id)),
            Some(fetch) => Ok(Offer::Arriving(fetch)),
            None => Ok(Offer::Export(self.export(id))),
        }
    }

    /// Waits until at least the beginning of the blob is readable.
    pub(super) async fn readable(
        &self,
        offer: Offer,
        id: &Digest,
        digest: &Digest,
        reader: &str,
    ) -> Result<Arc<Part>> {
        let Means { spool, ids, .. } = &self.means;
        let all = ids.all(id);
        let absent = || Error::new(Code::NotFound, format!("image {id} has no part {digest}"));
        let export = match offer {
            Offer::Ready(part) => return Ok(part),
            Offer::Export(export) => export,
            Offer::Arriving(mut fetch) => {
                let known = fetch.wait_for(|progress| progress.began || progress.end.is_some());
                tokio::select! {
                    part = spool.appears(&all, digest) => return Ok(part),
                    _ = known => {}
                }
                if let Some(part) = spool.part_of(&all, digest) {
                    return Ok(part);
                }
                if self.fetches.of(id).is_some() {
                    // The engine already had this layer, so it can be exported once the whole image
                    // is here.
                    return Err(arriving(id));
                }
                self.export(id)
            }
        };
        let exported = tokio::select! {
            part = spool.is_adopted(&all, digest) => return Ok(part),
            exported = follow(export, |_| {}) => exported,
        };
        // The blob may also be arriving for another image that contains it.
        match (spool.part_of(&ids.all(id), digest), exported) {
            (Some(part), _) if part.is_whole() || self.may_wait(reader) => Ok(part),
            (Some(_), _) => Err(arriving(id)),
            (None, Ok(())) => Err(absent()),
            (None, Err(error)) => Err(told(error)),
        }
    }

    fn may_wait(&self, reader: &str) -> bool {
        reader > self.means.credentials.peer().node_id.as_str()
    }

    /// Exports the image into the spool, or joins an export in progress.
    fn export(&self, id: &Digest) -> watch::Receiver<Progress> {
        let (means, exported) = (self.means.clone(), id.clone());
        self.exports.join(id, |open| async move {
            // Keeps the export running to its end, although each reader waits only for its own
            // blob.
            let _reader = open.subscribe();
            let Some(engine_id) = means.ids.local(&means.client, &exported).await? else {
                let why = format!("no such image: {exported}");
                return Err(RuntimeError::NoSuchImage(why));
            };
            let ids = [engine_id.clone(), exported];
            engine::export(&means.client, ids, means.spool.clone()).await?;
            fetch::learn(&means, &engine_id).await;
            Ok(())
        })
    }
}

/// Error that tells the reader to ask another node.
fn arriving(id: &Digest) -> Error {
    Error::new(
        Code::Exhausted,
        format!("this node is still downloading image {id}"),
    )
}
