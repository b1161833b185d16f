//! Answers a DNS query from the index of names, or leaves it to the upstream resolvers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rand::seq::SliceRandom;
use simple_dns::rdata::{OPT, PTR, RData};
use simple_dns::{
    CLASS, Name, OPCODE, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, ResourceRecord,
    SimpleDnsError, TYPE, header_buffer,
};

use super::index::{NameIndex, QuerySource};

/// TTL of an answer in seconds; short because tasks come and go.
const TTL: u32 = 2;
/// Maximum UDP answer for a client without EDNS, in bytes.
const PLAIN_BYTES_MAX: u16 = 512;
/// Maximum UDP answer for any client, in bytes.
const UDP_BYTES_MAX: u16 = 4096;

/// Name that always resolves, for testing whether a container's queries arrive. No service can have it.
pub const PROBE: &str = "_skep";

/// Result of a DNS query.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    /// Send this message back.
    Answer(Vec<u8>),
    /// Forward the query to the upstream resolvers.
    Forward,
    /// Send nothing, because the message was no query.
    Nothing,
}

/// Result of a lookup in the index of names.
enum LookupResult {
    Addrs(Vec<IpAddr>),
    /// The name that belongs to an address.
    Name(String),
    /// NXDOMAIN: nothing has this name or address, and no other resolver may be asked.
    Nobody,
}

/// Processes one DNS message. Over UDP, an answer that is too long for the client is truncated and
/// flagged as such.
pub fn handle_query(
    index: &NameIndex,
    asker: QuerySource<'_>,
    question: &[u8],
    is_udp: bool,
) -> Reply {
    if header_buffer::has_flags(question, PacketFlag::RESPONSE) != Ok(false) {
        return Reply::Nothing;
    }
    if !index.is_known_client(asker) {
        return error_response(question, RCODE::Refused);
    }
    let request = match Packet::parse(question) {
        Ok(request) => request,
        // A record type that is unknown here may be known upstream.
        Err(SimpleDnsError::InvalidQType(_)) if index.may_forward_upstream(asker) => {
            return Reply::Forward;
        }
        Err(_) => return error_response(question, RCODE::FormatError),
    };
    if request.opcode() != OPCODE::StandardQuery {
        return error_response(question, RCODE::NotImplemented);
    }
    let [asked] = request.questions.as_slice() else {
        return error_response(question, RCODE::FormatError);
    };
    let found = match look_up_question(index, asker, asked) {
        Some(found) => found,
        None if index.may_forward_upstream(asker) => return Reply::Forward,
        None => LookupResult::Nobody,
    };
    let mut answer = Packet::new_reply(request.id());
    answer.set_flags(PacketFlag::AUTHORITATIVE_ANSWER | PacketFlag::RECURSION_AVAILABLE);
    if request.has_flags(PacketFlag::RECURSION_DESIRED) {
        answer.set_flags(PacketFlag::RECURSION_DESIRED);
    }
    answer.questions.push(asked.clone());
    let record = |data| ResourceRecord::new(asked.qname.clone(), CLASS::IN, TTL, data);
    match &found {
        LookupResult::Addrs(addrs) => {
            let addrs = addrs.iter().filter(|addr| matches_qtype(addr, asked.qtype));
            answer.answers = addrs.map(|addr| record(address_record(*addr))).collect();
            // Clients use the first address, so a random order spreads the load.
            answer.answers.shuffle(&mut rand::rng());
        }
        LookupResult::Name(name) => match Name::new(name) {
            Ok(name) => answer.answers.push(record(RData::PTR(PTR(name)))),
            Err(_) => *answer.rcode_mut() = RCODE::NameError,
        },
        LookupResult::Nobody => *answer.rcode_mut() = RCODE::NameError,
    }
    let mut bytes_max = if is_udp { PLAIN_BYTES_MAX } else { u16::MAX };
    if let Some(asked) = request.opt() {
        *answer.opt_mut() = Some(OPT {
            opt_codes: Vec::new(),
            udp_packet_size: UDP_BYTES_MAX,
            version: 0,
        });
        if is_udp {
            bytes_max = asked.udp_packet_size.clamp(PLAIN_BYTES_MAX, UDP_BYTES_MAX);
        }
    }
    match serialize_truncated(answer, usize::from(bytes_max)) {
        Some(bytes) => Reply::Answer(bytes),
        None => error_response(question, RCODE::ServerFailure),
    }
}

