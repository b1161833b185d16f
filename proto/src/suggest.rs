//! "Did you mean…?" suggestions, for keywords and for the names of objects.

use std::collections::BTreeSet;

use crate::Error;
pub use crate::compat::suggest::*;

/// Minimum Jaro-Winkler similarity of a suggested keyword.
const LIKENESS_MIN: f64 = 0.75;
/// Maximum names in one suggestion.
const SUGGESTED_MAX: usize = 5;
/// Minimum length of a name in which a typo is assumed; shorter ones all resemble each other.
const TYPO_LEN_MIN: usize = 3;

/// Returns the names that somebody who typed `typed` may have meant, as `shop_web or blog_web`: those
/// that have it before or after a stack's `_`, or else differ from it by one typo.
pub fn format_similar_names<'a>(
    typed: &str,
    names: impl IntoIterator<Item = &'a str>,
) -> Option<String> {
    let typed = typed.as_bytes();
    let (mut scoped, mut mistyped) = (BTreeSet::new(), BTreeSet::new());
    for name in names {
        if is_name_component(typed, name.as_bytes()) {
            scoped.insert(name);
        } else if is_typo(typed, name.as_bytes()) {
            mistyped.insert(name);
        }
    }
    let found = if scoped.is_empty() { mistyped } else { scoped };
    let found: Vec<&str> = found.into_iter().take(SUGGESTED_MAX).collect();
    Some(match found.split_last()? {
        (only, []) => (*only).to_owned(),
        (last, before) => format!("{} or {last}", before.join(", ")),
    })
}

impl Error {
    /// Replaces the hint by the `names` that resemble `typed`, if there are any.
    #[must_use]
    pub fn suggest<'a>(self, typed: &str, names: impl IntoIterator<Item = &'a str>) -> Self {
        match format_similar_names(typed, names) {
            Some(meant) => self.hint(format!("did you mean {meant}?")),
            None => self,
        }
    }
}

/// Whether `name` is `STACK_part` or `part_NAME`.
fn is_name_component(part: &[u8], name: &[u8]) -> bool {
    let is = |side: Option<&[u8]>| side.is_some_and(|side| side.eq_ignore_ascii_case(part));
    let mut separators = name.iter().enumerate().filter(|(_, byte)| **byte == b'_');
    separators.any(|(at, _)| is(name.get(..at)) || is(name.get(at + 1..)))
}

/// Whether one character is missing, added or wrong, or two neighbours are swapped.
fn is_typo(mut typed: &[u8], mut name: &[u8]) -> bool {
    if typed.len().max(name.len()) < TYPO_LEN_MIN || typed == name {
        return false;
    }
    while let ([a, typed_rest @ ..], [b, name_rest @ ..]) = (typed, name)
        && a.eq_ignore_ascii_case(b)
    {
        (typed, name) = (typed_rest, name_rest);
    }
    while let ([typed_rest @ .., a], [name_rest @ .., b]) = (typed, name)
        && a.eq_ignore_ascii_case(b)
    {
        (typed, name) = (typed_rest, name_rest);
    }
    match (typed, name) {
        ([] | [_], [] | [_]) => true,
        ([a, b], [c, d]) => a == d && b == c,
        _ => false,
    }
}

/// Returns a message such as `unknown field "colr"; did you mean color? there are …`.
pub fn unknown_name_message(what: &str, word: &str, known: &[&str]) -> String {
    let meant = closest_match(word, known)
        .map(|near| format!(" did you mean {near}?"))
        .unwrap_or_default();
    format!(
        "unknown {what} {word:?};{meant} valid values: {}",
        known.join(", ")
    )
}

/// Returns the known word most similar to `word`, if one is similar enough.
pub fn closest_match<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .map(|candidate| (strsim::jaro_winkler(word, candidate), *candidate))
        .filter(|(likeness, _)| *likeness >= LIKENESS_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

/// Returns a suggestion such as `did you mean hostname?` for serde's error about an unknown field,
/// which lists the known ones.
pub fn suggest_for_unknown_field(error: &str) -> Option<String> {
    let (_, rest) = error.split_once("unknown field `")?;
    let (word, rest) = rest.split_once('`')?;
    let known: Vec<&str> = rest.split('`').skip(1).step_by(2).collect();
    closest_match(word, &known).map(|near| format!("did you mean {near}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_prefixed_names_rank_before_typos() {
        let names = [
            "shop_web", "blog_web", "shop_db", "cobweb", "webs", "cache", "db",
        ];
        for (typed, meant) in [
            ("web", Some("blog_web or shop_web")),
            ("WEB", Some("blog_web or shop_web")),
            ("shop", Some("shop_db or shop_web")),
            ("shop-web", Some("shop_web")),
            ("cahce", Some("cache")),
            ("cach", Some("cache")),
            ("caches", Some("cache")),
            ("dc", None),
            ("mail", None),
            ("", None),
        ] {
            assert_eq!(
                format_similar_names(typed, names).as_deref(),
                meant,
                "{typed}"
            );
        }
    }

    #[test]
    fn only_close_matches_are_suggested() {
        let known = ["source", "target", "readonly"];
        assert_eq!(closest_match("sorce", &known), Some("source"));
        assert_eq!(closest_match("traget", &known), Some("target"));
        assert_eq!(closest_match("xyz", &known), None);
        assert_eq!(
            unknown_name_message("field", "xyz", &known),
            "unknown field \"xyz\"; valid values: source, target, readonly"
        );
    }

    #[test]
    fn a_parsers_error_names_its_keys() {
        let error = "unknown field `hostnam`, expected one of `data-dir`, `hostname`";
        assert_eq!(
            suggest_for_unknown_field(error),
            Some("did you mean hostname?".to_owned())
        );
        let error = "unknown field `manager`, expected `managers`";
        assert_eq!(
            suggest_for_unknown_field(error),
            Some("did you mean managers?".to_owned())
        );
        assert_eq!(suggest_for_unknown_field("missing field `name`"), None);
    }
}
