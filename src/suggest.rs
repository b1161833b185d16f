//! "Did you mean…?" suggestions.

/// Minimum Jaro-Winkler similarity of a suggestion.
const LIKENESS_MIN: f64 = 0.75;

/// Returns a message such as `unknown field "colr"; did you mean color? valid values: …`.
pub fn unknown(what: &str, word: &str, known: &[&str]) -> String {
    let meant = nearest(word, known)
        .map(|near| format!(" did you mean {near}?"))
        .unwrap_or_default();
    format!(
        "unknown {what} {word:?};{meant} valid values: {}",
        known.join(", ")
    )
}

/// Returns the known word most similar to `word`, if one is similar enough.
pub fn nearest<'a>(word: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .map(|candidate| (strsim::jaro_winkler(word, candidate), *candidate))
        .filter(|(likeness, _)| *likeness >= LIKENESS_MIN)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

/// Returns a suggestion such as `did you mean hostname?` for serde's error about an unknown field,
/// which lists the known ones.
pub fn key(error: &str) -> Option<String> {
    let (_, rest) = error.split_once("unknown field `")?;
    let (word, rest) = rest.split_once('`')?;
    let known: Vec<&str> = rest.split('`').skip(1).step_by(2).collect();
    nearest(word, &known).map(|near| format!("did you mean {near}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_word_is_named_and_a_far_one_is_not() {
        let known = ["source", "target", "readonly"];
        assert_eq!(nearest("sorce", &known), Some("source"));
        assert_eq!(nearest("traget", &known), Some("target"));
        assert_eq!(nearest("xyz", &known), None);
        assert_eq!(
            unknown("field", "xyz", &known),
            "unknown field \"xyz\"; valid values: source, target, readonly"
        );
    }

    #[test]
    fn a_parsers_error_names_its_keys() {
        let error = "unknown field `hostnam`, expected one of `data-dir`, `hostname`";
        assert_eq!(key(error), Some("did you mean hostname?".to_owned()));
        let error = "unknown field `manager`, expected `managers`";
        assert_eq!(key(error), Some("did you mean managers?".to_owned()));
        assert_eq!(key("missing field `name`"), None);
    }
}
