//! Exceptions that networks need in the host's own firewall. Accepting a packet in our nftables
//! tables is not enough, because every other table has to accept it as well.
//!
//! - The engine's packet filter drops unknown traffic. Its chain `DOCKER-USER` is for the rules of
//!   others, and comes before what ufw and the like add.
//! - Containers send DNS queries to the host, which a firewall such as ufw would refuse.
//! - firewalld refuses traffic of all devices that are in none of its zones.

use skep_proto::ports::PROXY_PORT;

use crate::network::kernel::{hairpin, ipv6, run_and_capture_output, run_program};
use crate::network::plan::chains::BRIDGE_PREFIX;
use crate::network::plan::routes::{SEALED, TUNNEL};

/// Engine's chain for user-defined rules.
const USER_CHAIN: &str = "DOCKER-USER";

/// Matches of the iptables rules that accept forwarded traffic.
const PASSING: [&str; 6] = [
    "-i skep0",
    "-o skep0",
    "-i skep1",
    "-o skep1",
    "-o skep-+",
    // Published ports between our bridges and the engine's own, which it isolates from each other.
    "-i skep-+ -m conntrack --ctstate DNAT",
];

/// Returns the matches of the rules that accept incoming traffic, as `iptables -S` prints them.
fn input_accept_rules() -> [String; 5] {
    [
        "-i skep-+ -p udp -m udp --dport 53".to_owned(),
        "-i skep-+ -p tcp -m tcp --dport 53".to_owned(),
        // Only hosts of the swarm can send to the tunnels, and our own tables filter what arrives.
        "-i skepwg -p udp".to_owned(),
        "-i skep0 -p udp".to_owned(),
        // Accepts only connections that were redirected from published ports.
        format!("-p tcp -m tcp --dport {PROXY_PORT} -m conntrack --ctstate DNAT"),
    ]
}

/// Adds the missing exceptions for our traffic to the host's firewall. Returns a fault if local
/// containers still cannot reach the ports that are published on the bridge `ingress`.
pub async fn add_exceptions(ingress: Option<&str>) -> Result<Option<String>, String> {
    let listed = add_iptables_exceptions("iptables").await?;
    if ipv6::has_ipv6() {
        add_iptables_exceptions("ip6tables").await?;
    }
    add_to_firewalld_zone().await?;
    Ok(ingress.and_then(|bridge| hairpin::find_blocking_rule(&listed, bridge)))
}

/// Inserts the missing rules, and returns the list of all rules.
async fn add_iptables_exceptions(program: &str) -> Result<String, String> {
    // A host without iptables has no rules that could drop our traffic.
    let list = || run_program(program, &["-w", "5", "-S"], "");
    let listed = list().await.unwrap_or_default();
    let missing = missing_rules(&listed);
    for rule in &missing {
        let args = format!("-w 5 -I {rule}");
        run_program(program, &args.split(' ').collect::<Vec<_>>(), "").await?;
    }
    let is_misplaced = is_user_chain_misplaced(&listed);
    if is_misplaced {
        let jump = format!("FORWARD -j {USER_CHAIN}");
        let script = format!("*filter\n-D {jump}\n-I {jump}\nCOMMIT\n");
        let restore = format!("{program}-restore");
        // Fails if the engine is moving the jump too. A jump that stays misplaced is reported as a fault.
        if let Err(error) = run_program(&restore, &["-w", "5", "--noflush"], &script).await {
            tracing::debug!(%error, "cannot move the jump to {USER_CHAIN} to the top of FORWARD");
        }
    }
    if missing.is_empty() && !is_misplaced {
        Ok(listed)
    } else {
        Ok(list().await.unwrap_or_default())
    }
}

/// Whether FORWARD jumps to another chain of the engine before [`USER_CHAIN`]. Docker Engine 26
/// restores its rules in that order after firewalld has been reloaded.
fn is_user_chain_misplaced(listed: &str) -> bool {
    let jumps = listed
        .lines()
        .filter_map(|line| line.strip_prefix("-A FORWARD -j "));
    let mut chains = jumps.filter(|chain| chain.starts_with("DOCKER-"));
    chains
        .position(|chain| chain == USER_CHAIN)
        .is_some_and(|index| index > 0)
}

