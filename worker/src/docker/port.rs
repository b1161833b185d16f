//! Connects to a port of a container from within its network namespace, which also reaches
//! servers that listen only on the container's loopback.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};

use crate::network::namespace::run_on_new_thread;
use crate::runtime::{Result, RuntimeError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to `port` from within the network namespace of the process `pid`.
pub async fn connect(pid: i64, port: u16) -> Result<tokio::net::TcpStream> {
    let dialled = run_on_new_thread(move || connect_in_namespace(pid, port)).await;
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
