//! Root rotation (`swarm ca --rotate`), in two steps, so that all nodes can connect to each other
//! at any time.
//!
//! 1. [`begin_rotation`]: from then on the new root signs, and every new certificate comes with the
//!    new root cross-signed by the old one, so that a node that trusts only the old root accepts
//!    it. Nodes that renew trust both roots. Join tokens change, since they contain the root's
//!    digest.
//! 2. When every node has saved both roots, [`run_root_rotation_finisher`] drops the old one. Every node
//!    renews once more and then trusts only the new root.
//!
//! A node that is down delays the second step until it is back or removed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_core::state::cluster::LABELLED_TOKENS_MAX;
use skep_core::state::{ObjectChange, World};
use skep_proto::clock::now_ns;
use skep_proto::v1::{Cluster, JoinTokens, RootCa, RotateRootCa, write_request::Verb};
use skep_proto::{Error, Result};
use tokio_util::sync::CancellationToken;

use super::ca::{RootAuthority, require_root_ca};
use super::own_root::{is_same_certificate, parse_custom_root_ca};
use super::random::{generate_join_token, generate_token_secret, write_request_with_id};
use super::trusted_roots_digest;
use crate::seam::{StateReader, StateWriter, wait_for_change};

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a failed step is retried.
const RETRY: Duration = Duration::from_secs(3);

/// Builds the write that begins a root rotation, with the root supplied in `asked` or a generated
/// one. Refused while another rotation is in progress.
pub fn begin_rotation(cluster: &Cluster, asked: &RotateRootCa) -> Result<RotateRootCa> {
    let root = require_root_ca(cluster)?;
    let now_ns = now_ns();
    let own = parse_custom_root_ca(asked, now_ns)?;
    let is_present = own
        .as_ref()
        .is_some_and(|own| is_same_certificate(&own.root_ca().cert_pem, &root.cert_pem));
    if is_present {
        // Repeated request: the rotation is already in progress.
        return Ok(RotateRootCa {
            root_ca: Some(root.clone()),
            ..RotateRootCa::default()
        });
    }
    if !root.previous_pem.is_empty() {
        return Err(Error::precondition(
            "a root CA rotation is in progress: some nodes have yet to renew their certificates",
        )
        .on("cluster")
        .hint("bring back the nodes that are down, or remove them: see skep node ls"));
    }
    let newer = own.map_or_else(|| RootAuthority::generate(now_ns), Ok)?;
    if newer.public_key() == RootAuthority::from_root_ca(root)?.public_key() {
        return Err(Error::invalid(
            "ca_key",
            "is the current root CA's key: a new root CA needs a different key",
        )
        .hint("generate a new key, and create a certificate with it"));
    }
    let new = newer.into_cross_signed_root(root, now_ns)?;
    // One for each token that there may be, because some may be made in the meantime.
    let secrets = match cluster.labelled_tokens.as_slice() {
        [] => 0,
        _ => LABELLED_TOKENS_MAX,
    };
    Ok(RotateRootCa {
        labelled_secrets: (0..secrets)
            .map(|_| generate_token_secret())
            .collect::<Result<_>>()?,
        join_tokens: Some(JoinTokens {
            worker: generate_join_token(&new.digest)?,
            manager: generate_join_token(&new.digest)?,
        }),
        root_ca: Some(new),
        ..RotateRootCa::default()
    })
}

/// Returns the write that drops the old root, once every node trusts the new one.
fn build_finish_rotation_request(world: &World) -> Option<RotateRootCa> {
    let cluster = world.cluster()?;
    let root = cluster.root_ca.as_ref()?;
    if root.previous_pem.is_empty() {
        return None;
    }
    let trust = trusted_roots_digest(cluster);
    if world.nodes().any(|node| node.cert_trust != trust) {
        return None;
    }
    Some(RotateRootCa {
        root_ca: Some(RootCa {
            previous_pem: Vec::new(),
            cross_pem: Vec::new(),
            ..root.clone()
        }),
        ..RotateRootCa::default()
    })
}

/// Whether this change may complete the condition for dropping the old root.
fn may_complete_rotation(changed: &ObjectChange) -> bool {
    match changed {
        ObjectChange::Cluster(..) | ObjectChange::Node(_, None) => true,
        ObjectChange::Node(before, Some(after)) => before
            .as_ref()
            .is_none_or(|before| before.cert_trust != after.cert_trust),
        _ => false,
    }
}

/// Finishes root rotations while this manager leads. Runs until `shutdown`.
pub async fn run_root_rotation_finisher(
    follow: Arc<dyn StateReader>,
    write: Arc<dyn StateWriter>,
    shutdown: CancellationToken,
) {
    let mut leadership = follow.leadership();
    let mut applied = follow.applied();
    loop {
        let now = leadership.borrow_and_update().clone();
        let mut failed = false;
        if now.is_self
            && let Some(verb) = build_finish_rotation_request(&follow.world())
        {
            let written = async {
                let request = write_request_with_id(now.term, Verb::RotateRootCa(verb))?;
                write.write(request, Instant::now() + WRITE_TIMEOUT).await
            };
            match written.await {
                Ok(_) => tracing::info!("the root CA rotation is complete"),
                Err(error) => {
                    tracing::warn!(%error, "cannot remove the old root CA yet; trying again");
                    failed = true;
                }
            }
        }
        let concerned = wait_for_change(&mut applied, may_complete_rotation);
        tokio::select! {
            () = shutdown.cancelled() => return,
            goes_on = concerned => if !goes_on { return },
            changed = leadership.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY), if failed => {}
        }
    }
}
