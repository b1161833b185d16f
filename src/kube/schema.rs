//! Fields of Kubernetes' objects: their JSON names, protobuf numbers, types and merge keys.
//!
//! `schema/fields.txt` has one message a line: its name, then `NUMBER:NAME:TYPE` for each field.
//! `^` as the name marks an embedded message, whose fields are the parent's in JSON. `[T]` is a
//! list, `{T}` a map. `?` marks a field whose zero value differs from an absent one. `@KEY` is the
//! field by which a patch finds an item of a list, and `@` alone marks a list that is merged as a
//! set. The facts are those of the Go types in Kubernetes' API repository, release 1.35.

use std::collections::BTreeMap;
use std::sync::LazyLock;

pub use crate::compat::schema::*;

/// Type of a field, or of the items of a list or map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Text,
    Bool,
    Int,
    /// Base64 in JSON.
    Bytes,
    /// RFC 3339 in JSON.
    Time,
    /// An amount such as `500m` or `1Gi`.
    Quantity,
    /// A number or a text, such as a port's number or name.
    IntOrText,
    /// Not interpreted, and left out when protobuf is decoded.
    Any,
    /// Another message of the schema.
    Message(&'static str),
}

/// Number of values that a field has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cardinality {
    One,
    List,
    Map,
}

/// One field of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// Number in protobuf.
    pub number: u32,
    /// Name in JSON; `^` for an embedded message.
    pub name: &'static str,
    pub of: Type,
    pub shape: Cardinality,
    /// Whether the zero value differs from an absent field.
    pub is_optional: bool,
    /// Key by which patches match the items of a list; empty if the items themselves are matched.
    pub merge_key: Option<&'static str>,
}

static MESSAGES: LazyLock<BTreeMap<&'static str, Vec<Field>>> = LazyLock::new(|| {
    let lines = include_str!("schema/fields.txt").lines();
    lines.filter_map(parse_message).collect()
});

/// Returns the fields of a message; none if it is unknown.
pub fn message_fields(message: &str) -> &'static [Field] {
    MESSAGES.get(message).map_or(&[], Vec::as_slice)
}

/// Iterates over all messages, ordered by name.
pub fn all_messages() -> impl Iterator<Item = (&'static str, &'static [Field])> {
    MESSAGES.iter().map(|(name, f)| (*name, f.as_slice()))
}

/// Returns the field with this JSON name, also if it is in an embedded message.
pub fn find_field(message: &str, name: &str) -> Option<&'static Field> {
    message_fields(message).iter().find_map(|f| match f.of {
        Type::Message(inner) if f.name == "^" => find_field(inner, name),
        _ => (f.name == name).then_some(f),
    })
}

fn parse_message(line: &'static str) -> Option<(&'static str, Vec<Field>)> {
    let (name, fields) = line.split_once(' ')?;
    Some((
        name,
        fields.split(' ').map(parse_field).collect::<Option<_>>()?,
    ))
}

fn parse_field(text: &'static str) -> Option<Field> {
    let (number, rest) = text.split_once(':')?;
    let (name, kind) = rest.split_once(':')?;
    let (kind, merge_key) = match kind.split_once('@') {
        Some((kind, key)) => (kind, Some(key)),
        None => (kind, None),
    };
    let bare = kind.trim_end_matches('?');
    let (shape, item) = match bare.as_bytes().first()? {
        b'[' => (Cardinality::List, bare.trim_matches(['[', ']'])),
        b'{' => (Cardinality::Map, bare.trim_matches(['{', '}'])),
        _ => (Cardinality::One, bare),
    };
    Some(Field {
        number: number.parse().ok()?,
        name,
        of: match item {
            "string" => Type::Text,
            "bool" => Type::Bool,
            "int" => Type::Int,
            "bytes" => Type::Bytes,
            "time" => Type::Time,
            "quantity" => Type::Quantity,
            "intstr" => Type::IntOrText,
            "any" => Type::Any,
            message => Type::Message(message),
        },
        shape,
        is_optional: kind.ends_with('?'),
        merge_key,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_parses_and_all_referenced_messages_exist() {
        let lines = include_str!("schema/fields.txt").lines();
        assert_eq!(lines.count(), all_messages().count());
        for (name, fields) in all_messages() {
            for field in fields {
                if let Type::Message(inner) = field.of {
                    assert!(
                        MESSAGES.contains_key(inner),
                        "{name}.{}: {inner}",
                        field.name
                    );
                }
            }
        }
    }

    #[test]
    fn embedded_fields_are_found_in_their_parent() {
        let host_path = find_field("Volume", "hostPath").unwrap();
        assert_eq!(host_path.of, Type::Message("HostPathVolumeSource"));
        let containers = find_field("PodSpec", "containers").unwrap();
        assert_eq!(
            (containers.shape, containers.merge_key),
            (Cardinality::List, Some("name"))
        );
        assert_eq!(
            find_field("ObjectMeta", "finalizers").unwrap().merge_key,
            Some("")
        );
        assert!(
            find_field("DeploymentSpec", "replicas")
                .unwrap()
                .is_optional
        );
        assert_eq!(find_field("PodSpec", "bogus"), None);
    }
}
