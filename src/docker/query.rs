//! Query parameters: flags as Go parses them, and filters in both formats that Docker's clients
//! have used.

use std::collections::BTreeMap;

use serde_json::Value;
use skep_client::filter_term;
use skep_proto::v1::FilterTerm;

use super::error::ApiError;

/// Decoded query parameters, in their original order.
#[derive(Debug, Clone, Default)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query string, without its question mark.
    pub fn parse(text: Option<&str>) -> Self {
        Self(
            form_urlencoded::parse(text.unwrap_or_default().as_bytes())
                .into_owned()
                .collect(),
        )
    }

    /// Returns the query string with `name` set to `value`.
    pub fn encode_with_param(&self, name: &str, value: &str) -> String {
        let others = self.0.iter().filter(|(key, _)| key != name);
        form_urlencoded::Serializer::new(String::new())
            .extend_pairs(others)
            .append_pair(name, value)
            .finish()
    }

    /// Sets `name` to `value`.
    pub fn set(&mut self, name: &str, value: &str) {
        self.0.retain(|(key, _)| key != name);
        self.0.push((name.to_owned(), value.to_owned()));
    }

    /// Returns the first value of `name`, or an empty string.
    pub fn get(&self, name: &str) -> &str {
        self.0
            .iter()
            .find(|(key, _)| key == name)
            .map_or("", |(_, value)| value)
    }

    /// Parses a flag by Go's words for true and false; fails for any other.
    pub fn parse_strict_bool(&self, name: &str) -> Result<bool, ApiError> {
        match self.get(name) {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            other => Err(ApiError::bad_request(format!(
                "invalid value for {name}: {other}: strconv.ParseBool: parsing {other:?}: \
                 invalid syntax"
            ))),
        }
    }

    /// Parses a flag: any value but Docker's words for false sets it.
    pub fn is_flag_set(&self, name: &str) -> bool {
        let word = self.get(name).trim().to_ascii_lowercase();
        !["", "0", "no", "false", "none"].contains(&word.as_str())
    }

    /// Parses the object version that an update is based on.
    pub fn parse_object_version(&self, of: &str) -> Result<u64, ApiError> {
        let text = self.get("version");
        text.parse().map_err(|_| {
            ApiError::bad_request(format!(
                "invalid {of} version '{text}': strconv.ParseUint: parsing {text:?}: invalid syntax"
            ))
        })
    }

    /// Parses a time to Unix nanoseconds. Docker's clients send seconds, with or without decimals.
    /// `None` if it is absent.
    pub fn parse_time_ns(&self, name: &str) -> Result<Option<i64>, ApiError> {
        let text = self.get(name);
        if text.is_empty() {
            return Ok(None);
        }
        let bad = || ApiError::bad_request(format!("invalid value for {name}: {text}"));
        let (seconds, decimals) = text.split_once('.').unwrap_or((text, ""));
        let seconds: i64 = seconds.parse().map_err(|_| bad())?;
        if !decimals.chars().all(|c| c.is_ascii_digit()) {
            return Err(bad());
        }
        // Pads or truncates to nine digits.
        let nanos: i64 = format!("{decimals:0<9.9}").parse().map_err(|_| bad())?;
        Ok(Some(
            seconds.saturating_mul(1_000_000_000).saturating_add(nanos),
        ))
    }

    /// Parses `filters`: each key's values are a list, or the keys of an object.
    pub fn parse_filters(&self) -> Result<Vec<FilterTerm>, ApiError> {
        let text = self.get("filters");
        if text.is_empty() {
            return Ok(Vec::new());
        }
        let bad = |why: &str| ApiError::bad_request(format!("invalid filter: {why}"));
        let Value::Object(keys) = serde_json::from_str(text)
            .map_err(|e| bad(&format!("{text:?} is not valid JSON: {e}")))?
        else {
            return Err(bad("expected a JSON object of lists"));
        };
        let mut terms = Vec::new();
        for (key, values) in &keys {
            match values {
                Value::Array(values) => {
                    for value in values {
                        let value = value
                            .as_str()
                            .ok_or_else(|| bad(&format!("the values of {key} must be strings")))?;
                        terms.push(filter_term(key, value));
                    }
                }
                Value::Object(values) => {
                    terms.extend(values.keys().map(|value| filter_term(key, value)));
                }
                _ => return Err(bad(&format!("the values of {key} must be a list"))),
            }
        }
        Ok(terms)
    }
}

