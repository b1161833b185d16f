//! Backups streamed from a manager, or to this host's daemon to restore.

use std::time::Duration;

use futures_util::Stream;
use skep_proto::v1::{BackupPart, BackupRequest, RestoreRequest, RestoreResponse};
use skep_proto::{Error, Result};
use tonic::Streaming;

use super::Client;

/// Timeout for the daemon to write the state and become the leader, after it got the whole backup.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Backup stream from a manager.
pub struct BackupStream {
    parts: Streaming<BackupPart>,
    timeout: Duration,
}

impl BackupStream {
    /// Returns the next part of the backup; `None` at the end.
    pub async fn next_part(&mut self) -> Result<Option<BackupPart>> {
        match tokio::time::timeout(self.timeout, self.parts.message()).await {
            Ok(part) => Ok(part?),
            Err(_) => Err(Error::timeout("the manager stopped sending the backup")
                .hint("try again, or use another manager: --host HOST")),
        }
    }
}

impl Client {
    /// Starts a backup of the swarm's state, from whichever manager answers.
    pub async fn backup(&self) -> Result<BackupStream> {
        let parts = call!(self, backup, BackupRequest {}).await?;
        Ok(BackupStream {
            parts,
            timeout: self.timeout(),
        })
    }

    /// Sends a backup to this host's daemon, which starts its swarm.
    pub async fn restore(
        &self,
        requests: impl Stream<Item = RestoreRequest> + Send + 'static,
    ) -> Result<RestoreResponse> {
        let mut local = self.local_daemon_client("swarm restore")?;
        match tokio::time::timeout(START_TIMEOUT, local.restore(requests)).await {
            Ok(response) => Ok(response?.into_inner()),
            Err(_) => Err(Error::timeout("the daemon did not respond in time")
                .hint("run skep info to see whether the swarm has started")),
        }
    }
}
