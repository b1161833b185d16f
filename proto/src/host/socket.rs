//! TCP listeners and options for connections between nodes.

use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

#[cfg(target_os = "linux")]
use socket2::SockFilter;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// TCP keepalive: idle time before the first probe, and interval between
/// probes. Detects a host that has disappeared without closing its connections.
const PROBE_AFTER: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBES: u32 = 3;

/// Length of the accept queue that is requested from the kernel, which may shorten it.
const BACKLOG: u32 = 4_096;

/// Listens at `addr` with an accept queue as long as the kernel allows.
pub fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    #[cfg(target_os = "linux")]
    block_task_source_ports(&socket)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// Disables Nagle's algorithm and enables keepalive. `user_timeout` limits how long data may stay
/// unacknowledged; zero leaves it to the kernel, as do systems other than Linux.
pub fn configure_tcp_socket(tcp: &TcpStream, user_timeout: Duration) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    let socket = SockRef::from(tcp);
    let keepalive = TcpKeepalive::new()
        .with_time(PROBE_AFTER)
        .with_interval(PROBE_INTERVAL)
        .with_retries(PROBES);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(user_timeout))?;
    #[cfg(not(target_os = "linux"))]
    let _ = user_timeout;
    Ok(())
}

/// Source ports that tasks' connections to managers and nodes get when they leave their host. Listeners
/// ignore them, so no host has to know the addresses of all others. No client chooses such a port.
pub const TASK_SOURCE_PORTS: RangeInclusive<u32> = 600..=1023;

/// Has the kernel drop the packets from [`TASK_SOURCE_PORTS`] before a handshake. Unlike a firewall
/// rule, this also works on a host that carries no network.
#[cfg(target_os = "linux")]
fn block_task_source_ports(listener: &TcpSocket) -> io::Result<()> {
    // Opcodes of classic BPF. The filter of a TCP socket sees a packet from its TCP header on.
    const LOAD_HALF_WORD: u16 = 0x28;
    const JUMP_IF_AT_LEAST: u16 = 0x35;
    const JUMP_IF_GREATER: u16 = 0x25;
    const KEEP_BYTES: u16 = 0x06;
    SockRef::from(listener).attach_filter(&[
        SockFilter::new(LOAD_HALF_WORD, 0, 0, 0),
        SockFilter::new(JUMP_IF_AT_LEAST, 0, 2, *TASK_SOURCE_PORTS.start()),
        SockFilter::new(JUMP_IF_GREATER, 1, 0, *TASK_SOURCE_PORTS.end()),
        SockFilter::new(KEEP_BYTES, 0, 0, 0),
        SockFilter::new(KEEP_BYTES, 0, 0, u32::MAX),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn dead_peer_is_detected_by_the_kernel() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        configure_tcp_socket(&tcp, Duration::from_secs(5)).unwrap();
        let socket = SockRef::from(&tcp);
        let limit = socket.tcp_user_timeout().unwrap();
        assert_eq!(limit, Some(Duration::from_secs(5)));
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), PROBE_INTERVAL);
        assert!(tcp.nodelay().unwrap());
    }
}
