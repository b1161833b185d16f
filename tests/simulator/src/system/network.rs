//! The wires between the hosts' TCP stacks, which are turmoil's.
//!
//! A wire delivers the packets of a connection in order. Loss and partitions hold them back, as
//! retransmission does, until the connection times out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use turmoil_net::{
    EnterGuard, HostId, KernelConfig, Net, Packet, TcpFlags, TcpSegment, Transport, netstat,
};

use super::{Millis, SECOND, now};
use crate::dice::Dice;

/// Ports from here on are those of clients.
const EPHEMERAL_MIN: u16 = 32_768;
/// How long data may stay unacknowledged, as clients and servers set `TCP_USER_TIMEOUT`.
const CLIENT_TIMEOUT: Millis = 5 * SECOND;
const SERVER_TIMEOUT: Millis = 15 * SECOND;
/// Time after which TCP keepalive notices that the other side has gone without a word.
const KEEPALIVE: Millis = 25 * SECOND;
/// Delay of a packet that was lost: Linux's minimum retransmission timeout.
const RETRANSMISSION: Millis = 200;
/// Size of socket buffers, bytes.
const BUFFER_BYTES: usize = 8 << 20;

/// Fault on the packets from some hosts to others.
#[derive(Debug, Clone)]
pub struct Impairment {
    pub from: BTreeSet<usize>,
    pub to: BTreeSet<usize>,
    pub effect: Effect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// No packet arrives.
    Cut,
    /// No packet arrives at a listener's port.
    ClosedPorts,
    /// Packets take up to this much longer, and this percentage of them is lost.
    Slow(Millis, u32),
}

/// One direction of a connection.
type Flow = (SocketAddr, SocketAddr);

struct InFlight {
    sent: Millis,
    due: Millis,
    packet: Packet,
}

pub struct Network {
    stacks: EnterGuard,
    ids: Vec<HostId>,
    flows: BTreeMap<Flow, VecDeque<InFlight>>,
    /// Half-open connections, each with the time and the reset that ends it.
    half_open: VecDeque<(Millis, Packet)>,
    /// By the number of the fault that causes each.
    pub impairments: BTreeMap<u64, Vec<Impairment>>,
    pub powered_off: BTreeSet<usize>,
    dice: Dice,
    /// Digest of every packet and its time.
    pub trace: DefaultHasher,
}

pub fn ip(host: usize) -> IpAddr {
    Ipv4Addr::new(192, 0, 2, host as u8 + 1).into()
}

pub fn host_at(ip: IpAddr) -> usize {
    match ip {
        IpAddr::V4(ip) => usize::from(ip.octets()[3]).wrapping_sub(1),
        IpAddr::V6(_) => usize::MAX,
    }
}

impl Network {
    pub fn new(hosts: usize, dice: Dice) -> Self {
        let config = KernelConfig::default()
            .mtu(65_000)
            .send_buf_cap(BUFFER_BYTES)
            .recv_buf_cap(BUFFER_BYTES)
            .retx_threshold(u32::MAX);
        let mut net = Net::with_config(config);
        let ids = (0..hosts).map(|host| net.add_host(ip(host))).collect();
        Self {
            stacks: net.enter(),
            ids,
            flows: BTreeMap::new(),
            half_open: VecDeque::new(),
            impairments: BTreeMap::new(),
            powered_off: BTreeSet::new(),
            dice,
            trace: DefaultHasher::new(),
        }
    }

    /// Directs calls on sockets to this host.
    pub fn select_host(&self, host: usize) {
        self.stacks.set_current(self.ids[host]);
    }

    /// Puts what the hosts have written onto the wires. Returns whether there was anything.
    pub fn transmit(&mut self) -> bool {
        let mut packets = Vec::new();
        self.stacks.egress_all(&mut packets);
        let any = !packets.is_empty();
        for packet in packets {
            self.send(packet);
        }
        any
    }

