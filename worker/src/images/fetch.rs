//! Fetches an image from other nodes: its configuration first, which names its layers, then the
//! layers that this host lacks. The engine imports them while they arrive.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use skep_proto::transport::Credentials;
use skep_proto::v1::image_peer_client::ImagePeerClient;
use skep_proto::v1::{ImageSource, ReadPartRequest};
use skep_proto::{Code, Error};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::digest::Digest;
use super::engine::{self, ImageArchive};
use super::ids::ImageIdAliases;
use super::in_flight::Progress;
use super::manifest::ImageDescription;
use super::spool::{BlobWriteLock, BlobWriter, Spool, SpooledBlob};
use crate::engine::Client;
use crate::platform::architecture;
use crate::runtime::{Result, RuntimeError};
use crate::session::dial_peer;

/// Maximum concurrent layer transfers of a fetch.
const LAYERS_MAX: usize = 6;
/// Longest silence of a source; a live one sends a keepalive every two seconds.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// Longest wait for an engine to export an image that it has; it writes a large one to its disk
/// first.
const EXPORT_MAX: Duration = Duration::from_secs(600);
/// Longest wait for a blob that the other node is still receiving itself.
const ARRIVAL_MAX: Duration = Duration::from_secs(4);
/// Longest time without data while all sources are still fetching the blob themselves.
const ROUNDS_MAX: Duration = Duration::from_secs(60);
/// Pause before the same sources are asked for the blob again.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// Interval of progress updates to whoever waits for the image.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum retries after a failure that another image's fetch may have caused.
const SHARED_ATTEMPTS: u32 = 3;
/// Maximum size of an image's configuration.
const CONFIG_BYTES_MAX: u64 = 8 << 20;

/// Resources of this host that an image fetch uses.
#[derive(Debug, Clone)]
pub struct FetchContext {
    pub client: Arc<Client>,
    pub ids: Arc<ImageIdAliases>,
    pub spool: Arc<Spool>,
    pub credentials: Credentials,
}

/// Digests by which layers are requested.
#[derive(Clone, Copy, PartialEq)]
enum LayerDigestKind {
    /// Digests in the image's manifest, with which the engine then has the image under the same id.
    Stored,
    /// Digests of the uncompressed layers, as engines without the containerd image store export
    /// them.
    Plain,
}

/// Fetches the image into the engine. A source that sent corrupt data is not asked again. `native`:
/// refuses an image for another architecture, because a registry has the right variant.
pub async fn fetch(
    context: FetchContext,
    id: Digest,
    native: bool,
    sources: Vec<ImageSource>,
    progress: Arc<watch::Sender<Progress>>,
) -> Result<()> {
    if context.ids.local_id(&context.client, &id).await?.is_some() {
        return Ok(());
    }
    let mut sources = SourceNodes::new(&sources, &context.credentials);
    let mut again = SHARED_ATTEMPTS;
    let mut form = LayerDigestKind::Stored;
    loop {
        match fetch_and_load_image(&context, &id, (form, native), &sources, &progress).await {
            Err(ImageFetchError::Corrupt(who, why)) if sources.exclude_hosts(&who) => {
                tracing::warn!(
                    image = %id,
                    %who,
                    %why,
                    "a node sent an image blob with the wrong digest; fetching it from other nodes"
                );
            }
            Err(ImageFetchError::Corrupt(who, why)) => {
                return Err(RuntimeError::Refused(format!(
                    "{who} sent an invalid image blob: {why}"
                )));
            }
            Err(ImageFetchError::NotStored) => form = LayerDigestKind::Plain,
            Err(ImageFetchError::Shared(_)) if again > 0 => again -= 1,
            Err(ImageFetchError::Other(error) | ImageFetchError::Shared(error)) => {
                return Err(error);
            }
            Ok(()) => return Ok(()),
        }
    }
}

enum ImageFetchError {
    /// Hostnames of the sources that sent a blob with a wrong digest, and the error.
    Corrupt(String, String),
    Other(RuntimeError),
    /// The image is known, but no source has its layers in the form that its manifest names.
    NotStored,
    /// Possibly caused by another image's fetch that was downloading shared layers and was
    /// cancelled.
    Shared(RuntimeError),
}

impl From<RuntimeError> for ImageFetchError {
    fn from(error: RuntimeError) -> Self {
        Self::Other(error)
    }
}

