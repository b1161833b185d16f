//! Expands short forms of values to long ones, one function for each.

use skep_proto::Result;
use skep_proto::names::NamedEnum;
use skep_proto::suggest;
use skep_proto::v1::PortConfig;

use super::canonical::{ValuePosition, expect_scalar, type_mismatch_error};
use super::tree::{Map, MergeMode, Node, Value};
use crate::parse;

/// Options that may follow a mount's target.
const MOUNT_WORDS: &[&str] = &[
    "ro",
    "rw",
    "z",
    "Z",
    "nocopy",
    "consistent",
    "cached",
    "delegated",
];
const PROPAGATIONS: &[&str] = &[
    "shared", "slave", "private", "rshared", "rslave", "rprivate",
];

/// Expands a scalar to a mapping with this one key, such as `./web` to `context: ./web`.
pub fn wrap_in_mapping(node: &Node, key: &str) -> Result<Node> {
    Ok(match node.as_scalar() {
        Some(text) => Node::new_mapping([(key, Some(Node::new_string(text, &node.at)))], &node.at),
        None => node.clone(),
    })
}

/// Drops empty strings, which unset variables leave behind.
pub fn drop_empty_strings(node: &Node, _: &ValuePosition<'_>) -> Result<Node> {
    let mut items = node.as_seq().map_or_else(|| vec![node.clone()], Vec::from);
    items.retain(|item| item.as_scalar() != Some(""));
    Ok(Node::new(Value::Seq(items), &node.at))
}

/// Parses permission bits. `0440` and `"0440"` are octal; `288` is decimal, as YAML reads it.
pub fn normalize_file_mode(node: &Node, place: &ValuePosition<'_>) -> Result<Node> {
    let text = expect_scalar(node, "an octal mode such as 0440", place)?;
    if place.unfilled && text.contains('$') {
        return Ok(node.clone());
    }
    let is_decimal = matches!(node.value, Value::Plain(_)) && !text.starts_with('0');
    let bits = if is_decimal {
        text.parse::<u32>().ok()
    } else {
        let digits = text.strip_prefix("0o").unwrap_or(text);
        u32::from_str_radix(digits, 8).ok()
    };
    match bits.filter(|bits| *bits <= 0o7777) {
        Some(bits) => Ok(Node::new_string(format!("{bits:04o}"), &node.at)),
        None => Err(place.error(
            &node.at,
            format!("expected an octal mode such as 0440, got {text}"),
        )),
    }
}

/// Expands the list `[db]` to a mapping in which `db` has the condition `service_started`.
pub fn expand_depends_on(node: &Node, place: &ValuePosition<'_>) -> Result<Node> {
    let mut long = Map::new();
    match &node.value {
        Value::Seq(items) => {
            for item in items {
                let name = expect_scalar(item, "a service name", place)?;
                let entry = [
                    (
                        "condition",
                        Some(Node::new_string("service_started", &item.at)),
                    ),
                    ("required", Some(Node::from_plain_scalar(true, &item.at))),
                ];
                long.insert(name.to_owned(), Node::new_mapping(entry, &item.at));
            }
        }
        // Its defaults are filled in after merging, so that they override nothing.
        Value::Map(_) => return Ok(node.clone()),
        _ => {
            return Err(type_mismatch_error(
                node,
                "a list or mapping of services",
                place,
            ));
        }
    }
    Ok(Node::new(Value::Map(long), &node.at))
}

/// Normalizes a mapping, or items with `=` or `:` as separator, to `host=ip` items.
pub fn normalize_extra_hosts(node: &Node, place: &ValuePosition<'_>) -> Result<Node> {
    let mut long = Vec::new();
    match &node.value {
        Value::Map(entries) => {
            for (host, entry) in entries {
                if entry.over != MergeMode::Merge {
                    // Removes the host's addresses from the overridden list.
                    let mut reset = Node::new_string(host.as_str(), &entry.at);
                    reset.over = MergeMode::Remove;
                    long.push(reset);
                }
                if entry.over == MergeMode::Remove {
                    continue;
                }
                for ip in entry.as_seq().unwrap_or(std::slice::from_ref(entry)) {
                    let ip_text = expect_scalar(ip, "an address", &place.at_key(host))?;
                    long.push(extra_host_node(host, ip_text, ip));
                }
            }
        }
        Value::Seq(items) => {
            for (i, item) in items.iter().enumerate() {
                let text = expect_scalar(item, "host=ip", &place.at_index(i))?;
                let parts = text.split_once('=').or_else(|| text.split_once(':'));
                long.push(parts.map_or_else(
                    || item.clone(),
                    |(host, ip)| extra_host_node(host, ip, item),
                ));
            }
        }
        _ => return Err(place.error(&node.at, "expected a mapping, or a list of host=ip")),
    }
    Ok(Node::new(Value::Seq(long), &node.at))
}

