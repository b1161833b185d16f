//! YAML parsing and printing. The parser library resolves anchors, aliases and merge keys.

use std::fmt;
use std::sync::Arc;

use serde::de::value::SeqAccessDeserializer;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use serde_saphyr::{Location, Spanned, Tagged};
use skep_proto::{Error, Result};

use super::tree::{MergeMode, Node, SourceLocation, Value, error_at};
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
    let documents = serde_saphyr::from_str_multiple_with_options::<SpannedValue, Vec<SpannedValue>>(
        text, options,
    );
    let documents = documents.map_err(|error| {
        let error = error.without_snippet();
        let line = error.location().map_or(0, |l| l.line());
        let at = SourceLocation {
            file: file.clone(),
            line,
        };
        let hint = text::describe_non_ascii_whitespace(text, line);
        error_at(&at, "", error).hint(hint.unwrap_or_default())
    })?;
    let source = SourceFile { file, text };
    let documents = documents.into_iter();
    documents.map(|item| to_node(item, &source, None)).collect()
}

/// Prints a tree deterministically, with sorted keys.
pub fn print(node: &Node) -> Result<String> {
    serde_saphyr::to_string(node).map_err(|e| Error::internal(format!("cannot write YAML: {e}")))
}

type SpannedValue = Spanned<Tagged<RawValue>>;

/// Value as the parser library returns it.
enum RawValue {
    Null,
    Text(String),
    /// Number or boolean in normalized form; `SourceFile::original_text` recovers the original one.
    Plain(String),
    Seq(Vec<SpannedValue>),
    Map(Vec<(Spanned<String>, SpannedValue)>),
}

struct SourceFile<'a> {
    file: Arc<str>,
    text: &'a str,
}

impl SourceFile<'_> {
    fn location(&self, location: Location) -> SourceLocation {
        SourceLocation {
            file: self.file.clone(),
            line: location.line(),
        }
    }

    /// Returns the original spelling, such as `0440`, because its meaning depends on the key.
    fn original_text(&self, location: Location) -> Option<&str> {
        let span = location.span();
        let start = usize::try_from(span.byte_offset()?).ok()?;
        let len = usize::try_from(span.byte_len()?).ok()?;
        let text = self.text.get(start..start.checked_add(len)?)?.trim();
        (!text.is_empty()).then_some(text)
    }
}

fn to_node(
    item: SpannedValue,
    source: &SourceFile<'_>,
    key_at: Option<SourceLocation>,
) -> Result<Node> {
    let Spanned {
        value: Tagged(raw, tag),
        referenced,
        defined,
    } = item;
    let at = key_at.unwrap_or_else(|| source.location(referenced));
    let over = match tag.as_deref() {
        Some("!reset") => MergeMode::Remove,
        Some("!override") => MergeMode::Replace,
        Some(tag) if tag.starts_with('!') => {
            let message = format!("unknown tag {tag}; expected !reset or !override");
            return Err(error_at(&at, "", message));
        }
        _ => MergeMode::Merge,
    };
    let value = match raw {
        RawValue::Null => Value::Null,
        RawValue::Text(text) => Value::Text(text),
        RawValue::Plain(meaning) => {
            let spelled = source.original_text(defined).map(str::to_owned);
            Value::Plain(spelled.unwrap_or(meaning))
        }
        RawValue::Seq(items) => {
            // A tag on an item does not reach the overridden list: `!reset` only drops the item.
            let mut kept = Vec::new();
            for item in items {
                let mut item = to_node(item, source, None)?;
                if std::mem::take(&mut item.over) != MergeMode::Remove {
                    kept.push(item);
                }
            }
            Value::Seq(kept)
        }
        RawValue::Map(entries) => {
            let entries = entries.into_iter().map(|(key, item)| {
                let at = source.location(key.referenced);
                Ok((key.value, to_node(item, source, Some(at))?))
            });
            Value::Map(entries.collect::<Result<_>>()?)
        }
    };
    Ok(Node { value, at, over })
}

impl<'de> Deserialize<'de> for RawValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawValueVisitor)
    }
}

struct RawValueVisitor;

/// Defines visitor methods for numbers and booleans, which are kept as text.
macro_rules! visit_plain {
    ($($method:ident: $type:ty),*) => {$(
        fn $method<E>(self, value: $type) -> Result<RawValue, E> {
            Ok(RawValue::Plain(value.to_string()))
        }
    )*};
}

impl<'de> Visitor<'de> for RawValueVisitor {
    type Value = RawValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a compose file value")
    }

    fn visit_unit<E>(self) -> Result<RawValue, E> {
        Ok(RawValue::Null)
    }

    fn visit_none<E>(self) -> Result<RawValue, E> {
        Ok(RawValue::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<RawValue, D::Error> {
        RawValue::deserialize(inner)
    }

    visit_plain!(visit_bool: bool, visit_f64: f64);
    visit_plain!(visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128);

    fn visit_str<E>(self, value: &str) -> Result<RawValue, E> {
        Ok(RawValue::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<RawValue, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(seq)).map(RawValue::Seq)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RawValue, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(RawValue::Map(entries))
    }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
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
            Value::Seq(items) => serializer.collect_seq(items),
            Value::Map(entries) => serializer.collect_map(entries),
        }
    }
}
