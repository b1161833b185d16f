//! Starts and stops consensus.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::FutureExt;
use skep_core::state::node::reported_newer_term;
use skep_proto::{Error, Result, host};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::abstain::VotingEligibility;
use super::core::{ConsensusCore, LocalMember, consensus_stopped_error};
use super::failure_detector::PeerFailureDetector;
use super::network::{PeerClientFactory, PeerConnections, maintain_peer_links};
use super::store::{self, OpenedStore, PublishedState};
use super::types::Raft;
use super::{Config, Consensus, abstain, disk, members, monitor, publish, reads, takeover, ticker};

/// Threads reserved for consensus.
const THREADS: usize = 2;
/// Maximum additional threads for file access.
const FILE_THREADS_MAX: usize = 4;
/// Timeout for a stopped Raft to release the store.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Dedicated threads, so that load elsewhere cannot delay heartbeats and look like a dead manager.
pub(super) struct ConsensusRuntime {
    runtime: Option<Runtime>,
    pub handle: Handle,
    stop: CancellationToken,
}

impl ConsensusRuntime {
    #[allow(clippy::disallowed_methods, reason = "not in a simulation")]
    fn new(stop: CancellationToken) -> Result<Self> {
        if host::is_simulated() {
            return Ok(Self {
                runtime: None,
                handle: Handle::current(),
                stop,
            });
        }
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .max_blocking_threads(FILE_THREADS_MAX)
            .thread_name("skep-raft")
            .enable_all()
            .build()
            .map_err(|error| {
                Error::internal(format!("cannot start the consensus threads: {error}"))
            })?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
            stop,
        })
    }

    /// Runs `work` on the threads of consensus, whichever thread awaits it.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T> {
        let task = self.handle.spawn(work);
        task.await.map_err(consensus_stopped_error)
    }
}

impl Drop for ConsensusRuntime {
    fn drop(&mut self) {
        self.stop.cancel();
        // The last handle may be dropped by one of these threads itself, which must not block.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

pub(super) async fn start(config: Config) -> Result<Consensus> {
    let stop = CancellationToken::new();
    let threads = Arc::new(ConsensusRuntime::new(stop.clone())?);
    let handle = threads.handle.clone();
    let peers = PeerConnections::new(config.credentials.clone(), handle.clone());
    let timers = config.timers;
    let core = threads.run(build_core(config, peers, stop)).await??;
    core.publish_health_report(core.assess_health());
    let (readers, waiting) = mpsc::channel(reads::READERS_MAX);
    handle.spawn(publish::publish_raft_state(core.clone(), timers));
    handle.spawn(ticker::send_heartbeats(core.clone(), timers.heartbeat));
    handle.spawn(takeover::watch_for_dead_leader(core.clone()));
    handle.spawn(reads::serve_reads(core.clone(), waiting));
    handle.spawn(maintain_peer_links(core.clone()));
    let stop = &core.stop;
    let tasks = [
        abstain::run_lost_write_recovery(core.clone()).boxed(),
        disk::watch_disk(core.clone()).boxed(),
        members::finish_interrupted_membership_changes(core.clone()).boxed(),
        monitor::refresh_health_report(core.clone()).boxed(),
        monitor::transfer_leadership_if_unhealthy(core.clone()).boxed(),
    ];
    for task in tasks {
        handle.spawn(stop.clone().run_until_cancelled_owned(task));
    }
    Ok(Consensus {
        core,
        readers,
        threads,
    })
}

async fn build_core(
    config: Config,
    peers: PeerConnections,
    stop: CancellationToken,
) -> Result<Arc<ConsensusCore>> {
    let raft_config = Arc::new(config.to_openraft()?);
    let published = Arc::new(PublishedState::default());
    let outputs = published.clone();
    let opened = host::spawn_blocking(move || open_store(config, outputs)).await;
    let (opened, config) = opened.map_err(consensus_stopped_error)??;
    let (place, weak) = (opened.store.location().clone(), opened.store.downgrade());
    let (log, machine) = (opened.log, opened.machine);
    drop(opened.store);
    let peers = Arc::new(peers);
    let evidence = Arc::new(PeerFailureDetector::default());
    let eligibility = Arc::new(VotingEligibility::new(config.raft_id, opened.lost_writes));
    let network = PeerClientFactory {
        peers: peers.clone(),
        evidence: evidence.clone(),
        eligibility: eligibility.clone(),
        published: published.clone(),
    };
    let raft = Raft::new(config.raft_id, raft_config, network, log, machine)
        .await
        .map_err(|fatal| {
            Error::internal(format!(
                "cannot start Raft from the store in {}: {fatal}",
                config.dir.display()
            ))
        })?;
    Ok(Arc::new(ConsensusCore {
        me: LocalMember {
            raft_id: config.raft_id,
            member: config.to_member(),
            boot: rand::random(),
        },
        raft,
        place,
        store: weak,
        published,
        peers,
        evidence,
        eligibility,
        disk: disk::DiskHealth::default(),
        history: parking_lot::Mutex::default(),
        report: watch::Sender::default(),
        reports: watch::Sender::default(),
        leadership: watch::Sender::default(),
        fatal: watch::Sender::default(),
        members: watch::Sender::default(),
        quickest: AtomicU64::new(0),
        commits: Arc::default(),
        changing: Mutex::new(()),
        stop,
    }))
}

fn open_store(mut config: Config, published: Arc<PublishedState>) -> Result<(OpenedStore, Config)> {
    let force = config.force_new_cluster;
    let mut opened = store::open(&config.dir, config.keys.clone(), published.clone(), force)?;
    let failed = |what: &str, error: io::Error| {
        Error::internal(format!("cannot {what}: {error}"))
            .hint("free up disk space or repair the disk, then start again")
    };
    config.raft_id = opened
        .store
        .load_or_init_raft_id(config.raft_id)
        .map_err(|error| failed("store this manager's Raft id", error))?;
    if force {
        let world = published.world.load();
        let reported = world
            .nodes()
            .filter_map(|node| reported_newer_term(node))
            .max();
        opened
            .store
            .force_single_member(config.raft_id, config.to_member(), reported.unwrap_or(0))
            .map_err(|error| failed("force a new single-manager cluster", error))?;
        opened.lost_writes = false;
    }
    Ok((opened, config))
}

/// Stops Raft and waits until the store is closed.
pub(super) async fn stop(core: Arc<ConsensusCore>) -> Result<()> {
    core.stop.cancel();
    core.raft
        .shutdown()
        .await
        .map_err(consensus_stopped_error)?;
    let closed = tokio::time::timeout(CLOSE_TIMEOUT, core.place.wait_until_closed());
    if closed.await.is_err() {
        tracing::warn!("timed out waiting for the Raft store to close during shutdown");
    }
    Ok(())
}
