//! Syntax tree of a compose file, with line numbers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use skep_proto::Error;

/// Position in a compose file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceLocation {
    /// File name as given by the user.
    pub file: Arc<str>,
    /// Line number from 1; 0 if unknown.
    pub line: u64,
}

impl fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

/// Merge mode: how a node is merged into the node that it overrides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MergeMode {
    /// Merges by the rules of the node's key.
    #[default]
    Merge,
    /// `!override`: replaces the overridden node.
    Replace,
    /// `!reset`: removes the overridden node.
    Remove,
}

/// Value with its source position; an entry of a mapping has the position of its key.
#[derive(Debug, Clone, Default)]
pub struct Node {
    /// Value of the node.
    pub value: Value,
    /// Position in the compose file.
    pub at: SourceLocation,
    /// Merge mode, from its tag.
    pub over: MergeMode,
}

/// Value of a node.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Value {
    /// Null or empty.
    #[default]
    Null,
    /// String.
    Text(String),
    /// Unquoted number or boolean, in its original spelling.
    Plain(String),
    /// List.
    Seq(Vec<Node>),
    /// Mapping.
    Map(Map),
}

/// Entries of a mapping.
pub type Map = BTreeMap<String, Node>;

impl PartialEq for Node {
    /// Compares values and merge modes, but not source positions.
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value && self.over == other.over
    }
}

impl Node {
    /// Creates a tree node.
    pub fn new(value: Value, at: &SourceLocation) -> Self {
        Self {
            value,
            at: at.clone(),
            over: MergeMode::Merge,
        }
    }

    /// Creates a string node.
    pub fn new_string(text: impl Into<String>, at: &SourceLocation) -> Self {
        Self::new(Value::Text(text.into()), at)
    }

    /// Creates a node for a number or a boolean.
    pub fn from_plain_scalar(value: impl fmt::Display, at: &SourceLocation) -> Self {
        Self::new(Value::Plain(value.to_string()), at)
    }

    /// Creates a mapping node, without the entries that are `None`.
    pub fn new_mapping<const N: usize>(
        entries: [(&str, Option<Self>); N],
        at: &SourceLocation,
    ) -> Self {
        let entries = entries.into_iter();
        let there = entries.filter_map(|(key, node)| Some((key.to_owned(), node?)));
        Self::new(Value::Map(there.collect()), at)
    }

    /// Returns the text of a string, number or boolean.
    pub fn as_scalar(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) | Value::Plain(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the entries of a mapping.
    pub fn as_map(&self) -> Option<&Map> {
        match &self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    /// Returns the items of a list.
    pub fn as_seq(&self) -> Option<&[Self]> {
        match &self.value {
            Value::Seq(items) => Some(items),
            _ => None,
        }
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_map()?.get(key)
    }

    /// Returns the entries of a mapping, to change them.
    pub fn as_map_mut(&mut self) -> Option<&mut Map> {
        match &mut self.value {
            Value::Map(map) => Some(map),
            _ => None,
        }
    }

    /// Returns the entries of a key's mapping, to change them.
    pub fn get_map_mut(&mut self, key: &str) -> Option<&mut Map> {
        self.as_map_mut()?.get_mut(key)?.as_map_mut()
    }

    /// Returns the values of a key's mapping, to change them; none if there is no such mapping.
    pub fn values_mut<'a>(&'a mut self, key: &str) -> impl Iterator<Item = &'a mut Self> + use<'a> {
        self.get_map_mut(key).into_iter().flat_map(Map::values_mut)
    }

    /// Returns the scalars of a key's list.
    pub fn get_string_list(&self, key: &str) -> impl Iterator<Item = &str> {
        let items = self.get(key).and_then(Self::as_seq).unwrap_or_default();
        items.iter().filter_map(Self::as_scalar)
    }

    /// Returns the text of a key's scalar.
    pub fn get_text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_scalar()
    }

    /// Whether the value is null or empty.
    pub fn is_null(&self) -> bool {
        self.value == Value::Null
    }

    /// Whether the value is a list or a mapping.
    pub(crate) fn is_collection(&self) -> bool {
        matches!(self.value, Value::Seq(_) | Value::Map(_))
    }

    /// Returns the kind of the value, for error messages.
    pub fn type_description(&self) -> &'static str {
        match self.value {
            Value::Null => "nothing",
            Value::Text(_) => "a string",
            Value::Plain(_) => "a number or boolean",
            Value::Seq(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }
}

/// Returns an error with its source position; `path` are the keys that lead there.
pub fn error_at(at: &SourceLocation, path: &str, message: impl fmt::Display) -> Error {
    let message = match path {
        "" => message.to_string(),
        path => format!("{path}: {message}"),
    };
    Error::invalid(at.to_string(), message)
}

/// Joins keys to a path: `services.web` and `ports` give `services.web.ports`.
pub fn join_path(path: &str, key: &str) -> String {
    match path {
        "" => key.to_owned(),
        path => format!("{path}.{key}"),
    }
}
