//! Tracks which fields of a manifest a conversion reads, so that every other field is reported as
//! left out.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

use serde::de::{DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::{Error, Value};

/// Step of a path to a value in a manifest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathStep {
    Key(String),
    Item(usize),
}

/// Node of a manifest's tree, with flags on how the conversion treated it.
#[derive(Debug, Default)]
pub struct FieldUsageNode {
    /// Whether the deserialized struct has a field for this node.
    is_field: Cell<bool>,
    /// Whether the deserialized type has skipped this node.
    is_ignored: Cell<bool>,
    /// Whether this node, or one inside it, could not be deserialized.
    has_failed: Cell<bool>,
    was_asked: Cell<bool>,
    /// Whether the report omits everything inside this node.
    is_settled: Cell<bool>,
    inner: RefCell<Vec<(PathStep, Rc<FieldUsageNode>)>>,
}

impl FieldUsageNode {
    /// Returns the node that is being deserialized, marked as a field.
    pub fn current_field() -> Rc<Self> {
        let place = FIELD_USE.with_borrow(Rc::clone);
        place.is_field.set(true);
        place
    }

    /// Marks the field as read.
    pub fn mark_read(&self) {
        self.was_asked.set(true);
    }

    fn child(&self, step: PathStep) -> Rc<Self> {
        let place = Rc::<Self>::default();
        self.inner.borrow_mut().push((step, place.clone()));
        place
    }

    /// Returns the path of the value at which deserializing failed, such as `parts[1].size`.
    pub fn error_path(self: Rc<Self>) -> String {
        let (mut path, mut place) = (String::new(), self);
        loop {
            let last = place.inner.borrow().last().cloned();
            let Some((step, inner)) = last.filter(|(_, inner)| inner.has_failed.get()) else {
                return if path.is_empty() { ".".into() } else { path };
            };
            path = match step {
                PathStep::Key(key) if path.is_empty() => key,
                PathStep::Key(key) => format!("{path}.{key}"),
                PathStep::Item(index) => format!("{path}[{index}]"),
            };
            place = inner;
        }
    }

    /// Collects the paths of keys that the deserialized type has no field for.
    pub fn collect_unknown_keys(&self, path: &mut Vec<PathStep>, found: &mut Vec<Vec<PathStep>>) {
        if self.is_ignored.get() {
            found.push(path.clone());
        }
        for (step, place) in self.inner.borrow().iter() {
            path.push(step.clone());
            place.collect_unknown_keys(path, found);
            path.pop();
        }
    }

    /// Collects the paths of unread fields, without descending into them.
    pub fn collect_unread_fields(&self, path: &mut Vec<PathStep>, found: &mut Vec<Vec<PathStep>>) {
        if self.is_field.get() && !self.was_asked.get() {
            found.push(path.clone());
            return;
        }
        if self.is_settled.get() {
            return;
        }
        for (step, place) in self.inner.borrow().iter() {
            path.push(step.clone());
            place.collect_unread_fields(path, found);
            path.pop();
        }
    }
}

thread_local! {
    /// Node that is being deserialized. Thread-local, because serde passes only values to a type.
    static FIELD_USE: RefCell<Rc<FieldUsageNode>> = RefCell::default();
}

/// Field of a manifest that records when it is read.
#[derive(Debug, Clone, Default)]
pub struct TrackedField<T> {
    value: T,
    place: Rc<FieldUsageNode>,
}

impl<T> TrackedField<T> {
    /// Omits the field and everything inside it from the report, because it has no effect here or
    /// has a remark of its own.
    pub fn mark_handled(&self) {
        self.place.mark_read();
        self.place.is_settled.set(true);
    }
}

impl<T> Deref for TrackedField<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.place.mark_read();
        &self.value
    }
}

impl<T> DerefMut for TrackedField<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.place.mark_read();
        &mut self.value
    }
}

impl<T: fmt::Display> fmt::Display for TrackedField<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl<T> From<T> for TrackedField<T> {
    fn from(value: T) -> Self {
        Self {
            value,
            place: Rc::default(),
        }
    }
}

