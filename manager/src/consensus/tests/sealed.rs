//! Tests that managers' disks contain no unencrypted secrets.

use std::path::Path;

use skep_proto::unlock::UnlockKey;
use skep_proto::v1::{FileSpec, Secret};

use super::{Meta, Swarm, by, keys_in, transaction};
use crate::seam::StateReader;

/// Whether any file under `dir` holds these bytes.
fn holds(dir: &Path, needle: &[u8]) -> Option<std::path::PathBuf> {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            if let Some(found) = holds(&path, needle) {
                return Some(found);
            }
        } else if std::fs::read(&path)
            .unwrap_or_default()
            .windows(needle.len())
            .any(|part| part == needle)
        {
            return Some(path);
        }
    }
    None
}

async fn put_secret(swarm: &Swarm, id: &str, data: &[u8]) {
    let (leader, term) = swarm.leader().await;
    let secret = Secret {
        meta: Some(Meta {
            id: id.into(),
            ..Meta::default()
        }),
        spec: Some(FileSpec {
            name: id.into(),
            data: data.to_vec(),
            ..FileSpec::default()
        }),
        ..Secret::default()
    };
    swarm
        .at(leader)
        .propose(&transaction(secret), term)
        .await
        .unwrap();
}

async fn snapshot(swarm: &Swarm, id: u64) {
    let raft = swarm.at(id).core.raft.clone();
    let last = swarm
        .at(id)
        .core
        .vote_and_last_log_id()
        .await
        .unwrap()
        .1
        .unwrap();
    raft.trigger().snapshot().await.unwrap();
    let wait = raft.wait(Some(super::PATIENCE));
    let built = wait.metrics(|m| m.snapshot == Some(last), "snapshot");
    built.await.unwrap();
    raft.trigger().purge_log(last.index).await.unwrap();
    let purged = wait.metrics(|m| m.purged == Some(last), "purged");
    purged.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manager_files_contain_no_plaintext_secrets() {
    let word = b"correct horse battery staple";
    let mut swarm = Swarm::founded().await;
    put_secret(&swarm, "s1", word).await;
    // Puts secrets into a local snapshot, into one received over the network, and into the log.
    snapshot(&swarm, 1).await;
    swarm.join(2).await;
    put_secret(&swarm, "s2", word).await;
    let world = swarm.at(2).fresh_world(by()).await.unwrap();
    for id in ["s1", "s2"] {
        let spec = world.secret(id).unwrap().spec.clone().unwrap();
        assert_eq!(spec.data, word);
    }
    for id in [1, 2] {
        assert_eq!(holds(swarm.disk(id), word), None);
        assert!(holds(swarm.disk(id), b"SKEPSLD1").is_some());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locking_reseals_the_store_while_running() {
    let mut swarm = Swarm::founded().await;
    for n in 0..600 {
        put_secret(&swarm, &format!("s{n}"), b"x").await;
        if n == 300 {
            snapshot(&swarm, 1).await;
        }
    }
    let keys = swarm.at(1).core.place.sealer().keys().data_keys();
    let kept = swarm.at(1).core.place.sealer().keys().path().to_owned();
    let lock = UnlockKey::from_bytes(&[9; 32]).unwrap();
    let manager = swarm.at(1).core.place.sealer().clone();
    assert!(
        manager
            .keys()
            .apply_autolock_setting(Some(&lock), 1)
            .unwrap()
    );
    let (sealed, ()) = tokio::join!(swarm.at(1).reencrypt(), async {
        for n in 0..50 {
            put_secret(&swarm, &format!("meanwhile{n}"), b"x").await;
        }
    });
    sealed.unwrap();
    let now = manager.keys().data_keys();
    assert!(now.is_rotation_complete());
    assert_ne!(now.current, keys.current);
    snapshot(&swarm, 1).await;
    // From here on only the key that is now in the key file decrypts the store.
    swarm.kill(1);
    manager.keys().apply_autolock_setting(None, 2).unwrap();
    assert_eq!(keys_in(swarm.disk(1)).path(), kept);
    let opened = keys_in(swarm.disk(1)).data_keys();
    assert_eq!(
        (opened.current.clone(), opened.all().count()),
        (now.current.clone(), 1)
    );
    assert_eq!(holds(swarm.disk(1), &keys.current.id()), None);
    swarm.start(1).await;
    let world = swarm.at(1).fresh_world(by()).await.unwrap();
    for id in ["s0", "s599", "meanwhile0", "meanwhile49"] {
        assert!(world.secret(id).is_some(), "{id}");
    }
}
