//! Typed access to a normalized tree; errors carry the source position.

use skep_proto::names::NamedEnum;
use skep_proto::{Error, Result, suggest};

use super::parse::{ParseResult, parse_duration_ns};
use super::tree::{Node, error_at, join_path};

/// Tree node that may be absent, with the keys that lead to it.
#[derive(Debug, Clone)]
pub struct NodeView<'a> {
    node: Option<&'a Node>,
    path: String,
}

impl<'a> NodeView<'a> {
    /// Creates a view; a null node counts as absent.
    pub fn new(node: Option<&'a Node>, path: impl Into<String>) -> Self {
        Self {
            node: node.filter(|n| !n.is_null()),
            path: path.into(),
        }
    }

    /// Returns the tree node, if present.
    pub fn node(&self) -> Option<&'a Node> {
        self.node
    }

    /// Whether the tree node is present.
    pub fn is_present(&self) -> bool {
        self.node.is_some()
    }

    /// Converts the tree node, if present.
    pub fn convert<T>(&self, convert: impl FnOnce(&Self) -> Result<T>) -> Result<Option<T>> {
        self.is_present().then(|| convert(self)).transpose()
    }

    /// Returns the view of a key's value.
    pub fn get(&self, key: &str) -> NodeView<'a> {
        let node = self.node.and_then(|n| n.get(key));
        NodeView::new(node, join_path(&self.path, key))
    }

    /// Returns the view of a declared entry, which may be null, or says that this `noun` is unknown.
    pub fn find_entry(&self, noun: &str, key: &str) -> ParseResult<NodeView<'a>> {
        if self.node.and_then(|n| n.get(key)).is_some() {
            return Ok(self.get(key));
        }
        let known: Vec<&str> = self.entries().map(|(name, _)| name).collect();
        Err(suggest::unknown_name_message(noun, key, &known))
    }

    /// Returns an error with the node's position.
    pub fn error(&self, message: impl std::fmt::Display) -> Error {
        let at = self.node.map(|n| n.at.clone()).unwrap_or_default();
        error_at(&at, &self.path, message)
    }

    /// Returns the scalar's text, or an empty string.
    pub fn text(&self) -> String {
        self.as_str().unwrap_or_default().to_owned()
    }

    /// Returns the scalar's text.
    pub fn as_str(&self) -> Option<&'a str> {
        self.node.and_then(Node::as_scalar)
    }

    /// Parses the scalar.
    pub fn parse_with<T>(&self, parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>> {
        let parsed = self.as_str().map(parse).transpose();
        parsed.map_err(|e| self.error(e))
    }

    /// Parses the scalar; an absent one gives the type's default.
    pub fn parse_or_default<T: Default>(
        &self,
        parse: impl Fn(&str) -> ParseResult<T>,
    ) -> Result<T> {
        Ok(self.parse_with(parse)?.unwrap_or_default())
    }

    /// Parses the scalar as a word of an enum.
    pub fn parse_enum<T: NamedEnum>(&self) -> Result<Option<T>> {
        self.parse_with(|word| {
            T::from_word(word).ok_or_else(|| format!("{word:?} is not one of {}", T::all_words()))
        })
    }

    /// Parses the scalar as a number.
    pub fn parse_number<T: std::str::FromStr>(&self) -> Result<Option<T>> {
        self.parse_with(parse_number)
    }

    /// Parses the scalar as a duration, in nanoseconds.
    pub(crate) fn parse_duration(&self) -> Result<Option<i64>> {
        self.parse_with(parse_duration_ns)
    }

    /// Whether the value is `true`.
    pub fn is_true(&self) -> bool {
        self.as_str() == Some("true")
    }

    /// Returns the items of a list.
    pub fn items(&self) -> impl Iterator<Item = NodeView<'a>> + use<'a> {
        let items = self.node.and_then(Node::as_seq).unwrap_or_default();
        let path = self.path.clone();
        items
            .iter()
            .enumerate()
            .map(move |(i, item)| NodeView::new(Some(item), format!("{path}[{i}]")))
    }

    /// Returns the entries of a mapping.
    pub fn entries(&self) -> impl Iterator<Item = (&'a str, NodeView<'a>)> + use<'a> {
        let entries = self.node.and_then(Node::as_map);
        let path = self.path.clone();
        entries
            .into_iter()
            .flatten()
            .map(move |(key, node)| (&**key, NodeView::new(Some(node), join_path(&path, key))))
    }

    /// Refuses the first of these keys that is present.
    pub fn reject_keys(&self, keys: &[&str], message: &str) -> Result<()> {
        let given = keys
            .iter()
            .map(|key| self.get(key))
            .find(NodeView::is_present);
        given.map_or(Ok(()), |view| Err(view.error(message)))
    }

    /// Returns the items of a list as text.
    pub fn string_list(&self) -> Vec<String> {
        self.items().map(|item| item.text()).collect()
    }

    /// Returns the entries of a mapping as text; a missing value is empty.
    pub fn string_pairs<C: FromIterator<(String, String)>>(&self) -> C {
        let pair = |(key, value): (&str, NodeView<'_>)| (key.to_owned(), value.text());
        self.entries().map(pair).collect()
    }
}

/// Parses the value of a key as a number.
pub fn parse_number<T: std::str::FromStr>(word: &str) -> Result<T, String> {
    word.parse()
        .map_err(|_| format!("{word} is not a valid number for this key"))
}
