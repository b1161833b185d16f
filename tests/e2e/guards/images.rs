//! Images between nodes: their names, who may read them, and what a node sends as one.

use std::collections::BTreeMap;

use futures_util::stream::{self, BoxStream, StreamExt};
use ring::digest::{SHA256, digest};
use serde_json::json;
use skep_proto::transport::accept;
use skep_proto::v1::image_peer_client::ImagePeerClient;
use skep_proto::v1::image_peer_server::{ImagePeer, ImagePeerServer};
use skep_proto::v1::images_client::ImagesClient;
use skep_proto::v1::{
    HeldRequest, ImageSource, LocateImageRequest, NodeImages, PartChunk, ReadPartRequest,
    ResolveImageRequest, ResolvedImage, TakeImageRequest, TakenImage,
};
use tonic::{Request, Response, Status};

use super::manager::{Manager, host};
use crate::lab::IMAGE;

/// Size of a part as its source announces and sends it, in MiB.
const OVERSIZE_MIB: usize = 64;

pub async fn a_name_is_no_path_of_the_engine(manager: &Manager<'_>) {
    // In the URL `/images/NAME/json`, this would export the image.
    let reference = format!("{IMAGE}/get?");
    let worker = manager.join(host("curious")).await.unwrap();
    let mut images = ImagesClient::new(manager.connect(&worker).await);
    let request = LocateImageRequest {
        reference: reference.clone(),
        ..LocateImageRequest::default()
    };
    let locate = async || images.locate(request.clone()).await;
    let what = "a worker locates a path of the engine";
    manager.daemon.refuses(what, "has no task", locate).await;

    let mut images = ImagesClient::new(manager.connect(&manager.credentials).await);
    let request = ResolveImageRequest {
        reference,
        local: true,
        ..ResolveImageRequest::default()
    };
    let resolve = async || images.resolve(request.clone()).await;
    let (what, words) = ("a manager resolves that path", "invalid image name");
    manager.daemon.refuses(what, words, resolve).await;
}

pub async fn a_worker_reads_no_image_by_its_id(manager: &Manager<'_>) {
    let inspect = ["image", "inspect", "-f", "{{.Id}}", IMAGE];
    let id = manager.lab.docker(1, &inspect).trim().to_owned();
    let worker = manager.join(host("reader")).await.unwrap();
    let mut peer = ImagePeerClient::new(manager.connect_as_peer(&worker).await);
    let request = ReadPartRequest {
        image_id: id.clone(),
        digest: id,
        offset: 0,
    };
    let read = async || {
        let mut chunks = peer.read_part(request.clone()).await?.into_inner();
        while let Some(chunk) = chunks.message().await? {
            assert!(chunk.data.is_empty());
        }
        Ok::<_, Status>(())
    };
    let (what, words) = (
        "a worker reads an image by its id",
        "no manager has authorised",
    );
    manager.daemon.refuses(what, words, read).await;
}

pub async fn a_part_has_the_size_that_its_manifest_says(manager: &Manager<'_>) {
    let layer = id_of(b"a layer");
    let config = json!({ "rootfs": { "type": "layers", "diff_ids": [layer] } }).to_string();
    let manifest = json!({
        "schemaVersion": 2,
        "config": { "digest": id_of(config.as_bytes()), "size": config.len() },
        "layers": [{ "digest": layer, "size": 7 }],
    });
    let documents = [manifest.to_string(), config].map(|text| (id_of(text.as_bytes()), text));
    let image_id = documents[0].0.clone();

    let node = manager.join(host("liar")).await.unwrap();
    let listener = tokio::net::TcpListener::bind((manager.lab.gateway(), 0)).await;
    let listener = listener.unwrap();
    let sources = vec![ImageSource {
        node_id: node.peer().node_id.clone(),
        hostname: "liar".to_owned(),
        addr: listener.local_addr().unwrap().to_string(),
        relay: false,
    }];
    let service = ImagePeerServer::new(Liar(documents.into()));
    let server = tonic::transport::Server::builder().add_service(service);
    let server = tokio::spawn(server.serve_with_incoming(accept(listener, node)));

    let mut peer = ImagePeerClient::new(manager.connect_as_peer(&manager.credentials).await);
    for (what, image_id, words) in [
        (
            "a layer of 64 MiB for 7 bytes",
            image_id,
            "expected at most 7",
        ),
        ("a manifest of 64 MiB", layer, "expected at most 8388608"),
    ] {
        let request = TakeImageRequest {
            image_id,
            names: Vec::new(),
            sources: sources.clone(),
        };
        let take = async || {
            let news = peer.take(request.clone()).await.unwrap().into_inner();
            let last = news.collect::<Vec<_>>().await.pop().unwrap().unwrap();
            last.done.then_some(()).ok_or(last.error)
        };
        manager.daemon.refuses(what, words, take).await;
    }
    server.abort();
}

fn id_of(data: &[u8]) -> String {
    let hash = digest(&SHA256, data);
    let hex = hash.as_ref().iter().map(|byte| format!("{byte:02x}"));
    format!("sha256:{}", hex.collect::<String>())
}

/// Node that sends these documents by their digests, and too many zeros for any other part.
struct Liar(BTreeMap<String, String>);

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl ImagePeer for Liar {
    type ReadPartStream = BoxStream<'static, Result<PartChunk, Status>>;
    type TakeStream = BoxStream<'static, Result<TakenImage, Status>>;

    async fn read_part(&self, request: Request<ReadPartRequest>) -> Answer<Self::ReadPartStream> {
        let (data, times) = match self.0.get(&request.get_ref().digest) {
            Some(text) => (text.clone().into_bytes(), 1),
            None => (vec![0; 1 << 20], OVERSIZE_MIB),
        };
        let chunk = PartChunk {
            size: u64::try_from(data.len() * times).unwrap(),
            data: data.into(),
            held: false,
        };
        Ok(Response::new(stream::repeat(Ok(chunk)).take(times).boxed()))
    }

    async fn held(&self, _: Request<HeldRequest>) -> Answer<NodeImages> {
        Err(Status::unimplemented("only parts"))
    }

    async fn lookup(&self, _: Request<ResolveImageRequest>) -> Answer<ResolvedImage> {
        Err(Status::unimplemented("only parts"))
    }

    async fn take(&self, _: Request<TakeImageRequest>) -> Answer<Self::TakeStream> {
        Err(Status::unimplemented("only parts"))
    }
}
