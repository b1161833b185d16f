//! `skep node update --addr`: tells the managers where one of them is now.

use std::time::Duration;

use skep_client::Client;
use skep_proto::Result;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{MoveManager, Reachability};
use tokio::time::Instant;

use crate::ui::Ui;

/// Time for the other managers to reach it at its new address.
const REACH_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Changes a manager's address, and waits until it is reached there. Warns if it is not yet.
pub async fn change_manager_addr(
    ui: &mut Ui,
    client: &Client,
    node: &str,
    addr: &str,
) -> Result<()> {
    let verb = Verb::MoveManager(MoveManager {
        node: node.to_owned(),
        addr: addr.to_owned(),
    });
    let id = client.write(verb).await?.id;
    let deadline = Instant::now() + REACH_TIMEOUT;
    loop {
        let manager = client.node(&id).await?.manager.unwrap_or_default();
        if manager.reachability() == Reachability::Reachable {
            return Ok(());
        }
        if Instant::now() >= deadline {
            ui.warning(&format!(
                "manager {node} is not responding at {} yet; the other managers keep retrying \
                 (check with skep node ls)",
                manager.addr
            ));
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
