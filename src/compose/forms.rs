//! Expands short forms of values to long ones, one function for each.

use skep_proto::Result;
use skep_proto::names::NamedEnum;
use skep_proto::suggest;
use skep_proto::v1::PortConfig;

use super::canonical::{ValuePosition, expect_scalar, type_mismatch_error};
use super::tree::{Map, MergeMode, Node, SourceLocation, Value};
use crate::parse::{self, ParseResult};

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

/// Returns a mapping of the entries that are not empty. The schema converts them to their types.
fn string_mapping(entries: &[(&str, &str)], at: &SourceLocation) -> Node {
    let entries = entries.iter().filter(|(_, text)| !text.is_empty());
    let entries = entries.map(|&(key, text)| (key.to_owned(), Node::new_string(text, at)));
    Node::new(Value::Map(entries.collect()), at)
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
    // A mapping's defaults are filled in after merging, so that they override nothing.
    if node.as_map().is_some() {
        return Ok(node.clone());
    }
    let mismatch = || type_mismatch_error(node, "a list or mapping of services", place);
    let mut long = Map::new();
    for item in node.as_seq().ok_or_else(mismatch)? {
        let name = expect_scalar(item, "a service name", place)?;
        let entry = [("condition", "service_started"), ("required", "true")];
        long.insert(name.to_owned(), string_mapping(&entry, &item.at));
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
        let ports = match (item.as_map(), item.as_scalar()) {
            (Some(entries), _) => expand_long_port(entries.clone(), &item.at),
            (_, Some(text)) if place.unfilled && text.contains('$') => {
                Err("the short port syntax cannot contain uninterpolated variables".into())
            }
            (_, Some(text)) => expand_short_port(text, &item.at),
            _ => Err("expected a port such as 8080:80".into()),
        };
        long.extend(ports.map_err(|e| place.at_index(i).error(&item.at, e))?);
    }
    Ok(Node::new(Value::Seq(long), &node.at))
}

fn expand_long_port(mut entries: Map, at: &SourceLocation) -> ParseResult<Vec<Node>> {
    if !entries.contains_key("target") {
        return Err("target is missing".into());
    }
    for (key, default) in [("protocol", "tcp"), ("mode", "ingress")] {
        let default = Node::new_string(default, at);
        entries.entry(key.into()).or_insert(default);
    }
    let published = entries.get("published").and_then(Node::as_scalar);
    let range = published.filter(|text| text.contains('-'));
    let Some(Ok(range)) = range.map(parse::parse_port_spec) else {
        return Ok(vec![Node::new(Value::Map(entries), at)]);
    };
    let ports = range.iter().map(|port| {
        let published = Node::new_string(port.target_port.to_string(), at);
        entries.insert("published".into(), published);
        Node::new(Value::Map(entries.clone()), at)
    });
    Ok(ports.collect())
}

fn expand_short_port(text: &str, at: &SourceLocation) -> ParseResult<Vec<Node>> {
    let written = parse::host_address_prefix(text);
    let to_node = |port: &PortConfig| {
        let target = port.target_port.to_string();
        let published = (port.published_port > 0).then(|| port.published_port.to_string());
        let address = Some(written).filter(|address| !address.is_empty());
        let entries = [
            ("target", target.as_str()),
            ("published", published.as_deref().unwrap_or_default()),
            ("host_ip", address.unwrap_or(port.bind.as_str())),
            ("protocol", port.protocol().word()),
            ("mode", port.mode().word()),
        ];
        string_mapping(&entries, at)
    };
    Ok(parse_short_port(text)?.iter().map(to_node).collect())
}

/// Parses a port as `--publish` does, and also `0:80`, `80:80/` and `8000-8002:80`, which publishes
/// every port of the range, as Docker Swarm does.
fn parse_short_port(text: &str) -> ParseResult<Vec<PortConfig>> {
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
    let is_bind = source.is_some_and(|source| source.starts_with(['/', '.', '~']));
    let source = match source {
        Some(path) if is_bind => Some(place.absolute_path(path)),
        name => name.map(str::to_owned),
    };
    if target.is_empty() || source.as_deref() == Some("") {
        return Err(place.error(at, format!("{text:?}: expected SOURCE:TARGET")));
    }
    let (mut read_only, mut no_copy) = (false, false);
    let (mut selinux, mut consistency, mut propagation) = ("", "", "");
    for word in words.split(',').filter(|w| !w.is_empty()) {
        match word {
            "ro" | "rw" => read_only = word == "ro",
            "z" | "Z" => selinux = word,
            "nocopy" => no_copy = true,
            "consistent" | "cached" | "delegated" => consistency = word,
            word if PROPAGATIONS.contains(&word) => propagation = word,
            word => {
                let known = [MOUNT_WORDS, PROPAGATIONS].concat();
                return Err(place.error(at, suggest::unknown_name_message("option", word, &known)));
            }
        }
    }
    let text = |text: &str| (!text.is_empty()).then(|| Node::new_string(text, at));
    let bind = [("selinux", selinux), ("propagation", propagation)];
    let volume = [("nocopy", "true")];
    let has_bind = !selinux.is_empty() || !propagation.is_empty();
    let kind = if is_bind { "bind" } else { "volume" };
    let entries = [
        ("type", text(kind)),
        ("source", source.as_deref().and_then(text)),
        ("target", text(target)),
        ("read_only", read_only.then(|| Node::new_string("true", at))),
        ("consistency", text(consistency)),
        ("bind", has_bind.then(|| string_mapping(&bind, at))),
        ("volume", no_copy.then(|| string_mapping(&volume, at))),
    ];
    Ok(Node::new_mapping(entries, at))
}

/// Parses a device such as `/dev/a:/dev/b:rw`, or a CDI name.
pub fn expand_device(node: &Node, place: &ValuePosition<'_>) -> Result<Node> {
    let Some(text) = node.as_scalar() else {
        return Ok(node.clone());
    };
    let device = parse::parse_device(text).map_err(|e| place.error(&node.at, e))?;
    let entries = [
        ("source", device.source.as_str()),
        ("target", device.target.as_str()),
        ("permissions", device.permissions.as_str()),
    ];
    Ok(string_mapping(&entries, &node.at))
}
