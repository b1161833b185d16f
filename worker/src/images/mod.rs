//! Distributes images between nodes without a registry: each node serves the images of its engine
//! blob by blob, and fetches those that it lacks.
//!
//! An image is requested by its id and every blob by its digest, so the data needs no trusted
//! source. Only managers are trusted to say which image a *name* refers to: otherwise one
//! compromised host could make all others run an image of its choice.

mod collect;
pub(crate) mod digest;
mod engine;
mod fetch;
mod ids;
pub(crate) mod in_flight;
pub(crate) mod manifest;
mod offer;
mod permit;
mod resolve;
mod serve;
mod spool;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use skep_proto::Error;
use skep_proto::transport::{ClientTlsMode, Credentials, Peer, dial_lazy, listen};
use skep_proto::v1::images_client::ImagesClient;
use skep_proto::v1::{
    ContainerSpec, HeldImage, ImageSource, ImageSources, LocateImageRequest, ManagerPeer,
    NeededImagesRequest,
};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Response, Status};

use self::collect::ImageCollector;
use self::digest::Digest;
use self::fetch::FetchContext;
use self::ids::ImageIdAliases;
use self::in_flight::{InFlightTransfers, Progress, wait_for_result};
use self::permit::ImageReadPermissions;
use self::spool::Spool;
use crate::engine::Client;
use crate::runtime::{Result, RuntimeError};
use crate::session::{SessionState, dial_options};
use crate::volumes::VolumeTransfers;

/// Timeout for a manager's answer about images.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum cached image names with digests.
const KNOWN_MAX: usize = 256;

/// Cluster state that this node received from the newest leader.
#[derive(Debug, Clone)]
pub struct ClusterView {
    /// Connection to the leader.
    pub session: watch::Receiver<SessionState>,
    /// All managers, which are asked in turn after the leader.
    pub managers: watch::Receiver<Vec<ManagerPeer>>,
    /// Ids of removed nodes, which are refused although their certificates are still valid.
    pub removed: watch::Receiver<Vec<String>>,
}

impl ClusterView {
    /// Whether there is a manager to ask. Just after the worker's start, waits for the first one.
    async fn knows_any_manager(&self) -> bool {
        if !self.managers.borrow().is_empty() {
            return true;
        }
        let mut session = self.session.clone();
        let connected = session.wait_for(|session| session.connected_to.is_some());
        let connected = tokio::time::timeout(ASK_TIMEOUT, connected).await;
        matches!(connected, Ok(Ok(_)))
    }
}

/// Transfers of images to and from this host.
#[derive(Debug)]
pub struct ImageDistributor {
    context: FetchContext,
    fetches: InFlightTransfers,
    exports: InFlightTransfers,
    permits: ImageReadPermissions,
    hostname: String,
    cluster: OnceLock<ClusterView>,
    /// Garbage collector of unused images, if enabled.
    collector: Option<ImageCollector>,
    /// Image ids by name, for names with a digest, because the engine cannot tag images with those.
    known: Mutex<BTreeMap<String, Digest>>,
}

impl ImageDistributor {
    /// Serves the images of this engine; `folder` is the spool for blobs in transit.
    pub fn new(
        client: Arc<Client>,
        folder: PathBuf,
        credentials: Credentials,
        hostname: String,
        remove_after: Option<Duration>,
    ) -> Arc<Self> {
        let state_file = folder.with_extension("json");
        let collector =
            remove_after.map(|after| ImageCollector::open(client.clone(), state_file, after));
        Arc::new(Self {
            context: FetchContext {
                client,
                ids: Arc::new(ImageIdAliases::open(folder.with_extension("ids.json"))),
                spool: Spool::open(folder),
                credentials,
            },
            fetches: InFlightTransfers::default(),
            exports: InFlightTransfers::default(),
            permits: ImageReadPermissions::default(),
            hostname,
            cluster: OnceLock::new(),
            collector,
            known: Mutex::default(),
        })
    }

    /// Sets the cluster state: which managers to ask, and which nodes to refuse.
    pub fn set_cluster_view(&self, cluster: ClusterView) {
        let _ = self.cluster.set(cluster);
    }

    /// Whether the newest known leader lists this node among the managers.
    fn is_manager(&self, node_id: &str) -> bool {
        let cluster = self.cluster.get();
        cluster.is_some_and(|c| c.managers.borrow().iter().any(|m| m.node_id == node_id))
    }

