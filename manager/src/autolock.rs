//! Applies the swarm's lock setting to a manager's keys.
//!
//! Level-triggered, on every manager: it compares the keys with the replicated state, so missed
//! events do no harm.

use std::sync::Arc;
use std::time::Duration;

use skep_core::state::{ObjectChange, cluster};
use skep_proto::objects::Identified;
use skep_proto::unlock::UnlockKey;
use skep_proto::{Error, Result, host};
use tokio_util::sync::CancellationToken;

use crate::consensus::Consensus;
use crate::keys::ManagerKeys;
use crate::seam::{StateReader, wait_for_change};

/// Pause before a failed write is retried.
const RETRY: Duration = Duration::from_secs(3);

/// Follows the swarm's unlock key until `shutdown`.
pub(crate) async fn watch_autolock_setting(
    consensus: Consensus,
    keys: Arc<ManagerKeys>,
    shutdown: CancellationToken,
) {
    let mut applied = consensus.applied();
    loop {
        let result = apply_autolock(&consensus, &keys).await;
        if let Err(error) = &result {
            tracing::error!(%error, hint = error.hint, "failed to apply the swarm's autolock setting to this manager's keys; will retry");
        }
        let changed = wait_for_change(&mut applied, |change| {
            matches!(change, ObjectChange::Cluster(..))
        });
        tokio::select! {
            () = shutdown.cancelled() => return,
            goes_on = changed => if !goes_on { return },
            () = tokio::time::sleep(RETRY), if result.is_err() => {}
        }
    }
}

async fn apply_autolock(consensus: &Consensus, keys: &Arc<ManagerKeys>) -> Result<()> {
    let world = consensus.world();
    let Some(cluster) = world.cluster() else {
        return Ok(());
    };
    let lock = cluster::unlock_key(cluster).map(UnlockKey::from_bytes);
    let (lock, version) = (lock.transpose()?, cluster.meta().version);
    let changed = {
        let keys = keys.clone();
        host::spawn_blocking(move || keys.apply_autolock_setting(lock.as_ref(), version))
            .await
            .map_err(|e| Error::internal(e.to_string()))??
    };
    if changed || !keys.data_keys().is_rotation_complete() {
        tracing::info!("autolock is on: re-encrypting the Raft store with a new key");
        consensus.reencrypt().await?;
    }
    Ok(())
}
