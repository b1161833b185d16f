//! Decodes objects in protobuf, which kubectl sends when it creates something.
//!
//! The body is a magic number and an envelope with the object's kind and its bytes. The result is
//! the JSON that a client would have sent instead.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value, json};

pub use crate::compat::wire::*;
use crate::schema::{self, Cardinality, Field, Type};

/// First bytes of every body.
pub const MAGIC: &[u8] = b"k8s\0";
/// Maximum nesting of messages; the deepest field of a Deployment has 12.
const DEPTH_MAX: usize = 32;

/// Why bytes are not the expected protobuf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The magic number is missing.
    #[error("the request body does not begin with the protobuf prefix \"k8s\\0\"")]
    NoMagic,
    /// A field ends beyond the end of the bytes.
    #[error("the protobuf message is truncated")]
    Truncated,
    /// A field has another wire type than its type needs.
    #[error("protobuf field {0} has the wrong wire type")]
    WrongType(&'static str),
    /// A text is not UTF-8.
    #[error("protobuf field {0} is not valid UTF-8")]
    NoText(&'static str),
    /// Messages are nested too deeply.
    #[error("protobuf messages are nested too deeply")]
    TooDeep,
}

/// Decodes a body to JSON, `apiVersion` and `kind` included.
pub fn decode(body: &[u8]) -> Result<Value, WireError> {
    let rest = body.strip_prefix(MAGIC).ok_or(WireError::NoMagic)?;
    let (mut api_version, mut kind, mut raw) = ("", "", &[][..]);
    for part in RawFields(rest) {
        match part? {
            (1, RawValue::Bytes(bytes)) => {
                for part in RawFields(bytes) {
                    match part? {
                        (1, RawValue::Bytes(bytes)) => {
                            api_version = decode_text("apiVersion", bytes)?
                        }
                        (2, RawValue::Bytes(bytes)) => kind = decode_text("kind", bytes)?,
                        _ => {}
                    }
                }
            }
            (2, RawValue::Bytes(bytes)) => raw = bytes,
            _ => {}
        }
    }
    let mut object = decode_message(kind, raw, 0)?;
    object.insert("apiVersion".to_owned(), json!(api_version));
    object.insert("kind".to_owned(), json!(kind));
    Ok(Value::Object(object))
}

/// A field's undecoded value.
#[derive(Debug, Clone, Copy)]
enum RawValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Iterator over the fields of a message; ends after the first error.
struct RawFields<'a>(&'a [u8]);

impl<'a> RawFields<'a> {
    fn read_varint(&mut self) -> Result<u64, WireError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.0.split_off_first().ok_or(WireError::Truncated)?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(WireError::Truncated)
    }

    fn read_bytes(&mut self, length: u64) -> Result<&'a [u8], WireError> {
        let length = usize::try_from(length).map_err(|_| WireError::Truncated)?;
        self.0.split_off(..length).ok_or(WireError::Truncated)
    }

    fn read_field(&mut self) -> Result<(u32, RawValue<'a>), WireError> {
        let tag = self.read_varint()?;
        let number = u32::try_from(tag >> 3).map_err(|_| WireError::Truncated)?;
        let part = match tag & 7 {
            0 => RawValue::Number(self.read_varint()?),
            1 => RawValue::Bytes(self.read_bytes(8)?),
            2 => {
                let length = self.read_varint()?;
                RawValue::Bytes(self.read_bytes(length)?)
            }
            5 => RawValue::Bytes(self.read_bytes(4)?),
            _ => return Err(WireError::Truncated),
        };
        Ok((number, part))
    }
}

impl<'a> Iterator for RawFields<'a> {
    type Item = Result<(u32, RawValue<'a>), WireError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let part = self.read_field();
        if part.is_err() {
            self.0 = &[];
        }
        Some(part)
    }
}

fn decode_text<'a>(field: &'static str, bytes: &'a [u8]) -> Result<&'a str, WireError> {
    std::str::from_utf8(bytes).map_err(|_| WireError::NoText(field))
}

