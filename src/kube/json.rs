//! Helpers to read and build JSON objects.

use serde_json::{Map, Value};

use crate::{lookup_pointer, str_at};

/// Builds an object from some fields, without those that are null.
pub fn object_without_nulls<const N: usize>(fields: [(&str, Value); N]) -> Value {
    let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
    let fields = fields.map(|(name, value)| (name.to_owned(), value));
    Value::Object(fields.collect::<Map<_, _>>())
}

/// Returns the value at a JSON pointer; null if there is none.
pub fn value_at<'a>(value: &'a Value, pointer: &str) -> &'a Value {
    static NONE: Value = Value::Null;
    lookup_pointer(value, pointer).unwrap_or(&NONE)
}

/// Iterates over the list at a JSON pointer, if there is one.
pub fn items_at<'a>(value: &'a Value, pointer: &str) -> std::slice::Iter<'a, Value> {
    let items = value_at(value, pointer).as_array();
    items.map_or(&[][..], Vec::as_slice).iter()
}

/// Iterates over the fields of the object at a JSON pointer, if there is one.
pub fn fields_at<'a>(
    value: &'a Value,
    pointer: &str,
) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    value_at(value, pointer).as_object().into_iter().flatten()
}

/// Sets a field of an object; leaves any other value alone.
pub fn set_field(object: &mut Value, name: &str, value: impl Into<Value>) {
    if let Value::Object(fields) = object {
        fields.insert(name.to_owned(), value.into());
    }
}

/// Returns null in place of an empty text, list or object.
pub fn null_if_empty(value: impl Into<Value>) -> Value {
    match value.into() {
        Value::String(text) if text.is_empty() => Value::Null,
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Object(fields) if fields.is_empty() => Value::Null,
        value => value,
    }
}

/// Returns `value`, or `fallback` if it is empty.
pub fn non_empty_or<'a>(value: &'a str, fallback: &'a str) -> &'a str {
    if value.is_empty() { fallback } else { value }
}

/// Returns the namespace and the name of an object.
pub fn object_key(object: &Value) -> (String, String) {
    let field = |pointer| str_at(object, pointer).to_owned();
    (field("/metadata/namespace"), field("/metadata/name"))
}

/// Returns `KIND NAME`, by which remarks and errors name an object.
pub fn display_name(object: &Value) -> String {
    [str_at(object, "/kind"), str_at(object, "/metadata/name")].join(" ")
}
