//! Tests the proposer over a one-member consensus that can be blocked and can fail.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use skep_core::state::{AppliedTransaction, World};
use skep_proto::objects::Identified;
use skep_proto::v1::{
    Change, Cluster, ContainerSpec, CreateNetwork, CreateService, Meta, NetworkSpec, Object,
    RaiseLevel, Replicated, ServiceSpec, TaskSpec, Transaction, WriteRequest, change,
    service_spec::Mode, write_request::Verb,
};
use skep_proto::{Code, Error, LEVEL, Result};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{Proposer, TransactionCommitter};
use crate::consensus::PROPOSAL_BYTES_MAX;
use crate::memory::InMemorySwarm;
use crate::seam::{Leader, Leadership, StateReader, StateWriter};

/// Consensus with one member: applies a log entry for each permit.
struct Alone {
    memory: Arc<InMemorySwarm>,
    /// Permits, each for one log entry.
    permits: Semaphore,
    entries: Mutex<Vec<Transaction>>,
    /// Errors to return instead of applying, oldest first.
    failures: Mutex<VecDeque<Error>>,
}

impl Alone {
    fn new(leads: bool) -> Arc<Self> {
        let mut world = World::default();
        world.apply(&Transaction {
            at_ns: 1,
            changes: vec![Change {
                change: Some(change::Change::Put(Box::new(Object::from(Cluster {
                    meta: Some(Meta {
                        id: "c".into(),
                        ..Meta::default()
                    }),
                    ..Cluster::default()
                })))),
            }],
            outcomes: Vec::new(),
        });
        let memory = InMemorySwarm::new(world, 64);
        memory.leadership.send_replace(Leadership {
            term: 1,
            leader: leads.then(Leader::default),
            is_self: leads,
        });
        Arc::new(Self {
            memory,
            permits: Semaphore::new(1_000_000),
            entries: Mutex::default(),
            failures: Mutex::default(),
        })
    }

    fn services(&self) -> usize {
        self.world().service_count()
    }
}

impl Deref for Alone {
    type Target = InMemorySwarm;

    fn deref(&self) -> &InMemorySwarm {
        &self.memory
    }
}

impl TransactionCommitter for Alone {
    fn propose(
        &self,
        transaction: Transaction,
        _: u64,
    ) -> BoxFuture<'_, Result<Arc<AppliedTransaction>>> {
        Box::pin(async move {
            self.permits.acquire().await.unwrap().forget();
            if let Some(error) = self.failures.lock().pop_front() {
                return Err(error);
            }
            // Like consensus, refuses entries that fit into no message.
            if transaction.encoded_len() > PROPOSAL_BYTES_MAX {
                return Err(Error::internal("the entry is too large"));
            }
            let applied = self.apply(&transaction);
            self.entries.lock().push(transaction);
            Ok(applied)
        })
    }
}

fn proposer(alone: &Arc<Alone>) -> (Proposer, CancellationToken) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(vec!["swarm-manager".into()]).unwrap();
    for (kind, value) in [
        (rcgen::DnType::CommonName, "n"),
        (rcgen::DnType::OrganizationalUnitName, "swarm-manager"),
        (rcgen::DnType::OrganizationName, "c"),
    ] {
        params.distinguished_name.push(kind, value);
    }
    let cert = params.self_signed(&key).unwrap().pem();
    let credentials = skep_proto::transport::Credentials::from_pem(
        cert.as_bytes(),
        key.serialize_pem().as_bytes(),
        cert.as_bytes(),
    )
    .unwrap();
    let shutdown = CancellationToken::new();
    let proposer = Proposer::start(
        alone.memory.clone(),
        alone.clone(),
        credentials,
        shutdown.clone(),
    );
    (proposer, shutdown)
}

