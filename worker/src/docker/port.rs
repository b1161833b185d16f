//! Connects to a port of a container from within its network namespace, which also reaches
//! servers that listen only on the container's loopback.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use tokio::sync::oneshot;

use crate::runtime::{Result, RuntimeError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `work` on a new thread, because a thread cannot leave a network namespace that it has
/// entered. The outer error: the thread did not start.
pub async fn run_on_new_thread<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<io::Result<T>> {
    let (done, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name(name.to_owned());
    let started = thread.spawn(move || drop(done.send(work())));
    started.map_err(|e| RuntimeError::Unavailable(format!("failed to spawn a thread: {e}")))?;
    let exited = |_| {
        Err(io::Error::other(
            "the thread in the container's network namespace exited unexpectedly",
        ))
    };
    Ok(result.await.unwrap_or_else(exited))
}

/// Connects to `port` from within the network namespace of the process `pid`.
pub async fn connect(pid: i64, port: u16) -> Result<tokio::net::TcpStream> {
    let dialled = run_on_new_thread("port", move || connect_in_namespace(pid, port)).await?;
    let stream = dialled.and_then(|stream| {
        stream.set_nonblocking(true)?;
        tokio::net::TcpStream::from_std(stream)
    });
    stream.map_err(|error| {
        RuntimeError::Refused(format!("cannot connect to container port {port}: {error}"))
    })
}

fn connect_in_namespace(pid: i64, port: u16) -> io::Result<TcpStream> {
    let network = File::open(format!("/proc/{pid}/ns/net"))?;
    setns(network, CloneFlags::CLONE_NEWNET)?;
    let to = |ip: IpAddr| TcpStream::connect_timeout(&(ip, port).into(), CONNECT_TIMEOUT);
    // If IPv4 and IPv6 both fail, the IPv4 error is the one that operators expect.
    to(Ipv4Addr::LOCALHOST.into()).or_else(|error| to(Ipv6Addr::LOCALHOST.into()).or(Err(error)))
}
