//! WireGuard device and the tunnel on it, in this host's kernel or in userspace: reads their state
//! and configures them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use tokio::net::UnixStream;

use super::config::{Config, DEVICE_BYTES, TUNNEL_BYTES};
use super::keys::{Key, Keys};
use crate::network::kernel::firewall;
use crate::network::kernel::ipv6::MTU_MIN;
use crate::network::kernel::{
    MTU_DEFAULT, apply_sysctls, is_up, link_addresses, link_mtu, parse_json_rows,
    run_and_capture_output, run_ip_batch, run_program, run_script, str_field,
};
use crate::network::plan::chains::{LocalHostSettings, TUNNEL_ID};
use crate::network::plan::family::Family;
use crate::network::plan::routes::{SEALED, WIREGUARD};
use crate::network::plan::tunnel_addr::{neighbour_addrs, tunnel_mac};

/// Name of a device that is created for a moment to test for WireGuard support.
const PROBE: &str = "skepwg-try";
/// VXLAN network identifier (VNI) of the encrypted tunnel.
const SEALED_ID: u32 = TUNNEL_ID + 1;
/// Control socket of the userspace WireGuard process (wireguard-go), where one is in use.
const SOCKET: &str = "/var/run/wireguard/skepwg.sock";

/// Current state of the WireGuard device, and of the tunnel on it.
#[derive(Default)]
struct DeviceState {
    device: Option<Value>,
    tunnel: Option<Value>,
    /// MTU of the device that has this host's address.
    underlay_mtu: Option<u32>,
    /// State that `wg` reports; `None`: there is no WireGuard device.
    wireguard: Option<WgDump>,
    frames: BTreeMap<String, String>,
    neighbours: BTreeMap<String, String>,
}

#[derive(Default)]
struct WgDump {
    public: String,
    port: String,
    /// Allowed addresses by the peer's public key.
    peers: BTreeMap<String, String>,
}

impl DeviceState {
    async fn read(here: IpAddr) -> Result<Self, String> {
        let questions = format!(
            "addr show dev {WIREGUARD}\naddr show dev {SEALED}\naddr show to {here}\n\
             neigh show dev {SEALED} nud permanent\n"
        );
        let (rows, frames, dump) = tokio::join!(
            run_and_capture_output("ip", &["-force", "-j", "-d", "-batch", "-"], &questions),
            run_program("bridge", &["-j", "fdb", "show", "dev", SEALED], ""),
            run_program("wg", &["show", WIREGUARD, "dump"], ""),
        );
        let mut found = Self {
            wireguard: dump.ok().as_deref().and_then(WgDump::parse),
            ..Self::default()
        };
        let mut rows = parse_json_rows(&rows?.stdout);
        rows.extend(parse_json_rows(frames.unwrap_or_default().as_bytes()));
        for row in rows {
            let word = |key| str_field(&row, key).unwrap_or_default().to_owned();
            match str_field(&row, "ifname") {
                Some(WIREGUARD) => found.device = Some(row),
                Some(SEALED) => found.tunnel = Some(row),
                Some(_) => found.underlay_mtu = link_mtu(&row),
                None if row.get("mac").is_some() => {
                    found.frames.insert(word("mac"), word("dst"));
                }
                None => drop(found.neighbours.insert(word("dst"), word("lladdr"))),
            }
        }
        Ok(found)
    }

    fn is_usable(&self) -> bool {
        self.device.is_some() && self.wireguard.is_some()
    }

    /// Returns the link-local addresses of the WireGuard device.
    fn addresses(&self) -> Vec<Ipv6Addr> {
        let infos = self.device.iter().flat_map(link_addresses);
        let addrs = infos.filter_map(|info| str_field(info, "local")?.parse().ok());
        addrs.collect()
    }

    /// Returns the `ip` commands that bring the encrypted tunnel to its desired state.
    fn tunnel_commands(&self, here: IpAddr, port: u16, own: Ipv6Addr, mtu: u32) -> String {
        let ends = format!("local {own} dev {WIREGUARD}");
        let mac = tunnel_mac(here);
        let set = format!("link set dev {SEALED} address {mac} mtu {mtu} up\n");
        let data = |link: &Value| link.pointer("/linkinfo/info_data").cloned();
        let Some((link, data)) = self.tunnel.as_ref().and_then(|t| Some((t, data(t)?))) else {
            return format!(
                "link add {SEALED} type vxlan id {SEALED_ID} dstport {port} {ends} nolearning\n{set}"
            );
        };
        let number = |of: &Value, key| of.get(key).and_then(Value::as_u64);
        if number(&data, "id") != Some(SEALED_ID.into())
            || number(&data, "port") != Some(port.into())
            || str_field(&data, "link") != Some(WIREGUARD)
        {
            let without = Self::default().tunnel_commands(here, port, own, mtu);
            return format!("link del dev {SEALED}\n{without}");
        }
        let mut lines = String::new();
        if str_field(&data, "local6") != Some(&own.to_string()) {
            lines = format!("link set dev {SEALED} type vxlan {ends}\n");
        }
        let is_set =
            link_mtu(link) == Some(mtu) && str_field(link, "address") == Some(&mac) && is_up(link);
        if !is_set {
            lines.push_str(&set);
        }
        lines
    }
}

