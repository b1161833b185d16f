//! Replaces Raft's clock ticks while this manager leads. Raft ticks some sixteen times a second to
//! detect a silent leader; on a leader there is nothing to detect, and the ticks would be most of
//! the work of an idle one. It sends heartbeats by a timer instead.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use super::core::ConsensusCore;

/// Sends a leader's heartbeats at the interval `every` until consensus stops.
pub(super) async fn send_heartbeats(core: Arc<ConsensusCore>, every: Duration) {
    let mut server = core.raft.server_metrics();
    loop {
        let leads = server.borrow_watched().state == ServerState::Leader;
        core.raft.runtime_config().tick(!leads);
        if leads && core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
        tokio::select! {
            changed = server.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(every), if leads => {}
            () = core.stop.cancelled() => return,
        }
    }
}