fn decode_message(name: &str, bytes: &[u8], depth: usize) -> Result<Map<String, Value>, WireError> {
    if depth > DEPTH_MAX {
        return Err(WireError::TooDeep);
    }
    let fields = schema::message_fields(name);
    let mut object = Map::new();
    for part in RawFields(bytes) {
        let (number, part) = part?;
        if let Some(field) = fields.iter().find(|f| f.number == number) {
            insert_field(&mut object, field, part, depth)?;
        }
    }
    Ok(object)
}

/// Adds a field to its object.
fn insert_field(
    object: &mut Map<String, Value>,
    field: &'static Field,
    part: RawValue<'_>,
    depth: usize,
) -> Result<(), WireError> {
    match (field.shape, field.of, part) {
        (_, Type::Any, _) => {}
        (Cardinality::One, Type::Message(inner), RawValue::Bytes(bytes)) if field.name == "^" => {
            object.extend(decode_message(inner, bytes, depth + 1)?);
        }
        (Cardinality::One, ..) => {
            let value = decode_value(field, part, depth)?;
            if field.is_optional || !is_zero(&value) {
                object.insert(field.name.to_owned(), value);
            }
        }
        (Cardinality::List, ..) => {
            let value = decode_value(field, part, depth)?;
            let list = object.entry(field.name).or_insert_with(|| json!([]));
            if let Value::Array(items) = list {
                items.push(value);
            }
        }
        (Cardinality::Map, _, RawValue::Bytes(bytes)) => {
            let (mut key, mut entry) = ("", None);
            for part in RawFields(bytes) {
                match part? {
                    (1, RawValue::Bytes(bytes)) => key = decode_text(field.name, bytes)?,
                    (2, part) => entry = Some(decode_value(field, part, depth)?),
                    _ => {}
                }
            }
            let entry = entry.unwrap_or_else(|| json!(""));
            let map = object.entry(field.name).or_insert_with(|| json!({}));
            if let Value::Object(entries) = map {
                entries.insert(key.to_owned(), entry);
            }
        }
        (Cardinality::Map, ..) => return Err(WireError::WrongType(field.name)),
    }
    Ok(())
}

/// Decodes a single value, an item of a list or an entry of a map.
fn decode_value(
    field: &'static Field,
    part: RawValue<'_>,
    depth: usize,
) -> Result<Value, WireError> {
    Ok(match (field.of, part) {
        (Type::Bool, RawValue::Number(number)) => json!(number != 0),
        // Negative numbers are sign-extended to 64 bits, whatever the field's size.
        (Type::Int, RawValue::Number(number)) => json!(number.cast_signed()),
        (Type::Text, RawValue::Bytes(bytes)) => json!(decode_text(field.name, bytes)?),
        (Type::Bytes, RawValue::Bytes(bytes)) => json!(BASE64_STANDARD.encode(bytes)),
        (Type::Message(inner), RawValue::Bytes(bytes)) => {
            Value::Object(decode_message(inner, bytes, depth + 1)?)
        }
        (Type::Quantity, RawValue::Bytes(bytes)) => {
            let mut amount = "";
            for part in RawFields(bytes) {
                if let (1, RawValue::Bytes(bytes)) = part? {
                    amount = decode_text(field.name, bytes)?;
                }
            }
            json!(amount)
        }
        (Type::IntOrText, RawValue::Bytes(bytes)) => decode_int_or_string(field, bytes)?,
        (Type::Time, RawValue::Bytes(bytes)) => decode_time(bytes)?,
        _ => return Err(WireError::WrongType(field.name)),
    })
}

fn decode_int_or_string(field: &'static Field, bytes: &[u8]) -> Result<Value, WireError> {
    let (mut is_text, mut number, mut word) = (false, 0, "");
    for part in RawFields(bytes) {
        match part? {
            (1, RawValue::Number(kind)) => is_text = kind != 0,
            (2, RawValue::Number(value)) => number = value.cast_signed(),
            (3, RawValue::Bytes(bytes)) => word = decode_text(field.name, bytes)?,
            _ => {}
        }
    }
    Ok(if is_text { json!(word) } else { json!(number) })
}

