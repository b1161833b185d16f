//! Generic resources: parses what an operator declares (`SSD=3` for a number, `GPU=uuid1` for a
//! named one), and tells a task which ones are assigned to it.

use skep_proto::v1::GenericResource;
use skep_proto::{Error, Result};

/// Maximum declarations of generic resources per node, all kinds together.
const RESOURCES_MAX: usize = 1_000;
const COUNT_MAX: i64 = 1_000_000_000;

/// Parses declarations; each gives the number of a kind, or one name of it.
///
/// # Errors
/// `CODE_INVALID` with the invalid declaration.
pub fn declared_resources(texts: &[String]) -> Result<Vec<GenericResource>> {
    let field = "generic-resource";
    let wrong = |text: &str, why: &str| {
        Error::invalid(field, format!("{text:?}: {why}"))
            .hint("use KIND=N for a count, or one KIND=NAME per named resource: SSD=3, GPU=uuid1")
    };
    if texts.len() > RESOURCES_MAX {
        let count = texts.len();
        let why = format!("has {count} entries; at most {RESOURCES_MAX} are allowed");
        return Err(Error::invalid(field, why));
    }
    let mut all: Vec<GenericResource> = Vec::new();
    for text in texts {
        let Some((kind, value)) = text.split_once('=') else {
            return Err(wrong(text, "expected KIND=VALUE"));
        };
        let (kind, value) = (kind.trim(), value.trim());
        let word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        if kind.is_empty() || kind.len() > 63 || !kind.chars().all(word) {
            let why = "the resource kind must be 1 to 63 letters, digits, '-', '_' or '.'";
            return Err(wrong(text, why));
        }
        let known = all.iter_mut().find(|r| r.kind == kind);
        if let Ok(count) = value.parse::<i64>() {
            if !(0..=COUNT_MAX).contains(&count) {
                return Err(wrong(text, "count must be between 0 and 1000000000"));
            }
            if known.is_some() {
                return Err(wrong(text, "duplicate kind"));
            }
            all.push(GenericResource {
                kind: kind.to_owned(),
                count,
                names: Vec::new(),
            });
            continue;
        }
        let is_separator = |c: char| c == ',' || c.is_whitespace() || c.is_control();
        if value.is_empty() || value.contains(is_separator) {
            let why = "name must not be empty or contain commas or spaces";
            return Err(wrong(text, why));
        }
        match known {
            Some(known) if known.names.is_empty() => {
                return Err(wrong(text, "this resource kind already has a count"));
            }
            Some(known) if known.names.iter().any(|n| n == value) => {
                return Err(wrong(text, "duplicate name"));
            }
            Some(known) => known.names.push(value.to_owned()),
            None => all.push(GenericResource {
                kind: kind.to_owned(),
                count: 0,
                names: vec![value.to_owned()],
            }),
        }
    }
    Ok(all)
}

/// Builds the environment variables for a task, one per kind, as Swarm does:
/// `DOCKER_RESOURCE_GPU=uuid1,uuid2`.
pub(crate) fn resource_env_vars(given: &[GenericResource]) -> Vec<String> {
    let variable = |resource: &GenericResource| {
        let value = match resource.names.as_slice() {
            [] => resource.count.to_string(),
            names => names.join(","),
        };
        format!("DOCKER_RESOURCE_{}={value}", resource.kind.to_uppercase())
    };
    given.iter().map(variable).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(texts: &[&str]) -> Result<Vec<GenericResource>> {
        let texts: Vec<String> = texts.iter().map(|t| (*t).to_owned()).collect();
        declared_resources(&texts)
    }

    #[test]
    fn counts_are_parsed_and_names_accumulate() {
        let all = read(&["SSD=3", "GPU=a", "GPU=b"]).unwrap();
        assert_eq!((all[0].kind.as_str(), all[0].count), ("SSD", 3));
        assert_eq!(all[1].names, ["a", "b"]);
        assert_eq!(
            resource_env_vars(&all),
            ["DOCKER_RESOURCE_SSD=3", "DOCKER_RESOURCE_GPU=a,b"]
        );
    }

    #[test]
    fn invalid_resources_are_reported() {
        for (texts, why) in [
            (&["GPU"][..], "expected KIND=VALUE"),
            (&["=1"], "kind must be"),
            (&["G U=1"], "kind must be"),
            (&["SSD=-1"], "between"),
            (&["SSD=1", "SSD=2"], "duplicate kind"),
            (&["SSD=1", "SSD=a"], "already has a count"),
            (&["GPU=a", "GPU=1"], "duplicate kind"),
            (&["GPU=a", "GPU=a"], "duplicate name"),
            (&["GPU=a,b"], "commas"),
            (&["GPU="], "not be empty"),
        ] {
            let error = read(texts).unwrap_err();
            assert_eq!(error.field, "generic-resource");
            assert!(error.message.contains(why), "{texts:?}: {}", error.message);
        }
    }
}
