//! Deserializer for JSON with case-insensitive field names, as in Go's decoder and so in Docker,
//! because clients in other languages rely on it.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Map, Value};

/// Value whose struct fields are matched case-insensitively. Keys of a map, such as labels, stay as
/// they are.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct CaseInsensitive(pub Value);

impl<'de> Deserializer<'de> for CaseInsensitive {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(values) => visitor.visit_seq(SeqDeserializer::new(
                values.into_iter().map(CaseInsensitive),
            )),
            Value::Object(fields) => {
                let fields = fields
                    .into_iter()
                    .map(|(name, value)| (name, CaseInsensitive(value)));
                visitor.visit_map(MapDeserializer::new(fields))
            }
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            Value::Object(fields) => CaseInsensitive(normalise_field_names(fields, known).into())
                .deserialize_any(visitor),
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        unit unit_struct seq tuple tuple_struct map identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for CaseInsensitive {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Maps field names to their `known` spelling and drops unknown ones. Of several spellings of one
/// field, the exact one wins.
fn normalise_field_names(fields: Map<String, Value>, known: &[&str]) -> Map<String, Value> {
    let mut named = Map::new();
    for (name, value) in fields {
        let Some(meant) = known.iter().find(|meant| meant.eq_ignore_ascii_case(&name)) else {
            continue;
        };
        if *meant == name {
            named.insert(name, value);
        } else {
            named.entry(*meant).or_insert(value);
        }
    }
    named
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Deserialize;
    use serde_json::json;

    use super::*;
    use crate::json::ServiceSpec;

    fn read(value: Value) -> ServiceSpec {
        ServiceSpec::deserialize(CaseInsensitive(value)).unwrap()
    }

    fn whole() -> Value {
        json!({
            "Name": "web",
            "Labels": { "tier": "front", "Tier": "back" },
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": "i",
                    "TTY": true,
                    "Secrets": [{ "SecretID": "s", "File": { "Name": "n", "UID": "1" } }],
                },
                "Resources": { "Limits": { "NanoCPUs": 5 } },
            },
            "Mode": { "Replicated": { "Replicas": 2 } },
            "UpdateConfig": { "MaxFailureRatio": 0.5 },
        })
    }

    /// Changes the case of every field name, except the keys of labels.
    fn recased(value: Value, case: &mut impl FnMut(&str) -> String) -> Value {
        match value {
            Value::Object(fields) => {
                let fields = fields.into_iter().map(|(name, value)| match name.as_str() {
                    "Labels" => (case(&name), value),
                    _ => (case(&name), recased(value, case)),
                });
                fields.collect::<Map<_, _>>().into()
            }
            Value::Array(values) => {
                let values = values.into_iter().map(|value| recased(value, case));
                values.collect::<Vec<_>>().into()
            }
            other => other,
        }
    }

    proptest! {
        #[test]
        fn service_field_names_are_case_insensitive(upper: [bool; 32]) {
            let mut turns = upper.iter().cycle();
            let mut case = |name: &str| -> String {
                let letters = name.chars();
                let letters = letters.map(|c| match turns.next() {
                    Some(true) => c.to_ascii_uppercase(),
                    _ => c.to_ascii_lowercase(),
                });
                letters.collect()
            };
            prop_assert_eq!(read(recased(whole(), &mut case)), read(whole()));
        }
    }

    #[test]
    fn exact_case_field_name_wins() {
        for twice in [
            json!({ "NAME": "a", "Name": "web", "name": "b" }),
            json!({ "Name": "web" }),
        ] {
            assert_eq!(read(twice).name.as_deref(), Some("web"));
        }
    }

    #[test]
    fn type_errors_keep_the_usual_message() {
        let wrong = ServiceSpec::deserialize(CaseInsensitive(json!({ "name": 1 })));
        let error = wrong.unwrap_err().to_string();
        assert!(error.contains("invalid type: integer `1`"), "{error}");
    }
}
