//! Checks that iptables lets containers on the engine's own bridges reach a published port of their
//! host. Such a connection crosses from one bridge to another, which the engine's isolation drops.
//! Pure.

/// Maximum depth of jumps between chains.
const DEPTH_MAX: usize = 16;

/// A forwarded packet of a connection to a published port.
#[derive(Debug, Clone, Copy)]
struct Packet<'a> {
    from: &'a str,
    to: &'a str,
    state: &'a str,
}

/// Returns the fault if the rules, as `iptables -S` lists them, drop such connections to tasks on the
/// bridge `ingress`. Rules with conditions beyond devices and connection state are ignored.
pub fn find_blocking_rule(listed: &str, ingress: &str) -> Option<String> {
    let is_engines = |word: &&str| *word == "docker0" || word.starts_with("br-");
    let mut bridges: Vec<&str> = listed.split_whitespace().filter(is_engines).collect();
    bridges.sort_unstable();
    bridges.dedup();
    bridges.into_iter().find_map(|bridge| {
        let packets = [(bridge, ingress, "NEW"), (ingress, bridge, "ESTABLISHED")];
        let rule = packets.into_iter().find_map(|(from, to, state)| {
            trace_chain(listed, "FORWARD", Packet { from, to, state }, DEPTH_MAX)?.err()
        })?;
        Some(format!(
            "containers on {bridge} cannot reach published ports at this host's own address: \
             iptables drops them at '{rule}'; FORWARD must jump to DOCKER-USER first, and Skep's \
             rules must come first in DOCKER-USER"
        ))
    })
}

/// Follows a packet through a chain. `Err` is the rule that drops it; `None`: the chain returns.
fn trace_chain<'a>(
    listed: &'a str,
    chain: &str,
    packet: Packet<'_>,
    depth: usize,
) -> Option<Result<(), &'a str>> {
    let depth = depth.checked_sub(1)?;
    let prefix = format!("-A {chain} ");
    for line in listed.lines() {
        let rule = line.strip_prefix(&prefix);
        match rule.and_then(|rule| target_if_rule_matches(rule, packet)) {
            None => {}
            Some("ACCEPT") => return Some(Ok(())),
            Some("DROP" | "REJECT") => return Some(Err(line)),
            Some("RETURN") => return None,
            Some(other) => {
                if let Some(decided) = trace_chain(listed, other, packet, depth) {
                    return Some(decided);
                }
            }
        }
    }
    None
}

/// Returns a rule's target if the rule is known to match the packet.
fn target_if_rule_matches<'a>(rule: &'a str, packet: Packet<'_>) -> Option<&'a str> {
    let is_device = |pattern: &str, device: &str| match pattern.strip_suffix('+') {
        Some(prefix) => device.starts_with(prefix),
        None => device == pattern,
    };
    let mut words = rule.split(' ').peekable();
    loop {
        let is_negated = words.next_if_eq(&"!").is_some();
        let matches = match (words.next()?, words.next()?) {
            ("-j", target) => return Some(target),
            ("-i", pattern) => is_device(pattern, packet.from),
            ("-o", pattern) => is_device(pattern, packet.to),
            ("-m", "conntrack") => true,
            ("--ctstate", states) => states.split(',').any(|s| s == "DNAT" || s == packet.state),
            _ => return None,
        };
        if matches == is_negated {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ISOLATION: &str = "-A FORWARD -j DOCKER-USER
-A FORWARD -j STAGE-1
-A STAGE-1 -i skep-in ! -o skep-in -j STAGE-2
-A STAGE-1 -i docker0 ! -o docker0 -j STAGE-2
-A STAGE-2 -o skep-in -j DROP
-A STAGE-2 -o docker0 -j DROP
-A DOCKER-USER -s 192.0.2.1/32 -j DROP
-A DOCKER-USER -o skep-+ -j ACCEPT
";
    const REPLIES: &str = "-A DOCKER-USER -i skep-+ -m conntrack --ctstate DNAT -j ACCEPT\n";

    #[test]
    fn the_rule_that_drops_a_request_or_its_reply_is_named() {
        let rule = |listed: &str| {
            let fault = find_blocking_rule(listed, "skep-in")?;
            fault.split('\'').nth(2).map(str::to_owned)
        };
        assert_eq!(rule(ISOLATION).unwrap(), "-A STAGE-2 -o docker0 -j DROP");
        let whole = [ISOLATION, REPLIES].concat();
        assert_eq!(rule(&whole), None);
        let unused = whole.replace("-A FORWARD -j DOCKER-USER\n", "");
        assert_eq!(rule(&unused).unwrap(), "-A STAGE-2 -o skep-in -j DROP");
        let own = "-A DOCKER-USER -i br-1 -j REJECT --reject-with icmp-port-unreachable";
        assert_eq!(rule(&format!("{own}\n{whole}")).unwrap(), own);
        assert_eq!(rule("-A FORWARD -i docker0 -j FORWARD"), None);
    }
}
