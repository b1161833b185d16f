//! Failover tests: the leader is killed, hands over or hangs.

use std::time::{Duration, Instant};

use super::{PATIENCE, Swarm, by};
use crate::consensus::types::RaftId;
use crate::seam::StateReader;

/// Kills the leader during writes. Returns how long writes failed, and the acknowledged names.
async fn kill_leader_under_writes(swarm: &mut Swarm, round: usize) -> (Duration, Vec<String>) {
    let mut acknowledged = Vec::new();
    for n in 0..20 {
        let name = format!("before{round}.{n}");
        swarm.write(&name).await;
        acknowledged.push(name);
    }
    let (leader, _) = swarm.leader().await;
    let killed = Instant::now();
    swarm.kill(leader);
    let name = format!("after{round}");
    swarm.write(&name).await;
    let gap = killed.elapsed();
    acknowledged.push(name);
    (gap, acknowledged)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut swarm = Swarm::with_members(3).await;
    let (old, old_term) = swarm.leader().await;
    let (gap, acknowledged) = kill_leader_under_writes(&mut swarm, 0).await;
    let (new, new_term) = swarm.leader().await;
    assert_ne!(old, new);
    assert!(new_term > old_term);
    swarm.assert_all_know(&acknowledged).await;
    assert!(gap < PATIENCE / 2, "{gap:?}");
    // The killed manager restarts and catches up.
    swarm.start(old).await;
    swarm.leader().await;
    swarm.assert_all_know(&acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_managers_survive_two_consecutive_leader_losses() {
    let mut swarm = Swarm::with_members(5).await;
    let mut acknowledged = Vec::new();
    for round in 0..2 {
        let (_, names) = kill_leader_under_writes(&mut swarm, round).await;
        acknowledged.extend(names);
    }
    swarm.leader().await;
    swarm.assert_all_know(&acknowledged).await;
    assert_eq!(swarm.alive.len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_flight_write_applies_at_most_once_on_failover() {
    let mut swarm = Swarm::with_members(3).await;
    for round in 0..3 {
        let (leader, term) = swarm.leader().await;
        let before = swarm.at(leader).fresh_world(by()).await.unwrap().version();
        let mut on_their_way = Vec::new();
        for n in 0..50 {
            let put = super::put_node(&format!("{round}.{n}"));
            let proposed = swarm.at(leader).submit(&put, term).await.unwrap();
            on_their_way.push(tokio::spawn(proposed.wait_until_applied()));
        }
        swarm.kill(leader);
        let mut acknowledged = 0;
        for (n, proposed) in on_their_way.into_iter().enumerate() {
            if proposed.await.unwrap().is_ok() {
                // Writes are acknowledged in the order in which they were submitted.
                assert_eq!(acknowledged, n);
                acknowledged = n + 1;
            }
        }
        let (new, _) = swarm.leader().await;
        let world = swarm.at(new).fresh_world(by()).await.unwrap();
        let kept = (0..50).filter(|n| world.node(&format!("{round}.{n}")).is_some());
        let kept: Vec<_> = kept.collect();
        assert!(kept.len() >= acknowledged);
        assert_eq!(kept, (0..kept.len()).collect::<Vec<_>>());
        assert_eq!(world.version(), before + kept.len() as u64);
        swarm.start(leader).await;
        swarm.leader().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_reads_on_any_manager_see_prior_writes() {
    let swarm = Swarm::with_members(3).await;
    for n in 0..10 {
        let name = format!("n{n}");
        swarm.write(&name).await;
        let reads = swarm
            .alive
            .values()
            .flat_map(|manager| (0..100).map(|_| manager.consensus.fresh_world(by())));
        for world in futures_util::future::join_all(reads).await {
            assert!(world.unwrap().node(&name).is_some());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_hands_over_on_graceful_shutdown() {
    let mut swarm = Swarm::with_members(3).await;
    let (old, term) = swarm.leader().await;
    swarm.write("before").await;
    swarm.at(old).transfer_leadership(by()).await.unwrap();
    // The old leader kept running until it had applied an entry of the new term.
    let reached = *swarm.at(old).core.published.reached.borrow();
    assert!(reached.unwrap().leader_id.term > term);
    let (new, _) = swarm.leader().await;
    assert_ne!(old, new);
    swarm.at(old).shutdown().await.unwrap();
    swarm.kill(old);
    swarm.write("after").await;
    swarm
        .assert_all_know(&["before".into(), "after".into()])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_hands_over_when_another_manager_asks() {
    let swarm = Swarm::with_members(3).await;
    let (old, _) = swarm.leader().await;
    let other = swarm.alive.keys().copied().find(|id| *id != old).unwrap();
    swarm.at(other).step_down_leader(by()).await.unwrap();
    let (new, _) = swarm.leader().await;
    assert_ne!(old, new);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ended_term_commits_nothing() {
    let swarm = Swarm::with_members(3).await;
    let (old, term) = swarm.leader().await;
    swarm.at(old).transfer_leadership(by()).await.unwrap();
    let late = swarm.at(old).propose(&super::put_node("late"), term).await;
    assert!(late.unwrap_err().is_retryable());
    let (new, new_term) = swarm.leader().await;
    let wrong = swarm.at(new).propose(&super::put_node("wrong"), term).await;
    assert!(wrong.unwrap_err().is_retryable());
    let right = super::put_node("right");
    swarm.at(new).propose(&right, new_term).await.unwrap();
    let world = swarm.at(old).fresh_world(by()).await.unwrap();
    assert!(world.node("right").is_some());
    assert!(world.node("late").is_none() && world.node("wrong").is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_served_by_the_majority_leader() {
    let mut swarm = Swarm::with_members(3).await;
    let (old, _) = swarm.leader().await;
    swarm.write("before").await;
    let index = |id, asker| swarm.at(id).core.confirmed_read_index(asker);
    // The other managers get only some milliseconds to answer, which is too little on a busy
    // machine, so it is retried.
    let confirmed = async |id| {
        let deadline = by();
        loop {
            if let Some(index) = index(id, None).await.unwrap() {
                break index;
            }
            assert!(Instant::now() < deadline, "no majority follows {id}");
        }
    };
    let before = confirmed(old).await;
    let old_vote = swarm.at(old).core.current_vote().await.unwrap();
    swarm.at(old).transfer_leadership(by()).await.unwrap();
    let (new, _) = swarm.leader().await;
    let other = swarm.alive.keys().find(|id| ![old, new].contains(id));
    let other = *other.unwrap();
    assert_eq!(index(old, None).await.unwrap(), None);
    assert_eq!(index(old, Some((other, old_vote))).await.unwrap(), None);
    assert!(confirmed(new).await > before);
    // The asking manager counts towards the quorum if it follows the same leader.
    let vote = swarm.at(new).core.current_vote().await.unwrap();
    swarm.kill(old);
    swarm.kill(other);
    let index = |asker| swarm.at(new).core.confirmed_read_index(asker);
    assert_eq!(index(None).await.unwrap(), None);
    assert_eq!(index(Some((other, old_vote))).await.unwrap(), None);
    assert_eq!(index(Some((99, vote))).await.unwrap(), None);
    assert!(index(Some((other, vote))).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_without_a_quorum_ends_at_its_deadline() {
    let mut swarm = Swarm::with_members(3).await;
    let (leader, _) = swarm.leader().await;
    let dead: Vec<RaftId> = swarm
        .alive
        .keys()
        .copied()
        .filter(|id| *id != leader)
        .collect();
    for id in dead {
        swarm.kill(id);
    }
    let deadline = Instant::now() + Duration::from_millis(700);
    let error = swarm.at(leader).fresh_world(deadline).await.unwrap_err();
    assert!(error.is_retryable(), "{error}");
    assert!(!error.hint.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unresponsive_leader_is_replaced_and_rejoins() {
    let swarm = Swarm::with_members(3).await;
    swarm.write("before").await;
    let (old, old_term) = swarm.leader().await;
    // The leader's threads hang, but its connections stay open and its port refuses nothing.
    for _ in 0..4 {
        let threads = swarm.at(old).runtime();
        threads.spawn(async { std::thread::sleep(Duration::from_secs(3)) });
    }
    let silent = Instant::now();
    let deadline = by();
    let new = loop {
        let mut others = swarm.alive.iter().filter(|(id, _)| **id != old);
        let led = others.find(|(_, m)| m.consensus.leadership().borrow().is_self);
        if let Some((id, _)) = led {
            break *id;
        }
        assert!(
            Instant::now() < deadline,
            "the silent leader is not replaced"
        );
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    println!("a silent leader was replaced after {:?}", silent.elapsed());
    let term = swarm.at(new).leadership().borrow().term;
    assert!(term > old_term);
    let after = super::put_node("after");
    swarm.at(new).propose(&after, term).await.unwrap();
    swarm
        .assert_all_know(&["before".into(), "after".into()])
        .await;
    assert_ne!(swarm.leader().await.0, old);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_leader_does_not_claim_leadership() {
    let mut swarm = Swarm::with_members(3).await;
    let (leader, _) = swarm.leader().await;
    let others = swarm.alive.keys().copied().filter(|id| *id != leader);
    for id in others.collect::<Vec<_>>() {
        swarm.kill(id);
    }
    let mut leadership = swarm.at(leader).leadership();
    let given_up = tokio::time::timeout(PATIENCE, leadership.wait_for(|now| !now.is_self));
    assert!(given_up.await.is_ok());
}

/// Measures how long writes stop when the leader is killed, and when it hands over. Not a test:
/// `cargo test -p skep-manager --lib takeover_times -- --ignored --nocapture`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn takeover_times() {
    let (mut killed, mut handed_over) = (Vec::new(), Vec::new());
    let mut swarm = Swarm::with_members(3).await;
    for round in 0..30 {
        let (dead, _) = swarm.leader().await;
        let (gap, acknowledged) = kill_leader_under_writes(&mut swarm, round).await;
        swarm.assert_all_know(&acknowledged).await;
        swarm.start(dead).await;
        let (leader, _) = swarm.leader().await;
        let mut seen = swarm.at(leader).core.evidence.watch();
        seen.wait_for(|seen| seen.is_up(dead)).await.unwrap();
        killed.push(gap);
        let begun = Instant::now();
        swarm.at(leader).transfer_leadership(by()).await.unwrap();
        swarm.write(&format!("handed{round}")).await;
        handed_over.push(begun.elapsed());
    }
    for (what, times) in [("killed", &mut killed), ("handed over", &mut handed_over)] {
        times.sort();
        let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
        println!("{what}: median {median:?}, worst {worst:?}");
    }
}
