//! Peer-to-peer image transfer: the engine and the worker are real, the other nodes are
//! simulated and misbehave as the test demands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, PeerRole, accept, dial_lazy};
use skep_proto::v1::image_peer_client::ImagePeerClient;
use skep_proto::v1::image_peer_server::{ImagePeer, ImagePeerServer};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::pulls::docker;
use super::*;

const APP: &str = "team/app:1";
/// Size of the random file in the image: more than one chunk.
const BALLAST_BYTES: usize = 3 << 20;

#[derive(Clone, Copy, PartialEq)]
enum Manner {
    Honest,
    /// The peer breaks the connection after the first half of a large blob.
    Dies,
    /// The peer sends corrupt data.
    Lies,
    /// The peer is still fetching the image itself, and never gets it.
    Waits,
}

/// A simulated peer node that has the blobs of one image.
#[derive(Clone)]
struct Other {
    parts: Arc<BTreeMap<String, Vec<u8>>>,
    manner: Manner,
    asked: Arc<AtomicUsize>,
}

impl Other {
    async fn start(
        name: &str,
        pki: &Pki,
        parts: &Arc<BTreeMap<String, Vec<u8>>>,
        manner: Manner,
    ) -> (ImageSource, Arc<AtomicUsize>) {
        let other = Self {
            parts: parts.clone(),
            manner,
            asked: Arc::default(),
        };
        let asked = other.asked.clone();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let source = ImageSource {
            node_id: name.to_owned(),
            hostname: name.to_owned(),
            addr: listener.local_addr().unwrap().to_string(),
            relay: false,
        };
        let credentials = pki.node(name);
        tokio::spawn(
            tonic::transport::Server::builder()
                .add_service(ImagePeerServer::new(other))
                .serve_with_incoming(accept(listener, credentials)),
        );
        (source, asked)
    }
}

#[tonic::async_trait]
impl ImagePeer for Other {
    type ReadPartStream = ReceiverStream<Result<PartChunk, Status>>;
    type TakeStream = ReceiverStream<Result<TakenImage, Status>>;

