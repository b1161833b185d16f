//! Helpers to read and build JSON objects.

use serde_json::{Map, Value};

/// Builds an object from some fields, without those that are null.
pub fn object_without_nulls<const N: usize>(fields: [(&str, Value); N]) -> Value {
    let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
    let fields = fields.map(|(name, value)| (name.to_owned(), value));
    Value::Object(fields.collect::<Map<_, _>>())
}
