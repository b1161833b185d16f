//! Images in this host's engine: listing, tagging, export and import.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bollard::models::ImageInspect;
use bollard::query_parameters::{
    ImportImageOptionsBuilder, ListImagesOptionsBuilder, TagImageOptionsBuilder,
};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use skep_archive::BoundedTarReader;
use skep_proto::image::is_reference;
use skep_proto::v1::HeldImage;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendTimeoutError;

use super::digest::Digest;
use super::manifest;
use super::spool::{Spool, SpooledBlob, copy_and_hash};
use crate::engine::{ASK_TIMEOUT, Client};
use crate::runtime::{Result, RuntimeError};

/// Longest silence of the engine during an export or import, and longest time in which it takes no
/// data: before the first byte of an export it writes the image to its disk, and after the last one of
/// an import it unpacks it.
const SILENCE_MAX: Duration = Duration::from_secs(900);
/// Maximum chunks buffered between the engine and the disk.
const WAITING_MAX: usize = 8;
/// Maximum images inspected for layers that a new one may share.
const INSPECTED_MAX: usize = 256;

/// Returns the image that the engine has under this name or id.
pub async fn inspect(client: &Client, reference: &str) -> Result<Option<ImageInspect>> {
    if !is_reference(reference) {
        let text: String = reference.chars().take(100).collect();
        let why = format!("invalid image name {text:?}");
        return Err(RuntimeError::Refused(why));
    }
    let ask = |docker: bollard::Docker| async move { docker.inspect_image(reference).await };
    match client.call_with_timeout(ASK_TIMEOUT, ask).await {
        Err(RuntimeError::NoSuchImage(_)) => Ok(None),
        found => found.map(Some),
    }
}

/// Returns the id of the image, if the engine has it.
pub async fn find_image_id(client: &Client, reference: &str) -> Result<Option<Digest>> {
    let image = inspect(client, reference).await?;
    Ok(image.and_then(|i| Digest::parse(&i.id?)))
}

/// Lists all images that have a name, or only the one that `reference` refers to.
pub async fn list_images(client: &Client, reference: &str) -> Result<Vec<HeldImage>> {
    let id = match reference {
        "" => None,
        reference => match find_image_id(client, reference).await? {
            Some(id) => Some(id.to_string()),
            None => return Ok(Vec::new()),
        },
    };
    let options = ListImagesOptionsBuilder::default().build();
    let ask = |docker: bollard::Docker| async move { docker.list_images(Some(options)).await };
    let images = client.call_with_timeout(ASK_TIMEOUT, ask).await?;
    let named = |names: Vec<String>| -> Vec<String> {
        let is_name = |name: &String| !name.starts_with("<none>");
        names.into_iter().filter(is_name).collect()
    };
    Ok(images
        .into_iter()
        .filter(|image| id.as_ref().is_none_or(|id| *id == image.id))
        .map(|image| HeldImage {
            image_id: image.id,
            names: named(image.repo_tags),
            digests: named(image.repo_digests),
            size_bytes: image.size,
            created_at_ns: image.created.saturating_mul(1_000_000_000),
            other_ids: Vec::new(),
        })
        .collect())
}

/// Tags an image; moves the tag if another image has it.
pub async fn tag_image(client: &Client, id: &Digest, name: &str) -> Result<()> {
    let Some((repo, tag)) = split_repo_and_tag(name) else {
        return Ok(());
    };
    let options = TagImageOptionsBuilder::default()
        .repo(repo)
        .tag(tag)
        .build();
    let id = id.to_string();
    let ask = |docker: bollard::Docker| async move { docker.tag_image(&id, Some(options)).await };
    client.call_with_timeout(ASK_TIMEOUT, ask).await
}

/// Splits a name into repository and tag; `None` for a digest or an id, which are no tags.
fn split_repo_and_tag(name: &str) -> Option<(&str, &str)> {
    if name.contains('@') || Digest::parse(name).is_some() {
        return None;
    }
    // A colon before the last slash belongs to the registry's port.
    let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    Some(tagged.unwrap_or((name, "latest")))
}

