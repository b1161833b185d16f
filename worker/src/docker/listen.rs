//! Waits until the servers in a container listen. Reads the kernel's list of sockets, because
//! servers would notice a connection.

use std::path::{Path, PathBuf};
use std::time::Duration;

use skep_proto::v1::{Assignment, PortMode, PortProtocol};
use tokio::time::Instant;

/// Polling interval for listening sockets.
const INTERVAL: Duration = Duration::from_millis(10);
/// Longest wait for the other ports once one is open, because some may be unused.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(1);
/// Socket lists in `/proc/PID/net`, with the state code of listening sockets.
const LISTS: [(&str, PortProtocol, &str); 4] = [
    ("tcp", PortProtocol::Tcp, "0A"),
    ("tcp6", PortProtocol::Tcp, "0A"),
    ("udp", PortProtocol::Udp, "07"),
    ("udp6", PortProtocol::Udp, "07"),
];

/// Port number with its protocol.
type Port = (PortProtocol, u16);

/// Returns the ports of a task that are published on every host; none: only clients on its networks
/// connect to it.
pub fn published_ports(assignment: &Assignment) -> Vec<Port> {
    let ports = assignment.endpoint.iter().flat_map(|all| &all.ports);
    let reached = ports
        .filter(|port| port.protocol() != PortProtocol::Sctp && port.mode() == PortMode::Ingress);
    reached
        .filter_map(|port| Some((port.protocol(), port.target_port.try_into().ok()?)))
        .collect()
}

/// Waits until the network namespace of the process `pid` has a listening socket for each of
/// `ports`, or any if `ports` is empty. Also returns when the process has gone.
pub async fn wait_until_listening(pid: i64, ports: &[Port]) {
    let lists = PathBuf::from(format!("/proc/{pid}/net"));
    let mut first = None;
    while lists.exists() {
        let open = listening_ports(&lists);
        let is_open = |port: &Port| open.contains(port);
        let is_any = ports.iter().any(is_open) || (ports.is_empty() && !open.is_empty());
        if is_any && ports.iter().all(is_open) {
            return;
        }
        if is_any && first.get_or_insert_with(Instant::now).elapsed() >= OTHERS_TIMEOUT {
            return;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns the ports with listening sockets, except those on loopback addresses.
fn listening_ports(lists: &Path) -> Vec<Port> {
    let all = LISTS.iter().flat_map(|(name, protocol, state)| {
        // Without IPv6, the kernel's lists of its sockets do not exist.
        let list = std::fs::read_to_string(lists.join(name)).unwrap_or_default();
        let ports = parse_socket_table(&list, state).into_iter();
        ports.map(|port| (*protocol, port))
    });
    all.collect()
}

fn parse_socket_table(list: &str, state: &str) -> Vec<u16> {
    let port = |line: &str| {
        let mut columns = line.split_whitespace().skip(1);
        let (addr, port) = columns.next()?.split_once(':')?;
        // The address is in host byte order, so the first byte of 127.0.0.1 comes last.
        let is_loopback =
            (addr.len() == 8 && addr.ends_with("7F")) || addr == "00000000000000000000000001000000";
        let is_server = columns.nth(1) == Some(state) && !is_loopback;
        u16::from_str_radix(port, 16).ok().filter(|_| is_server)
    };
    list.lines().skip(1).filter_map(port).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_externally_reachable_listeners_count() {
        let list = "  sl  local_address rem_address   st tx_queue rx_queue
   0: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000
   1: 0B00007F:A1B2 00000000:0000 0A 00000000:00000000 00:00000000
   2: 0500000A:1F90 0700000A:C350 01 00000000:00000000 00:00000000
   3: 0500000A:1F91 00000000:0000 0A 00000000:00000000 00:00000000
";
        assert_eq!(parse_socket_table(list, "0A"), [80, 0x1f91]);
        let list =
            "  sl  local_address                         remote_address                        st
   0: 00000000000000000000000000000000:01BB 00000000000000000000000000000000:0000 0A 0
   1: 00000000000000000000000001000000:0050 00000000000000000000000000000000:0000 0A 0
";
        assert_eq!(parse_socket_table(list, "0A"), [443]);
        assert!(parse_socket_table("", "0A").is_empty());
    }

    #[tokio::test]
    async fn a_server_is_waited_for() {
        let server = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        let port = server.local_addr().unwrap().port();
        let own = i64::from(std::process::id());
        let ports = [(PortProtocol::Tcp, port)];
        let wait = async |timeout: u64| {
            let ready = wait_until_listening(own, &ports);
            tokio::time::timeout(Duration::from_millis(timeout), ready).await
        };
        assert!(wait(10_000).await.is_ok());
        drop(server);
        assert!(wait(50).await.is_err());
        wait_until_listening(-1, &ports).await;
    }
}
