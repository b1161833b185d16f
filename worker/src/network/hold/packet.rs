//! First packet of a held connection: builds the packet to send again, or a refusal. Pure.

use std::net::{IpAddr, SocketAddr};

/// IP protocol numbers.
const TCP: u8 = 6;
const UDP: u8 = 17;
/// Lengths of headers: IPv4 without options, IPv6, and TCP without options.
const HEADER_V4: u8 = 20;
const HEADER_V6: usize = 40;
const HEADER_TCP: u8 = 20;
/// TCP flags of the answer that refuses a connection: RST and ACK.
const REFUSED: u8 = 0x14;
/// Hop limit of the answer that refuses a connection.
const HOPS: u8 = 64;

/// IP packet with its source and destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packet {
    bytes: Vec<u8>,
    /// Length of the IP header in bytes.
    header: usize,
    protocol: u8,
    /// Source address and port.
    pub client: SocketAddr,
    /// Destination address and port, before any NAT.
    pub server: SocketAddr,
}

impl Packet {
    /// Parses a packet, which may be cut short after its ports; `None` if it has no ports.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (header, protocol, from, to) = match bytes.first()? >> 4 {
            4 => (
                usize::from(bytes.first()? & 0xf) * 4,
                *bytes.get(9)?,
                IpAddr::from(*bytes.get(12..)?.first_chunk::<4>()?),
                IpAddr::from(*bytes.get(16..)?.first_chunk::<4>()?),
            ),
            6 => (
                HEADER_V6,
                *bytes.get(6)?,
                IpAddr::from(*bytes.get(8..)?.first_chunk::<16>()?),
                IpAddr::from(*bytes.get(24..)?.first_chunk::<16>()?),
            ),
            _ => return None,
        };
        let ports = bytes.get(header..)?;
        let port = |at: usize| Some(u16::from_be_bytes(*ports.get(at..)?.first_chunk()?));
        Some(Self {
            client: SocketAddr::new(from, port(0)?),
            server: SocketAddr::new(to, port(2)?),
            bytes: bytes.to_vec(),
            header,
            protocol,
        })
    }

    /// Returns the key of the connection: protocol, source and destination.
    pub fn flow_key(&self) -> (u8, SocketAddr, SocketAddr) {
        (self.protocol, self.client, self.server)
    }

    /// Returns the packet to send again, with a new checksum; `None` if it was cut short, or is
    /// neither TCP nor UDP. Packets of this host and its containers have no checksum yet, because
    /// devices usually add it.
    pub fn to_retransmission(&self) -> Option<Vec<u8>> {
        let length = |at: usize| Some(u16::from_be_bytes(*self.bytes.get(at..)?.first_chunk()?));
        let length = match self.client {
            SocketAddr::V4(_) => usize::from(length(2)?),
            SocketAddr::V6(_) => usize::from(length(4)?) + HEADER_V6,
        };
        let mut bytes = self.bytes.get(..length)?.to_vec();
        let place = match self.protocol {
            TCP => 16,
            UDP => 6,
            _ => return None,
        };
        let segment = bytes.get_mut(self.header..)?;
        segment.get_mut(place..place + 2)?.fill(0);
        let sum = transport_checksum(self.client.ip(), self.server.ip(), self.protocol, segment);
        segment
            .get_mut(place..place + 2)?
            .copy_from_slice(&sum.to_be_bytes());
        Some(bytes)
    }

    /// Returns the TCP reset by which the server refuses the connection; `None` for other
    /// protocols, whose clients do not wait for an answer.
    pub fn to_tcp_reset(&self) -> Option<Vec<u8>> {
        if self.protocol != TCP {
            return None;
        }
        let sequence = *self.bytes.get(self.header + 4..)?.first_chunk()?;
        let expected = u32::from_be_bytes(sequence).wrapping_add(1);
        let (from, to) = (self.server, self.client);
        let mut segment = Vec::with_capacity(HEADER_TCP.into());
        segment.extend(from.port().to_be_bytes());
        segment.extend(to.port().to_be_bytes());
        segment.extend([0; 4]);
        segment.extend(expected.to_be_bytes());
        // Rest of the TCP header: length in words, flags; then window, checksum and urgent pointer.
        segment.extend([5 << 4, REFUSED, 0, 0, 0, 0, 0, 0]);
        let sum = transport_checksum(from.ip(), to.ip(), TCP, &segment);
        segment.get_mut(16..18)?.copy_from_slice(&sum.to_be_bytes());
        let length = HEADER_V4 + HEADER_TCP;
        let header = match from {
            // The checksum stays 0, because the kernel fills it in.
            SocketAddr::V4(_) => vec![0x45, 0, 0, length, 0, 0, 0x40, 0, HOPS, TCP, 0, 0],
            SocketAddr::V6(_) => vec![0x60, 0, 0, 0, 0, HEADER_TCP, TCP, HOPS],
        };
        Some([header, octets(from.ip()), octets(to.ip()), segment].concat())
    }
}

