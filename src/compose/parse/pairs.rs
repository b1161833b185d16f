//! Parsers for the various `key=value` flags.

use skep_proto::v1::{FilterTerm, LogDriver};

pub use skep_proto::v1::Ulimit;

use super::ParseResult;

/// A key with its value.
pub type KeyValuePair = (String, String);

/// Extra host, stored as `IP name`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostEntry(pub String);

/// Parses `key=value`, or `key` for an empty value.
pub fn parse_key_value(text: &str) -> ParseResult<KeyValuePair> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    if key.trim().is_empty() {
        return Err("the key is missing; expected key=value, such as zone=eu".into());
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// Updates a logging driver. A new driver drops the old options; otherwise options are added.
pub fn update_log_driver(driver: &mut LogDriver, name: Option<&String>, options: &[KeyValuePair]) {
    if let Some(name) = name {
        driver.name.clone_from(name);
        driver.options.clear();
    }
    driver.options.extend(options.iter().cloned());
}

/// Parses `NAME=value`; `NAME` alone takes its value from the local environment.
pub fn parse_env_var(text: &str) -> ParseResult<String> {
    let name = text.split('=').next().unwrap_or(text);
    if name.is_empty() || name.contains(char::is_whitespace) {
        return Err(
            "the name is missing or invalid; expected NAME=value, such as MODE=fast".into(),
        );
    }
    // A variable that is not set stays a bare name, which the engine treats as unset.
    let local = (name == text).then(|| std::env::var(name).ok()).flatten();
    Ok(local.map_or_else(|| text.to_owned(), |value| format!("{name}={value}")))
}

/// Parses `key=value` of `--filter`.
pub fn parse_filter_term(text: &str) -> ParseResult<FilterTerm> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok(FilterTerm {
            key: key.trim().to_ascii_lowercase(),
            value: value.trim().to_owned(),
        }),
        _ => Err("expected key=value, such as name=web".into()),
    }
}

/// Parses `name:IP`; stored as `IP name`.
pub fn parse_host_entry(text: &str) -> ParseResult<HostEntry> {
    let wrong = || "expected name:IP, such as db:10.0.0.7".to_owned();
    let (name, ip) = text.split_once([':', '=']).ok_or_else(wrong)?;
    let ip = ip.trim_start_matches('[').trim_end_matches(']');
    // The engine replaces this word with the host's own address.
    let is_address = ip == "host-gateway" || ip.parse::<std::net::IpAddr>().is_ok();
    if name.is_empty() || !is_address {
        return Err(wrong());
    }
    Ok(HostEntry(format!("{ip} {name}")))
}

/// Extra host to remove: one address of a name, or all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostEntryRemoval {
    name: String,
    address: Option<String>,
}

impl std::fmt::Display for HostEntryRemoval {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)?;
        match &self.address {
            Some(address) => write!(f, ":{address}"),
            None => Ok(()),
        }
    }
}

/// Parses `name` or `name:IP`.
pub fn parse_host_entry_removal(text: &str) -> ParseResult<HostEntryRemoval> {
    if !text.is_empty() && !text.contains([':', '=']) {
        return Ok(HostEntryRemoval {
            name: text.to_owned(),
            address: None,
        });
    }
    let HostEntry(line) = parse_host_entry(text)?;
    let (address, name) = line.split_once(' ').unwrap_or((&line, ""));
    Ok(HostEntryRemoval {
        name: name.to_owned(),
        address: Some(address.to_owned()),
    })
}

impl HostEntryRemoval {
    /// Removes the name from an `IP name…` line; `None` if no name is left.
    pub fn remove_from(&self, line: &str) -> Option<String> {
        let mut words = line.split_whitespace();
        let address = words.next()?;
        if self.address.as_ref().is_some_and(|a| a != address) {
            return Some(line.to_owned());
        }
        let names: Vec<&str> = words.filter(|name| *name != self.name).collect();
        (!names.is_empty()).then(|| format!("{address} {}", names.join(" ")))
    }
}

/// Parses `name=soft[:hard]`.
pub fn parse_ulimit(text: &str) -> ParseResult<Ulimit> {
    let wrong = || "expected name=soft[:hard], such as nofile=1024:65536".to_owned();
    let (name, limits) = text.split_once('=').ok_or_else(wrong)?;
    let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
    let number = |s: &str| s.parse::<i64>().ok().filter(|n| *n >= -1);
    match (number(soft), number(hard)) {
        (Some(soft), Some(hard)) if !name.is_empty() => {
            if hard >= 0 && (soft > hard || soft < 0) {
                return Err(format!(
                    "the soft limit {soft} exceeds the hard limit {hard}"
                ));
            }
            Ok(Ulimit {
                name: name.to_owned(),
                soft,
                hard,
            })
        }
        _ => Err(wrong()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_split_at_the_first_equals_sign() {
        assert_eq!(parse_key_value("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert_eq!(parse_key_value("a"), Ok(("a".into(), String::new())));
        assert!(parse_key_value("=b").is_err());
        let term = parse_filter_term("label=a=b").unwrap();
        assert_eq!((term.key.as_str(), term.value.as_str()), ("label", "a=b"));
        assert!(parse_filter_term("name").is_err());
    }

    #[test]
    fn bare_env_names_inherit_the_local_value() {
        assert_eq!(parse_env_var("A=1"), Ok("A=1".into()));
        let path = std::env::var("PATH").unwrap();
        assert_eq!(parse_env_var("PATH"), Ok(format!("PATH={path}")));
        assert_eq!(
            parse_env_var("SURELY_NOT_SET_ANYWHERE"),
            Ok("SURELY_NOT_SET_ANYWHERE".into())
        );
        assert!(parse_env_var("=x").is_err());
    }

    #[test]
    fn host_entries_convert_to_hosts_file_order() {
        assert_eq!(
            parse_host_entry("db:10.0.0.7"),
            Ok(HostEntry("10.0.0.7 db".into()))
        );
        assert_eq!(
            parse_host_entry("db:fd00::1"),
            Ok(HostEntry("fd00::1 db".into()))
        );
        assert_eq!(
            parse_host_entry("up:host-gateway"),
            Ok(HostEntry("host-gateway up".into()))
        );
        assert!(parse_host_entry("db").is_err());
        assert!(parse_host_entry("db:nowhere").is_err());
    }

    #[test]
    fn host_entry_is_removed_for_one_address_or_all() {
        let left = |rm: &str, line: &str| parse_host_entry_removal(rm).unwrap().remove_from(line);
        assert_eq!(left("db", "10.0.0.7 db"), None);
        assert_eq!(left("db", "10.0.0.7 db db2"), Some("10.0.0.7 db2".into()));
        assert_eq!(
            left("db:10.0.0.8", "10.0.0.7 db"),
            Some("10.0.0.7 db".into())
        );
        assert_eq!(left("db:10.0.0.7", "10.0.0.7 db"), None);
        assert!(parse_host_entry_removal("").is_err());
    }

    #[test]
    fn single_ulimit_sets_soft_and_hard() {
        let limit = parse_ulimit("nofile=1024").unwrap();
        assert_eq!((limit.soft, limit.hard), (1024, 1024));
        let limit = parse_ulimit("memlock=-1:-1").unwrap();
        assert_eq!((limit.soft, limit.hard), (-1, -1));
        assert!(parse_ulimit("nofile=2:1").is_err());
        assert!(parse_ulimit("nofile").is_err());
        assert!(parse_ulimit("nofile=x").is_err());
    }
}