/// Looks up the name or address of a query; `None` if the index is not authoritative for it.
fn look_up_question(
    index: &NameIndex,
    asker: QuerySource<'_>,
    asked: &Question<'_>,
) -> Option<LookupResult> {
    if asked.qclass != QCLASS::CLASS(CLASS::IN) {
        return None;
    }
    let labels = name_labels(asked);
    if labels == [PROBE] {
        return Some(LookupResult::Addrs(vec![asker.addr]));
    }
    if asked.qtype == QTYPE::TYPE(TYPE::PTR)
        && let Some(addr) = parse_reverse_name(&labels)
    {
        let name = index.reverse_lookup(asker, addr)?;
        return Some(name.map_or(LookupResult::Nobody, LookupResult::Name));
    }
    index
        .find_addrs(asker, &labels.join("."))
        .map(LookupResult::Addrs)
}

fn name_labels(asked: &Question<'_>) -> Vec<String> {
    let labels = asked.qname.as_bytes();
    labels
        .map(|label| String::from_utf8_lossy(label).to_lowercase())
        .collect()
}

/// Returns the name that a query asks for, in lower case.
pub fn queried_name(question: &[u8]) -> Option<String> {
    let request = Packet::parse(question).ok()?;
    Some(name_labels(request.questions.first()?).join("."))
}

/// Parses the address of a reverse lookup: "4.3.2.1.in-addr.arpa".
fn parse_reverse_name(labels: &[String]) -> Option<IpAddr> {
    let [reversed @ .., family, arpa] = labels else {
        return None;
    };
    let parts: Vec<&str> = reversed.iter().rev().map(String::as_str).collect();
    match (family.as_str(), arpa.as_str(), parts.len()) {
        ("in-addr", "arpa", 4) => parts.join(".").parse::<Ipv4Addr>().ok().map(IpAddr::V4),
        ("ip6", "arpa", 32) => {
            let groups: Vec<String> = parts.chunks(4).map(<[&str]>::concat).collect();
            groups.join(":").parse::<Ipv6Addr>().ok().map(IpAddr::V6)
        }
        _ => None,
    }
}

fn matches_qtype(addr: &IpAddr, qtype: QTYPE) -> bool {
    match qtype {
        QTYPE::TYPE(TYPE::A) => addr.is_ipv4(),
        QTYPE::TYPE(TYPE::AAAA) => addr.is_ipv6(),
        QTYPE::ANY => true,
        _ => false,
    }
}

fn address_record(addr: IpAddr) -> RData<'static> {
    match addr {
        IpAddr::V4(addr) => RData::A(addr.into()),
        IpAddr::V6(addr) => RData::AAAA(addr.into()),
    }
}

/// Serializes the message in at most `bytes_max` bytes, with fewer answers if necessary.
fn serialize_truncated(mut answer: Packet<'_>, bytes_max: usize) -> Option<Vec<u8>> {
    loop {
        let bytes = answer.build_bytes_vec_compressed().ok()?;
        if bytes.len() <= bytes_max {
            return Some(bytes);
        }
        let over = bytes.len() - bytes_max;
        let each = bytes.len() / answer.answers.len().max(1);
        let keep = answer.answers.len().checked_sub(over / each.max(1) + 1)?;
        answer.answers.truncate(keep);
        answer.set_flags(PacketFlag::TRUNCATION);
    }
}

/// Builds an error response. The header alone suffices for a query that cannot be parsed.
pub fn error_response(question: &[u8], code: RCODE) -> Reply {
    let Ok(id) = header_buffer::id(question) else {
        return Reply::Nothing;
    };
    let mut answer = Packet::new_reply(id);
    answer.set_flags(PacketFlag::RECURSION_AVAILABLE);
    *answer.rcode_mut() = code;
    if let Ok(request) = Packet::parse(question) {
        *answer.opcode_mut() = request.opcode();
        if request.has_flags(PacketFlag::RECURSION_DESIRED) {
            answer.set_flags(PacketFlag::RECURSION_DESIRED);
        }
        // Omits several questions, because short compressed names could make a huge response.
        if request.questions.len() == 1 {
            answer.questions = request.questions;
        }
    }
    answer
        .build_bytes_vec()
        .map_or(Reply::Nothing, Reply::Answer)
}
