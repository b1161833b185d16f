//! Tests of snapshot transfers that do not finish.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use skep_proto::v1::SnapshotChunk;

use super::{Swarm, by};
use crate::consensus::convert::vote_to_proto;
use crate::consensus::network::TrafficClass;

async fn wait_for_partial_files(dir: &Path, expected: usize) {
    let deadline = by();
    loop {
        let paths = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path());
        let found: Vec<_> = paths
            .filter(|path| path.extension().is_some_and(|e| e == "part"))
            .collect();
        if found.len() == expected {
            return;
        }
        assert!(Instant::now() < deadline, "expected {expected}: {found:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_transfer_leaves_no_file() {
    let mut swarm = Swarm::with_members(2).await;
    let (leader, dir) = (
        swarm.at(1).core.clone(),
        swarm.at(2).core.place.snapshot_dir(),
    );
    let first = SnapshotChunk {
        to: 2,
        vote: Some(vote_to_proto(&leader.current_vote().await.unwrap())),
        total_bytes: 100,
        data: vec![0; 10].into(),
    };
    let addr = &swarm.alive[&2].member.addr;
    let mut client = leader.peers.client(2, addr, TrafficClass::Bulk);
    drop(leader);

    let short = client.install_snapshot(stream::iter([first.clone()])).await;
    assert!(short.unwrap_err().message().contains("incomplete snapshot"));
    wait_for_partial_files(&dir, 0).await;

    let endless = stream::iter([first]).chain(stream::pending());
    let transfer = tokio::spawn(async move { client.install_snapshot(endless).await });
    wait_for_partial_files(&dir, 1).await;
    swarm.kill(1);
    wait_for_partial_files(&dir, 0).await;
    assert!(transfer.await.unwrap().is_err());
}
