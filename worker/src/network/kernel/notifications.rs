//! Kernel notifications that another process changed our rules, routes or devices. Without them
//! such a change would stay until the next full reconciliation.
//!
//! Multicast messages of rtnetlink and nftables (`linux/rtnetlink.h`,
//! `linux/netfilter/nf_tables.h`). Each names the process that caused it, so that our own changes
//! wake nobody.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use nix::sys::socket::{
    AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, setsockopt, socket,
    sockopt::RcvBufForce,
};
use parking_lot::Mutex;
use tokio::net::UnixDatagram;

use crate::network::kernel::conntrack::{find_attribute, parse_messages, read_u32};
use crate::network::plan::routes::{GUARDED, OTHERS, PROTOCOL, SEALED, TUNNEL};

/// Pause between two reads, to batch notifications, because on a busy host most are not about us.
const PAUSE: Duration = Duration::from_millis(50);
/// Minimum notifications in one read after which the next read follows without [`PAUSE`].
const FEW: usize = 64;
/// Receive buffer of each netlink socket. If it overflows, everything is reconciled.
const WAITING_BYTES: usize = 4 << 20;
/// Size of the buffer for one read; larger than any notification.
const BUFFER_BYTES: usize = 32 << 10;
/// Maximum number of our own processes remembered, as their notifications may arrive late.
const OWN_PIDS_MAX: usize = 64;

/// Multicast groups of rtnetlink as a bit mask: links, neighbours, routes and rules of IPv4 and
/// IPv6, and settings of both.
const ROUTE_GROUPS: u32 = 1 | 1 << 2 | 1 << 6 | 1 << 7 | 1 << 10 | 1 << 18 | 1 << 23 | 1 << 24;
/// Multicast group of nftables notifications, as a bit mask.
const RULE_GROUPS: u32 = 1 << 6;

const NEW_LINK: u16 = 16;
const DELETE_LINK: u16 = 17;
const DELETE_ROUTE: u16 = 25;
const DELETE_NEIGHBOUR: u16 = 29;
const DELETE_RULE: u16 = 33;
const NEW_SETTINGS: u16 = 80;

/// Ids of processes that we started to change the kernel.
static OWN_PIDS: Mutex<VecDeque<u32>> = Mutex::new(VecDeque::new());

/// Records a process that we started, and that is about to change the kernel.
pub fn register_child_process(process: u32) {
    let mut pids = OWN_PIDS.lock();
    if pids.len() >= OWN_PIDS_MAX {
        pids.pop_front();
    }
    pids.push_back(process);
}

/// Subscription to kernel notifications. The netlink sockets are held as `UnixDatagram`, because
/// waiting and reading work the same on any datagram socket.
#[derive(Debug)]
pub struct NetlinkChangeMonitor {
    routes: UnixDatagram,
    rules: UnixDatagram,
}