    fn send(&mut self, packet: Packet) {
        let Transport::Tcp(segment) = &packet.payload else {
            return;
        };
        let flow = (
            SocketAddr::new(packet.src, segment.src_port),
            SocketAddr::new(packet.dst, segment.dst_port),
        );
        (now(), flow, &segment.payload).hash(&mut self.trace);
        let mut due = now() + 1;
        for effect in effects(&self.impairments, flow) {
            if let Effect::Slow(delay, loss) = effect {
                due += self.dice.roll(delay) + RETRANSMISSION * u64::from(self.dice.percent(loss));
            }
        }
        let sent = now();
        let queue = self.flows.entry(flow).or_default();
        queue.push_back(InFlight { sent, due, packet });
    }

    /// Delivers the packets that are due, and calls `wake` for each host that has something to read.
    /// Returns when the next packet is due.
    pub fn deliver(&mut self, mut wake: impl FnMut(usize)) -> Option<Millis> {
        while let Some((_, reset)) = self.half_open.pop_front_if(|(at, _)| *at <= now()) {
            wake(host_at(reset.dst));
            self.stacks.deliver(reset);
        }
        let mut next = None;
        self.flows.retain(|&(from, to), queue| {
            let mut deliver = |packet: Packet| {
                if !is_bare_ack(&packet) {
                    wake(host_at(packet.dst));
                }
                self.stacks.deliver(packet);
            };
            let is_blocked = self.powered_off.contains(&host_at(to.ip()))
                || effects(&self.impairments, (from, to)).any(|effect| match effect {
                    Effect::Cut => true,
                    Effect::ClosedPorts => to.port() < EPHEMERAL_MIN,
                    Effect::Slow(..) => false,
                });
            if !is_blocked {
                while let Some(first) = queue.pop_front_if(|first| first.due <= now()) {
                    deliver(first.packet);
                }
                next = next.into_iter().chain(queue.front().map(|f| f.due)).min();
                return !queue.is_empty();
            }
            // The side that waits for an acknowledgement gives up. A connect has its caller's timeout.
            let Some(first) = queue.front() else {
                return false;
            };
            let (waiting, other) = if is_bare_ack(&first.packet) {
                (to, from)
            } else {
                (from, to)
            };
            let timeout = if waiting.port() < EPHEMERAL_MIN {
                SERVER_TIMEOUT
            } else {
                CLIENT_TIMEOUT
            };
            if now() < first.sent + timeout {
                return true;
            }
            if !flags(&first.packet).syn || flags(&first.packet).ack {
                deliver(reset_packet(other, waiting));
                self.half_open
                    .push_back((now() + KEEPALIVE, reset_packet(waiting, other)));
            }
            false
        });
        next
    }

    /// Ends all connections of a host, with what it has written but not yet sent. The other sides are
    /// told if the host's kernel lives on.
    pub fn disconnect(&mut self, host: usize, tell: bool) {
        for socket in netstat(ip(host)).entries {
            let Some(peer) = socket.peer else { continue };
            self.stacks.deliver(reset_packet(peer, socket.local));
            let reset = reset_packet(socket.local, peer);
            if tell {
                self.send(reset)
            } else {
                self.half_open.push_back((now() + KEEPALIVE, reset))
            }
        }
    }
}

fn effects(all: &BTreeMap<u64, Vec<Impairment>>, (from, to): Flow) -> impl Iterator<Item = Effect> {
    let (from, to) = (host_at(from.ip()), host_at(to.ip()));
    let hits = move |i: &&Impairment| from != to && i.from.contains(&from) && i.to.contains(&to);
    all.values().flatten().filter(hits).map(|i| i.effect)
}

fn flags(packet: &Packet) -> TcpFlags {
    match &packet.payload {
        Transport::Tcp(segment) => segment.flags,
        Transport::Udp(_) => TcpFlags::default(),
    }
}

fn is_bare_ack(packet: &Packet) -> bool {
    let TcpFlags {
        syn, fin, rst, psh, ..
    } = flags(packet);
    !(syn || fin || rst || psh)
}

fn reset_packet(from: SocketAddr, to: SocketAddr) -> Packet {
    let segment = TcpSegment {
        src_port: from.port(),
        dst_port: to.port(),
        seq: 0,
        ack: 0,
        flags: TcpFlags {
            rst: true,
            ..TcpFlags::default()
        },
        window: 0,
        payload: bytes::Bytes::new(),
    };
    Packet {
        src: from.ip(),
        dst: to.ip(),
        ttl: 64,
        payload: Transport::Tcp(segment),
    }
}