/// Decodes a time; null if it is unset or out of range.
fn decode_time(bytes: &[u8]) -> Result<Value, WireError> {
    let mut seconds = 0;
    for part in RawFields(bytes) {
        if let (1, RawValue::Number(number)) = part? {
            seconds = number.cast_signed();
        }
    }
    Ok(match jiff::Timestamp::from_second(seconds) {
        Ok(time) if seconds != 0 => json!(time.to_string()),
        _ => Value::Null,
    })
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Encodes a length-delimited field.
    fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
        let mut out = vec![number << 3 | 2, u8::try_from(bytes.len()).unwrap()];
        out.extend_from_slice(bytes);
        out
    }

    fn body(kind: &str, object: &[u8]) -> Vec<u8> {
        let about = [field(1, b"apps/v1"), field(2, kind.as_bytes())].concat();
        [MAGIC.to_vec(), field(1, &about), field(2, object)].concat()
    }

    #[test]
    fn protobuf_object_decodes_to_equivalent_json() {
        let labels = field(11, &[field(1, b"app"), field(2, b"web")].concat());
        // generation: 0, which Go's encoder writes although it is unset.
        let meta = [field(1, b"web"), vec![7 << 3, 0], labels].concat();
        let port = [vec![2 << 3, 0, 3 << 3, 80], field(4, b"TCP")].concat();
        let container = [field(1, b"nginx"), field(2, b"nginx:1"), field(6, &port)].concat();
        let template = field(2, &field(2, &container));
        // replicas: 0 differs from an absent number; strategy: {} does not.
        let spec = [vec![1 << 3, 0], field(3, &template), field(4, b"")].concat();
        let object = [field(1, &meta), field(2, &spec)].concat();
        assert_eq!(
            decode(&body("Deployment", &object)),
            Ok(json!({
                "apiVersion": "apps/v1",
                "kind": "Deployment",
                "metadata": {"name": "web", "labels": {"app": "web"}},
                "spec": {
                    "replicas": 0,
                    "template": {"spec": {"containers": [{
                        "name": "nginx",
                        "image": "nginx:1",
                        "ports": [{"containerPort": 80, "protocol": "TCP"}],
                    }]}},
                },
            }))
        );
    }

    #[test]
    fn int_or_string_and_embedded_fields_are_decoded() {
        let named = [vec![1 << 3, 1], field(3, b"http")].concat();
        let ports = [vec![3 << 3, 80], field(4, &named)].concat();
        let object = field(2, &field(1, &ports));
        let decoded = decode(&body("Service", &object)).unwrap();
        assert_eq!(
            decoded["spec"]["ports"],
            json!([{"port": 80, "targetPort": "http"}])
        );
        let volume = [field(1, b"tmp"), field(2, &field(2, b""))].concat();
        let object = field(2, &field(1, &volume));
        let decoded = decode(&body("Pod", &object)).unwrap();
        assert_eq!(
            decoded["spec"]["volumes"],
            json!([{"name": "tmp", "emptyDir": {}}])
        );
    }

    #[test]
    fn malformed_input_is_reported() {
        assert_eq!(decode(b"{}"), Err(WireError::NoMagic));
        let whole = body("ConfigMap", &field(1, &field(1, b"a")));
        assert!(decode(&whole).is_ok());
        assert_eq!(decode(&whole[..whole.len() - 1]), Err(WireError::Truncated));
        let wrong = body("ConfigMap", &[1 << 3, 5]);
        assert_eq!(decode(&wrong), Err(WireError::WrongType("metadata")));
        let no_text = body("ConfigMap", &field(1, &field(1, &[0xff])));
        assert_eq!(decode(&no_text), Err(WireError::NoText("name")));
    }

    proptest! {
        #[test]
        fn any_bytes_are_decoded_or_refused(
            kind in prop::sample::select(vec!["Deployment", "Pod", "Service", "Secret", "Job"]),
            object in prop::collection::vec(prop_oneof![0_u8..40, any::<u8>()], 0..200),
        ) {
            let _ = decode(&object);
            if object.len() < 128 {
                let _ = decode(&body(kind, &object));
            }
        }
    }
}
