//! Description of this node for the scheduler and for users; refreshed periodically, and published
//! when it changes.

use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use skep_proto::names::OUT_OF_DISK;
use skep_proto::v1::{Encryption, EngineDescription, GenericResource, NodeDescription, Platform};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::runtime::Runtime;
use crate::{disk, gpus, network, platform};

/// Retry interval while the engine does not answer.
const RETRY: Duration = Duration::from_secs(1);
/// Longest interval between two measurements of a full disk.
const FULL_INTERVAL: Duration = Duration::from_secs(5);

/// Describes a node whose engine has not answered yet: no resources.
pub fn describe_without_engine(hostname: &str, error: &str) -> NodeDescription {
    NodeDescription {
        hostname: hostname.to_owned(),
        platform: Some(Platform {
            architecture: platform::architecture(),
            os: std::env::consts::OS.to_owned(),
        }),
        resources: None,
        skep_version: env!("CARGO_PKG_VERSION").to_owned(),
        engine: Some(EngineDescription {
            error: error.to_owned(),
            ..EngineDescription::default()
        }),
        ..NodeDescription::default()
    }
}

/// Copies the state of encrypted networks into `description` whenever it changes.
pub async fn publish_encryption_state(
    mut known: watch::Receiver<Option<Encryption>>,
    description: watch::Sender<NodeDescription>,
) {
    while known.changed().await.is_ok() {
        let new = known.borrow_and_update().clone();
        description.send_if_modified(|held| replace(&mut held.encryption, new) != held.encryption);
    }
}

/// Keeps `description` up to date until nobody reads it. A change of `engine_error` triggers a
/// refresh, as does one of `no_space`, the time at which a task last failed to start for lack of disk
/// space. `name` is the configured host name, if any; `declared` are the generic resources that the
/// operator declares. While the engine is unavailable, its last description stays, with the error.
pub async fn refresh_description<R: Runtime>(
    runtime: Arc<R>,
    description: watch::Sender<NodeDescription>,
    mut engine_error: watch::Receiver<String>,
    mut no_space: watch::Receiver<Option<Instant>>,
    interval: Duration,
    name: String,
    declared: Vec<GenericResource>,
) {
    let places = gpus::GpuSearchPaths::default();
    let (mut is_available, mut is_full) = (true, false);
    loop {
        let failure = async {
            let error = engine_error.wait_for(|error| !error.is_empty()).await;
            error.map(|error| error.clone()).ok()
        };
        let mut answer = tokio::select! {
            biased;
            answer = runtime.describe() => answer.map_err(|error| error.to_string()),
            // A hung engine is reported without waiting for another timeout.
            Some(error) = failure, if is_available => Err(error),
        };
        let failure = engine_error.borrow_and_update().clone();
        is_available = answer.is_ok() && failure.is_empty();
        if let Ok(facts) = &mut answer {
            let failed_at = *no_space.borrow_and_update();
            is_full = disk::is_disk_full(is_full, runtime.free_bytes().await, failed_at);
            if !failure.is_empty() {
                facts.engine.error = failure;
            } else if is_full {
                OUT_OF_DISK.clone_into(&mut facts.engine.error);
            }
        }
        let wait = match (&answer, is_full) {
            (Err(_), _) => RETRY,
            (Ok(_), true) => interval.min(FULL_INTERVAL),
            (Ok(_), false) => interval,
        };
        description.send_if_modified(|held| {
            let old = held.clone();
            held.hostname = platform::hostname(&name);
            held.ipv6 = network::has_ipv6();
            held.addrs = network::own_addresses();
            match answer {
                Ok(facts) => {
                    held.generic = gpus::with_detected_gpus(&declared, &facts, &places);
                    held.engine = Some(facts.engine);
                    held.resources = Some(facts.resources);
                }
                Err(error) => {
                    held.engine.get_or_insert_default().error = error;
                }
            }
            *held != old
        });
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            changed = engine_error.changed() => if changed.is_err() { return },
            Ok(()) = no_space.changed() => {}
            () = description.closed() => return,
        }
    }
}
