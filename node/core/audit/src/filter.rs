//! Filter expressions, which select the records that a device logs.
//!
//! ```text
//! expression = all ("or" all)*
//! all        = one ("and" one)*
//! one        = "not" one | "(" expression ")" | field test value
//! test       = "==" | "!=" | "matches" | "not" "matches"
//! field      = mount_type | mount_point | operation | namespace | path
//! value      = "text" | `text` | word
//! ```
//!
//! `matches` takes a regular expression that may match anywhere in the text.

use regex::{Regex, RegexBuilder};

/// The longest expression.
const TEXT_BYTES_MAX: usize = 4096;

/// The deepest nesting of `not` and parentheses.
const DEPTH_MAX: usize = 32;

/// The largest compiled regular expression.
const REGEX_BYTES_MAX: usize = 1 << 20;

/// The fields that a filter can test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Subject<'a> {
    pub(crate) mount_type: &'a str,
    pub(crate) mount_point: &'a str,
    pub(crate) operation: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) path: &'a str,
}

/// A compiled expression.
#[derive(Debug, Clone)]
pub struct Filter {
    text: String,
    root: Node,
}

/// An invalid filter expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid filter at character {column}: {expected}")]
pub struct FilterError {
    /// Counted from 1.
    pub column: usize,
    /// The expected syntax.
    pub expected: &'static str,
}

impl Filter {
    /// Compiles `text`.
    ///
    /// # Errors
    /// [`FilterError`] with the column.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        let mut parser = Parser { text, at: 0 };
        if text.len() > TEXT_BYTES_MAX {
            return Err(parser.error("use at most 4096 bytes"));
        }
        let root = parser.expression(0)?;
        match parser.rest().is_empty() {
            true => Ok(Self { text: text.to_owned(), root }),
            false => Err(parser.error("expected `and` or `or`")),
        }
    }

    /// The source text.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn accepts(&self, subject: &Subject<'_>) -> bool {
        self.root.matches(subject)
    }
}

impl PartialEq for Filter {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Filter {}

#[derive(Debug, Clone)]
enum Node {
    Any(Vec<Node>),
    All(Vec<Node>),
    Not(Box<Node>),
    Equal(Field, String),
    Matches(Field, Regex),
}

impl Node {
    fn matches(&self, subject: &Subject<'_>) -> bool {
        match self {
            Self::Any(nodes) => nodes.iter().any(|node| node.matches(subject)),
            Self::All(nodes) => nodes.iter().all(|node| node.matches(subject)),
            Self::Not(node) => !node.matches(subject),
            Self::Equal(field, value) => field.of(subject) == value,
            Self::Matches(field, regex) => regex.is_match(field.of(subject)),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Field {
    MountType,
    MountPoint,
    Operation,
    Namespace,
    Path,
}

impl Field {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "mount_type" => Self::MountType,
            "mount_point" => Self::MountPoint,
            "operation" => Self::Operation,
            "namespace" => Self::Namespace,
            "path" => Self::Path,
            _ => return None,
        })
    }

    fn of<'a>(self, subject: &Subject<'a>) -> &'a str {
        match self {
            Self::MountType => subject.mount_type,
            Self::MountPoint => subject.mount_point,
            Self::Operation => subject.operation,
            Self::Namespace => subject.namespace,
            Self::Path => subject.path,
        }
    }
}

struct Parser<'t> {
    text: &'t str,
    at: usize,
}

impl<'t> Parser<'t> {
    fn expression(&mut self, depth: usize) -> Result<Node, FilterError> {
        let mut nodes = vec![self.all(depth)?];
        while self.word("or") {
            nodes.push(self.all(depth)?);
        }
        Ok(joined(nodes, Node::Any))
    }

    fn all(&mut self, depth: usize) -> Result<Node, FilterError> {
        let mut nodes = vec![self.one(depth)?];
        while self.word("and") {
            nodes.push(self.one(depth)?);
        }
        Ok(joined(nodes, Node::All))
    }

    fn one(&mut self, depth: usize) -> Result<Node, FilterError> {
        if depth >= DEPTH_MAX {
            return Err(self.error("nest at most 32 levels deep"));
        }
        if self.word("not") {
            return Ok(Node::Not(Box::new(self.one(depth + 1)?)));
        }
        if !self.symbol("(") {
            return self.test();
        }
        let node = self.expression(depth + 1)?;
        match self.symbol(")") {
            true => Ok(node),
            false => Err(self.error("close the parenthesis")),
        }
    }

    fn test(&mut self) -> Result<Node, FilterError> {
        let rest = self.rest();
        let name = &rest[..word_bytes(rest)];
        let field = Field::named(name).ok_or_else(|| {
            self.error("expected mount_type, mount_point, operation, namespace or path")
        })?;
        self.at += name.len();
        if self.symbol("==") {
            return Ok(Node::Equal(field, self.value()?));
        }
        if self.symbol("!=") {
            return Ok(Node::Not(Box::new(Node::Equal(field, self.value()?))));
        }
        let negated = self.word("not");
        if !self.word("matches") {
            return Err(self.error("expected ==, !=, matches or not matches"));
        }
        self.rest();
        let at = self.at;
        let regex = RegexBuilder::new(&self.value()?).size_limit(REGEX_BYTES_MAX).build();
        let regex = regex.map_err(|_| {
            Self { text: self.text, at }
                .error("expected a valid regular expression within the size limit")
        })?;
        let node = Node::Matches(field, regex);
        Ok(if negated { Node::Not(Box::new(node)) } else { node })
    }