/// Counts the leading `layers` that the engine already has and can build on, so they need not be
/// sent. Always 0 with the containerd image store, which requires every layer in an archive.
pub async fn count_shared_layers(client: &Client, layers: &[Digest]) -> Result<usize> {
    let options = ListImagesOptionsBuilder::default().all(true).build();
    let ask = |docker: bollard::Docker| async move { docker.list_images(Some(options)).await };
    let images = client.call_with_timeout(ASK_TIMEOUT, ask).await?;
    let ids: Vec<String> = images.into_iter().map(|i| i.id).collect();
    let counts = stream::iter(ids.into_iter().take(INSPECTED_MAX)).map(|id| async move {
        // An image removed in the meantime shares no layers.
        let image = inspect(client, &id).await.ok().flatten();
        let image = image.filter(|image| !uses_containerd_store(image));
        let held = image.and_then(|i| i.root_fs?.layers).unwrap_or_default();
        let pairs = layers.iter().zip(&held);
        pairs
            .take_while(|(layer, held)| layer.to_string() == **held)
            .count()
    });
    Ok(counts
        .buffer_unordered(8)
        .fold(0, |most, count| std::future::ready(most.max(count)))
        .await)
}

/// Whether the engine keeps the image in the containerd image store, where its id is the digest
/// that a registry would have for it.
pub fn uses_containerd_store(image: &ImageInspect) -> bool {
    let id = image.id.as_deref().unwrap_or_default();
    let mut digests = image.repo_digests.iter().flatten();
    image.descriptor.is_some() || digests.any(|digest| digest.rsplit('@').next() == Some(id))
}

/// Exports an image, and puts its blobs into the spool. `ids`: the engine's id of the image, and
/// the requested one.
pub async fn export_image(client: &Client, ids: [Digest; 2], spool: Arc<Spool>) -> Result<()> {
    let [id, _] = &ids;
    let Some(image) = inspect(client, &id.to_string()).await? else {
        return Err(RuntimeError::NoSuchImage(format!("no such image: {id}")));
    };
    let in_containerd = uses_containerd_store(&image);
    let layers = image.root_fs.and_then(|r| r.layers).unwrap_or_default();
    let mut wanted = BTreeSet::from([id.clone()]);
    if !in_containerd {
        wanted.extend(layers.iter().filter_map(|l| Digest::parse(l)));
    }
    let docker = client.docker().await?;
    let name = id.to_string();
    let mut exported = std::pin::pin!(docker.export_image(&name));
    let (chunks, waiting) = mpsc::channel(WAITING_MAX);
    let owners = ids.clone();
    let split = tokio::task::spawn_blocking(move || {
        extract_blobs(waiting, wanted, in_containerd, &owners, &spool)
    });
    loop {
        let next = tokio::time::timeout(SILENCE_MAX, exported.next()).await;
        let chunk = match next {
            Ok(None) => break,
            Ok(Some(Ok(chunk))) => Ok(chunk),
            Ok(Some(Err(error))) => Err(io::Error::other(client.convert_error(error).to_string())),
            Err(_) => Err(io::Error::other(
                "timed out waiting for the engine to export the image",
            )),
        };
        let failed = chunk.is_err();
        if chunks.send(chunk).await.is_err() || failed {
            break;
        }
    }
    drop(chunks);
    let extracted = split.await.map_err(io::Error::other).flatten();
    let missing = extracted
        .map_err(|e| RuntimeError::Refused(format!("failed to export image {id}: {e}")))?;
    match missing.first() {
        None => Ok(()),
        Some(part) => Err(RuntimeError::Refused(format!(
            "cannot serve image {id}: the export from the {} is missing {part}",
            client.name()
        ))),
    }
}

/// Directory of blobs named by their digests in an archive.
const BLOBS: &str = "blobs/sha256/";