async fn fetch_and_load_image(
    context: &FetchContext,
    id: &Digest,
    (form, native): (LayerDigestKind, bool),
    sources: &SourceNodes,
    progress: &watch::Sender<Progress>,
) -> Result<(), ImageFetchError> {
    let refused = |why: String| RuntimeError::Refused(format!("image {id}: {why}"));
    let mut image = fetch_manifests_and_config(context, id, sources).await?;
    if native && !image.supports_architecture(&architecture()) {
        let other = &image.architecture;
        let why = format!("image {id} is for another architecture: {other}");
        return Err(RuntimeError::NoSuchImage(why).into());
    }
    let (config, layers) = (image.config.take(), std::mem::take(&mut image.layers));
    let config = config.ok_or_else(|| refused("image config is missing".to_owned()))?;
    let shared = engine::count_shared_layers(&context.client, &layers).await?;
    let stored = std::mem::take(&mut image.stored);
    let sizes = std::mem::take(&mut image.sizes);
    // Image id and layer digests to request from the other nodes.
    let (asked, layers, manifests) = match form {
        LayerDigestKind::Stored if !stored.is_empty() => (id, stored, image.manifests.clone()),
        _ => (&config.0, layers, Vec::new()),
    };

    let mut parts = BTreeMap::new();
    let mut claims = Vec::new();
    for layer in layers.iter().skip(shared) {
        if parts.contains_key(layer) {
            continue;
        }
        let (part, claim) = context.spool.claim_blob(layer);
        for image in [id, &config.0] {
            context.spool.link_blob_to_image(layer, image);
        }
        claims.extend(claim.map(|claim| (layer.clone(), claim)));
        parts.insert(layer.clone(), part);
    }
    let all_ours = claims.len() == parts.len();
    progress.send_modify(|progress| progress.began = true);
    let needed: Vec<Arc<SpooledBlob>> = parts.values().cloned().collect();
    let layers = layers.into_iter().enumerate().map(|(at, layer)| {
        let part = parts.get(&layer).filter(|_| at >= shared).cloned();
        (layer, part)
    });
    let archive = ImageArchive {
        config: config.clone(),
        layers: layers.collect(),
        manifests,
    };
    let by_manifest = !archive.manifests.is_empty();
    let coming = stream::iter(claims.into_iter().enumerate())
        .map(|(at, (layer, claim))| {
            // Only the manifest gives sizes, those of the stored (compressed) layers.
            let most = sizes.get(&layer).copied().unwrap_or(u64::MAX);
            async move { sources.download_blob(asked, &layer, at, claim, most).await }
        })
        .buffer_unordered(LAYERS_MAX)
        .try_collect::<()>();
    // If either fails, the other is cancelled, because a truncated archive cannot be imported.
    let taking = async {
        let taken = engine::load_image(&context.client, id, archive).await;
        taken.map_err(|error| {
            if all_ours {
                ImageFetchError::Other(error)
            } else {
                ImageFetchError::Shared(error)
            }
        })
    };
    let both = async { tokio::try_join!(coming, taking).map(|((), engine_id)| engine_id) };
    let telling = async {
        let mut interval = tokio::time::interval(PROGRESS_INTERVAL);
        loop {
            interval.tick().await;
            publish_progress(&needed, progress);
        }
    };
    let engine_id = tokio::select! {
        done = both => done,
        never = telling => never,
    };
    publish_progress(&needed, progress);
    let engine_id = engine_id.map_err(|failure| match failure {
        ImageFetchError::Other(RuntimeError::NoSuchImage(_)) if by_manifest => {
            ImageFetchError::NotStored
        }
        other => other,
    })?;
    image.config = Some(config);
    context.ids.record_image(&image, &engine_id);
    Ok(())
}

/// Reads the image's manifests and configuration, from other nodes if necessary.
async fn fetch_manifests_and_config(
    context: &FetchContext,
    id: &Digest,
    sources: &SourceNodes,
) -> Result<ImageDescription, ImageFetchError> {
    let refused = |why: String| RuntimeError::Refused(format!("image {id}: {why}"));
    let machine = architecture();
    let mut image = ImageDescription::default();
    let mut next = Some(id.clone());
    while let Some(digest) = next {
        let data = match context.ids.cached_manifest(&digest) {
            Some(data) => data,
            None => {
                let (part, claim) = context.spool.claim_blob(&digest);
                context.spool.link_blob_to_image(&digest, id);
                if let Some(claim) = claim {
                    let obtained = sources.download_blob(id, &digest, 0, claim, CONFIG_BYTES_MAX);
                    obtained.await?;
                }
                let read = read_to_end(&part).await;
                read.map_err(|e| refused(e.to_string()))?
            }
        };
        next = image
            .add_manifest_or_config(digest, data, &machine)
            .map_err(refused)?;
    }
    Ok(image)
}