impl<'a, T> IntoIterator for &'a TrackedField<T>
where
    &'a T: IntoIterator,
{
    type Item = <&'a T as IntoIterator>::Item;
    type IntoIter = <&'a T as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        (**self).into_iter()
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for TrackedField<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let place = FieldUsageNode::current_field();
        Ok(Self {
            value: T::deserialize(deserializer)?,
            place,
        })
    }
}

/// Value with its node; deserializing it builds the tree of nodes.
///
/// Each deserializer that wraps it, or that it hands a visitor to, is compiled again for every type of
/// every manifest. It therefore records skipped keys and failures itself.
#[derive(Debug, Clone)]
pub struct TrackedValue<'a> {
    value: &'a Value,
    place: Rc<FieldUsageNode>,
}

impl<'a> TrackedValue<'a> {
    /// Creates the root of a document. It must be deserialized before another root is created,
    /// since they share the thread-local node.
    pub fn root(value: &'a Value, place: &Rc<FieldUsageNode>) -> Self {
        FIELD_USE.with_borrow_mut(|at| at.clone_from(place));
        Self {
            value,
            place: place.clone(),
        }
    }

    fn deserialize_seed<'de, S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        FIELD_USE.with_borrow_mut(|place| place.clone_from(&self.place));
        let place = self.place.clone();
        let read = seed.deserialize(self);
        place.has_failed.set(read.is_err());
        read
    }
}

impl<'de> Deserializer<'de> for TrackedValue<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Array(items) => visitor.visit_seq(TrackedSeq {
                place: self.place,
                items: items.iter().enumerate(),
            }),
            Value::Object(entries) => visitor.visit_map(TrackedMap {
                place: self.place,
                entries: entries.iter(),
                next: None,
            }),
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(number) => number.deserialize_any(visitor),
            Value::String(text) => visitor.visit_str(text),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.place.is_ignored.set(true);
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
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
        let value = self.value.clone();
        value.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        unit unit_struct seq tuple tuple_struct map struct identifier
    }
}

struct TrackedSeq<'a> {
    place: Rc<FieldUsageNode>,
    items: std::iter::Enumerate<std::slice::Iter<'a, Value>>,
}

impl<'de> SeqAccess<'de> for TrackedSeq<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some((index, value)) = self.items.next() else {
            return Ok(None);
        };
        let place = self.place.child(PathStep::Item(index));
        TrackedValue { value, place }
            .deserialize_seed(seed)
            .map(Some)
    }
}

struct TrackedMap<'a> {
    place: Rc<FieldUsageNode>,
    entries: serde_json::map::Iter<'a>,
    next: Option<(&'a String, &'a Value)>,
}

impl<'de> MapAccess<'de> for TrackedMap<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next = self.entries.next();
        match self.next {
            Some((key, _)) => seed.deserialize(key.as_str().into_deserializer()).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let Some((key, value)) = self.next.take() else {
            return Err(serde::de::Error::custom(
                "the deserializer requested a map value before its key",
            ));
        };
        let place = self.place.child(PathStep::Key(key.clone()));
        TrackedValue { value, place }.deserialize_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, Deserialize)]
    #[serde(default)]
    struct Thing {
        name: TrackedField<String>,
        size: TrackedField<Option<u16>>,
        parts: TrackedField<Vec<Thing>>,
        words: TrackedField<Vec<String>>,
    }

    #[test]
    fn fields_that_were_never_read_are_tracked() {
        let value = serde_json::json!({
            "name": "a", "size": 3, "words": ["x"],
            "parts": [{"name": "b", "size": 4}, {"name": "c", "parts": [{"name": "d"}]}],
        });
        let root = Rc::default();
        let thing = Thing::deserialize(TrackedValue::root(&value, &root)).unwrap();
        assert_eq!(*thing.size, Some(3));
        assert_eq!(thing.words.len(), 1);
        for part in &thing.parts {
            assert_eq!(part.name.len(), 1);
        }
        let mut found = Vec::new();
        root.collect_unread_fields(&mut Vec::new(), &mut found);
        let key = |name: &str| PathStep::Key(name.to_owned());
        assert_eq!(
            found,
            [
                vec![key("name")],
                vec![key("parts"), PathStep::Item(0), key("size")],
                vec![key("parts"), PathStep::Item(1), key("parts")],
            ]
        );
    }
}
