//! Checks of the programs on a host that the swarm's networks depend on.

use std::time::Duration;

use super::kernel::run_program;
use crate::engine::Client;

/// Oldest version of nftables that parses our rules.
const NFT_MIN: (u32, u32) = (1, 0);
/// Retry interval while the engine does not answer.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Logs what keeps this host from running every kind of task. Waits for an engine that is not up yet.
pub async fn check_host(engine_socket: String) {
    if let Err(fault) | Ok(Some(fault)) = check_nft_version().await {
        tracing::error!("{fault}");
    }
    let client = Client::new(&engine_socket);
    let settings = loop {
        match client.settings().await {
            Ok(settings) => break settings,
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    };
    if settings.is_rootless {
        tracing::error!("{}", rootless_engine_error(&client));
    }
}

/// Returns the fault of a rootless engine.
pub(crate) fn rootless_engine_error(client: &Client) -> String {
    format!(
        "the {} is rootless, so the swarm's networks and published ports cannot reach its \
         containers: set --engine to the socket of an engine that runs as root",
        client.name()
    )
}

/// Returns the fault if `nft` is too old; an error if it cannot be run.
pub(crate) async fn check_nft_version() -> Result<Option<String>, String> {
    Ok(nft_version_error(
        &run_program("nft", &["--version"], "").await?,
    ))
}

/// Judges the output of `nft --version`. A version that cannot be read gets the benefit of the doubt.
fn nft_version_error(printed: &str) -> Option<String> {
    let version = printed.split_whitespace().nth(1)?.strip_prefix('v')?;
    let mut numbers = version.split('.').map(str::parse::<u32>);
    let found = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    let (major, minor) = NFT_MIN;
    (found < NFT_MIN).then(|| {
        format!(
            "this host has nft version {version}, but the swarm's networks and published ports \
             need {major}.{minor} or newer: upgrade the nftables package"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_known_to_be_old_is_a_fault() {
        let old = nft_version_error("nftables v0.9.8 (E.D.S.)\n").unwrap();
        assert!(
            old.contains("0.9.8") && old.contains("1.0 or newer"),
            "{old}"
        );
        for printed in [
            "nftables v1.0.0 (Fearless Fosdick #2)",
            "nftables v1.10",
            "",
        ] {
            assert_eq!(nft_version_error(printed), None, "{printed}");
        }
    }
}
