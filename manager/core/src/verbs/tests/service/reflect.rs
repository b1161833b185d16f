//! Accesses every field of a service's spec by protobuf reflection, so that new fields are
//! covered without a change here.

use std::fmt;
use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value,
};
use skep_proto::v1::ServiceSpec;

static SPEC: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(skep_proto::DESCRIPTORS).unwrap();
    pool.get_message_by_name("skep.v1.ServiceSpec").unwrap()
});

/// All fields that hold a value instead of a message.
pub(super) static LEAVES: LazyLock<Vec<Leaf>> = LazyLock::new(|| {
    let mut leaves = Vec::new();
    collect(&SPEC, &mut Vec::new(), &mut leaves);
    leaves
});

/// A field, as the path of descriptors that leads to it.
#[derive(Debug, Clone)]
pub(super) struct Leaf(Vec<FieldDescriptor>);

impl fmt::Display for Leaf {
    /// Formats the path as in errors, without list indexes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.0.iter().map(FieldDescriptor::name).collect();
        f.write_str(&names.join("."))
    }
}

fn collect(of: &MessageDescriptor, way: &mut Vec<FieldDescriptor>, leaves: &mut Vec<Leaf>) {
    for field in of.fields() {
        way.push(field.clone());
        match field.kind() {
            Kind::Message(inner) if !field.is_map() => collect(&inner, way, leaves),
            _ => leaves.push(Leaf(way.clone())),
        }
        way.pop();
    }
}

impl Leaf {
    fn kind(&self) -> Kind {
        let field = self.0.last().unwrap();
        match field.kind() {
            Kind::Message(entry) => entry.map_entry_value_field().kind(),
            kind => kind,
        }
    }

    pub(super) fn is_flag(&self) -> bool {
        self.kind() == Kind::Bool
    }

    /// Returns the extreme values of the field's type, and some that are almost valid.
    pub(super) fn extremes(&self) -> Vec<Value> {
        match self.kind() {
            Kind::String => ["\0", "", " ", "a b", "../..", "{{.Nothing}}", "é\u{7f}"]
                .map(|text| Value::String(text.to_owned()))
                .into(),
            Kind::Bytes => vec![Value::Bytes(vec![0xff; 9].into())],
            Kind::Bool => vec![Value::Bool(true), Value::Bool(false)],
            Kind::Enum(_) => [-1, 0, 1, 2, 99].map(Value::EnumNumber).into(),
            Kind::Double => [f64::NAN, -0.1, 0.5, 1e300].map(Value::F64).into(),
            Kind::Int32 => [i32::MIN, -1, 0, 1, i32::MAX].map(Value::I32).into(),
            Kind::Int64 => [i64::MIN, -1, 0, 1, i64::MAX].map(Value::I64).into(),
            Kind::Uint32 => [0, 1, u32::MAX].map(Value::U32).into(),
            Kind::Uint64 => [0, 1, u64::MAX].map(Value::U64).into(),
            kind => panic!("{self} is a {kind:?}: say here what its extremes are"),
        }
    }

    /// Returns `spec` with the field set to `value`, as
    /// the first item of a list or the only one of a map.
    pub(super) fn set(&self, spec: &ServiceSpec, value: Value) -> ServiceSpec {
        let bytes = spec.encode_to_vec();
        let mut message = DynamicMessage::decode(SPEC.clone(), bytes.as_slice()).unwrap();
        reach(&mut message, &self.0, value);
        message.transcode_to().unwrap()
    }
}

fn reach(message: &mut DynamicMessage, way: &[FieldDescriptor], value: Value) {
    let [field, rest @ ..] = way else { return };
    if rest.is_empty() {
        let value = if field.is_map() {
            Value::Map(
                [(MapKey::String("a".to_owned()), value)]
                    .into_iter()
                    .collect(),
            )
        } else if field.is_list() {
            Value::List(vec![value])
        } else {
            value
        };
        message.set_field(field, value);
        return;
    }
    let mut inner = message.get_field_mut(field);
    if let Value::List(items) = inner {
        if items.is_empty() {
            items.push(Value::default_value(&field.kind()));
        }
        inner = &mut items[0];
    }
    reach(inner.as_message_mut().unwrap(), rest, value);
}
