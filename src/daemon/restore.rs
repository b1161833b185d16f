//! Restores a swarm from a backup on this host, and connects a worker to managers at new addresses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_core::state::World;
use skep_manager::consensus::{Config, Consensus};
use skep_manager::identity::{self, restore};
use skep_proto::backup::{Decoder, Item};
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial};
use skep_proto::v1::identity_client::IdentityClient;
use skep_proto::v1::{
    BackupHead, Record, RestoreOptions, RestoreRequest, RestoreResponse, RootCertificateRequest,
    record,
};
use skep_proto::{Error, Result};
use skep_worker::identity::CertificateFiles;
use tonic::Streaming;

use super::active::{ActiveNode, StartMode};
use super::clock;
use super::data_dir::NodeFile;
use super::node::{Host, MembershipState, new_raft_id};

/// Timeout for the next chunk of a backup, which may come from a slow disk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the new manager to become the leader.
const LEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for a manager to answer at its new address.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a worker to open a session after it was told new manager addresses.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const SESSION_PAUSE: Duration = Duration::from_millis(50);

/// Complete backup, as received from the command line.
pub struct ReceivedBackup {
    options: RestoreOptions,
    head: BackupHead,
    world: World,
}

impl ReceivedBackup {
    /// Receives a backup without changing anything on this host.
    pub async fn from_stream(mut requests: Streaming<RestoreRequest>) -> Result<Self> {
        let mut options = None;
        let (mut decoder, mut head, mut world) = (Decoder::default(), None, World::default());
        loop {
            let next = tokio::time::timeout(CHUNK_TIMEOUT, requests.message()).await;
            let next =
                next.map_err(|_| Error::timeout("timed out waiting for the rest of the backup"))?;
            let Some(request) = next? else { break };
            options = options.or(request.options);
            decoder.push(&request.data);
            while let Some(item) = decoder.next_item()? {
                match item {
                    Item::Head(found) => head = Some(found),
                    Item::Object(object) => world.load(Record {
                        record: Some(record::Record::Object(*object)),
                    }),
                }
            }
        }
        decoder.finish()?;
        let head = head.ok_or_else(|| Error::internal("the backup has no header"))?;
        world.load(Record {
            record: Some(record::Record::Head(skep_proto::v1::Head {
                version: head.version,
            })),
        });
        Ok(Self {
            options: options.unwrap_or_default(),
            head,
            world,
        })
    }
}

impl Host {
    /// Starts the swarm of a backup with this host as its only manager.
    pub async fn restore(self: &Arc<Self>, received: ReceivedBackup) -> Result<RestoreResponse> {
        let _changing = self.changing.lock().await;
        self.require_not_in_swarm()?;
        let ReceivedBackup {
            options,
            head,
            world,
        } = received;
        let addresses = self.resolve_addresses(
            &options.listen_addr,
            &options.advertise_addr,
            &options.data_path_addr,
        )?;
        let raft_id = new_raft_id();
        let restored = restore(
            &head,
            world,
            identity::FirstManagerOptions {
                availability: options.availability(),
                description: self.node_description(),
                manager: addresses.manager_status(raft_id),
                cert_expiry_ns: self.settings.cert_expiry_ns,
            },
        )?;
        let node = addresses.into_bootstrap_node_file(
            restored.node_id.clone(),
            head.cluster_id.clone(),
            raft_id,
        );
        let response = RestoreResponse {
            node_id: restored.node_id.clone(),
            addr: node.advertise_addr.clone(),
            cluster_id: head.cluster_id,
            version: head.version,
            at_ns: head.at_ns,
            lost: restored.lost.clone(),
            awaited: restored.awaited.clone(),
        };
        self.set_state(MembershipState::Pending);
        let started = self.start_restored_node(&node, restored).await;
        self.finish_membership_change(started)?;
        tracing::warn!(
            version = head.version,
            "the swarm was restored from a backup"
        );
        Ok(response)
    }

