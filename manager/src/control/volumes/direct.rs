//! Has a node fetch a volume from another one. This manager only steers: it has the one node offer
//! the volume and tells the other where it is, and the offer lasts as long as this manager waits.

use std::time::Duration;

use prost::Message;
use skep_proto::objects::Identified;
use skep_proto::v1::reach::What;
use skep_proto::v1::{FetchVolume, FetchedVolume, Node, OfferVolume, ReadVolume, WriteVolume};
use skep_proto::{Code, Error, Result};

use super::node_stream::{VolumeReceiver, VolumeStream};
use crate::control::dependencies::ControlDependencies;
use crate::images::peer_addr;

/// Timeout for the nodes to reach each other.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A volume on its way from one node to another.
pub struct DirectVolumeTransfer {
    /// Open for as long as the volume is offered.
    _offer: VolumeStream,
    fetched: VolumeStream,
    /// Whether only what has changed since an earlier pass is copied.
    pub had_earlier: bool,
}

impl DirectVolumeTransfer {
    /// Begins to copy a volume to the node `to`. `None`, with the reason in the log: the nodes do
    /// not reach each other, or one of them is of an older version or refuses. `from_scratch`:
    /// copies everything.
    pub async fn begin(
        parts: &ControlDependencies,
        [from, to]: [&Node; 2],
        read: ReadVolume,
        write: WriteVolume,
        from_scratch: bool,
    ) -> Result<Option<Self>> {
        let volume = write.name.clone();
        let begun = async {
            let addr = peer_addr(from);
            let addr = addr.ok_or_else(|| {
                Error::precondition("the node does not accept connections from other nodes")
            })?;
            let offer = OfferVolume {
                read: Some(read),
                reader: to.id().to_owned(),
            };
            let mut offer = VolumeStream::open(parts, from.id(), What::OfferVolume(offer)).await?;
            let id = receive_first_response(&mut offer.from).await?;
            let fetch = FetchVolume {
                write: Some(write),
                offer: String::from_utf8_lossy(&id).into_owned(),
                node_id: from.id().to_owned(),
                addr,
                anew: from_scratch,
            };
            let mut fetched = VolumeStream::open(parts, to.id(), What::FetchVolume(fetch)).await?;
            let had_earlier =
                decode_progress(&receive_first_response(&mut fetched.from).await?)?.had_earlier;
            Ok::<_, Error>(Self {
                _offer: offer,
                fetched,
                had_earlier,
            })
        };
        match begun.await {
            Ok(direct) => Ok(Some(direct)),
            // A node is away, and will not be found in another way either.
            Err(error) if error.is_retryable() => Err(error),
            Err(error) => {
                let (from, to) = (from.hostname(), to.hostname());
                tracing::info!(volume, from, to, %error, "direct volume transfer failed");
                Ok(None)
            }
        }
    }

    /// Waits until the volume is copied, at most `silence` without news. `count` is called with the
    /// number of bytes that have arrived since the last call.
    pub async fn wait_until_done(mut self, silence: Duration, count: impl Fn(u64)) -> Result<()> {
        let mut seen = 0;
        while let Some(data) = self.fetched.from.next(silence).await? {
            let FetchedVolume { bytes, broken, .. } = decode_progress(&data.data)?;
            if !broken.is_empty() {
                return Err(Error::unavailable(broken));
            }
            count(bytes.saturating_sub(seen));
            seen = bytes;
        }
        Ok(())
    }
}

async fn receive_first_response(from: &mut VolumeReceiver) -> Result<bytes::Bytes> {
    let data = from.next(BEGIN_TIMEOUT).await?;
    let data =
        data.ok_or_else(|| Error::new(Code::Internal, "the node did not start the transfer"))?;
    Ok(data.data)
}

fn decode_progress(data: &[u8]) -> Result<FetchedVolume> {
    let decoded = FetchedVolume::decode(data);
    decoded.map_err(|error| Error::internal(format!("invalid transfer progress report: {error}")))
}