/// Extracts the `wanted` blobs of an archive into the spool; returns those that it lacks. With
/// `all_blobs`, keeps every blob in the archive's blob directory as well. All belong to `images`.
fn extract_blobs(
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    mut wanted: BTreeSet<Digest>,
    all_blobs: bool,
    images: &[Digest],
    spool: &Spool,
) -> io::Result<BTreeSet<Digest>> {
    let rest = Bytes::new();
    let mut archive = tar::Archive::new(BoundedTarReader::new(ChunkReader { chunks, rest }));
    for entry in archive.entries()? {
        let mut entry = entry?;
        if !entry.header().entry_type().is_file() {
            continue;
        }
        let is_blob = all_blobs && entry.path_bytes().starts_with(BLOBS.as_bytes());
        let (path, mut file) = spool.create_temp_file()?;
        match copy_and_hash(&mut entry, &mut file).map(|(hasher, _)| hasher.finish()) {
            Ok(digest) if wanted.remove(&digest) || is_blob => {
                spool.commit_temp_file(&path, &digest, entry.size())?;
                for image in images {
                    spool.link_blob_to_image(&digest, image);
                }
            }
            Ok(_) => std::fs::remove_file(&path)?,
            Err(error) => {
                let _ = std::fs::remove_file(&path);
                return Err(error);
            }
        }
    }
    Ok(wanted)
}

/// Blocking reader over the chunks that the engine sends.
struct ChunkReader {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    rest: Bytes,
}

impl Read for ChunkReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.chunks.blocking_recv() {
                Some(chunk) => self.rest = chunk?,
                None => return Ok(0),
            }
        }
        let now = self.rest.split_to(self.rest.len().min(into.len()));
        (&now[..]).read(into)
    }
}

/// An image to import, in the archive format that every kind of engine reads.
pub struct ImageArchive {
    /// Digest and text of the configuration.
    pub config: (Digest, Bytes),
    /// Index and manifest, first the one by which the image was requested; empty if it was
    /// requested by its configuration.
    pub manifests: Vec<(Digest, Bytes)>,
    /// All layers in order; `None` for those that the engine already has.
    pub layers: Vec<(Digest, Option<Arc<SpooledBlob>>)>,
}

/// Imports an image into the engine while its blobs are still arriving. Returns the engine's id of
/// the image.
pub async fn load_image(client: &Client, id: &Digest, archive: ImageArchive) -> Result<Digest> {
    let docker = client.docker().await?;
    let (chunks, waiting) = mpsc::channel(WAITING_MAX);
    let body = tokio_stream::wrappers::ReceiverStream::new(waiting);
    let options = ImportImageOptionsBuilder::default().quiet(true).build();
    // Ends the archive when it is dropped. After an error it outlives the request, which is aborted: the
    // engine must not take a truncated archive for a complete one.
    let mut open = Some(chunks);
    let mut answer = std::pin::pin!(docker.import_image_stream(options, body, None));
    let packing = async {
        if let Some(chunks) = &open {
            let pause_max = SILENCE_MAX;
            write_archive(archive, &RequestBody { chunks, pause_max }).await?;
        }
        open = None;
        Ok(())
    };
    let taking = async {
        let mut said = String::new();
        while let Some(info) = answer.next().await {
            said.extend(info.map_err(|error| client.convert_error(error))?.stream);
        }
        let what = format!("the {} failed to load image {id}: {said}", client.name());
        parse_loaded_id(&said).ok_or(RuntimeError::Refused(what))
    };
    let taken = upload_with_timeout(packing, taking, SILENCE_MAX).await;
    taken.map_err(|error| match error.kind() {
        io::ErrorKind::TimedOut => RuntimeError::Unavailable(format!(
            "the {} timed out loading image {id}",
            client.name()
        )),
        _ => RuntimeError::Refused(format!("incomplete transfer of image {id}: {error}")),
    })?
}

/// Sends an archive (`packing`) and returns the engine's answer (`taking`), for which it has
/// `silence_max` after the last byte. An engine may answer earlier, and then reads no further.
async fn upload_with_timeout<T>(
    packing: impl Future<Output = io::Result<()>>,
    taking: impl Future<Output = T>,
    silence_max: Duration,
) -> io::Result<T> {
    tokio::pin!(taking);
    let packed = tokio::select! {
        biased;
        packed = packing => packed,
        taken = &mut taking => return Ok(taken),
    };
    match packed {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        _ => Ok(tokio::time::timeout(silence_max, taking).await?),
    }
}

