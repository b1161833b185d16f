//! Parser for `--network backend` and `--network name=backend,alias=db,ip=10.0.16.5`.

use std::net::Ipv4Addr;

use skep_proto::v1::NetworkAttachment;

use super::ParseResult;
use super::mount::split_fields;

const EXAMPLE: &str = "expected backend, or name=backend,alias=db";
/// Maximum addresses in one range.
const RANGE_MAX: u32 = 1_000;

/// Parses a network attachment in the short or long form.
pub fn parse_network_attachment(text: &str) -> ParseResult<NetworkAttachment> {
    let mut attachment = NetworkAttachment::default();
    if !text.contains('=') {
        text.trim().clone_into(&mut attachment.network);
    } else {
        for field in split_fields(text)? {
            let (key, value) = field.split_once('=').unwrap_or((&field, ""));
            match key.trim().to_ascii_lowercase().as_str() {
                "name" => value.clone_into(&mut attachment.network),
                "alias" => attachment.aliases.push(value.to_owned()),
                "vip" => value.clone_into(&mut attachment.virtual_addr),
                "ip" => attachment.addrs.extend(parse_address_range(value)?),
                "driver-opt" => {
                    let (key, value) = value.split_once('=').unwrap_or((value, ""));
                    let options = &mut attachment.options;
                    options.insert(key.to_owned(), value.to_owned());
                }
                other => {
                    return Err(format!(
                        "unknown field {other:?}; expected name, alias, vip, ip or driver-opt"
                    ));
                }
            }
        }
    }
    if attachment.network.is_empty() {
        return Err(format!("the network name is missing; {EXAMPLE}"));
    }
    Ok(attachment)
}

/// Parses an address, or an inclusive range: `10.0.16.5-10.0.16.9`.
pub fn parse_address_range(text: &str) -> ParseResult<Vec<String>> {
    let Some((first, last)) = text.split_once('-') else {
        return Ok(vec![text.trim().to_owned()]);
    };
    let addr = |text: &str| {
        let addr: Result<Ipv4Addr, _> = text.trim().parse();
        addr.map(u32::from)
            .map_err(|_| format!("{text:?} is not an IPv4 address"))
    };
    let (first, last) = (addr(first)?, addr(last)?);
    if first > last {
        return Err(format!("the range {text} ends before it starts"));
    }
    if last - first >= RANGE_MAX {
        return Err(format!(
            "the range {text} has more than {RANGE_MAX} addresses"
        ));
    }
    Ok((first..=last)
        .map(|addr| Ipv4Addr::from(addr).to_string())
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_is_a_name_with_optional_aliases() {
        assert_eq!(
            parse_network_attachment("backend").unwrap().network,
            "backend"
        );
        let long =
            parse_network_attachment("name=backend,alias=db,alias=store,driver-opt=a=b=c").unwrap();
        assert_eq!(long.network, "backend");
        assert_eq!(long.aliases, ["db", "store"]);
        assert_eq!(long.options["a"], "b=c");
        let own = "name=backend,vip=10.0.16.4,ip=10.0.16.9,ip=10.0.16.254-10.0.17.1";
        let own = parse_network_attachment(own).unwrap();
        assert_eq!(own.virtual_addr, "10.0.16.4");
        let addrs = [
            "10.0.16.9",
            "10.0.16.254",
            "10.0.16.255",
            "10.0.17.0",
            "10.0.17.1",
        ];
        assert_eq!(own.addrs, addrs);
        for (text, why) in [
            ("", "missing"),
            ("alias=db", "missing"),
            ("name=a,ip6=fd00::1", "unknown field \"ip6\""),
            ("name=a,ip=10.0.0.9-10.0.0.1", "ends before"),
            ("name=a,ip=10.0.0.9-10", "\"10\" is not an IPv4"),
            ("name=a,ip=10.0.0.0-10.1.0.0", "more than 1000"),
        ] {
            let error = parse_network_attachment(text).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
