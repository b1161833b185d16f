//! Identities of list items: an item replaces an earlier one of the same identity. Paths, addresses
//! and ports are compared by meaning, not by spelling.

use std::net::IpAddr;

use super::tree::Node;

/// Identifies a scalar by its text.
pub fn scalar_merge_key(item: &Node) -> Option<String> {
    item.as_scalar().map(str::to_owned)
}

/// Identifies a mount or device by its path in the container.
pub fn mount_merge_key(item: &Node) -> Option<String> {
    target_or_source_path(item, "")
}

/// Identifies a tmpfs mount such as `/run:size=1m` by its path.
pub fn tmpfs_merge_key(item: &Node) -> Option<String> {
    item.as_scalar()?.split(':').next().map(clean_path)
}

/// Identifies a secret by its path in the container.
pub fn secret_merge_key(item: &Node) -> Option<String> {
    target_or_source_path(item, "/run/secrets/")
}

/// Identifies a config by its path in the container.
pub fn config_merge_key(item: &Node) -> Option<String> {
    target_or_source_path(item, "/")
}

/// Identifies an environment file by its path.
pub fn env_file_merge_key(item: &Node) -> Option<String> {
    item.get_text("path").map(clean_path)
}

/// Identifies an address pool by its subnet.
pub fn subnet_merge_key(item: &Node) -> Option<String> {
    item.get_text("subnet").map(str::to_ascii_lowercase)
}

/// Identifies a port by host address, published port, target and protocol.
pub fn port_merge_key(item: &Node) -> Option<String> {
    let part = |key| item.get_text(key).unwrap_or_default();
    let address = canonical_address(part("host_ip"));
    Some(format!(
        "{address}:{}:{}/{}",
        part("published").trim_start_matches('0'),
        part("target"),
        part("protocol").to_ascii_lowercase()
    ))
}

/// Returns the target, which defaults to the source; a relative one is in `folder`.
fn target_or_source_path(item: &Node, folder: &str) -> Option<String> {
    let path = item
        .get_text("target")
        .or_else(|| item.get_text("source"))?;
    Some(resolve_target(path, folder))
}

/// Returns the clean form of a path; a relative one is in `folder`.
pub fn resolve_target(path: &str, folder: &str) -> String {
    let folder = if path.starts_with('/') { "" } else { folder };
    clean_path(&format!("{folder}{path}"))
}

/// Returns one spelling for each address that a port can be published on.
pub fn canonical_address(text: &str) -> String {
    match text.parse::<IpAddr>() {
        // Both `0.0.0.0` and `::` publish on every address.
        Ok(address) if address.is_unspecified() => String::new(),
        Ok(address) => address.to_string(),
        Err(_) => text.to_owned(),
    }
}

/// Resolves `.`, `..` and extra slashes.
pub fn clean_path(path: &str) -> String {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}