/// Returns the rules to insert into a filter that could drop our traffic.
fn missing_rules(listed: &str) -> Vec<String> {
    let has = |line: &str| listed.lines().any(|listed| listed == line);
    let has_engine = has(&format!("-N {USER_CHAIN}"));
    let passing = if has_engine {
        Some(USER_CHAIN)
    } else {
        has("-P FORWARD DROP").then_some("FORWARD")
    };
    let mut rules = Vec::new();
    if let Some(chain) = passing {
        rules.extend(PASSING.map(|what| format!("{chain} {what} -j ACCEPT")));
    }
    // The rules are added even if the policy accepts everything, because it may change unnoticed.
    if has_engine || has("-P INPUT DROP") {
        rules.extend(input_accept_rules().map(|what| format!("INPUT {what} -j ACCEPT")));
    }
    rules.retain(|rule| !has(&format!("-A {rule}")));
    rules
}

/// Reverts [`add_exceptions`], except for zones, whose entries have no effect without the devices.
pub async fn remove_exceptions() {
    let passing =
        [USER_CHAIN, "FORWARD"].map(|chain| PASSING.map(|what| format!("{chain} {what}")));
    let coming = input_accept_rules().map(|what| format!("INPUT {what}"));
    for rule in passing.into_iter().flatten().chain(coming) {
        let args = format!("-w 5 -D {rule} -j ACCEPT");
        let args: Vec<&str> = args.split(' ').collect();
        // The rule is in one of the chains, or in none if the engine does not filter.
        let _ = run_and_capture_output("iptables", &args, "").await;
        let _ = run_and_capture_output("ip6tables", &args, "").await;
    }
}

/// Zone of firewalld for devices that it does not filter. A reload of its settings removes them.
const ZONE: &str = "--zone=trusted";

/// Adds our devices to a firewalld zone, if firewalld is running. Includes the networks' bridges,
/// as not every engine adds them.
pub async fn add_to_firewalld_zone() -> Result<(), String> {
    let table = ["-t", "list", "table", "inet", "firewalld"];
    let Ok(listed) = run_program("nft", &table, "").await else {
        return Ok(());
    };
    let devices = std::fs::read_dir("/proc/sys/net/ipv4/conf");
    let devices = devices.into_iter().flatten().flatten();
    let names = devices.filter_map(|device| device.file_name().into_string().ok());
    let missing =
        names.filter(|name| is_skep_device(name) && !listed.contains(&format!("\"{name}\"")));
    let mut args = vec![ZONE.to_owned()];
    args.extend(missing.map(|name| format!("--change-interface={name}")));
    if args.len() == 1 {
        return Ok(());
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let added = run_program("firewall-cmd", &args, "").await;
    added
        .map(drop)
        .map_err(|why| format!("cannot allow swarm network traffic in firewalld: {why}"))
}

fn is_skep_device(device: &str) -> bool {
    [TUNNEL, SEALED, "skepwg"].contains(&device) || device.starts_with(BRIDGE_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_rules_are_not_inserted_again() {
        let engine = "-P INPUT ACCEPT\n-P FORWARD DROP\n-N DOCKER-USER\n";
        let rules = missing_rules(engine);
        assert_eq!(rules.len(), 11, "{rules:?}");
        assert_eq!(rules[0], "DOCKER-USER -i skep0 -j ACCEPT");
        let all: Vec<String> = rules.iter().map(|rule| format!("-A {rule}\n")).collect();
        assert_eq!(missing_rules(&(engine.to_owned() + &all.concat())), [""; 0]);
        assert_eq!(
            missing_rules(&(engine.to_owned() + &all[1..].concat())).len(),
            1
        );
    }

    #[test]
    fn user_chain_is_misplaced_only_behind_the_engines_chains() {
        let user = "-A FORWARD -j DOCKER-USER\n";
        let isolation = "-A FORWARD -j DOCKER-ISOLATION-STAGE-1\n";
        let foreign = "-A FORWARD -j ufw-before-forward\n";
        assert!(is_user_chain_misplaced(&[isolation, user].concat()));
        assert!(!is_user_chain_misplaced(
            &[foreign, user, isolation].concat()
        ));
        assert!(!is_user_chain_misplaced(isolation));
    }

    #[test]
    fn no_rules_are_inserted_if_nothing_is_dropped() {
        assert_eq!(
            missing_rules("-P INPUT ACCEPT\n-P FORWARD ACCEPT\n"),
            [""; 0]
        );
        assert_eq!(missing_rules(""), [""; 0]);
        let ufw = missing_rules("-P INPUT DROP\n-P FORWARD DROP\n");
        assert_eq!(ufw[0], "FORWARD -i skep0 -j ACCEPT");
        assert_eq!(ufw.len(), 11, "{ufw:?}");
    }
}
