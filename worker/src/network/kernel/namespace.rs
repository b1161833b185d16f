//! The network namespace of a container, and the rules in it that send DNS queries to this daemon
//! instead of the engine's resolver.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use nix::sched::{CloneFlags, setns};
use tokio::sync::oneshot;

use super::conntrack::{self, StaleConnectionFilter};
use super::run_program;

/// Address of the engine's resolver in every container on a user-defined network.
pub const ENGINE_RESOLVER: SocketAddr =
    SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), 53));
/// Address to which queries are redirected. The port is fixed, because tracked connections outlive
/// a restart of the daemon.
pub const RELAY: SocketAddr =
    SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 12), 24_791));
/// Source address whose queries are not redirected.
pub const BYPASS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 13);

/// Main process of a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// The engine's id of the container.
    pub container: String,
    pub pid: i64,
}

impl Process {
    /// Whether the process exists and belongs to the container.
    pub fn is_alive(&self) -> bool {
        let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", self.pid));
        cgroups.is_ok_and(|cgroups| cgroups.contains(&self.container))
    }
}

/// An open network namespace of a container.
#[derive(Debug, Clone)]
pub struct Namespace(Arc<File>);

impl Namespace {
    /// Opens the namespace of a container's process. Refuses the host's own.
    pub fn open(process: &Process) -> io::Result<Self> {
        let file = File::open(format!("/proc/{}/ns/net", process.pid))?;
        // Checked after opening, because process ids are reused.
        if !process.is_alive() {
            return Err(io::Error::other(
                "the container's process is not visible to the daemon",
            ));
        }
        if file.metadata()?.ino() == fs::metadata("/proc/self/ns/net")?.ino() {
            return Err(io::Error::other("the container uses the host's network"));
        }
        Ok(Self(Arc::new(file)))
    }

    /// Runs `work` in the namespace. Sockets that it creates stay there.
    pub async fn enter<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file = self.0.clone();
        let entered = move || {
            setns(&*file, CloneFlags::CLONE_NEWNET)?;
            work()
        };
        run_on_new_thread(entered).await
    }

    /// Redirects queries for the engine's resolver to [`RELAY`]. Idempotent.
    pub async fn redirect_dns(&self) -> io::Result<()> {
        let (pid, fd) = (std::process::id(), self.0.as_raw_fd());
        let net = format!("--net=/proc/{pid}/fd/{fd}");
        let applied =
            run_program("nsenter", &[&net, "nft", "-f", "-"], &dns_redirect_script()).await;
        applied.map_err(io::Error::other)?;
        // Clients that keep their socket, as nginx does, would stay with the engine's resolver.
        let stale = StaleConnectionFilter {
            gone: [ENGINE_RESOLVER.ip()].into(),
            ..StaleConnectionFilter::default()
        };
        self.enter(move || conntrack::delete_stale_entries(&stale))
            .await?;
        Ok(())
    }
}

/// Runs `work` on a new thread, because a thread stays in a network namespace that it has entered.
pub async fn run_on_new_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("netns".to_owned());
    thread.spawn(move || drop(done.send(work())))?;
    result.await.map_err(io::Error::other)?
}

/// Returns the nftables script. Its NAT chain runs just before the engine's. Once the kernel refuses
/// a query because no daemon listens, the set `down` hands all further ones back to the engine.
fn dns_redirect_script() -> String {
    let (engine, relay) = (ENGINE_RESOLVER.ip(), RELAY.ip());
    format!(
        "add table ip skep
        delete table ip skep
        table ip skep {{
            set down {{ type ipv4_addr; size 1; flags dynamic; }}
            chain names {{
                type nat hook output priority -101;
                ip saddr {BYPASS} accept
                ip daddr @down accept
                ip daddr {engine} udp dport 53 dnat to {RELAY}
                ip daddr {engine} tcp dport 53 dnat to {RELAY}
            }}
            chain failover {{
                type filter hook output priority 0;
                ip saddr {relay} icmp type destination-unreachable add @down {{ {engine} }}
            }}
        }}
        "
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_applied_only_in_the_container_namespace() {
        let refusal = |container: &str| {
            let process = Process {
                container: container.to_owned(),
                pid: std::process::id().into(),
            };
            Namespace::open(&process).unwrap_err().to_string()
        };
        assert!(refusal("no-container").contains("not visible"));
        // Every list of cgroups has a slash.
        assert!(refusal("/").contains("host's network"));
    }
}
