//! The syntax tree: items, keys and values.

use std::fmt;

use crate::error::Position;
use crate::number::Number;

/// The content of a file or of an object. Keys may repeat.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Body {
    /// The items in source order.
    pub items: Vec<Item>,
}

/// `key = value`, or `key "label" { … }`.
#[derive(Debug, Clone, PartialEq)]
pub struct Item {
    /// At least one key. Only a block can have several.
    pub keys: Vec<Key>,
    /// The assigned value or the block.
    pub value: Value,
    /// The start of the first key.
    pub position: Position,
}

/// A key or a block label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The key without its quotes.
    pub text: String,
    /// The start of the key, including any opening quote.
    pub position: Position,
}

/// A value in a list.
#[derive(Debug, Clone, PartialEq)]
pub struct Element {
    /// The value.
    pub value: Value,
    /// The start of the value.
    pub position: Position,
}

/// A value. JSON's `null` is the empty string, as in Go's parser.
#[derive(Clone, PartialEq)]
pub enum Value {
    /// A quoted string or a heredoc. Escapes are resolved, and `${…}` is kept literally.
    String(String),
    /// A number literal.
    Number(Number),
    /// `true` or `false`.
    Bool(bool),
    /// `[…]`
    List(Vec<Element>),
    /// `{…}`
    Object(Body),
}

impl Body {
    /// The items whose first key is `key`.
    pub fn get(&self, key: &str) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |item| item.keys.first().is_some_and(|own| own.text == key))
    }
}

impl Item {
    /// The keys as strings, for matching against a slice pattern.
    #[must_use]
    pub fn keys_text(&self) -> Vec<&str> {
        self.keys.iter().map(|key| key.text.as_str()).collect()
    }
}

impl Value {
    /// The value's type for error messages, such as "a string".
    #[must_use]
    pub fn kind_name(&self) -> &'static str {
        match self {
            Self::String(_) => "a string",
            Self::Number(_) => "a number",
            Self::Bool(_) => "a boolean",
            Self::List(_) => "a list",
            Self::Object(_) => "an object",
        }
    }

    /// The value, if it is a string.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The value, if it is a boolean.
    #[must_use]
    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    /// The elements of a list.
    #[must_use]
    pub fn as_list(&self) -> Option<&[Element]> {
        if let Self::List(elements) = self { Some(elements) } else { None }
    }

    /// The body of an object.
    #[must_use]
    pub fn as_object(&self) -> Option<&Body> {
        if let Self::Object(body) = self { Some(body) } else { None }
    }

    /// The value, if it is an integer that fits. A quoted number is a string.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        if let Self::Number(number) = self { number.as_i64() } else { None }
    }
}

/// Shows only structure and types, because values may be secret.
impl fmt::Debug for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::List(elements) => formatter.debug_list().entries(elements).finish(),
            Self::Object(body) => body.fmt(formatter),
            _ => formatter.write_str(self.kind_name()),
        }
    }
}