/// Parses the image id from the engine's output of an import; `None` if the import failed.
fn parse_loaded_id(said: &str) -> Option<Digest> {
    if said.contains("Error unpacking image") {
        return None;
    }
    let mut words = said.split_whitespace();
    words.find_map(Digest::parse)
}

/// Body of a request to the engine.
struct RequestBody<'a> {
    chunks: &'a mpsc::Sender<io::Result<Bytes>>,
    /// Maximum time in which the engine takes nothing.
    pause_max: Duration,
}

async fn write_archive(archive: ImageArchive, body: &RequestBody<'_>) -> io::Result<()> {
    let ImageArchive {
        config: (config_digest, config),
        mut manifests,
        layers,
    } = archive;
    let name = |digest: &Digest| format!("{BLOBS}{}", digest.hex());
    let names: Vec<String> = layers.iter().map(|(digest, _)| name(digest)).collect();
    let is_whole = layers.iter().all(|(_, part)| part.is_some());
    let mut sizes = Vec::new();
    let mut given = BTreeSet::new();
    for (digest, part) in layers {
        let Some(part) = part else { continue };
        let size = part.size().await?;
        sizes.push((digest.clone(), size));
        // A layer that occurs several times is in the archive once.
        if !given.insert(digest.clone()) {
            continue;
        }
        send_chunk(body, tar_header(&name(&digest), size)?).await?;
        let mut data = std::pin::pin!(part.read(0));
        while let Some(data) = data.try_next().await? {
            send_chunk(body, data).await?;
        }
        send_chunk(body, tar_padding(size)).await?;
    }
    // Engines without the containerd image store read this file.
    let list = serde_json::json!([{ "Config": name(&config_digest), "Layers": names }]);
    let mut files = vec![("manifest.json".to_owned(), Bytes::from(list.to_string()))];
    if is_whole {
        if manifests.is_empty() {
            let built = manifest::build_manifest(&config_digest, config.len(), &sizes);
            manifests.push(built);
        }
        let list = manifests
            .first()
            .map(|(id, data)| manifest::build_index(id, data));
        files.extend(manifests.into_iter().map(|(id, data)| (name(&id), data)));
        files.extend(list.map(|list| ("index.json".to_owned(), list.into())));
        let layout = Bytes::from_static(br#"{"imageLayoutVersion":"1.0.0"}"#);
        files.push(("oci-layout".to_owned(), layout));
    }
    files.push((name(&config_digest), config));
    for (name, data) in files {
        let size = u64::try_from(data.len()).unwrap_or(u64::MAX);
        send_chunk(body, tar_header(&name, size)?).await?;
        send_chunk(body, data).await?;
        send_chunk(body, tar_padding(size)).await?;
    }
    // Two zero blocks end a tar archive.
    send_chunk(body, Bytes::from_static(&[0; 1024])).await
}

/// Sends data to the engine. `BrokenPipe`: the engine stopped reading, and its answer says why.
/// `TimedOut`: it takes nothing, although the connection is open.
async fn send_chunk(body: &RequestBody<'_>, data: Bytes) -> io::Result<()> {
    let sent = body.chunks.send_timeout(Ok(data), body.pause_max).await;
    sent.map_err(|error| match error {
        SendTimeoutError::Timeout(_) => io::ErrorKind::TimedOut.into(),
        SendTimeoutError::Closed(_) => io::ErrorKind::BrokenPipe.into(),
    })
}

fn tar_header(name: &str, size: u64) -> io::Result<Bytes> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name)?;
    header.set_size(size);
    header.set_mode(0o644);
    header.set_cksum();
    Ok(Bytes::copy_from_slice(header.as_bytes()))
}

