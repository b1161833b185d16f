//! Converts serializable values to template values, and those to JSON.
//!
//! Structs keep the fields that JSON omits as empty, so that an unknown field can be told from an
//! omitted one. Maps accept any key.

use std::collections::HashMap;

use gtmpl_ng::{Number, NumberKind, Value as Go};
use serde::ser::{self, Serialize, Serializer};
use serde_json::{Map, Value as Json};

type Error = serde_json::Error;
type Result<T = Go> = std::result::Result<T, Error>;

/// Converts a value to the form that templates access.
pub(super) fn to_template_value<T: Serialize + ?Sized>(value: &T) -> Result {
    value.serialize(TemplateSerializer)
}

/// Removes the fields that JSON omits, for printing.
pub(super) fn strip_omitted_fields(value: &Go) -> Go {
    match value {
        Go::Object(entries) | Go::Map(entries) => Go::Map(
            entries
                .iter()
                .filter(|(_, value)| !matches!(value, Go::NoValue))
                .map(|(key, value)| (key.clone(), strip_omitted_fields(value)))
                .collect(),
        ),
        Go::Array(items) => Go::Array(items.iter().map(strip_omitted_fields).collect()),
        value => value.clone(),
    }
}

pub(super) fn to_json(value: &Go) -> Json {
    match value {
        Go::NoValue | Go::Nil | Go::Function(_) => Json::Null,
        Go::Bool(value) => Json::Bool(*value),
        Go::String(text) => Json::String(text.clone()),
        Go::Number(number) => match number.kind() {
            NumberKind::Unsigned(n) => n.into(),
            NumberKind::Signed(n) => n.into(),
            NumberKind::Float(n) => n.into(),
        },
        Go::Array(items) => Json::Array(items.iter().map(to_json).collect()),
        Go::Object(entries) | Go::Map(entries) => Json::Object(
            entries
                .iter()
                .filter(|(_, value)| !matches!(value, Go::NoValue))
                .map(|(key, value)| (key.clone(), to_json(value)))
                .collect::<Map<_, _>>(),
        ),
    }
}

struct TemplateSerializer;

/// Serializes scalars that convert directly.
macro_rules! scalars {
    ($($name:ident: $kind:ty => $make:expr,)*) => {
        $(fn $name(self, value: $kind) -> Result {
            Ok($make(value))
        })*
    };
}

impl Serializer for TemplateSerializer {
    type Ok = Go;
    type Error = Error;
    type SerializeSeq = SeqSerializer;
    type SerializeTuple = SeqSerializer;
    type SerializeTupleStruct = SeqSerializer;
    type SerializeTupleVariant = SeqSerializer;
    type SerializeMap = MapSerializer;
    type SerializeStruct = MapSerializer;
    type SerializeStructVariant = MapSerializer;

    scalars! {
        serialize_bool: bool => Go::Bool,
        serialize_i8: i8 => |n| Go::Number(Number::signed(i64::from(n))),
        serialize_i16: i16 => |n| Go::Number(Number::signed(i64::from(n))),
        serialize_i32: i32 => |n| Go::Number(Number::signed(i64::from(n))),
        serialize_i64: i64 => |n| Go::Number(Number::signed(n)),
        serialize_u8: u8 => |n| Go::Number(Number::signed(i64::from(n))),
        serialize_u16: u16 => |n| Go::Number(Number::signed(i64::from(n))),
        serialize_u32: u32 => |n| Go::Number(Number::signed(i64::from(n))),
        serialize_f32: f32 => |n| Go::Number(Number::float(f64::from(n))),
        serialize_f64: f64 => |n| Go::Number(Number::float(n)),
        serialize_char: char => |c: char| Go::String(c.to_string()),
        serialize_str: &str => |text: &str| Go::String(text.to_owned()),
    }

    fn serialize_u64(self, value: u64) -> Result {
        Ok(Go::Number(match i64::try_from(value) {
            Ok(value) => Number::signed(value),
            Err(_) => Number::unsigned(value),
        }))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result {
        value.serialize(self)
    }

    fn serialize_none(self) -> Result {
        Ok(Go::Nil)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        to_template_value(value)
    }

    fn serialize_unit(self) -> Result {
        Ok(Go::Nil)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result {
        Ok(Go::Nil)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result {
        to_template_value(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result {
        Ok(wrap_in_variant(Some(variant), to_template_value(value)?))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<SeqSerializer> {
        Ok(SeqSerializer::default())
    }

    fn serialize_tuple(self, _: usize) -> Result<SeqSerializer> {
        Ok(SeqSerializer::default())
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<SeqSerializer> {
        Ok(SeqSerializer::default())
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<SeqSerializer> {
        Ok(SeqSerializer {
            variant: Some(variant),
            ..SeqSerializer::default()
        })
    }

    fn serialize_map(self, _: Option<usize>) -> Result<MapSerializer> {
        Ok(MapSerializer::default())
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<MapSerializer> {
        Ok(MapSerializer::default())
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<MapSerializer> {
        Ok(MapSerializer {
            variant: Some(variant),
            ..MapSerializer::default()
        })
    }
}

/// Wraps the content of an enum variant in a map with the variant's name.
fn wrap_in_variant(variant: Option<&str>, value: Go) -> Go {
    match variant {
        Some(variant) => Go::Map(HashMap::from([(variant.to_owned(), value)])),
        None => value,
    }
}

#[derive(Default)]
struct SeqSerializer {
    variant: Option<&'static str>,
    items: Vec<Go>,
}

macro_rules! items {
    ($($kind:ident $add:ident,)*) => {
        $(impl ser::$kind for SeqSerializer {
            type Ok = Go;
            type Error = Error;

            fn $add<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.items.push(to_template_value(value)?);
                Ok(())
            }

            fn end(self) -> Result {
                Ok(wrap_in_variant(self.variant, Go::Array(self.items)))
            }
        })*
    };
}

items! {
    SerializeSeq serialize_element,
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field,
}

#[derive(Default)]
struct MapSerializer {
    variant: Option<&'static str>,
    key: String,
    entries: HashMap<String, Go>,
}

impl ser::SerializeMap for MapSerializer {
    type Ok = Go;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.key = match to_template_value(key)? {
            Go::String(key) => key,
            key => key.to_string(),
        };
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let key = std::mem::take(&mut self.key);
        self.entries.insert(key, to_template_value(value)?);
        Ok(())
    }

    fn end(self) -> Result {
        Ok(Go::Map(self.entries))
    }
}

macro_rules! fields {
    ($($kind:ident,)*) => {
        $(impl ser::$kind for MapSerializer {
            type Ok = Go;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                key: &'static str,
                value: &T,
            ) -> Result<()> {
                self.entries.insert(key.to_owned(), to_template_value(value)?);
                Ok(())
            }

            fn skip_field(&mut self, key: &'static str) -> Result<()> {
                self.entries.insert(key.to_owned(), Go::NoValue);
                Ok(())
            }

            fn end(self) -> Result {
                Ok(wrap_in_variant(self.variant, Go::Object(self.entries)))
            }
        })*
    };
}

fields! {
    SerializeStruct,
    SerializeStructVariant,
}
