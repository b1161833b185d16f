//! Offers volumes to other nodes, which read them from a gRPC service.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use skep_proto::Error;
use skep_proto::response_queue::{Writer, response_channel};
use skep_proto::transport::{Credentials, PeerRole, caller};
use skep_proto::v1::volume_peer_server::{VolumePeer, VolumePeerServer};
use skep_proto::v1::{OfferVolume, ReadOfferedVolume, ReadVolume, VolumeChunk};
use tonic::{Request, Response, Status};

use super::PIECES_MAX;
use super::offers::TransferGrants;
use crate::engine::{Client, to_peer_error};
use crate::runtime::Result as RuntimeResult;
use crate::runtime::reached::{ContainerStreams, OutputChunk};

/// Interval of keep-alives to a reader while files without changes are passed over.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// Maximum time in which a reader takes nothing; then the volume is closed, and the copy begins again. As
/// long as a manager waits for news of a copy: the reader's disk may be slow, or the reader may first have
/// to delete what a crash left over.
const PAUSE_MAX: Duration = Duration::from_secs(900);

/// Gives volumes to other nodes and gets them from there, as managers say.
#[derive(Debug)]
pub struct VolumeTransfers {
    pub(super) credentials: Credentials,
    offers: Arc<TransferGrants>,
}

impl VolumeTransfers {
    /// `credentials` are shown to the other nodes.
    pub fn new(credentials: Credentials) -> Self {
        Self {
            credentials,
            offers: Arc::default(),
        }
    }

    /// Returns the gRPC service for the other nodes.
    pub fn server(&self, client: Arc<Client>) -> VolumePeerServer<VolumePeerService> {
        let offers = self.offers.clone();
        VolumePeerServer::new(VolumePeerService { client, offers })
    }

    /// Offers a volume for as long as the manager keeps the stream open.
    pub(super) fn authorise_transfer(&self, asked: OfferVolume) -> ContainerStreams {
        let held = self.offers.create(asked, Instant::now());
        let id = Ok(OutputChunk::stdout(held.id.clone().into()));
        let kept = stream::once(async move {
            let _held = held;
            std::future::pending().await
        });
        ContainerStreams::from_output(stream::iter([id]).chain(kept))
    }
}

type ChunkSender = Writer<Result<VolumeChunk, Status>>;

/// Gives the volumes of this host's engine to the nodes that they are offered to.
pub struct VolumePeerService {
    pub client: Arc<Client>,
    pub offers: Arc<TransferGrants>,
}

#[tonic::async_trait]
impl VolumePeer for VolumePeerService {
    type ReadStream = BoxStream<'static, Result<VolumeChunk, Status>>;

    async fn read(
        &self,
        request: Request<ReadOfferedVolume>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let caller = caller(&request)?;
        let roles = [PeerRole::Worker, PeerRole::Manager];
        let reader = &caller.require_role(&roles)?.node_id;
        let asked = request.get_ref();
        let offered = self.offers.take(&asked.offer, reader, Instant::now());
        let (read, withdrawn) = offered.ok_or_else(|| {
            Error::permission(format!(
                "no manager has authorised node {reader} to read this volume"
            ))
        })?;
        tracing::info!(
            volume = read.name,
            reader,
            "sending a volume to another node"
        );
        let read = ReadVolume {
            since: asked.since.clone(),
            ..read
        };
        let streams = super::read_volume(&self.client, read)
            .await
            .map_err(to_peer_error)?;
        let (chunks, answer) = response_channel(PIECES_MAX, PAUSE_MAX);
        let is_whole = Arc::new(AtomicBool::new(false));
        let end = fail_if_incomplete(is_whole.clone());
        tokio::spawn(async move {
            let sent = tokio::select! {
                sent = send_volume_data(streams.output, &chunks) => sent,
                () = chunks.closed() => false,
                () = withdrawn.cancelled() => {
                    let error = Error::unavailable("the manager cancelled the volume move");
                    chunks.send(Err(error.into())).await
                }
            };
            // Before `chunks` is dropped, which ends the answer.
            is_whole.store(sent, Ordering::Release);
        });
        Ok(Response::new(answer.chain(end).boxed()))
    }
}