fn extra_host_node(host: &str, ip: &str, written: &Node) -> Node {
    let ip = ip.trim_start_matches('[').trim_end_matches(']');
    Node::new_string(format!("{host}={ip}"), &written.at)
}

/// Expands `all` to a reservation of all GPUs of the node.
pub fn expand_gpus(node: &Node, _: &ValuePosition<'_>) -> Result<Node> {
    if node.as_scalar().is_none() {
        return Ok(node.clone());
    }
    let gpu = wrap_in_mapping(node, "count")?;
    Ok(Node::new(Value::Seq(vec![gpu]), &node.at))
}

/// Makes the path of a seccomp profile absolute.
pub fn normalize_security_opt(node: &Node, place: &ValuePosition<'_>) -> Result<Node> {
    let text = expect_scalar(node, "an option such as no-new-privileges", place)?;
    let text = match text.split_once(['=', ':']) {
        Some(("seccomp", file)) if !["", "default", "builtin", "unconfined"].contains(&file) => {
            format!("seccomp={}", place.absolute_path(file))
        }
        _ => text.to_owned(),
    };
    Ok(Node::new_string(text, &node.at))
}

/// Expands a range such as `8080-8081:80-81/udp` to one entry per port.
pub fn expand_ports(node: &Node, place: &ValuePosition<'_>) -> Result<Node> {
    let Some(items) = node.as_seq() else {
        return Ok(node.clone());
    };
    let mut long = Vec::new();
    for (i, item) in items.iter().enumerate() {
        let place = place.at_index(i);
        let text = match (&item.value, item.as_scalar()) {
            (Value::Map(entries), _) => {
                let mut entries = entries.clone();
                for (key, default) in [("protocol", "tcp"), ("mode", "ingress")] {
                    let text = || Node::new_string(default, &item.at);
                    entries.entry(key.into()).or_insert_with(text);
                }
                if !entries.contains_key("target") {
                    return Err(place.error(&item.at, "target is missing"));
                }
                let published = item.get_text("published").unwrap_or_default();
                match parse::parse_port_spec(published) {
                    Ok(range) if published.contains('-') => {
                        for port in range {
                            let published =
                                Node::new_string(port.target_port.to_string(), &item.at);
                            entries.insert("published".into(), published);
                            long.push(Node::new(Value::Map(entries.clone()), &item.at));
                        }
                    }
                    _ => long.push(Node::new(Value::Map(entries), &item.at)),
                }
                continue;
            }
            (_, Some(text)) => text,
            _ => return Err(place.error(&item.at, "expected a port such as 8080:80")),
        };
        if place.unfilled && text.contains('$') {
            return Err(place.error(
                &item.at,
                "the short port syntax cannot contain uninterpolated variables",
            ));
        }
        let written = parse::host_address_prefix(text);
        for port in parse_short_port(text).map_err(|e| place.error(&item.at, e))? {
            let address = [written, &port.bind].into_iter().find(|ip| !ip.is_empty());
            let published = (port.published_port > 0)
                .then(|| Node::new_string(port.published_port.to_string(), &item.at));
            let word = |word: &str| Some(Node::new_string(word, &item.at));
            let entries = [
                (
                    "target",
                    Some(Node::from_plain_scalar(port.target_port, &item.at)),
                ),
                ("published", published),
                ("host_ip", address.and_then(word)),
                ("protocol", word(port.protocol().word())),
                ("mode", word(port.mode().word())),
            ];
            long.push(Node::new_mapping(entries, &item.at));
        }
    }
    Ok(Node::new(Value::Seq(long), &node.at))
}