    /// Returns an error for certificates of another swarm, and of nodes that the newest known
    /// leader has listed as removed.
    fn ensure_swarm_member(&self, peer: &Peer) -> skep_proto::Result<()> {
        if peer.cluster_id != self.context.credentials.peer().cluster_id {
            return Err(Error::permission(
                "the certificate belongs to another swarm",
            ));
        }
        let removed = |cluster: &ClusterView| cluster.removed.borrow().contains(&peer.node_id);
        if self.cluster.get().is_some_and(removed) {
            let text = format!("node {} was removed from the swarm", peer.node_id);
            return Err(Error::permission(text));
        }
        Ok(())
    }

    /// Serves images to the other nodes, and the volumes of `peers`, until it is aborted.
    pub async fn run(self: Arc<Self>, listener: TcpListener, peers: Arc<VolumeTransfers>) {
        tokio::select! {
            () = self.context.spool.clone().run_cleanup() => {}
            () = self.collect_garbage() => {}
            () = serve::serve(self.clone(), &peers, listener) => {}
        }
    }

    /// Removes unused images periodically, if enabled.
    async fn collect_garbage(&self) {
        let Some(collector) = &self.collector else {
            return std::future::pending().await;
        };
        loop {
            tokio::time::sleep(collector.interval()).await;
            let ask = |mut client: ImagesClient<Channel>| async move {
                client.needed(NeededImagesRequest {}).await
            };
            if let Some(needed) = self.query_managers(ask).await {
                collector.remove_unused(&needed).await;
            }
        }
    }

    /// Records that a task's image is on this host, from whichever source.
    pub async fn track_image_for_gc(&self, name: &str) {
        if let Some(collector) = &self.collector
            && let Err(error) = collector.track_image(name).await
        {
            tracing::debug!(image = name, %error, "cannot track an image for garbage collection");
        }
    }

    /// Fetches a task's image from other nodes. `false`: no node has it, or none knows which image
    /// its name refers to.
    pub async fn fetch_from_peers(
        self: &Arc<Self>,
        task_id: &str,
        container: &ContainerSpec,
        tell: impl Fn(String),
    ) -> Result<bool> {
        let name = container.image.as_str();
        let asked = LocateImageRequest {
            task_id: task_id.to_owned(),
            reference: name.to_owned(),
            image_id: container.image_id.clone(),
        };
        let (id, sources) = match Digest::parse(&container.image_id) {
            // The fetch is registered before the manager lists this node as a source, so that nodes
            // that are sent here for the image wait for it.
            Some(id) => (id, None),
            None => {
                let found = self.locate_image(asked.clone()).await;
                match found.map(|found| (Digest::parse(&found.image_id), found.sources)) {
                    Some((Some(id), sources)) => (id, Some(sources)),
                    _ => return Ok(false),
                }
            }
        };
        // With a digest in the name, every host gets the variant for its architecture.
        let flight = self.join_or_start_fetch(&id, name.contains('@'), sources, asked);
        let came = wait_for_result(flight, |progress| tell(progress_message(name, progress))).await;
        if let Err(RuntimeError::NoSuchImage(why)) = &came {
            tracing::info!(image = name, %why, "no other node has the image");
            return Ok(false);
        }
        came?;
        // Tags the image so that users find it by name, unless the name is taken.
        if !engine_has_image(&self.context.client, name).await? {
            self.tag(&id, name).await?;
            self.cache_image_id(name, id);
        }
        Ok(true)
    }

    /// Tags an image that the engine has; moves the tag if another image has it.
    async fn tag(&self, id: &Digest, name: &str) -> Result<()> {
        let FetchContext { client, ids, .. } = &self.context;
        match ids.local_id(client, id).await? {
            Some(engine_id) => engine::tag_image(client, &engine_id, name).await,
            None => Err(RuntimeError::NoSuchImage(format!("no such image: {id}"))),
        }
    }

    fn join_or_start_fetch(
        self: &Arc<Self>,
        id: &Digest,
        native: bool,
        sources: Option<Vec<ImageSource>>,
        asked: LocateImageRequest,
    ) -> watch::Receiver<Progress> {
        let (images, wanted) = (self.clone(), id.clone());
        self.fetches.join_or_start(id, |progress| async move {
            let sources = match sources {
                Some(sources) => sources,
                None => images.locate_image(asked).await.unwrap_or_default().sources,
            };
            fetch::fetch(images.context.clone(), wanted, native, sources, progress).await
        })
    }

