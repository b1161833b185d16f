//! Chooses how another node gets a blob of an image: from the spool, from this host's engine, or
//! while it still arrives here.
//!
//! Nodes that fetch the same image relay it to each other. A node may wait for a blob that is still
//! arriving elsewhere only if its own id is the greater one, so that waits never form a cycle.

use std::sync::Arc;

use skep_proto::{Code, Error, Result};
use tokio::sync::watch;

use super::digest::Digest;
use super::fetch::{self, FetchContext};
use super::in_flight::{Progress, wait_for_result};
use super::spool::SpooledBlob;
use super::{ImageDistributor, engine};
use crate::engine::to_peer_error;
use crate::runtime::RuntimeError;

/// Source of a blob for another node.
pub enum BlobSource {
    /// The blob can be read now.
    Ready(Arc<SpooledBlob>),
    /// This node is fetching the image; the other node may wait for the blob.
    Arriving(watch::Receiver<Progress>),
    /// This host's engine is exporting the image.
    Export(watch::Receiver<Progress>),
}

impl ImageDistributor {
    /// Chooses the source of the blob for the node `reader`.
    pub(super) fn choose_blob_source(
        &self,
        id: &Digest,
        digest: &Digest,
        reader: &str,
    ) -> Result<BlobSource> {
        let FetchContext { spool, ids, .. } = &self.context;
        let all = ids.all_ids(id);
        if all.contains(digest)
            && spool.get(digest).is_none()
            && let Some(document) = ids.cached_manifest(digest)
        {
            spool.put_blob(digest, &document).map_err(|e| {
                Error::unavailable(format!("cannot write image blob {digest}: {e}"))
            })?;
        }
        let spooled = spool.find_image_blob(&all, digest);
        if let Some(part) = spooled.filter(|part| part.is_complete()) {
            return Ok(BlobSource::Ready(part));
        }
        match self.fetches.subscribe(id) {
            Some(_) if !self.can_peer_wait_for_download(reader) => Err(still_downloading_error(id)),
            Some(fetch) => Ok(BlobSource::Arriving(fetch)),
            None => Ok(BlobSource::Export(self.export_to_spool(id))),
        }
    }

    /// Waits until at least the beginning of the blob is readable.
    pub(super) async fn wait_until_readable(
        &self,
        offer: BlobSource,
        id: &Digest,
        digest: &Digest,
        reader: &str,
    ) -> Result<Arc<SpooledBlob>> {
        let FetchContext { spool, ids, .. } = &self.context;
        let all = ids.all_ids(id);
        let absent = || Error::new(Code::NotFound, format!("image {id} has no blob {digest}"));
        let export = match offer {
            BlobSource::Ready(part) => return Ok(part),
            BlobSource::Export(export) => export,
            BlobSource::Arriving(mut fetch) => {
                let known = fetch.wait_for(|progress| progress.began || progress.end.is_some());
                tokio::select! {
                    part = spool.wait_for_blob(&all, digest, |_| true) => return Ok(part),
                    _ = known => {}
                }
                if let Some(part) = spool.find_image_blob(&all, digest) {
                    return Ok(part);
                }
                if self.fetches.subscribe(id).is_some() {
                    // The engine already had this layer, so it can be exported once the whole image
                    // is here.
                    return Err(still_downloading_error(id));
                }
                self.export_to_spool(id)
            }
        };
        let exported = tokio::select! {
            part = spool.wait_for_blob(&all, digest, SpooledBlob::is_complete) => return Ok(part),
            exported = wait_for_result(export, |_| {}) => exported,
        };
        // The blob may also be arriving for another image that contains it.
        match (spool.find_image_blob(&ids.all_ids(id), digest), exported) {
            (Some(part), _) if part.is_complete() || self.can_peer_wait_for_download(reader) => {
                Ok(part)
            }
            (Some(_), _) => Err(still_downloading_error(id)),
            (None, Ok(())) => Err(absent()),
            (None, Err(error)) => Err(to_peer_error(error)),
        }
    }

    fn can_peer_wait_for_download(&self, reader: &str) -> bool {
        reader > self.context.credentials.peer().node_id.as_str()
    }

    /// Exports the image into the spool, or joins an export in progress.
    fn export_to_spool(&self, id: &Digest) -> watch::Receiver<Progress> {
        let (context, exported) = (self.context.clone(), id.clone());
        self.exports.join_or_start(id, |open| async move {
            // Keeps the export running to its end, although each reader waits only for its own
            // blob.
            let _reader = open.subscribe();
            let Some(engine_id) = context.ids.local_id(&context.client, &exported).await? else {
                let why = format!("no such image: {exported}");
                return Err(RuntimeError::NoSuchImage(why));
            };
            let ids = [engine_id.clone(), exported];
            engine::export_image(&context.client, ids, context.spool.clone()).await?;
            fetch::record_image_id_aliases(&context, &engine_id).await;
            Ok(())
        })
    }
}

/// Error that tells the reader to ask another node.
fn still_downloading_error(id: &Digest) -> Error {
    let text = format!("this node is still downloading image {id}");
    Error::new(Code::Exhausted, text)
}
