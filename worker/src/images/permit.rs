//! Access control for images that other nodes read here: a manager has to permit each one. Images
//! often contain passwords, so knowing an image's id is not enough.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_proto::id::NodeId;
use skep_proto::v1::MayReadRequest;
use skep_proto::v1::images_client::ImagesClient;
use skep_proto::{Error, Result};
use tonic::transport::Channel;
use tonic::{Code, Response};

use super::ImageDistributor;
use super::digest::Digest;

/// Lifetime of a read permission; long, because a large image takes many requests.
const LIFETIME: Duration = Duration::from_secs(600);
/// Maximum cached read permissions; evicted ones are requested again.
const PERMITS_MAX: usize = 4_096;

/// Expiry of each read permission, by reading node and image id.
#[derive(Debug, Default)]
pub struct ImageReadPermissions(Mutex<BTreeMap<(NodeId, Digest), Instant>>);

impl ImageReadPermissions {
    fn is_granted(&self, reader: &str, id: &Digest, now: Instant) -> bool {
        let permits = self.0.lock();
        let until = permits.get(&(NodeId::from(reader), id.clone()));
        until.is_some_and(|until| *until > now)
    }

    fn grant(&self, reader: &str, id: &Digest, now: Instant) {
        let mut permits = self.0.lock();
        if permits.len() >= PERMITS_MAX {
            permits.retain(|_, until| *until > now);
        }
        if permits.len() < PERMITS_MAX {
            permits.insert((NodeId::from(reader), id.clone()), now + LIFETIME);
        }
    }
}

impl ImageDistributor {
    /// Returns an error unless a manager permits the node `reader` to read the image. Managers may
    /// read every image. A manager of an older version, which lacks this call, does not object.
    pub(super) async fn authorise_read(&self, reader: &str, id: &Digest) -> Result<()> {
        if self.is_manager(reader) || self.permits.is_granted(reader, id, Instant::now()) {
            return Ok(());
        }
        let all = self.context.ids.all_ids(id);
        let request = MayReadRequest {
            node_id: reader.to_owned(),
            image_ids: all.iter().map(Digest::to_string).collect(),
        };
        let ask = |mut client: ImagesClient<Channel>| {
            let request = request.clone();
            async move {
                match client.may_read(request).await {
                    Err(status) if status.code() == Code::Unimplemented => {
                        Ok(Response::new(Default::default()))
                    }
                    answer => answer,
                }
            }
        };
        // Asks managers until one agrees, because only the one that pushes an image knows of it.
        let has_manager = match self.cluster.get() {
            Some(cluster) => cluster.knows_any_manager().await,
            None => false,
        };
        if !has_manager {
            // The reading node retries after this error.
            let text = "this node has not connected to a manager yet";
            return Err(Error::new(skep_proto::Code::Exhausted, text));
        }
        if self.query_managers(ask).await.is_none() {
            let text = format!("no manager has authorised node {reader} to read image {id}");
            return Err(Error::permission(text));
        }
        self.permits.grant(reader, id, Instant::now());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permit_is_for_one_reader_and_image_and_expires() {
        let id = |digit: &str| Digest::parse(&format!("sha256:{}", digit.repeat(64))).unwrap();
        let (permits, now) = (ImageReadPermissions::default(), Instant::now());
        permits.grant("a", &id("1"), now);
        assert!(permits.is_granted("a", &id("1"), now));
        assert!(!permits.is_granted("b", &id("1"), now));
        assert!(!permits.is_granted("a", &id("2"), now));
        assert!(!permits.is_granted("a", &id("1"), now + LIFETIME));
        for n in 0..2 * PERMITS_MAX {
            permits.grant(&n.to_string(), &id("1"), now);
        }
        assert_eq!(permits.0.lock().len(), PERMITS_MAX);
    }
}
