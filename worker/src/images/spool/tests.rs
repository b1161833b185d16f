use futures_util::TryStreamExt;

use super::*;

fn digest(data: &[u8]) -> Digest {
    let mut hasher = Hasher::default();
    hasher.update(data);
    hasher.finish()
}

async fn read(part: &Arc<SpooledBlob>, offset: u64) -> io::Result<Vec<u8>> {
    let chunks: Vec<Bytes> = part.read(offset).try_collect().await?;
    Ok(chunks.concat())
}

#[tokio::test]
async fn a_part_is_read_while_it_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let spool = Spool::open(folder.path().join("spool"));
    let data = [7; 3 * CHUNK_BYTES / 2];
    let (part, claim) = spool.claim_blob(&digest(&data));
    assert!(spool.claim_blob(&digest(&data)).1.is_none());
    let reader = tokio::spawn({
        let part = part.clone();
        async move { read(&part, 5).await }
    });
    let mut writer = claim.unwrap().open().await.unwrap();
    writer.set_expected_size(len_as_u64(&data)).unwrap();
    for piece in data.chunks(10_000) {
        writer.write(Bytes::copy_from_slice(piece)).await.unwrap();
    }
    assert!(!reader.is_finished());
    writer.finish().await.unwrap();
    assert_eq!(reader.await.unwrap().unwrap(), data[5..]);
    spool.remove_unused(Duration::ZERO);
    assert!(spool.get(&digest(&data)).is_some(), "somebody holds it");
    drop(part);
    spool.remove_unused(Duration::ZERO);
    assert!(spool.get(&digest(&data)).is_none());
    assert_eq!(std::fs::read_dir(&spool.folder).unwrap().count(), 0);
}

#[test]
fn part_is_served_only_for_its_own_images() {
    let folder = tempfile::tempdir().unwrap();
    let spool = Spool::open(folder.path().to_owned());
    let [layer, own, other] = [b"layer", b"owner", b"other"].map(|data| digest(data));
    spool.put_blob(&layer, b"layer").unwrap();
    spool.link_blob_to_image(&layer, &own);
    let of = |id: &Digest| spool.find_image_blob(&BTreeSet::from([id.clone()]), &layer);
    assert!(of(&own).is_some());
    assert!(of(&other).is_none());
    spool.link_blob_to_image(&layer, &other);
    assert!(of(&own).is_some() && of(&other).is_some());
}

#[tokio::test]
async fn part_is_not_started_without_disk_space() {
    let folder = tempfile::tempdir().unwrap();
    let spool = Spool::open(folder.path().to_owned());
    let (_part, claim) = spool.claim_blob(&digest(b"huge"));
    let writer = claim.unwrap().open().await.unwrap();
    let error = writer.set_expected_size(1 << 60).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
}

#[tokio::test]
async fn abandoned_download_is_resumed() {
    let folder = tempfile::tempdir().unwrap();
    let digest = digest(b"hello world");
    let spool = Spool::open(folder.path().to_owned());
    let (part, claim) = spool.claim_blob(&digest);
    let mut writer = claim.unwrap().open().await.unwrap();
    writer.write(Bytes::from_static(b"hello ")).await.unwrap();
    let mut state = part.watch_progress();
    state.wait_for(|s| s.written == 6).await.unwrap();
    drop(writer);
    assert!(read(&part, 0).await.is_err());

    // The daemon was restarted in the meantime.
    let spool = Spool::open(folder.path().to_owned());
    let (part, claim) = spool.claim_blob(&digest);
    let mut writer = claim.unwrap().open().await.unwrap();
    assert_eq!(writer.bytes_written(), 6);
    writer.write(Bytes::from_static(b"world")).await.unwrap();
    writer.finish().await.unwrap();
    assert_eq!(read(&part, 0).await.unwrap(), b"hello world");
}

#[tokio::test]
async fn stale_partial_downloads_are_removed_at_runtime() {
    let folder = tempfile::tempdir().unwrap();
    let (left, used) = (digest(b"left"), digest(b"used"));
    std::fs::write(folder.path().join(left.hex()), b"le").unwrap();
    let spool = Spool::open(folder.path().to_owned());
    let (_part, claim) = spool.claim_blob(&used);
    let _writer = claim.unwrap().open().await.unwrap();
    spool.remove_stale_partial_blobs(Duration::from_secs(60));
    assert!(
        folder.path().join(left.hex()).exists(),
        "it was left lately"
    );
    spool.remove_stale_partial_blobs(Duration::ZERO);
    assert!(!folder.path().join(left.hex()).exists());
    assert!(folder.path().join(used.hex()).exists());
}

#[tokio::test]
async fn corrupt_part_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let spool = Spool::open(folder.path().to_owned());
    let digest = digest(b"good");
    let (part, claim) = spool.claim_blob(&digest);
    let mut writer = claim.unwrap().open().await.unwrap();
    writer.set_expected_size(4).unwrap();
    writer.write(Bytes::from_static(b"evil")).await.unwrap();
    let error = writer.finish().await.unwrap_err().to_string();
    assert!(error.contains(&digest.to_string()), "{error}");
    assert!(read(&part, 0).await.is_err());
    assert!(spool.get(&digest).is_none());
    assert!(!folder.path().join(digest.hex()).exists());

    let (_part, claim) = spool.claim_blob(&digest);
    let mut writer = claim.unwrap().open().await.unwrap();
    writer.set_expected_size(4).unwrap();
    assert!(writer.set_expected_size(5).is_err());
    assert!(writer.write(Bytes::from_static(b"endless")).await.is_err());
}