/// Returns an address in network byte order.
pub fn octets(addr: IpAddr) -> Vec<u8> {
    match addr {
        IpAddr::V4(addr) => addr.octets().to_vec(),
        IpAddr::V6(addr) => addr.octets().to_vec(),
    }
}

/// Returns the Internet checksum of a segment with its pseudo-header (RFC 9293, RFC 8200).
fn transport_checksum(from: IpAddr, to: IpAddr, protocol: u8, segment: &[u8]) -> u16 {
    let length = u32::try_from(segment.len()).unwrap_or(0).to_be_bytes();
    let rest = [length, [0, 0, 0, protocol]].concat();
    let sum = internet_checksum(&[&octets(from)[..], &octets(to)[..], &rest[..], segment].concat());
    // In UDP, 0 means "no checksum"; in ones' complement, 0xffff is the same number.
    if sum == 0 { 0xffff } else { sum }
}

/// Returns the internet checksum (RFC 1071).
pub fn internet_checksum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2).map(|pair| match pair {
        [high, low] => u32::from(u16::from_be_bytes([*high, *low])),
        [high] => u32::from(*high) << 8,
        _ => 0,
    });
    let sum = words.sum::<u32>();
    let sum = (sum & 0xffff) + (sum >> 16);
    !u16::try_from((sum + (sum >> 16)) & 0xffff).unwrap_or(0)
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Returns the first packet of a TCP connection, without a checksum.
    pub fn syn(client: &str, server: &str) -> Vec<u8> {
        let (from, to): (SocketAddr, SocketAddr) =
            (client.parse().unwrap(), server.parse().unwrap());
        let mut bytes = match (from.ip(), to.ip()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                let header = [0x45, 0, 0, 40, 0, 1, 0x40, 0, 64, 6, 0, 0];
                [&header[..], &from.octets(), &to.octets()].concat()
            }
            (IpAddr::V6(from), IpAddr::V6(to)) => {
                let header = [0x60, 0, 0, 0, 0, 20, 6, 64];
                [&header[..], &from.octets(), &to.octets()].concat()
            }
            _ => panic!("two families"),
        };
        bytes.extend(from.port().to_be_bytes());
        bytes.extend(to.port().to_be_bytes());
        bytes.extend([0, 0, 0, 9, 0, 0, 0, 0, 0x50, 2, 0xfa, 0xf0, 0, 0, 0, 0]);
        bytes
    }

    /// Whether the checksum of a packet is valid.
    fn has_valid_checksum(packet: &[u8]) -> bool {
        let parsed = Packet::parse(packet).unwrap();
        let segment = &packet[parsed.header..];
        // The sum over a segment with a valid checksum is 0, which is written as 0xffff.
        transport_checksum(parsed.client.ip(), parsed.server.ip(), 6, segment) == 0xffff
    }

    #[test]
    fn forwarded_packet_has_a_valid_checksum() {
        for (client, server) in [
            ("192.0.2.7:50000", "192.0.2.1:8080"),
            ("[2001:db8::7]:50000", "[2001:db8::1]:8080"),
        ] {
            let bytes = syn(client, server);
            assert!(!has_valid_checksum(&bytes));
            let packet = Packet::parse(&bytes).unwrap();
            assert_eq!(packet.client, client.parse().unwrap());
            assert_eq!(packet.server, server.parse().unwrap());
            let again = packet.to_retransmission().unwrap();
            assert!(has_valid_checksum(&again));
            assert_eq!(again.len(), bytes.len());
        }
    }

    #[test]
    fn reset_acknowledges_the_connection_sequence_number() {
        for (client, server) in [
            ("192.0.2.7:50000", "192.0.2.1:8080"),
            ("[2001:db8::7]:50000", "[2001:db8::1]:8080"),
        ] {
            let packet = Packet::parse(&syn(client, server)).unwrap();
            let refusal = packet.to_tcp_reset().unwrap();
            assert!(has_valid_checksum(&refusal));
            let back = Packet::parse(&refusal).unwrap();
            assert_eq!((back.client, back.server), (packet.server, packet.client));
            let segment = &refusal[back.header..];
            assert_eq!(segment[8..12], [0, 0, 0, 10]);
            assert_eq!(segment[13], 0x14);
        }
    }

    #[test]
    fn truncated_packet_is_not_sent() {
        let whole = syn("192.0.2.7:50000", "192.0.2.1:8080");
        for length in 0..whole.len() {
            let packet = Packet::parse(&whole[..length]);
            assert_eq!(packet.is_some(), length >= 24, "{length}");
            let sent = packet.as_ref().and_then(Packet::to_retransmission);
            assert_eq!(sent, None, "{length}");
        }
        let mut datagram = whole;
        datagram[9] = 17;
        assert_eq!(Packet::parse(&datagram).unwrap().to_tcp_reset(), None);
        datagram[9] = 132;
        assert_eq!(Packet::parse(&datagram).unwrap().to_retransmission(), None);
    }
}