/// Records the other ids of an image that was just exported, because other nodes may know it by one
/// of them.
pub async fn record_image_id_aliases(context: &FetchContext, engine_id: &Digest) {
    let nobody = SourceNodes(Vec::new());
    if let Ok(image) = fetch_manifests_and_config(context, engine_id, &nobody).await {
        context.ids.record_image(&image, engine_id);
    }
}

/// Publishes the total progress of all blobs.
fn publish_progress(parts: &[Arc<SpooledBlob>], progress: &watch::Sender<Progress>) {
    let (mut done_bytes, mut total_bytes) = (0, 0);
    for part in parts {
        let state = part.watch_progress();
        let state = state.borrow();
        done_bytes += state.written;
        total_bytes += state.size.unwrap_or_default();
    }
    progress.send_if_modified(|progress| {
        let news = progress.done_bytes != done_bytes;
        progress.done_bytes = done_bytes;
        progress.total_bytes = total_bytes;
        news
    });
}

async fn read_to_end(part: &Arc<SpooledBlob>) -> io::Result<Bytes> {
    let size = part.size().await?;
    if size > CONFIG_BYTES_MAX {
        return Err(io::Error::other(format!(
            "image config is too large ({size} bytes)"
        )));
    }
    let chunks: Vec<Bytes> = part.read(0).try_collect().await?;
    Ok(chunks.concat().into())
}

struct SourceNode {
    hostname: String,
    relay: bool,
    /// The source timed out or was busy, so it is tried last for other blobs.
    late: AtomicBool,
    client: ImagePeerClient<Channel>,
}

/// The nodes that may have the image, with one connection each.
struct SourceNodes(Vec<SourceNode>);

impl SourceNodes {
    fn new(sources: &[ImageSource], credentials: &Credentials) -> Self {
        let source = |source: &ImageSource| SourceNode {
            hostname: source.hostname.clone(),
            relay: source.relay,
            late: AtomicBool::new(false),
            client: ImagePeerClient::new(dial_peer(&source.addr, &source.node_id, credentials)),
        };
        Self(sources.iter().map(source).collect())
    }

    /// Removes sources by their comma-separated hostnames; returns whether any are left.
    fn exclude_hosts(&mut self, who: &str) -> bool {
        let names: Vec<&str> = who.split(", ").collect();
        self.0
            .retain(|source| !names.contains(&source.hostname.as_str()));
        !self.0.is_empty()
    }

    /// Returns the sources in the order in which to try them for blob number `at`. Relays come
    /// first, so that a holder sends the image only once. Holders are rotated, so that several send
    /// in parallel.
    fn in_download_order(&self, at: usize) -> Vec<&SourceNode> {
        let (relays, mut holders): (Vec<&SourceNode>, Vec<&SourceNode>) =
            self.0.iter().partition(|source| source.relay);
        let turn = at.checked_rem(holders.len()).unwrap_or(0);
        holders.rotate_left(turn);
        let mut all = [relays, holders].concat();
        all.sort_by_key(|source| source.late.load(Ordering::Relaxed));
        all
    }

    /// Downloads one blob, of at most `most` bytes, from the first source that has it; the next
    /// source resumes where one stops.
    async fn download_blob(
        &self,
        id: &Digest,
        digest: &Digest,
        at: usize,
        claim: BlobWriteLock,
        most: u64,
    ) -> Result<(), ImageFetchError> {
        let broken = |error: io::Error| {
            RuntimeError::Refused(format!(
                "cannot store image blob {digest} on this host: {error}"
            ))
        };
        let mut writer = claim.open().await.map_err(broken)?;
        let mut gave: Vec<&str> = Vec::new();
        let mut give_up_at = Instant::now() + ROUNDS_MAX;
        loop {
            let mut reasons = Vec::new();
            let mut may_come = false;
            for source in self.in_download_order(at) {
                let before = writer.bytes_written();
                let came =
                    download_from_node(source.client.clone(), (id, digest), &mut writer, most)
                        .await;
                if writer.bytes_written() > before {
                    gave.push(&source.hostname);
                    give_up_at = Instant::now() + ROUNDS_MAX;
                }
                let Err(error) = came else {
                    source.late.store(false, Ordering::Relaxed);
                    let who = gave.join(", ");
                    return writer.finish().await.map_err(|error| {
                        if gave.is_empty() {
                            broken(error).into()
                        } else {
                            ImageFetchError::Corrupt(who, error.to_string())
                        }
                    });
                };
                tracing::debug!(
                    part = %digest,
                    source = source.hostname,
                    %error,
                    "image download from a node failed; trying the other nodes"
                );
                let is_late = matches!(error.code(), Code::Exhausted | Code::Timeout);
                source.late.store(is_late, Ordering::Relaxed);
                may_come |= is_late;
                reasons.push(format!("{}: {}", source.hostname, error.message));
            }
            if may_come && Instant::now() < give_up_at {
                tokio::time::sleep(ROUND_PAUSE).await;
                continue;
            }
            let why = if reasons.is_empty() {
                "no node has the image".to_owned()
            } else {
                reasons.join("; ")
            };
            let why = format!("image {id} is not available: {why}");
            return Err(RuntimeError::NoSuchImage(why).into());
        }
    }
}