    /// Returns the reference by which the engine finds exactly the container's image: its name if
    /// that refers to this image, otherwise the id.
    pub async fn local_image_reference(&self, container: &ContainerSpec) -> Result<String> {
        let FetchContext { client, ids, .. } = &self.context;
        let name = &container.image;
        let found = engine::inspect(client, name).await?;
        let meant = match container.image_id.as_str() {
            "" => self.known.lock().get(name).cloned(),
            id => Digest::parse(id),
        };
        let Some(meant) = meant else {
            return Ok(name.clone());
        };
        // A name with a digest refers to the same image in every engine that knows it.
        if found.is_some_and(|i| name.contains('@') || ids.is_alias_of(&i, &meant.to_string())) {
            return Ok(name.clone());
        }
        let engine_id = ids.local_id(client, &meant).await?;
        Ok(engine_id.unwrap_or(meant).to_string())
    }

    /// Whether the engine has the image that a container is to run.
    pub async fn has_image(&self, container: &ContainerSpec) -> Result<bool> {
        let FetchContext { client, ids, .. } = &self.context;
        let found = engine::inspect(client, &container.image).await?;
        let Some(id) = Digest::parse(&container.image_id) else {
            return Ok(found.is_some());
        };
        let by_name = found
            .is_some_and(|i| container.image.contains('@') || ids.is_alias_of(&i, &id.to_string()));
        Ok(by_name || ids.local_id(client, &id).await?.is_some())
    }

    /// Lists all images that have a name, or only the one that `reference` refers to.
    async fn list_images(&self, reference: &str) -> Result<Vec<HeldImage>> {
        let FetchContext { client, ids, .. } = &self.context;
        let reference = match Digest::parse(reference) {
            None => reference.to_owned(),
            Some(id) => match ids.local_id(client, &id).await? {
                Some(engine_id) => engine_id.to_string(),
                None => return Ok(Vec::new()),
            },
        };
        let mut images = engine::list_images(client, &reference).await?;
        for image in &mut images {
            image.other_ids = ids.other_ids(&image.image_id);
        }
        Ok(images)
    }

    fn cache_image_id(&self, name: &str, id: Digest) {
        if !name.contains('@') {
            return;
        }
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            // The cache is safe to clear, because missing entries are looked up again.
            known.clear();
        }
        known.insert(name.to_owned(), id);
    }

    async fn locate_image(&self, asked: LocateImageRequest) -> Option<ImageSources> {
        let ask = |mut client: ImagesClient<Channel>| {
            let asked = asked.clone();
            async move { client.locate(asked).await }
        };
        self.query_managers(ask).await
    }

    /// Asks the leader first, then the other managers in turn.
    async fn query_managers<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        ask: impl Fn(ImagesClient<Channel>) -> F,
    ) -> Option<T> {
        let cluster = self.cluster.get()?;
        let leader = cluster.session.borrow().connected_to.clone();
        let managers = cluster.managers.borrow().clone();
        let mut addrs: Vec<String> = managers.into_iter().map(|m| m.addr).collect();
        addrs.retain(|addr| Some(addr) != leader.as_ref());
        for addr in leader.into_iter().chain(addrs) {
            let trust = ClientTlsMode::Credentials(self.context.credentials.clone());
            let client = ImagesClient::new(dial_lazy(&addr, &trust, &dial_options()));
            match tokio::time::timeout(ASK_TIMEOUT, ask(client)).await {
                Ok(Ok(answer)) => return Some(answer.into_inner()),
                Ok(Err(error)) => {
                    tracing::debug!(%addr, %error, "an image request to a manager failed")
                }
                Err(_) => tracing::debug!(%addr, "an image request to a manager timed out"),
            }
        }
        None
    }
}

fn progress_message(name: &str, progress: &Progress) -> String {
    let done = progress.done_bytes.saturating_mul(100);
    match done.checked_div(progress.total_bytes) {
        Some(percent) => format!("fetching {name} from other nodes: {percent} %"),
        None => format!("fetching {name} from other nodes"),
    }
}

/// Listens for other nodes on `addr`, or on a free port if that one is taken.
pub fn bind_peer_listener(addr: SocketAddr) -> std::io::Result<TcpListener> {
    listen(addr).or_else(|error| {
        let free = listen(SocketAddr::new(addr.ip(), 0))?;
        tracing::warn!(
            %addr, %error, port = free.local_addr()?.port(),
            "cannot listen for image and volume transfers on this address; using another port, \
             which must be open in the firewall"
        );
        Ok(free)
    })
}

/// Whether the engine has an image with this id or name.
pub async fn engine_has_image(client: &Client, id: &str) -> Result<bool> {
    Ok(engine::find_image_id(client, id).await?.is_some())
}
