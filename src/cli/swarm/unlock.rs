//! `skep swarm unlock`

use skep_proto::unlock::UnlockKey;
use skep_proto::v1::{SwarmState, UnlockRequest};
use skep_proto::{Error, Result};

use crate::cli::prompt::read_input;
use crate::cli::{CommandResult, Session};
use crate::ui::{Ui, secret};

/// Maximum length of the key's line, bytes.
const LINE_BYTES_MAX: u64 = 1024;

/// Unlock this host's locked manager
///
/// Prompts for the unlock key, or reads it from stdin if that is not a terminal.
#[derive(Debug, clap::Args)]
pub struct Args {}

pub async fn run(_: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut local = client.local_daemon_client("swarm unlock")?;
    // Checks the host's state first, so that nobody enters a secret without need.
    require_locked(client.info().await?.state())?;
    let line = read_input("key", || {
        secret::read_secret("Enter unlock key: ", LINE_BYTES_MAX)
    })
    .await?;
    let key = UnlockKey::parse(&line)?;
    client
        .call_with_timeout(local.unlock(UnlockRequest {
            key: key.to_string(),
        }))
        .await?;
    ui.status("Unlocked.");
    Ok(())
}

fn require_locked(state: SwarmState) -> Result<()> {
    match state {
        SwarmState::Locked => Ok(()),
        SwarmState::Inactive => Err(Error::precondition("This node is not part of a swarm")),
        SwarmState::Pending | SwarmState::Active | SwarmState::Error => {
            Err(Error::precondition("swarm is not locked"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_locked_managers_are_unlocked() {
        assert!(require_locked(SwarmState::Locked).is_ok());
        for (state, said) in [
            (SwarmState::Inactive, "not part of a swarm"),
            (SwarmState::Active, "not locked"),
            (SwarmState::Error, "not locked"),
        ] {
            let error = require_locked(state).unwrap_err();
            assert!(error.message.contains(said), "{error}");
        }
    }
}