impl WgDump {
    /// Parses `wg show … dump`: the device, then a line for each peer.
    fn parse(dump: &str) -> Option<Self> {
        let mut lines = dump.lines().map(|line| line.split('\t'));
        let mut device = lines.next()?;
        let peers = lines.filter_map(|mut peer| {
            // Skips the columns with the preshared key and the endpoint.
            Some((peer.next()?.to_owned(), peer.nth(2)?.to_owned()))
        });
        Some(Self {
            public: device.nth(1)?.to_owned(),
            port: device.next()?.to_owned(),
            peers: peers.collect(),
        })
    }
}

/// Configures device and tunnel as `want` says; `before`: what they were last configured from.
/// Make-before-break: new entries exist before traffic uses them, and old ones until none does.
/// Returns whether the tunnel was recreated, so that no route leads through it yet.
pub async fn configure_device(
    want: &Config,
    before: Option<&Config>,
    keys: &Keys,
    here: &LocalHostSettings,
) -> Result<bool, String> {
    let (Some(addr), Some(own)) = (here.addr, want.own.first()) else {
        return Err("the managers do not know this host's address".to_owned());
    };
    let mut found = DeviceState::read(addr).await?;
    if !found.is_usable() {
        recreate_device(found.device.is_some()).await?;
        found = DeviceState::read(addr).await?;
    }
    let Some(wireguard) = found.wireguard.as_ref().filter(|_| found.is_usable()) else {
        return Err(format!("cannot query device {WIREGUARD} with `wg`"));
    };
    let underlay_mtu = found.underlay_mtu.unwrap_or(MTU_DEFAULT);
    let mtu = underlay_mtu.saturating_sub(DEVICE_BYTES + Family::from_addr(&addr).header_bytes());

    let mut lines = String::new();
    let device = found.device.as_ref();
    if device.and_then(link_mtu) != Some(mtu) || !device.is_some_and(is_up) {
        lines = format!("link set dev {WIREGUARD} mtu {mtu} up\n");
    }
    let addresses = found.addresses();
    for addr in want.own.iter().filter(|addr| !addresses.contains(addr)) {
        lines.push_str(&format!("addr add {addr}/64 dev {WIREGUARD} nodad\n"));
    }
    run_ip_batch(&lines).await?;

    let mut lines = String::new();
    if let Some((public, interface)) = keys.interface_config() {
        let is_used = wireguard.public == STANDARD.encode(public);
        if !is_used || wireguard.port != want.port.to_string() {
            lines = format!("{interface}ListenPort = {}\n", want.port);
        }
    }
    lines.push_str(&want.peer_sections(|key, end| {
        let known = before.and_then(|config| config.peers.get(key));
        let allowed = wireguard.peers.get(&STANDARD.encode(key));
        known != Some(end) || allowed != Some(&format!("{}/128", end.addr))
    }));
    run_script("wg", &["addconf", WIREGUARD, "/dev/stdin"], &lines).await?;

    let tunnel_mtu = mtu.saturating_sub(TUNNEL_BYTES).max(MTU_MIN);
    let lines = found.tunnel_commands(addr, here.port, *own, tunnel_mtu);
    let is_new = lines.contains("link add");
    run_ip_batch(&lines).await?;
    apply_sysctls(SEALED, false)?;
    if is_new {
        firewall::add_to_firewalld_zone().await?;
    }
    sync_neighbours(want, &found).await?;

    let is_gone = |key: &&String| {
        let key = Key::try_from(STANDARD.decode(key).unwrap_or_default());
        !key.is_ok_and(|key| want.peers.contains_key(&key))
    };
    let gone: Vec<&String> = wireguard.peers.keys().filter(is_gone).collect();
    // The chunks are small, so that the keys fit into one command line.
    for some in gone.chunks(256) {
        let mut args = vec!["set", WIREGUARD];
        args.extend(some.iter().flat_map(|key| ["peer", key, "remove"]));
        run_program("wg", &args, "").await?;
    }
    let old = addresses.iter().filter(|addr| !want.own.contains(addr));
    let lines = old.map(|addr| format!("addr del {addr}/64 dev {WIREGUARD}\n"));
    let lines: Vec<String> = lines.collect();
    run_ip_batch(&lines.concat()).await?;
    Ok(is_new)
}