impl NetlinkChangeMonitor {
    /// Subscribes to changes in this thread's network namespace.
    pub fn open() -> io::Result<Self> {
        let listen = |protocol, groups| {
            let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
            let netlink = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
            // Without the privilege, the buffer is smaller, and an overflow is detected.
            let _ = setsockopt(&netlink, RcvBufForce, &WAITING_BYTES);
            bind(netlink.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
            UnixDatagram::from_std(netlink.into())
        };
        Ok(Self {
            routes: listen(SockProtocol::NetlinkRoute, ROUTE_GROUPS)?,
            rules: listen(SockProtocol::NetlinkNetFilter, RULE_GROUPS)?,
        })
    }

    /// Waits until another process has changed our state, or may have. Cancel safe: no
    /// notification is lost when the future is dropped.
    pub async fn wait_for_external_change(&self) -> io::Result<()> {
        loop {
            let summary = tokio::select! {
                ready = self.routes.readable() => ready.and_then(|()| drain_notifications(&self.routes, is_routing_change)),
                ready = self.rules.readable() => ready.and_then(|()| drain_notifications(&self.rules, is_ruleset_change)),
            }?;
            if summary.is_foreign {
                return Ok(());
            }
            if summary.count < FEW {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

#[derive(Default)]
struct NotificationSummary {
    count: usize,
    /// Whether another process changed our rules, routes or devices.
    is_foreign: bool,
}

/// Reads all pending notifications.
fn drain_notifications(
    netlink: &UnixDatagram,
    is_ours: fn(u16, &[u8]) -> bool,
) -> io::Result<NotificationSummary> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut summary = NotificationSummary::default();
    loop {
        let length = match netlink.try_recv(&mut buffer) {
            Ok(length) => length,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(summary),
            // The buffer overflowed, and notifications were lost.
            Err(error) if error.raw_os_error() == Some(Errno::ENOBUFS as i32) => {
                summary.is_foreign = true;
                continue;
            }
            Err(error) => return Err(error),
        };
        for notice in parse_messages(buffer.get(..length).unwrap_or_default()) {
            summary.count += 1;
            summary.is_foreign |=
                is_ours(notice.kind, notice.body) && !OWN_PIDS.lock().contains(&notice.process);
        }
    }
}

/// Whether an rtnetlink notification reports a change to our devices, routes, rules or settings.
fn is_routing_change(kind: u16, body: &[u8]) -> bool {
    let content = |header: usize, kind| Some(find_attribute(body.get(header..)?, kind)?.1);
    let is = match kind {
        NEW_LINK | DELETE_LINK => content(16, 3).map(|name| {
            let name = strip_nul(name);
            let is_up = read_u32(body, 8).is_some_and(|flags| flags & 1 != 0);
            let prefixes = [&b"skep-"[..], b"skepwg", SEALED.as_bytes()];
            let is_ours = prefixes.iter().any(|prefix| name.starts_with(prefix));
            name == TUNNEL.as_bytes() || (is_ours && (kind == DELETE_LINK || !is_up))
        }),
        DELETE_ROUTE => body.get(5).map(|byte| PROTOCOL.parse() == Ok(*byte)),
        DELETE_RULE => content(12, 6)
            .and_then(|priority| read_u32(priority, 0))
            .map(|priority| (GUARDED..=OTHERS).contains(&priority)),
        DELETE_NEIGHBOUR => read_u32(body, 4)
            .zip(if_nametoindex(TUNNEL).ok())
            .map(|(device, tunnel)| device == tunnel),
        // Settings that apply to all devices (`NETCONFA_IFINDEX_ALL`).
        NEW_SETTINGS => content(4, 1).map(|device| read_u32(device, 0) == Some(u32::MAX)),
        _ => None,
    };
    is.unwrap_or(false)
}

/// Whether an nftables notification is about our tables, or about the rules that let our packets
/// through the host's own firewall (see `firewall`).
fn is_ruleset_change(kind: u16, body: &[u8]) -> bool {
    const NEW_GENERATION: u8 = 15;
    const NEW_TABLE: u8 = 0;
    const DELETE_TABLE: u8 = 2;
    const NEW_CHAIN: u8 = 3;
    const DELETE_CHAIN: u8 = 5;
    const NEW_RULE: u8 = 6;
    const DELETE_RULE: u8 = 8;
    let [what, _] = kind.to_le_bytes();
    let attributes = body.get(4..).unwrap_or_default();
    let named = |kind| find_attribute(attributes, kind).map(|(_, name)| strip_nul(name));
    // Engines delete rules of FORWARD all the time.
    let has_ours = |chain| [Some(&b"DOCKER-USER"[..]), Some(b"INPUT")].contains(&chain);
    match (named(1), what) {
        (_, NEW_GENERATION) => false,
        (Some(b"skep"), _) | (Some(b"filter"), DELETE_TABLE) => true,
        (Some(b"firewalld"), NEW_TABLE) => true,
        // Also reports changes of the chain's policy, for example to drop by default.
        (Some(b"filter"), NEW_CHAIN | DELETE_CHAIN) => {
            has_ours(named(3)) || named(3) == Some(b"FORWARD")
        }
        (Some(b"filter"), DELETE_RULE) => has_ours(named(2)),
        // A new jump to one of the engine's chains may come before the jump to DOCKER-USER.
        (Some(b"filter"), NEW_RULE) => {
            named(2) == Some(b"FORWARD") && attributes.windows(7).any(|bytes| bytes == b"DOCKER-")
        }
        _ => false,
    }
}

/// Strips the terminating NUL.
fn strip_nul(content: &[u8]) -> &[u8] {
    content.strip_suffix(&[0]).unwrap_or(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute_of(kind: u16, content: &[u8]) -> Vec<u8> {
        let length = u16::try_from(4 + content.len()).unwrap();
        let mut whole = [length.to_ne_bytes(), kind.to_ne_bytes()].concat();
        whole.extend(content);
        whole.resize(whole.len().next_multiple_of(4), 0);
        whole
    }

    #[test]
    fn only_notifications_about_our_objects_count() {
        let link = |name: &str, flags: u32| {
            let header = [&[0; 8][..], &flags.to_ne_bytes(), &[0; 4]].concat();
            [header, attribute_of(3, format!("{name}\0").as_bytes())].concat()
        };
        assert!(is_routing_change(DELETE_LINK, &link("skep0", 0)));
        assert!(is_routing_change(NEW_LINK, &link("skep-abc", 0)));
        assert!(
            !is_routing_change(NEW_LINK, &link("skep-abc", 1)),
            "one more port"
        );
        assert!(!is_routing_change(DELETE_LINK, &link("veth1", 0)));
        assert!(is_routing_change(
            DELETE_ROUTE,
            &[2, 32, 0, 0, 254, 94, 0, 1]
        ));
        assert!(!is_routing_change(
            DELETE_ROUTE,
            &[2, 32, 0, 0, 254, 2, 0, 1]
        ));
        let rule = |priority: u32| [vec![0; 12], attribute_of(6, &priority.to_ne_bytes())].concat();
        assert!(is_routing_change(DELETE_RULE, &rule(24_001)));
        assert!(!is_routing_change(DELETE_RULE, &rule(32_766)));

        let rules = |table: &[u8], chain: &[u8]| {
            [vec![0; 4], attribute_of(1, table), attribute_of(2, chain)].concat()
        };
        assert!(is_ruleset_change(10 << 8 | 2, &rules(b"skep\0", b"")));
        assert!(is_ruleset_change(
            10 << 8 | 8,
            &rules(b"filter\0", b"DOCKER-USER\0")
        ));
        assert!(!is_ruleset_change(
            10 << 8 | 8,
            &rules(b"filter\0", b"DOCKER\0")
        ));
        let forward = rules(b"filter\0", b"FORWARD\0");
        assert!(!is_ruleset_change(10 << 8 | 6, &forward));
        let jump = [forward, attribute_of(4, b"DOCKER-ISOLATION-STAGE-1\0")].concat();
        assert!(is_ruleset_change(10 << 8 | 6, &jump));
        assert!(is_ruleset_change(10 << 8, &rules(b"firewalld\0", b"")));
        assert!(!is_ruleset_change(10 << 8 | 6, &rules(b"firewalld\0", b"")));
        assert!(!is_ruleset_change(10 << 8 | 15, &[0; 12]));
    }

    #[test]
    fn truncated_message_is_ignored() {
        for kind in [16, 25, 29, 33, 80, 10 << 8 | 8] {
            for length in 0..24 {
                assert!(!is_routing_change(kind, &vec![0; length]));
                assert!(!is_ruleset_change(kind, &vec![0; length]));
                assert!(parse_messages(&vec![0; length]).all(|n| n.body.is_empty()));
            }
        }
    }
}
