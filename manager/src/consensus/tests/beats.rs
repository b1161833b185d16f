//! Heartbeats over their own stream, to a manager that answers, refuses or is gone.

use std::time::{Duration, Instant};

use openraft::raft::AppendEntriesRequest;
use skep_proto::v1::RaftAppend;
use skep_proto::v1::raft_appended::Result as Answer;

use super::Swarm;
use crate::consensus::convert::append_to_proto;
use crate::consensus::network::{HeartbeatStream, TrafficClass};
use crate::consensus::types::{RaftId, Vote};

/// Retry pause for heartbeats that are expected to succeed.
const PAUSE: Duration = Duration::ZERO;

fn beat(to: RaftId, vote: Vote) -> RaftAppend {
    let request = AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    append_to_proto(to, &request)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeat_stream_stays_open_while_acknowledged() {
    let mut swarm = Swarm::with_members(3).await;
    let (leader, _) = swarm.leader().await;
    let to = *swarm.alive.keys().find(|id| **id != leader).unwrap();
    let core = swarm.at(leader).core.clone();
    let addr = swarm.alive[&to].member.addr.clone();
    let client = || core.peers.client(to, &addr, TrafficClass::Control);
    let (vote, _) = core.vote_and_last_log_id().await.unwrap();
    let mut beats = HeartbeatStream::default();
    for _ in 0..3 {
        let answer = beats
            .exchange_heartbeat(client(), beat(to, vote), PAUSE)
            .await;
        assert!(matches!(answer.unwrap().result, Some(Answer::Matched(_))));
        assert!(beats.is_open());
    }

    // A cancelled heartbeat discards its answer with the stream.
    let mut given_up = Box::pin(beats.exchange_heartbeat(client(), beat(to, vote), PAUSE));
    assert!(futures_util::poll!(&mut given_up).is_pending());
    drop(given_up);
    assert!(!beats.is_open());
    let old = beat(to, Vote::new_committed(0, leader));
    let refused = beats
        .exchange_heartbeat(client(), old, PAUSE)
        .await
        .unwrap();
    assert!(matches!(refused.result, Some(Answer::HigherVote(_))));
    assert!(!beats.is_open());
    let answer = beats
        .exchange_heartbeat(client(), beat(to, vote), PAUSE)
        .await;
    assert!(matches!(answer.unwrap().result, Some(Answer::Matched(_))));

    // After a failure, the next attempt waits for the pause.
    swarm.kill(to);
    beats
        .exchange_heartbeat(client(), beat(to, vote), PAUSE)
        .await
        .unwrap_err();
    let (failed, pause) = (Instant::now(), Duration::from_millis(60));
    beats
        .exchange_heartbeat(client(), beat(to, vote), pause)
        .await
        .unwrap_err();
    assert!(failed.elapsed() >= pause - Duration::from_millis(5));
}