/// Updates the encrypted tunnel's FDB and neighbour entries of all hosts.
async fn sync_neighbours(want: &Config, found: &DeviceState) -> Result<(), String> {
    let (mut frames, mut neighbours) = (String::new(), String::new());
    let (mut macs, mut met) = (Vec::new(), BTreeSet::new());
    for (host, addr) in &want.hosts {
        let (mac, addr) = (tunnel_mac(*host), addr.to_string());
        if found.frames.get(&mac) != Some(&addr) {
            frames.push_str(&format!(
                "fdb replace {mac} dev {SEALED} dst {addr} via {WIREGUARD} self permanent\n"
            ));
        }
        for end in neighbour_addrs(*host).map(|end| end.to_string()) {
            if found.neighbours.get(&end) != Some(&mac) {
                neighbours.push_str(&format!(
                    "neigh replace {end} lladdr {mac} dev {SEALED} nud permanent\n"
                ));
            }
            met.insert(end);
        }
        macs.push(mac);
    }
    for mac in found.frames.keys().filter(|mac| !macs.contains(mac)) {
        frames.push_str(&format!("fdb del {mac} dev {SEALED} self\n"));
    }
    for end in found.neighbours.keys().filter(|end| !met.contains(*end)) {
        neighbours.push_str(&format!("neigh del {end} dev {SEALED}\n"));
    }
    run_script("bridge", &["-force", "-batch", "-"], &frames).await?;
    run_ip_batch(&neighbours).await
}

/// Recreates the WireGuard device: in the kernel, or else by a userspace process.
async fn recreate_device(is_there: bool) -> Result<(), String> {
    if is_there {
        run_program("ip", &["link", "del", "dev", WIREGUARD], "").await?;
    }
    let add = ["link", "add", WIREGUARD, "type", "wireguard"];
    if run_program("ip", &add, "").await.is_err() {
        // The process detaches once the device exists, and outlives the daemon.
        run_wireguard_go(WIREGUARD).await?;
    }
    for (name, value) in [("disable_ipv6", "0"), ("addr_gen_mode", "1")] {
        let path = format!("/proc/sys/net/ipv6/conf/{WIREGUARD}/{name}");
        std::fs::write(&path, value)
            .map_err(|error| format!("cannot set {path} to {value}: {error}"))?;
    }
    Ok(())
}

async fn run_wireguard_go(arg: &str) -> Result<(), String> {
    let ran = run_program("wireguard-go", &[arg], "").await;
    ran.map(drop)
        .map_err(|why| format!("the kernel has no WireGuard support, and {why}"))
}

/// Connects to the userspace WireGuard process; `None`: the device is the kernel's.
pub async fn connect_userspace() -> Option<UnixStream> {
    UnixStream::connect(SOCKET).await.ok()
}

/// Checks whether this host supports WireGuard; the error says what it lacks.
pub async fn check_support() -> Result<(), String> {
    if !Path::new("/proc/net/if_inet6").exists() {
        return Err("IPv6 is disabled in the kernel (ipv6.disable=1)".to_owned());
    }
    run_program("wg", &["--version"], "").await?;
    let add = ["link", "add", PROBE, "type", "wireguard"];
    if run_program("ip", &add, "").await.is_ok() {
        run_program("ip", &["link", "del", "dev", PROBE], "").await?;
        return Ok(());
    }
    run_wireguard_go("--version").await?;
    if Path::new("/dev/net/tun").exists() {
        Ok(())
    } else {
        Err("/dev/net/tun not found on this host: load the tun module".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn wireguard_output_is_parsed() {
        let dump = "private\tpublic\t4790\toff\n\
                    one\t(none)\t10.78.0.2:4790\tfe80::6/128\t0\t0\t0\toff\n";
        let spoken = WgDump::parse(dump).unwrap();
        assert_eq!(
            (spoken.public.as_str(), spoken.port.as_str()),
            ("public", "4790")
        );
        let peers: Vec<_> = spoken.peers.into_iter().collect();
        assert_eq!(peers, [("one".to_owned(), "fe80::6/128".to_owned())]);
        assert!(WgDump::parse("").is_none());
    }

    #[test]
    fn tunnel_is_recreated_for_any_change_but_its_address() {
        let here = IpAddr::from([10, 78, 0, 10]);
        let [one, two] = ["fe80::1", "fe80::2"].map(|addr| addr.parse().unwrap());
        let found = |link: &str| DeviceState {
            tunnel: Some(json!({
                "ifname": SEALED, "mtu": 1370, "flags": ["UP"], "address": tunnel_mac(here),
                "linkinfo": {"info_data":
                    {"id": SEALED_ID, "port": 4789, "link": link, "local6": "fe80::1"}},
            })),
            ..DeviceState::default()
        };
        assert_eq!(found(WIREGUARD).tunnel_commands(here, 4789, one, 1370), "");
        assert_eq!(
            found(WIREGUARD).tunnel_commands(here, 4789, two, 1370),
            "link set dev skep1 type vxlan local fe80::2 dev skepwg\n"
        );
        for lines in [
            found("eth0").tunnel_commands(here, 4789, one, 1370),
            found(WIREGUARD).tunnel_commands(here, 4800, one, 1370),
        ] {
            assert!(
                lines.starts_with("link del dev skep1\nlink add skep1"),
                "{lines}"
            );
            assert!(
                lines.contains("local fe80::1 dev skepwg nolearning"),
                "{lines}"
            );
        }
    }
}