/// Parses a port as `--publish` does, and also `0:80`, `80:80/` and `8000-8002:80`, which publishes
/// every port of the range, as Docker Swarm does.
fn parse_short_port(text: &str) -> parse::ParseResult<Vec<PortConfig>> {
    let text = text.strip_suffix('/').unwrap_or(text);
    let Some((front, target)) = text.rsplit_once(':').filter(|_| !text.contains('=')) else {
        return parse::parse_port_spec(text);
    };
    let (address, published) = front.rsplit_once(':').unwrap_or(("", front));
    if published == "0" {
        return parse::parse_port_spec(&format!("{address}::{target}"));
    }
    if !published.contains('-') || target.contains('-') {
        return parse::parse_port_spec(text);
    }
    let mut ports = Vec::new();
    for one in parse::parse_port_spec(published)? {
        let number = one.target_port;
        ports.extend(parse::parse_port_spec(&format!(
            "{address}:{number}:{target}"
        ))?);
    }
    Ok(ports)
}

/// Parses a mount such as `data:/data:ro`, `./conf:/etc/app` or `/cache`.
pub fn expand_mount(node: &Node, place: &ValuePosition<'_>) -> Result<Node> {
    let at = &node.at;
    let Some(text) = node.as_scalar() else {
        let mut node = node.clone();
        let Value::Map(entries) = &mut node.value else {
            return Err(place.error(at, "expected a mount such as data:/data"));
        };
        let kind = entries.get("type").and_then(Node::as_scalar);
        let kind = kind.unwrap_or("volume").to_owned();
        entries.insert("type".into(), Node::new_string(kind.as_str(), at));
        if kind == "bind"
            && let Some(source) = entries.get_mut("source")
            && let Some(text) = source.as_scalar()
        {
            source.value = Value::Text(place.absolute_path(text));
        }
        return Ok(node);
    };
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, words) = match parts.as_slice() {
        [target] => (None, *target, ""),
        [source, target] => (Some(*source), *target, ""),
        [source, target, words] => (Some(*source), *target, *words),
        _ => return Err(place.error(at, format!("mount {text:?} has too many parts"))),
    };
    let is_path = |s: &str| s.starts_with(['/', '.', '~']);
    let is_bind = source.is_some_and(is_path);
    let source = source.map(|s| {
        if is_bind {
            place.absolute_path(s)
        } else {
            s.to_owned()
        }
    });
    if target.is_empty() || source.as_deref() == Some("") {
        return Err(place.error(at, format!("{text:?}: expected SOURCE:TARGET")));
    }
    let (mut read_only, mut consistency) = (None, None);
    let (mut bind, mut volume) = (Map::new(), Map::new());
    for word in words.split(',').filter(|w| !w.is_empty()) {
        let text = || Node::new_string(word, at);
        match word {
            "ro" => read_only = Some(Node::from_plain_scalar(true, at)),
            "rw" => read_only = None,
            "z" | "Z" => {
                bind.insert("selinux".into(), text());
            }
            "nocopy" => {
                volume.insert("nocopy".into(), Node::from_plain_scalar(true, at));
            }
            "consistent" | "cached" | "delegated" => consistency = Some(text()),
            word if PROPAGATIONS.contains(&word) => {
                bind.insert("propagation".into(), text());
            }
            word => {
                let known = [MOUNT_WORDS, PROPAGATIONS].concat();
                return Err(place.error(at, suggest::unknown_name_message("option", word, &known)));
            }
        }
    }
    let some = |map: Map| (!map.is_empty()).then(|| Node::new(Value::Map(map), at));
    let kind = if is_bind { "bind" } else { "volume" };
    let entries = [
        ("type", Some(Node::new_string(kind, at))),
        ("source", source.map(|s| Node::new_string(s, at))),
        ("target", Some(Node::new_string(target, at))),
        ("read_only", read_only),
        ("consistency", consistency),
        ("bind", some(bind)),
        ("volume", some(volume)),
    ];
    Ok(Node::new_mapping(entries, at))
}

/// Parses a device such as `/dev/a:/dev/b:rw`, or a CDI name.
pub fn expand_device(node: &Node, place: &ValuePosition<'_>) -> Result<Node> {
    let Some(text) = node.as_scalar() else {
        return Ok(node.clone());
    };
    let device = parse::parse_device(text).map_err(|e| place.error(&node.at, e))?;
    let some = |s: String| (!s.is_empty()).then(|| Node::new_string(s, &node.at));
    let entries = [
        ("source", some(device.source)),
        ("target", some(device.target)),
        ("permissions", some(device.permissions)),
    ];
    Ok(Node::new_mapping(entries, &node.at))
}