fn create(request_id: &str, name: &str) -> WriteRequest {
    WriteRequest {
        request_id: request_id.into(),
        verb: Some(Verb::CreateService(CreateService {
            spec: Some(ServiceSpec {
                name: name.into(),
                task: Some(TaskSpec {
                    container: Some(ContainerSpec {
                        image: "busybox".into(),
                        ..ContainerSpec::default()
                    }),
                    ..TaskSpec::default()
                }),
                mode: Some(Mode::Replicated(Replicated { replicas: 0 })),
                ..ServiceSpec::default()
            }),
        })),
        ..WriteRequest::default()
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

#[tokio::test]
async fn a_retried_request_is_applied_once() {
    let alone = Alone::new(true);
    let (proposer, _shutdown) = proposer(&alone);
    let first = proposer.write(create("r1", "web"), soon()).await.unwrap();
    let again = proposer.write(create("r1", "web"), soon()).await.unwrap();
    assert_eq!(first, again);
    assert_eq!(alone.services(), 1);
    let other = proposer.write(create("r2", "web"), soon()).await;
    assert_eq!(other.unwrap_err().code(), Code::Exists);
}

#[tokio::test]
async fn new_feature_waits_until_older_managers_upgrade() {
    // A manager that follows refuses it, too, because an older leader would not notice.
    for leads in [true, false] {
        let alone = Alone::new(leads);
        let leadership = &alone.leadership;
        leadership.send_modify(|now| now.leader = Some(Leader::default()));
        let (proposer, _shutdown) = proposer(&alone);
        let raise = || WriteRequest {
            verb: Some(Verb::RaiseLevel(RaiseLevel { level: LEVEL })),
            ..WriteRequest::default()
        };
        *alone.levels.lock() = [(1, LEVEL), (2, LEVEL - 1)].into();
        let refused = proposer.write(raise(), soon()).await.unwrap_err();
        assert_eq!(refused.code(), Code::Precondition);
        assert!(refused.message.contains("(older)"), "{refused}");
        assert_eq!(alone.world().level(), 1);
        if leads {
            *alone.levels.lock() = [(1, LEVEL), (2, LEVEL)].into();
            proposer.write(raise(), soon()).await.unwrap();
            assert_eq!(alone.world().level(), LEVEL);
        }
    }
}

#[tokio::test]
async fn batched_requests_share_an_entry_with_distinct_versions() {
    let alone = Alone::new(true);
    // Blocks every entry until permits are added below.
    alone.permits.forget_permits(1_000_000);
    let (proposer, _shutdown) = proposer(&alone);
    let writes: Vec<_> = (0..20)
        .map(|n| {
            let proposer = proposer.clone();
            tokio::spawn(async move {
                let request = create(&format!("r{n}"), &format!("s{n}"));
                proposer.write(request, soon()).await
            })
        })
        .collect();
    let deadline = soon();
    while alone.permits.available_permits() == 0 && Instant::now() < deadline {
        // All writes are queued behind the first entry before it passes.
        tokio::task::yield_now().await;
        if writes.iter().all(|w| !w.is_finished()) {
            alone.permits.add_permits(1_000);
        }
    }
    let mut versions = Vec::new();
    for write in writes {
        versions.push(write.await.unwrap().unwrap().version);
    }
    versions.sort_unstable();
    versions.dedup();
    assert_eq!(versions.len(), 20, "each request has a version of its own");
    assert_eq!(alone.services(), 20);
    let entries = alone.entries.lock().len();
    assert!(entries <= 3, "{entries} entries for 20 requests");
    let world = alone.world();
    for service in world.services() {
        assert!(versions.contains(&service.meta().version));
    }
}

#[tokio::test]
async fn uncommitted_entry_is_retried() {
    let alone = Alone::new(true);
    alone
        .failures
        .lock()
        .push_back(Error::unavailable("the disk was slow"));
    let (proposer, _shutdown) = proposer(&alone);
    proposer.write(create("r1", "web"), soon()).await.unwrap();
    assert_eq!(alone.services(), 1);
}

#[tokio::test]
async fn without_a_leader_a_request_ends_with_its_deadline() {
    let alone = Alone::new(false);
    let (proposer, _shutdown) = proposer(&alone);
    let deadline = Instant::now() + Duration::from_millis(100);
    let error = proposer.write(create("r1", "web"), deadline).await;
    let error = error.unwrap_err();
    assert_eq!(error.code(), Code::Timeout);
    assert!(error.message.contains("has no leader"), "{error}");
    assert!(!error.hint.is_empty());
}

#[tokio::test]
async fn a_request_waits_out_an_election() {
    let alone = Alone::new(false);
    let (proposer, _shutdown) = proposer(&alone);
    let write = tokio::spawn(async move { proposer.write(create("r1", "web"), soon()).await });
    tokio::task::yield_now().await;
    alone.leadership.send_replace(Leadership {
        term: 2,
        leader: Some(Leader::default()),
        is_self: true,
    });
    write.await.unwrap().unwrap();
    assert_eq!(alone.services(), 1);
}

#[tokio::test]
async fn a_verb_for_another_term_is_refused_at_once() {
    let alone = Alone::new(true);
    let (proposer, _shutdown) = proposer(&alone);
    let request = WriteRequest {
        term: 7,
        ..create("r1", "web")
    };
    let error = proposer.write(request, soon()).await.unwrap_err();
    assert_eq!(error.code(), Code::Unavailable);
    assert_eq!(alone.services(), 0);
}

#[tokio::test]
async fn oversized_request_fails_without_affecting_others() {
    let alone = Alone::new(true);
    let (proposer, _shutdown) = proposer(&alone);
    let mut large = create("r2", "large");
    large.verb = Some(Verb::CreateNetwork(CreateNetwork {
        spec: Some(NetworkSpec {
            name: "large".into(),
            labels: (0..200)
                .map(|n| (format!("note{n}"), "a".repeat(10 << 10)))
                .collect(),
            ..NetworkSpec::default()
        }),
    }));
    let began = Instant::now();
    let (refused, other) = tokio::join!(
        proposer.write(large, soon()),
        proposer.write(create("r3", "small"), soon())
    );
    assert!(began.elapsed() < Duration::from_secs(5));
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::Exhausted);
    assert!(refused.message.contains("at most 1572864"), "{refused}");
    other.unwrap();
    assert_eq!(alone.services(), 1);
}

#[tokio::test]
async fn deposed_leader_never_responds_from_stale_state() {
    let alone = Alone::new(true);
    let (proposer, _shutdown) = proposer(&alone);
    proposer.write(create("r1", "web"), soon()).await.unwrap();
    let mut newer = (*alone.world()).clone();
    newer.apply(&Transaction::default());
    for elsewhere in [Err(Error::unavailable("no quorum")), Ok(Arc::new(newer))] {
        *alone.read_result.lock() = Some(elsewhere);
        // A refusal, and a remembered response.
        for request_id in ["r2", "r1"] {
            let deadline = Instant::now() + Duration::from_millis(100);
            let answer = proposer.write(create(request_id, "web"), deadline).await;
            assert_eq!(answer.unwrap_err().code(), Code::Timeout);
        }
    }
    // A committed entry needs no further confirmation.
    *alone.read_result.lock() = Some(Err(Error::internal("not to be asked")));
    proposer.write(create("r3", "db"), soon()).await.unwrap();
}