    async fn read_part(
        &self,
        request: Request<ReadPartRequest>,
    ) -> Result<Response<Self::ReadPartStream>, Status> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let asked = request.into_inner();
        let part = self.parts.get(&asked.digest);
        let mut part = part.cloned().ok_or(Status::not_found("no such part"))?;
        let size = part.len() as u64;
        let is_large = part.len() > BALLAST_BYTES;
        if is_large && self.manner == Manner::Lies {
            part[BALLAST_BYTES / 2] ^= 1;
        }
        let end = if is_large && self.manner == Manner::Dies {
            part.len() / 2
        } else {
            part.len()
        };
        let (chunks, waiting) = mpsc::channel(4);
        if self.manner == Manner::Waits {
            tokio::spawn(async move {
                while chunks.send(Ok(PartChunk::default())).await.is_ok() {
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            });
            return Ok(Response::new(ReceiverStream::new(waiting)));
        }
        tokio::spawn(async move {
            let first = PartChunk {
                size,
                ..PartChunk::default()
            };
            let _ = chunks.send(Ok(first)).await;
            let from = usize::try_from(asked.offset).unwrap().min(end);
            for data in part[from..end].chunks(100_000) {
                let data = data.to_vec().into();
                let chunk = PartChunk {
                    size,
                    data,
                    held: false,
                };
                let _ = chunks.send(Ok(chunk)).await;
            }
            if end < part.len() {
                let _ = chunks.send(Err(Status::unavailable("power cut"))).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(waiting)))
    }

    async fn held(&self, _: Request<HeldRequest>) -> Result<Response<NodeImages>, Status> {
        Err(Status::unimplemented("only managers ask this"))
    }

    async fn lookup(
        &self,
        _: Request<ResolveImageRequest>,
    ) -> Result<Response<ResolvedImage>, Status> {
        Err(Status::unimplemented("only managers ask this"))
    }

    async fn take(
        &self,
        _: Request<TakeImageRequest>,
    ) -> Result<Response<Self::TakeStream>, Status> {
        Err(Status::unimplemented("only managers ask this"))
    }
}

/// Builds an image on top of the tests' own, with a layer that takes a while to transfer.
fn build(engine: &str) {
    use std::io::Read;
    let folder = tempfile::tempdir().unwrap();
    let mut ballast = vec![0; BALLAST_BYTES];
    let mut random = std::fs::File::open("/dev/urandom").unwrap();
    random.read_exact(&mut ballast).unwrap();
    std::fs::write(folder.path().join("ballast"), ballast).unwrap();
    let steps = format!("FROM {IMAGE}\nCOPY ballast /ballast\n");
    std::fs::write(folder.path().join("Dockerfile"), steps).unwrap();
    docker(
        engine,
        &["build", "-q", "-t", APP, folder.path().to_str().unwrap()],
    );
}

async fn image_id(host: &Host, name: &str) -> Option<String> {
    host.engine
        .docker()
        .await
        .inspect_image(name)
        .await
        .ok()?
        .id
}

fn peer(worker: &Worker, credentials: Credentials) -> ImagePeerClient<Channel> {
    let port = worker.description().borrow().peer_port;
    let options = DialOptions {
        node_id: Some(NODE.to_owned()),
        ..DialOptions::default()
    };
    let trust = ClientTlsMode::Credentials(credentials);
    ImagePeerClient::new(dial_lazy(&format!("127.0.0.1:{port}"), &trust, &options))
}

/// Fetches every blob of an image, as another node does.
async fn read_all(peer: &mut ImagePeerClient<Channel>, id: &str) -> BTreeMap<String, Vec<u8>> {
    let mut read = async |digest: &str, offset: u64| {
        let request = ReadPartRequest {
            image_id: id.to_owned(),
            digest: digest.to_owned(),
            offset,
        };
        let mut chunks = peer.read_part(request).await.unwrap().into_inner();
        let mut part = Vec::new();
        while let Some(chunk) = chunks.message().await.unwrap() {
            part.extend_from_slice(&chunk.data);
        }
        part
    };
    let config = read(id, 0).await;
    let parsed: serde_json::Value = serde_json::from_slice(&config).unwrap();
    let mut parts = BTreeMap::from([(id.to_owned(), config)]);
    for layer in parsed["rootfs"]["diff_ids"].as_array().unwrap() {
        let digest = layer.as_str().unwrap();
        let part = read(digest, 0).await;
        assert_eq!(read(digest, 1000).await, part[1000..]);
        parts.insert(digest.to_owned(), part);
    }
    parts
}

fn app(task_id: &str, id: &str) -> Assignment {
    let mut assignment = task(task_id, SERVE);
    container(&mut assignment).image = APP.into();
    container(&mut assignment).image_id = id.into();
    assignment
}

/// Starts a worker that serves images to other nodes.
async fn start(host: &Host, folder: &Path) -> Worker {
    let mut config = host.config(folder);
    config.peer_addr = Some("127.0.0.1:0".parse().unwrap());
    Worker::start(config).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_fetch_the_same_image_do_not_wait_for_each_other() {
    if !dockerd::is_possible() {
        return;
    }
    let host = Host::new().await;
    build(&host.engine.socket());
    let id = image_id(&host, APP).await.unwrap();
    let worker = start(&host, host.folder.path()).await;
    let parts = Arc::new(read_all(&mut peer(&worker, host.pki.node("node2")), &id).await);
    worker.stop(Duration::from_secs(5)).await.unwrap();
    docker(&host.engine.socket(), &["rmi", APP]);

    let elsewhere = tempfile::tempdir().unwrap();
    let worker = start(&host, elsewhere.path()).await;
    let (waits, asked) = Other::start("waits", &host.pki, &parts, Manner::Waits).await;
    let (honest, _) = Other::start("honest", &host.pki, &parts, Manner::Honest).await;
    host.leader.seen(|seen| {
        seen.images = ImageSources {
            image_id: id.clone(),
            sources: vec![waits, honest],
        };
    });
    host.leader.put(app("served", &id));
    until("the first node is asked", || async {
        asked.load(Ordering::Relaxed) > 0
    })
    .await;
    // Prevents deadlocks between nodes that wait for each other: the one with the smaller id
    // is refused at once, the other one may wait.
    let request = ReadPartRequest {
        image_id: id.clone(),
        digest: id.clone(),
        offset: 0,
    };
    let mut smaller = peer(&worker, host.pki.node("node0"));
    let mut answer = smaller
        .read_part(request.clone())
        .await
        .unwrap()
        .into_inner();
    let refused = answer.message().await.unwrap_err();
    assert!(refused.message().contains("still downloading"), "{refused}");
    let mut greater = peer(&worker, host.pki.node("node2"));
    let mut answer = greater.read_part(request).await.unwrap().into_inner();
    assert!(answer.message().await.unwrap().is_some());
    host.leader.until_state("served", TaskState::Running).await;
    worker.stop(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_image_transfer_is_all_or_nothing() {
    if !dockerd::is_possible() {
        return;
    }
    let host = Host::new().await;
    build(&host.engine.socket());
    let id = image_id(&host, APP).await.unwrap();
    let worker = start(&host, host.folder.path()).await;

    // Copies the image to a peer, then removes it here.
    let mut other = peer(&worker, host.pki.node("node2"));
    let parts = Arc::new(read_all(&mut other, &id).await);
    assert!(parts.len() >= 3, "a configuration and two layers");
    let forbidden = other.held(HeldRequest::default()).await.unwrap_err();
    assert_eq!(forbidden.code(), tonic::Code::PermissionDenied);
    // The certificate still has the manager role, but the leader does not list the node as a
    // manager.
    let former = host.pki.credentials("former", PeerRole::Manager);
    let mut former = peer(&worker, former);
    let refused = former.held(HeldRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::PermissionDenied);
    let stranger = Pki::new().node("node2");
    let mut stranger = peer(&worker, stranger);
    let refused = stranger.read_part(ReadPartRequest::default()).await;
    assert!(refused.is_err());
    docker(&host.engine.socket(), &["rmi", APP]);
    assert_eq!(image_id(&host, &id).await, None);
    // The worker's disk still has the blobs that it served, so a new worker gets an empty folder.
    worker.stop(Duration::from_secs(5)).await.unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let worker = start(&host, elsewhere.path()).await;

    // If a peer dies halfway, the next one continues the transfer. Corrupt content for the
    // large layer is rejected.
    let (dies, _) = Other::start("dies", &host.pki, &parts, Manner::Dies).await;
    let (lies, lied) = Other::start("lies", &host.pki, &parts, Manner::Lies).await;
    let (honest, _) = Other::start("honest", &host.pki, &parts, Manner::Honest).await;
    let told = |sources: &[&ImageSource]| {
        host.leader.seen(|seen| {
            seen.images = ImageSources {
                image_id: id.clone(),
                sources: sources.iter().copied().cloned().collect(),
            };
        });
    };
    told(&[&lies]);
    host.leader.put(app("lied-to", &id));
    host.leader
        .until_state("lied-to", TaskState::Rejected)
        .await;
    assert!(lied.load(Ordering::Relaxed) > 0);
    assert_eq!(image_id(&host, &id).await, None, "nothing of it is taken");

    told(&[&dies, &honest]);
    host.leader.put(app("served", &id));
    host.leader.until_state("served", TaskState::Running).await;
    assert_eq!(
        image_id(&host, APP).await,
        Some(id.clone()),
        "it has its name"
    );

    // The tag points to another image here, but the service is pinned to an id.
    docker(&host.engine.socket(), &["tag", IMAGE, APP]);
    host.leader.put(app("pinned", &id));
    host.leader.until_state("pinned", TaskState::Running).await;
    let name = host.engine.containers().await;
    let (name, _) = name
        .iter()
        .find(|(name, _)| name.ends_with("pinned"))
        .unwrap();
    let docker = host.engine.docker().await;
    let container = docker.inspect_container(name, None).await.unwrap();
    assert_eq!(container.image, Some(id));
    worker.stop(Duration::from_secs(5)).await.unwrap();
}
