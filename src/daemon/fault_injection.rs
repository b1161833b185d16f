//! Failures that drills cause on this manager: its process stops, or it is cut off from all hosts or
//! from one.
//!
//! A cut drops packets of the cluster's port with an nftables table of its own. Connections stay open, as
//! they do when a cable is pulled. The kernel ends a cut on time, whatever becomes of this process.

use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use skep_manager::drill::HostIsolator;
use skep_manager::manager::{InjectedFailure, Manager};
use skep_proto::{Error, Result};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::sync::mpsc;

/// Maximum duration of a network cut, so that the operator cannot lose the node.
const CUT_MAX: Duration = Duration::from_secs(60);
/// Timeout of a call of `nft`.
const NFT_TIMEOUT: Duration = Duration::from_secs(5);

/// Table of the cut from all hosts.
const TABLE: &str = "skep_drill";
/// Table of the cut from one host.
const HOST_TABLE: &str = "skep_drill_host";

/// Carries out the drills of a manager that listens on `port`.
pub fn register_drill_handlers(
    manager: &Manager,
    ends: mpsc::Receiver<InjectedFailure>,
    stop: mpsc::Sender<()>,
    port: u16,
) {
    manager.set_host_isolator(Arc::new(NftablesHostIsolator { port }));
    tokio::spawn(serve_drill_requests(ends, stop, port));
}

struct NftablesHostIsolator {
    port: u16,
}

impl HostIsolator for NftablesHostIsolator {
    fn isolate(&self, host: IpAddr, duration: Duration) -> BoxFuture<'_, Result<()>> {
        tracing::warn!(%host, ?duration, "failure drill: isolating a host from this manager");
        Box::pin(async move { run_nft(&host_isolation_script(self.port, host, duration)).await })
    }

    fn reconnect(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { run_nft(&delete_table_script(HOST_TABLE)).await })
    }
}

fn host_isolation_script(port: u16, host: IpAddr, duration: Duration) -> String {
    let family = if host.is_ipv4() { "ip" } else { "ip6" };
    let input = format!("{family} saddr {host} tcp dport @cut drop;");
    let output = format!("{family} daddr {host} tcp sport @cut drop;");
    replace_table_script(HOST_TABLE, port, duration, &input, &output)
}

/// Returns the script that replaces a table. Its set `cut` holds `port` until `duration` is over.
fn replace_table_script(
    name: &str,
    port: u16,
    duration: Duration,
    input: &str,
    output: &str,
) -> String {
    // A timeout of 0 would mean none.
    let ms = duration.min(CUT_MAX).as_millis().max(10);
    format!(
        "{}table inet {name} {{\n\
         set cut {{ type inet_service; flags timeout; elements = {{ {port} timeout {ms}ms }}; }}\n\
         chain in {{ type filter hook input priority -300; {input} }}\n\
         chain out {{ type filter hook output priority -300; {output} }}\n}}\n",
        delete_table_script(name)
    )
}

/// Returns the script that removes a table. Adding it first makes that succeed if there is none.
fn delete_table_script(name: &str) -> String {
    format!("add table inet {name}\ndelete table inet {name}\n")
}

/// Stops this process or cuts its network when a failure drill requests it.
async fn serve_drill_requests(
    mut ends: mpsc::Receiver<InjectedFailure>,
    stop: mpsc::Sender<()>,
    port: u16,
) {
    while let Some(mode) = ends.recv().await {
        match mode {
            InjectedFailure::Kill => {
                tracing::warn!("a failure drill is killing this process");
                std::process::abort();
            }
            InjectedFailure::Stop => {
                let _ = stop.send(()).await;
            }
            InjectedFailure::Cut(cut) if cut.begun.is_closed() => {
                tracing::info!(
                    "skipped a network partition drill because the requesting client disconnected"
                );
            }
            InjectedFailure::Cut(cut) => {
                tracing::warn!(
                    duration = ?cut.duration,
                    "failure drill: partitioning this manager from the network"
                );
                let begun =
                    run_nft(&network_partition_script(port, cut.spared, cut.duration)).await;
                let failed = begun.is_err();
                let _ = cut.begun.send(begun);
                if !failed {
                    tokio::time::sleep(cut.duration.min(CUT_MAX)).await;
                }
                if let Err(error) = run_nft(&delete_table_script(TABLE)).await {
                    tracing::warn!(%error, "cannot remove a drill's expired firewall rules");
                }
            }
        }
    }
}

/// Returns the script that drops all traffic to and from `port` on this host. Spares the connection
/// from `spared`, over which the requester hears that the cut has begun.
fn network_partition_script(port: u16, spared: Option<SocketAddr>, duration: Duration) -> String {
    let pass = spared.map_or_else(String::new, |peer| {
        let ip = peer.ip().to_canonical();
        let family = if ip.is_ipv4() { "ip" } else { "ip6" };
        let from = peer.port();
        format!(
            "{family} saddr {ip} tcp sport {from} tcp dport {port} accept; \
             {family} daddr {ip} tcp dport {from} tcp sport {port} accept; "
        )
    });
    let both = format!("{pass}tcp dport @cut drop; tcp sport @cut drop;");
    replace_table_script(TABLE, port, duration, &both, &both)
}

/// Ends all cuts. Idempotent; run at the daemon's start, after a crash.
pub async fn heal_partitions() -> Result<()> {
    run_nft(&[TABLE, HOST_TABLE].map(delete_table_script).concat()).await
}

async fn run_nft(rules: &str) -> Result<()> {
    let failed = |why: String| {
        Error::precondition(format!("cannot update the firewall rules with nft: {why}")).hint(
            "a network partition requires the nft command (Debian package nftables) and \
             permission to run it",
        )
    };
    let run = async {
        let mut child = Command::new("nft")
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(rules.as_bytes()).await?;
        }
        child.wait_with_output().await
    };
    match tokio::time::timeout(NFT_TIMEOUT, run).await {
        Ok(Ok(output)) if output.status.success() => Ok(()),
        Ok(Ok(output)) => Err(failed(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        )),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(_) => Err(failed(format!("timed out after {NFT_TIMEOUT:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_traffic_is_dropped_except_the_requester() {
        let all = network_partition_script(2377, None, CUT_MAX * 2);
        assert!(!all.contains("accept"), "{all}");
        assert_eq!(all.matches("tcp dport @cut drop").count(), 2);
        assert!(all.contains("{ 2377 timeout 60000ms }"), "{all}");
        let mapped = network_partition_script(
            2377,
            Some("[::ffff:10.0.0.9]:40000".parse().unwrap()),
            CUT_MAX,
        );
        let spared = "ip saddr 10.0.0.9 tcp sport 40000 tcp dport 2377 accept; ";
        assert_eq!(mapped.matches(spared).count(), 2, "{mapped}");
        assert_eq!(
            mapped.matches("ip daddr 10.0.0.9 tcp dport 40000").count(),
            2
        );
        let six = network_partition_script(2377, Some("[fd00::9]:40000".parse().unwrap()), CUT_MAX);
        assert!(six.contains("ip6 saddr fd00::9 tcp sport 40000"), "{six}");
    }
}