fn tar_padding(size: u64) -> Bytes {
    let over = usize::try_from(size % 512).unwrap_or(0);
    Bytes::from(vec![0; (512 - over) % 512])
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::images::digest::Hasher;

    #[test]
    fn image_name_is_parsed_like_the_engine() {
        for (name, parts) in [
            ("web", Some(("web", "latest"))),
            ("r:5000/team/web", Some(("r:5000/team/web", "latest"))),
            ("r:5000/team/web:2", Some(("r:5000/team/web", "2"))),
            ("web@sha256:00", None),
        ] {
            assert_eq!(split_repo_and_tag(name), parts, "{name}");
        }
    }

    #[test]
    fn engine_reports_the_loaded_image() {
        let id = format!("sha256:{}", "0a".repeat(32));
        let found = parse_loaded_id(&format!("Loaded image ID: {id}\n"));
        assert_eq!(found.unwrap().to_string(), id);
        let broken = format!("Loaded image ID: {id}\nError unpacking image {id}: no space left");
        assert_eq!(parse_loaded_id(&broken), None);
        assert_eq!(parse_loaded_id(""), None);
    }

    #[tokio::test]
    async fn stalled_engine_times_out() {
        let moment = Duration::from_millis(50);
        let (chunks, _unread) = mpsc::channel(1);
        let body = RequestBody {
            chunks: &chunks,
            pause_max: moment,
        };
        let silent = std::future::pending::<()>;
        let kind = |taken: io::Result<()>| taken.map_err(|error| error.kind());
        let cases = async {
            let endless = async {
                loop {
                    send_chunk(&body, Bytes::from_static(b"layer")).await?;
                }
            };
            let stuck = upload_with_timeout(endless, silent(), moment).await;
            assert_eq!(
                kind(stuck),
                Err(io::ErrorKind::TimedOut),
                "it does not read"
            );
            let stuck = upload_with_timeout(async { Ok(()) }, silent(), moment).await;
            assert_eq!(
                kind(stuck),
                Err(io::ErrorKind::TimedOut),
                "it does not answer"
            );
            let refused = upload_with_timeout(std::future::pending(), async {}, moment).await;
            assert_eq!(kind(refused), Ok(()), "its answer comes before the end");
        };
        let cases = tokio::time::timeout(Duration::from_secs(20), cases);
        cases.await.expect("nothing waits forever");
    }

    #[tokio::test]
    async fn packed_image_round_trips() {
        let folder = tempfile::tempdir().unwrap();
        let spool = Spool::open(folder.path().to_owned());
        let digest = |data: &[u8]| {
            let mut hasher = Hasher::default();
            hasher.update(data);
            hasher.finish()
        };
        let (layer, config) = (vec![3; 70_000], Bytes::from_static(b"{}"));
        let (id, layer_id) = (digest(&config), digest(&layer));
        let (path, mut file) = spool.create_temp_file().unwrap();
        file.write_all(&layer).unwrap();
        spool.commit_temp_file(&path, &layer_id, 70_000).unwrap();
        let part = spool.get(&layer_id);
        let (body, waiting) = mpsc::channel(WAITING_MAX);
        let other = tempfile::tempdir().unwrap();
        let there = Spool::open(other.path().to_owned());
        let wanted = BTreeSet::from([id.clone(), layer_id.clone(), digest(b"absent")]);
        let spool = there.clone();
        let taken =
            tokio::task::spawn_blocking(move || extract_blobs(waiting, wanted, false, &[], &spool));
        let archive = ImageArchive {
            config: (id.clone(), config),
            manifests: Vec::new(),
            layers: vec![(digest(b"held"), None), (layer_id.clone(), part)],
        };
        let chunks = RequestBody {
            chunks: &body,
            pause_max: SILENCE_MAX,
        };
        write_archive(archive, &chunks).await.unwrap();
        drop(body);
        let missing = taken.await.unwrap().unwrap();
        assert_eq!(missing, BTreeSet::from([digest(b"absent")]));
        let size = there.get(&layer_id).unwrap().size().await.unwrap();
        assert_eq!(size, 70_000);
        // The spool contains only the wanted blobs.
        assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 2);
    }
}
