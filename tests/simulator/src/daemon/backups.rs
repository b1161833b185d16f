//! The destination of the swarm's scheduled backups. It keeps their names and sizes.

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryStreamExt};
use skep_manager::backups::{SwarmBackupDestination, SwarmBackupJob};
use skep_proto::Result;

use crate::shared_state::SharedHandle;
use crate::story;

pub struct BackupDestination(pub SharedHandle);

impl SwarmBackupDestination for BackupDestination {
    fn write(&self, mut backup: SwarmBackupJob) -> BoxFuture<'_, Result<u64>> {
        let written = async move {
            let mut bytes = 0;
            while let Some(part) = backup.content.try_next().await? {
                bytes += part.data.len() as u64;
                skep_proto::host::spawn_blocking(|| ()).await.ok();
            }
            story::count("backups written");
            self.0.lock().backups.insert((backup.name, bytes));
            Ok(bytes)
        };
        written.boxed()
    }
}