    async fn start_restored_node(
        self: &Arc<Self>,
        node: &NodeFile,
        restored: identity::RestoredSwarm,
    ) -> Result<Arc<ActiveNode>> {
        // A restore that was killed may have left files.
        self.remove_swarm_data()?;
        let files = CertificateFiles {
            cert_pem: restored.cert_pem,
            key_pem: restored.key_pem,
            root_pem: restored.root_pem,
        };
        let credentials = files.credentials()?;
        let config = Config::new(
            self.data.raft_path(),
            self.keys.load_or_create(&self.data)?,
            node.raft_id.unwrap_or_default(),
            node.node_id.clone(),
            node.advertise_addr.clone(),
            credentials.clone(),
        );
        let (world, term) = (restored.world, restored.term);
        tokio::task::spawn_blocking(move || Consensus::restore(&config, term, &world))
            .await
            .map_err(|e| Error::internal(format!("failed to write the restored state: {e}")))??;
        let active =
            ActiveNode::start(self.clone(), node.clone(), credentials, StartMode::Normal).await?;
        let settled = async {
            if let Some(manager) = active.manager() {
                manager
                    .linearizable_read(Instant::now() + LEAD_TIMEOUT)
                    .await?;
            }
            // Saves the node last, so that a crash before this leaves a host that is in no swarm.
            self.certificates.save(&files)?;
            self.data.write_node_file(node)
        };
        if let Err(error) = settled.await {
            active.stop().await;
            return Err(error);
        }
        Ok(active)
    }

    /// Connects this worker to its swarm's managers at new addresses. Its containers keep running.
    pub async fn rejoin(self: &Arc<Self>, managers: Vec<String>) -> Result<()> {
        {
            let _changing = self.changing.lock().await;
            self.require_unlocked()?;
            let node = self.data.read_node_file()?.ok_or_else(|| {
                Error::precondition("This node is not part of a swarm")
                    .hint("join one with skep swarm join")
            })?;
            if node.raft_id.is_some() {
                return Err(Error::precondition(
                    "this node is a manager and has its own copy of the swarm state",
                )
                .hint(
                    "to keep that state, run skep swarm init --force-new-cluster; to discard it, \
                     run skep swarm leave --force and join the swarm at the new address",
                ));
            }
            let files = self.load_certificates()?;
            require_reachable_manager(&managers, &files.credentials()?).await?;
            if let Some(active) = self.active_node() {
                active.stop().await;
            }
            self.data.write_node_file(&NodeFile { managers, ..node })?;
        }
        self.resume_saved_node().await;
        self.wait_for_leader_session().await
    }

    /// Waits until this node has a session with the leader.
    async fn wait_for_leader_session(&self) -> Result<()> {
        let deadline = Instant::now() + SESSION_TIMEOUT;
        loop {
            let why = self.active_node().map(|active| active.session_error());
            if why == Some(None) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let why = match why.flatten() {
                    Some(why) => why,
                    // The node did not start, or was removed from the swarm.
                    None => self.info().await.error,
                };
                return Err(Error::timeout(format!(
                    "this node saved the new manager address but has not connected to it yet: \
                     {why}"
                ))
                .hint("the daemon keeps retrying; check its state with skep info"));
            }
            tokio::time::sleep(SESSION_PAUSE).await;
        }
    }
}

/// Returns an error unless a manager of the node's swarm answers at one of the addresses.
async fn require_reachable_manager(managers: &[String], credentials: &Credentials) -> Result<()> {
    let mut failures = Vec::new();
    // An expired certificate opens no connection. It is renewed once this node has the address.
    let trust = if clock::is_certificate_expired(credentials) {
        ClientTlsMode::Root(credentials.root_pem())
    } else {
        ClientTlsMode::Credentials(credentials.clone())
    };
    for addr in managers {
        let asked = async {
            let channel = dial(addr, &trust, &DialOptions::default()).await?;
            let mut client = IdentityClient::new(channel);
            client.root_certificate(RootCertificateRequest {}).await?;
            Ok::<_, Error>(())
        };
        match tokio::time::timeout(ANSWER_TIMEOUT, asked).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => failures.push(format!("{addr}: {error}")),
            Err(_) => failures.push(format!("manager {addr} is not responding")),
        }
    }
    Err(Error::unavailable(format!(
        "cannot find a manager of this node's swarm: {}",
        failures.join("; ")
    ))
    .hint("nothing was changed; run skep node ls on a manager to list the managers"))
}