    fn value(&mut self) -> Result<String, FilterError> {
        let rest = self.rest();
        if let Some(raw) = rest.strip_prefix('`') {
            let end =
                raw.find('`').ok_or_else(|| self.error("expected a closing quotation mark"))?;
            self.at += end + 2;
            return Ok(raw[..end].to_owned());
        }
        if rest.starts_with('"') {
            return self.quoted(rest);
        }
        let word = &rest[..word_bytes(rest)];
        if word.is_empty() {
            return Err(self.error("expected a quoted value"));
        }
        self.at += word.len();
        Ok(word.to_owned())
    }

    /// Parses a double-quoted string with JSON escapes.
    fn quoted(&mut self, rest: &'t str) -> Result<String, FilterError> {
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        match values.next() {
            Some(Ok(value)) => {
                self.at += values.byte_offset();
                Ok(value)
            }
            _ => {
                Err(self
                    .error("expected a closing quotation mark; escape a backslash by doubling it"))
            }
        }
    }

    /// Skips whitespace and returns the remaining input.
    fn rest(&mut self) -> &'t str {
        let rest = self.text[self.at..].trim_start();
        self.at = self.text.len() - rest.len();
        rest
    }

    fn word(&mut self, word: &str) -> bool {
        let rest = self.rest();
        let found = &rest[..word_bytes(rest)] == word;
        self.at += if found { word.len() } else { 0 };
        found
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        let found = self.rest().starts_with(symbol);
        self.at += if found { symbol.len() } else { 0 };
        found
    }

    fn error(&self, expected: &'static str) -> FilterError {
        let rest = self.text[self.at..].trim_start();
        let before = &self.text[..self.text.len() - rest.len()];
        FilterError { column: before.chars().count() + 1, expected }
    }
}

fn joined(mut nodes: Vec<Node>, join: impl FnOnce(Vec<Node>) -> Node) -> Node {
    match nodes.len() {
        1 => nodes.remove(0),
        _ => join(nodes),
    }
}

fn word_bytes(text: &str) -> usize {
    text.find(|c: char| !(c.is_alphanumeric() || "_-./".contains(c))).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SUBJECT: Subject<'static> = Subject {
        mount_type: "kv",
        mount_point: "secret/",
        operation: "read",
        namespace: "team/",
        path: "secret/data/app",
    };

    #[test]
    fn expressions_are_evaluated() {
        let cases = [
            ("mount_type == kv", true),
            ("mount_type == \"kv\"", true),
            ("mount_type != kv", false),
            ("mount_point == secret/", true),
            ("namespace == `team/` and path matches \"^secret/data/\"", true),
            ("path matches data", true),
            ("path not matches `/\\w+$`", false),
            ("not operation == read", false),
            ("not (operation == read and mount_type == pki)", true),
            ("operation == list or operation == read", true),
            ("operation == list and mount_type == pki or mount_type == kv", true),
            ("mount_type == kv or operation == list and mount_type == pki", true),
            ("(mount_type == kv or operation == list) and mount_type == pki", false),
            ("not not mount_type==kv", true),
            ("path == \"a\\\"b\"", false),
        ];
        for (text, expected) in cases {
            assert_eq!(Filter::parse(text).unwrap().accepts(&SUBJECT), expected, "{text}");
        }
    }

    #[test]
    fn errors_report_their_column() {
        let cases = [
            ("", 1, "expected mount_type, mount_point, operation, namespace or path"),
            ("mount == kv", 1, "expected mount_type, mount_point, operation, namespace or path"),
            ("path = x", 6, "expected ==, !=, matches or not matches"),
            ("path == ", 9, "expected a quoted value"),
            (
                "path == \"x",
                9,
                "expected a closing quotation mark; escape a backslash by doubling it",
            ),
            ("path == `x", 9, "expected a closing quotation mark"),
            ("(path == x", 11, "close the parenthesis"),
            ("path == x path == y", 11, "expected `and` or `or`"),
            (
                "path == é and  path matches \"(\"",
                29,
                "expected a valid regular expression within the size limit",
            ),
            (
                "path matches `(\\w{999}){999}`",
                14,
                "expected a valid regular expression within the size limit",
            ),
        ];
        for (text, column, expected) in cases {
            assert_eq!(
                Filter::parse(text).unwrap_err(),
                FilterError { column, expected },
                "{text}"
            );
        }
        for deep in ["(", "not "].map(|word| word.repeat(1000)) {
            assert_eq!(Filter::parse(&deep).unwrap_err().expected, "nest at most 32 levels deep");
        }
        let long = Filter::parse(&"(".repeat(5000)).unwrap_err();
        assert_eq!(long.expected, "use at most 4096 bytes");
    }

    proptest! {
        #[test]
        fn the_error_column_is_within_the_input(text in "[a-z_=!()\" `\\\\]{0,40}") {
            if let Err(error) = Filter::parse(&text) {
                prop_assert!((1..=text.chars().count() + 1).contains(&error.column));
            }
        }
    }
}
