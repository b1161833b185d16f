//! Restart tests: data that must survive on disk.

use super::{Swarm, by};
use crate::seam::StateReader;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_all_managers_crashing() {
    let mut swarm = Swarm::with_members(3).await;
    let names: Vec<String> = (0..30).map(|n| format!("n{n}")).collect();
    for name in &names {
        swarm.write(name).await;
    }
    let version = swarm.at(1).fresh_world(by()).await.unwrap().version();
    for id in 1..=3 {
        swarm.kill(id);
    }
    for id in 1..=3 {
        swarm.start(id).await;
    }
    swarm.leader().await;
    swarm.assert_all_know(&names).await;
    let world = swarm.at(2).fresh_world(by()).await.unwrap();
    assert_eq!(world.version(), version);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_is_bootstrapped_only_once() {
    let mut swarm = Swarm::founded().await;
    let again = swarm.at(1).bootstrap(super::founding(), by()).await;
    assert!(again.unwrap_err().message.contains("part of a swarm"));
    swarm.at(1).shutdown().await.unwrap();
    swarm.kill(1);
    // The Raft id on the manager's disk wins over the configured one.
    swarm.start_with(1, |config| config.raft_id = 99).await;
    assert_eq!(swarm.at(1).raft_id(), 1);
    swarm.leader().await;
    assert!(swarm.at(1).is_member().await.unwrap());
    assert!(swarm.at(1).world().cluster().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_can_force_a_new_cluster_repeatedly() {
    let mut swarm = Swarm::with_members(3).await;
    swarm.write("kept").await;
    swarm.assert_all_know(&["kept".into()]).await;
    for id in 1..=3 {
        swarm.kill(id);
    }
    for _ in 0..2 {
        swarm
            .start_with(2, |config| config.force_new_cluster = true)
            .await;
        assert_eq!(swarm.leader().await.0, 2);
        swarm.write("more").await;
        swarm.assert_all_know(&["kept".into(), "more".into()]).await;
        assert_eq!(swarm.at(2).members().len(), 1);
        swarm.kill(2);
    }
    swarm.start(2).await;
    swarm.join(4).await;
    swarm.assert_all_know(&["kept".into(), "more".into()]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_requires_existing_state() {
    let swarm = Swarm::with_members(1).await;
    let dir = tempfile::tempdir().unwrap();
    let mut config = crate::consensus::Config::new(
        dir.path().to_owned(),
        super::keys_in(dir.path()),
        7,
        "node7".into(),
        "127.0.0.1:1".into(),
        swarm.authority.credentials("node7", "swarm-manager"),
    );
    config.force_new_cluster = true;
    let refused = crate::consensus::Consensus::start(config).await;
    let error = refused.map(|_| ()).unwrap_err();
    assert!(error.message.contains("no swarm state"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_failure_is_reported_and_others_continue() {
    let swarm = Swarm::with_members(3).await;
    let (leader, _) = swarm.leader().await;
    let mut fatal = swarm.at(leader).watch_fatal_error();
    assert!(fatal.borrow().is_none());
    swarm.at(leader).core.place.simulate_write_failure();
    let deadline = by();
    while fatal.borrow_and_update().is_none() {
        assert!(std::time::Instant::now() < deadline);
        swarm.try_write("lost-or-not").await;
    }
    let error = fatal.borrow().clone().unwrap();
    let dir = swarm.disk(leader).to_string_lossy().into_owned();
    assert!(error.message.contains(&dir), "{error}");
    assert!(!error.hint.is_empty());
    swarm.write("after").await;
    let other = swarm
        .alive
        .keys()
        .copied()
        .find(|id| *id != leader)
        .unwrap();
    let world = swarm.at(other).fresh_world(by()).await.unwrap();
    assert!(world.node("after").is_some());
    assert!(!swarm.at(leader).leadership().borrow().is_self);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_group_starts_from_the_given_state() {
    let mut swarm = Swarm::with_members(1).await;
    swarm.write("kept").await;
    let world = swarm.at(1).fresh_world(by()).await.unwrap();
    swarm.kill(1);
    let restore = |config: &mut crate::consensus::Config| {
        crate::consensus::Consensus::restore(config, 5_000, &world).unwrap();
    };
    swarm.start_with(2, restore).await;
    let (leader, term) = swarm.leader().await;
    assert_eq!(leader, 2);
    assert!(term > 5_000, "{term}");
    assert_eq!(swarm.at(2).members().len(), 1);
    swarm.write("more").await;
    let now = swarm.at(2).fresh_world(by()).await.unwrap();
    assert_eq!(now.version(), world.version() + 1);
    // The new manager gets a snapshot, because no log leads to the restored state.
    swarm.join(3).await;
    swarm.kill(2);
    swarm.start(2).await;
    swarm.assert_all_know(&["kept".into(), "more".into()]).await;
}