pub(super) fn percent_encode(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

/// Returns the values of each filter key.
pub(super) fn group_filters(terms: &[FilterTerm]) -> BTreeMap<String, Vec<String>> {
    let mut by_key: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for FilterTerm { key, value } in terms {
        by_key.entry(key.clone()).or_default().push(value.clone());
    }
    by_key
}

/// Returns the value of the parameter `filters` for these terms.
pub(super) fn encode_filters(terms: &[FilterTerm]) -> String {
    serde_json::json!(group_filters(terms)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(text: &str) -> Result<Vec<(String, String)>, ApiError> {
        let encoded: String = form_urlencoded::Serializer::new(String::new())
            .append_pair("filters", text)
            .finish();
        let terms = Query::parse(Some(&encoded)).parse_filters()?;
        Ok(terms.into_iter().map(|t| (t.key, t.value)).collect())
    }

    #[test]
    fn filters_are_read_in_both_forms() {
        let wanted = vec![("label".to_owned(), "a=b c".to_owned())];
        assert_eq!(filters(r#"{"label":["a=b c"]}"#), Ok(wanted.clone()));
        assert_eq!(filters(r#"{"label":{"a=b c":true}}"#), Ok(wanted));
        assert_eq!(Query::parse(None).parse_filters().unwrap().len(), 0);
        for bad in ["{", "[]", r#"{"a":1}"#, r#"{"a":[1]}"#] {
            assert_eq!(filters(bad).unwrap_err().status.as_u16(), 400, "{bad}");
        }
    }

    #[test]
    fn version_must_be_a_number() {
        assert_eq!(
            Query::parse(Some("version=12")).parse_object_version("node"),
            Ok(12)
        );
        for text in ["", "version=", "version=-1", "version=x"] {
            let fault = Query::parse(Some(text))
                .parse_object_version("node")
                .unwrap_err();
            assert!(
                fault.message.starts_with("invalid node version '"),
                "{text}"
            );
        }
        assert!(Query::parse(Some("force=yes")).is_flag_set("force"));
        assert!(!Query::parse(Some("force=False")).is_flag_set("force"));
    }

    #[test]
    fn timestamps_are_parsed_to_the_nanosecond() {
        let time = |text: &str| Query::parse(Some(&format!("since={text}"))).parse_time_ns("since");
        assert_eq!(time(""), Ok(None));
        assert_eq!(time("5"), Ok(Some(5_000_000_000)));
        assert_eq!(time("5.000000001"), Ok(Some(5_000_000_001)));
        assert_eq!(time("5.5"), Ok(Some(5_500_000_000)));
        for bad in ["x", "5.x", "5.-1", "2026-01-02"] {
            assert_eq!(time(bad).unwrap_err().status.as_u16(), 400, "{bad}");
        }
    }

    #[test]
    fn invalid_boolean_parameter_is_reported() {
        let query = Query::parse(Some("status=true&insertDefaults=maybe&x=1"));
        assert_eq!(query.parse_strict_bool("status"), Ok(true));
        assert_eq!(query.parse_strict_bool("absent"), Ok(false));
        let fault = query.parse_strict_bool("insertDefaults").unwrap_err();
        assert_eq!(
            fault.message,
            "invalid value for insertDefaults: maybe: strconv.ParseBool: parsing \"maybe\": \
             invalid syntax"
        );
    }
}