/// Ends an answer with an error unless it is whole: the reader must not take a part for a volume.
fn fail_if_incomplete(
    is_whole: Arc<AtomicBool>,
) -> impl Stream<Item = Result<VolumeChunk, Status>> + Send {
    let end = stream::once(async move { is_whole.load(Ordering::Acquire) });
    end.filter_map(|is_whole| async move {
        let why = format!("volume transfer aborted: no data read for {PAUSE_MAX:?}");
        (!is_whole).then(|| Err(Error::unavailable(why).into()))
    })
}

/// Sends the volume's data, and the error if reading it fails. Returns false if the reader has stopped.
async fn send_volume_data(
    mut pieces: BoxStream<'static, RuntimeResult<OutputChunk>>,
    chunks: &ChunkSender,
) -> bool {
    loop {
        let chunk = match tokio::time::timeout(KEEPALIVE, pieces.next()).await {
            Err(_) => Ok(VolumeChunk::default()),
            Ok(None) => return true,
            // Files that change while they are read are copied again by the next pass.
            Ok(Some(Ok(piece))) if piece.stderr => continue,
            Ok(Some(Ok(piece))) => Ok(VolumeChunk { data: piece.data }),
            Ok(Some(Err(error))) => Err(to_peer_error(error).into()),
        };
        let is_last = chunk.is_err();
        let is_sent = chunks.send(chunk).await;
        if !is_sent || is_last {
            return is_sent;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use skep_proto::transport::{Peer, PeerInfo};
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn a_volume_is_closed_when_its_reader_stops() {
        let open = Arc::new(());
        let volume = open.clone();
        let pieces = stream::repeat_with(move || {
            let _open = &volume;
            Ok(OutputChunk::stdout(Bytes::from_static(b"data")))
        });
        let (chunks, mut unread) = response_channel(PIECES_MAX, Duration::from_millis(10));
        let sent = send_volume_data(pieces.boxed(), &chunks);
        let sent = tokio::time::timeout(Duration::from_secs(30), sent).await;
        assert!(!sent.expect("a reader is not waited for forever"));
        assert_eq!(Arc::strong_count(&open), 1);
        drop(chunks);
        assert!(unread.next().await.is_none());
        for is_whole in [true, false] {
            let end: Vec<_> = fail_if_incomplete(Arc::new(is_whole.into()))
                .collect()
                .await;
            assert_eq!(end.len(), usize::from(!is_whole));
        }
    }

    #[tokio::test]
    async fn reading_a_volume_requires_an_offer() {
        let service = VolumePeerService {
            client: Arc::new(Client::new("/nowhere/docker.sock")),
            offers: Arc::default(),
        };
        let read = async |node_id: &str, offer: &str| {
            let mut request = Request::new(ReadOfferedVolume {
                offer: offer.to_owned(),
                since: String::new(),
            });
            request.extensions_mut().insert(PeerInfo {
                peer: Some(Peer {
                    node_id: node_id.to_owned(),
                    role: PeerRole::Manager,
                    cluster_id: "c".to_owned(),
                    not_after_ns: i64::MAX,
                }),
                remote: ([10, 0, 0, 9], 5120).into(),
            });
            service.read(request).await.map(|_| ()).unwrap_err().code()
        };
        assert_eq!(read("b", "").await, Code::PermissionDenied);
        let asked = OfferVolume {
            read: Some(ReadVolume::default()),
            reader: "b".to_owned(),
        };
        let held = service.offers.create(asked, Instant::now());
        assert_eq!(read("c", &held.id).await, Code::PermissionDenied);
        // The engine is asked for it, and there is none here.
        assert_eq!(read("b", &held.id).await, Code::Unavailable);
        assert_eq!(read("b", &held.id).await, Code::PermissionDenied);
    }
}
