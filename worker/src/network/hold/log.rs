//! Reads the packets that our nftables rules log: the kernel sends a copy of each
//! (`linux/netfilter/nfnetlink_log.h`).

use std::io::{self, ErrorKind, Write as _};
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, send,
    socket,
};
use tokio::net::UnixDatagram;

use crate::network::kernel::conntrack::{
    build_message, encode_attribute, find_attribute, parse_messages,
};
use crate::network::plan::service::{LOG_GROUP, LOG_PACKET_BYTES, log_and_drop_statement};

/// Size of the buffer for one read from the netlink socket; larger than any message.
const BUFFER_BYTES: usize = 64 << 10;
/// Maximum packets taken from the netlink socket at once.
const PACKETS_MAX: usize = 1024;

/// Netlink message types: subsystem and command.
const PACKET: u16 = 4 << 8;
const CONFIGURE: u16 = 4 << 8 | 1;
/// Netlink flags of a request that is to be acknowledged.
const REQUEST: u16 = 1 | 4;
/// Netlink attribute types of a request, and those of a logged packet.
const COMMAND: u16 = 1;
const MODE: u16 = 2;
const THRESHOLD: u16 = 5;
const PAYLOAD: u16 = 9;
const PREFIX: u16 = 10;
/// Value of [`COMMAND`] that subscribes to a group, and of [`MODE`] that copies packets.
const BIND: u8 = 1;
const COPY_PACKETS: u8 = 2;

/// Whether this kernel can log packets to a process. One that does not would refuse all other rules
/// in the same script. Checked once, by a dry run.
pub fn is_supported() -> bool {
    *ANSWER.get_or_init(|| {
        check_support()
            .inspect_err(|why| tracing::warn!(%why, "{FAULT}"))
            .is_ok()
    })
}

static ANSWER: OnceLock<bool> = OnceLock::new();

/// Returns the error if a service needs packets logged and the kernel does not support it.
pub fn missing_support_error() -> Option<String> {
    (ANSWER.get() == Some(&false)).then(|| FAULT.to_owned())
}

const FAULT: &str = "connections to services that are scaled to zero are refused, not queued: this host's kernel \
     has no nfnetlink_log or nft_log";

fn check_support() -> Result<(), String> {
    let mut check = Command::new("nft")
        .args(["-c", "-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| format!("nft: {error}"))?;
    let rule = log_and_drop_statement("x");
    let script = format!(
        "add table ip skep-check\nadd chain ip skep-check x\nadd rule ip skep-check x {rule}\n"
    );
    let stdin = check.stdin.take();
    let written = stdin.map(|mut stdin| stdin.write_all(script.as_bytes()));
    let output = check.wait_with_output();
    let output = output.map_err(|error| format!("nft: {error}"))?;
    match (written, output.status.success()) {
        (Some(Ok(())), true) => Ok(()),
        _ => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}

/// A logged packet.
#[derive(Debug, PartialEq, Eq)]
pub struct LoggedPacket {
    /// Log prefix of the rule that logged the packet.
    pub prefix: String,
    pub packet: Vec<u8>,
}

/// Subscription to our log group. The netlink socket is held as a `UnixDatagram`: waiting and
/// reading work the same on any datagram socket.
#[derive(Debug)]
pub struct NflogSocket(UnixDatagram);

impl NflogSocket {
    /// Subscribes to logged packets in this thread's network namespace.
    pub fn open() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let protocol = SockProtocol::NetlinkNetFilter;
        let netlink = socket(AddressFamily::Netlink, SockType::Raw, flags, protocol)?;
        let fd = netlink.as_raw_fd();
        bind(fd, &NetlinkAddr::new(0, 0))?;
        let mode = [&LOG_PACKET_BYTES.to_be_bytes()[..], &[COPY_PACKETS, 0]].concat();
        // The kernel sends each packet at once, instead of many together.
        let threshold = encode_attribute(THRESHOLD, &1_u32.to_be_bytes());
        let settings = [encode_attribute(MODE, &mode), threshold].concat();
        for attributes in [encode_attribute(COMMAND, &[BIND]), settings] {
            send(fd, &build_config_request(&attributes), MsgFlags::empty())?;
            // The kernel's reply is there as soon as the request is sent.
            let mut answer = [0; 64];
            recv(fd, &mut answer, MsgFlags::empty())?;
            let code = answer.get(16..).and_then(|code| code.first_chunk());
            match code.map(|code| i32::from_ne_bytes(*code)) {
                Some(0) => {}
                code => return Err(io::Error::from_raw_os_error(-code.unwrap_or(-1))),
            }
        }
        Ok(Self(UnixDatagram::from_std(netlink.into())?))
    }

    /// Waits for logged packets. Cancel safe: none is lost when the future is dropped.
    pub async fn next_packets(&self) -> io::Result<Vec<LoggedPacket>> {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            self.0.readable().await?;
            let mut all = Vec::new();
            while all.len() < PACKETS_MAX {
                match self.0.try_recv(&mut buffer) {
                    Ok(n) => all.extend(parse_logged_packets(buffer.get(..n).unwrap_or_default())),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    // The receive buffer was full; clients retransmit the lost packets.
                    Err(error) if error.raw_os_error() == Some(Errno::ENOBUFS as i32) => {}
                    Err(error) => return Err(error),
                }
            }
            if !all.is_empty() {
                return Ok(all);
            }
        }
    }
}

fn build_config_request(attributes: &[u8]) -> Vec<u8> {
    build_message(CONFIGURE, REQUEST, 0, LOG_GROUP, attributes)
}

fn parse_logged_packets(messages: &[u8]) -> Vec<LoggedPacket> {
    let logged = parse_messages(messages).filter(|message| message.kind == PACKET);
    let packets = logged.filter_map(|message| {
        let (_, prefix) = find_attribute(message.attributes, PREFIX)?;
        let prefix = prefix.strip_suffix(&[0]).unwrap_or(prefix);
        Some(LoggedPacket {
            prefix: String::from_utf8_lossy(prefix).into_owned(),
            packet: find_attribute(message.attributes, PAYLOAD)?.1.to_vec(),
        })
    });
    packets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_read_with_their_prefix() {
        let message = |kind: u16, attributes: Vec<u8>| {
            let mut message = build_config_request(&attributes);
            message[4..6].copy_from_slice(&kind.to_ne_bytes());
            message
        };
        let packet = [
            encode_attribute(PREFIX, b"net/web\0"),
            encode_attribute(PAYLOAD, &[1, 2, 3]),
        ]
        .concat();
        let messages = [
            message(PACKET, packet.clone()),
            message(3, Vec::new()),
            message(PACKET, packet),
        ]
        .concat();
        let logged = parse_logged_packets(&messages);
        assert_eq!(logged.len(), 2);
        assert_eq!(logged[0].prefix, "net/web");
        assert_eq!(logged[0].packet, [1, 2, 3]);
        for length in 0..messages.len() {
            assert!(
                parse_logged_packets(&messages[..length]).len() < 2,
                "{length}"
            );
        }
    }
}
