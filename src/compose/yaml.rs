//! YAML parsing and printing. The parser library resolves anchors, aliases and merge keys.

use std::fmt;
use std::sync::Arc;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, SerializeSeq, Serializer};
use serde_saphyr::{Location, Spanned, Tagged};
use skep_proto::{Error, Result};

use super::tree::{At, Node, Over, Value, wrong};
use crate::text;

/// Parses the documents of a file, without empty ones.
pub fn parse(file: &str, text: &str) -> Result<Vec<Node>> {
    let file: Arc<str> = file.into();
    // Disables the limit on aliases per anchor, because a large file may use one anchor in every
    // service. The other limits on the expanded size still apply.
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        // A commit hash such as 12e4567 looks like an infinite number.
        non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::PassThrough,
    };
    let documents = serde_saphyr::from_str_multiple_with_options::<Item, Vec<Item>>(text, options);
    let documents = documents.map_err(|error| {
        let error = error.without_snippet();
        let line = error.location().map_or(0, |l| l.line());
        let at = At {
            file: file.clone(),
            line,
        };
        let wrong = wrong(&at, "", error);
        match text::odd_blank(text, line) {
            Some(hint) => wrong.hint(hint),
            None => wrong,
        }
    })?;
    let source = Source { file, text };
    let documents = documents.into_iter();
    documents.map(|item| node(item, &source, None)).collect()
}

/// Prints a tree deterministically, with sorted keys.
pub fn print(node: &Node) -> Result<String> {
    serde_saphyr::to_string(node).map_err(|e| Error::internal(format!("cannot write YAML: {e}")))
}

type Item = Spanned<Tagged<Raw>>;

/// Value as the parser library returns it.
enum Raw {
    Null,
    Text(String),
    /// Number or boolean in normalized form; `Source::spelling` recovers the original one.
    Plain(String),
    Seq(Vec<Item>),
    Map(Vec<(Spanned<String>, Item)>),
}

struct Source<'a> {
    file: Arc<str>,
    text: &'a str,
}

impl Source<'_> {
    fn at(&self, location: Location) -> At {
        At {
            file: self.file.clone(),
            line: location.line(),
        }
    }

    /// Returns the original spelling, such as `0440`, because its meaning depends on the key.
    fn spelling(&self, location: Location) -> Option<&str> {
        let span = location.span();
        let start = usize::try_from(span.byte_offset()?).ok()?;
        let len = usize::try_from(span.byte_len()?).ok()?;
        let text = self.text.get(start..start.checked_add(len)?)?.trim();
        (!text.is_empty()).then_some(text)
    }
}

fn node(item: Item, source: &Source<'_>, key_at: Option<At>) -> Result<Node> {
    let Spanned {
        value: Tagged(raw, tag),
        referenced,
        defined,
    } = item;
    let at = key_at.unwrap_or_else(|| source.at(referenced));
    let over = match tag.as_deref() {
        Some("!reset") => Over::Remove,
        Some("!override") => Over::Replace,
        Some(tag) if tag.starts_with('!') => {
            return Err(wrong(
                &at,
                "",
                format!("unknown tag {tag}; expected !reset or !override"),
            ));
        }
        _ => Over::Merge,
    };
    let value = match raw {
        Raw::Null => Value::Null,
        Raw::Text(text) => Value::Text(text),
        Raw::Plain(meaning) => {
            let spelled = source.spelling(defined).map(str::to_owned);
            Value::Plain(spelled.unwrap_or(meaning))
        }
        Raw::Seq(items) => {
            // A tag on an item does not reach the overridden list: `!reset` only drops the item.
            let mut kept = Vec::new();
            for item in items {
                let mut item = node(item, source, None)?;
                if std::mem::take(&mut item.over) != Over::Remove {
                    kept.push(item);
                }
            }
            Value::Seq(kept)
        }
        Raw::Map(entries) => {
            let entries = entries.into_iter().map(|(key, item)| {
                let at = source.at(key.referenced);
                Ok((key.value, node(item, source, Some(at))?))
            });
            Value::Map(entries.collect::<Result<_>>()?)
        }
    };
    Ok(Node { value, at, over })
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        deserializer.deserialize_any(Reader)
    }
}

struct Reader;

impl<'de> Visitor<'de> for Reader {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a compose file value")
    }

    fn visit_unit<E>(self) -> std::result::Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_none<E>(self) -> std::result::Result<Raw, E> {
        Ok(Raw::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> std::result::Result<Raw, D::Error> {
        Raw::deserialize(inner)
    }

    fn visit_bool<E>(self, value: bool) -> std::result::Result<Raw, E> {
        Ok(Raw::Plain(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> std::result::Result<Raw, E> {
        Ok(Raw::Plain(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> std::result::Result<Raw, E> {
        Ok(Raw::Plain(value.to_string()))
    }

    fn visit_i128<E>(self, value: i128) -> std::result::Result<Raw, E> {
        Ok(Raw::Plain(value.to_string()))
    }

    fn visit_u128<E>(self, value: u128) -> std::result::Result<Raw, E> {
        Ok(Raw::Plain(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> std::result::Result<Raw, E> {
        Ok(Raw::Plain(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> std::result::Result<Raw, E> {
        Ok(Raw::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> std::result::Result<Raw, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        Ok(Raw::Seq(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Raw, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Raw::Map(entries))
    }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match &self.value {
            Value::Null => serializer.serialize_unit(),
            Value::Text(text) => serializer.serialize_str(text),
            Value::Plain(text) => {
                if let Ok(value) = text.to_ascii_lowercase().parse::<bool>() {
                    serializer.serialize_bool(value)
                } else if let Ok(value) = text.parse::<i64>() {
                    serializer.serialize_i64(value)
                } else if let Some(value) = text.parse::<f64>().ok().filter(|v| v.is_finite()) {
                    serializer.serialize_f64(value)
                } else {
                    serializer.serialize_str(text)
                }
            }
            Value::Seq(items) => {
                let mut seq = serializer.serialize_seq(Some(items.len()))?;
                for item in items {
                    seq.serialize_element(item)?;
                }
                seq.end()
            }
            Value::Map(entries) => {
                let mut map = serializer.serialize_map(Some(entries.len()))?;
                for (key, value) in entries {
                    map.serialize_entry(key, value)?;
                }
                map.end()
            }
        }
    }
}