async fn download_from_node(
    mut client: ImagePeerClient<Channel>,
    (id, digest): (&Digest, &Digest),
    writer: &mut BlobWriter,
    most: u64,
) -> skep_proto::Result<()> {
    let late = |limit: Duration| Error::timeout(format!("no data received for {limit:?}"));
    let request = ReadPartRequest {
        image_id: id.to_string(),
        digest: digest.to_string(),
        offset: writer.bytes_written(),
    };
    let mut chunks = tokio::time::timeout(SILENCE_MAX, client.read_part(request))
        .await
        .map_err(|_| late(SILENCE_MAX))??
        .into_inner();
    let mut got = Instant::now();
    let mut size = None;
    let mut patience = ARRIVAL_MAX;
    loop {
        let chunk = tokio::time::timeout(SILENCE_MAX, chunks.message())
            .await
            .map_err(|_| late(SILENCE_MAX))??;
        let Some(chunk) = chunk else {
            return match size {
                Some(size) if writer.bytes_written() == size => Ok(()),
                // The source gave up on this host, which was slow to store it. After a timeout it is
                // asked for the rest.
                Some(_) => Err(Error::timeout("the image transfer ended early")),
                None => Err(Error::unavailable("the image transfer ended early")),
            };
        };
        let broken = |error: io::Error| Error::unavailable(error.to_string());
        if chunk.size > 0 && size.is_none() {
            if chunk.size > most {
                let size = chunk.size;
                let text = format!(
                    "the source node reports a blob of {size} bytes, expected at most {most}"
                );
                return Err(Error::precondition(text));
            }
            size = Some(chunk.size);
            writer.set_expected_size(chunk.size).map_err(broken)?;
        }
        if chunk.held {
            patience = EXPORT_MAX;
        }
        if chunk.data.is_empty() {
            if got.elapsed() > patience {
                return Err(late(patience));
            }
            continue;
        }
        size.ok_or_else(|| Error::precondition("the source node did not report the blob's size"))?;
        writer.write(chunk.data).await.map_err(broken)?;
        got = Instant::now();
        patience = ARRIVAL_MAX;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn holders_take_turns_and_a_relay_is_asked_first() {
        let source = |name: &str, relay| SourceNode {
            hostname: name.to_owned(),
            relay,
            late: AtomicBool::new(false),
            client: ImagePeerClient::new(
                tonic::transport::Endpoint::from_static("http://x").connect_lazy(),
            ),
        };
        let names = |sources: &SourceNodes, at| -> Vec<String> {
            let order = sources.in_download_order(at).into_iter();
            order.map(|s| s.hostname.clone()).collect()
        };
        let mut sources = SourceNodes(vec![source("a", false), source("b", false)]);
        assert_eq!(names(&sources, 0), ["a", "b"]);
        assert_eq!(names(&sources, 3), ["b", "a"]);
        sources.0.push(source("r", true));
        assert_eq!(names(&sources, 1), ["r", "b", "a"]);
        sources.0[2].late.store(true, Ordering::Relaxed);
        assert_eq!(
            names(&sources, 1),
            ["b", "a", "r"],
            "it kept others waiting"
        );
        assert!(sources.exclude_hosts("r, b"));
        assert_eq!(names(&sources, 1), ["a"]);
        assert!(!sources.exclude_hosts("a"));
        assert!(names(&sources, 1).is_empty());
    }
}
