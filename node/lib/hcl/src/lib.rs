//! Parser for HCL version 1 and JSON, the formats of policies and configuration files.
//!
//! This crate owns only the grammar. It knows nothing of units, defaults, files or the meaning of
//! keys. It accepts and rejects the same input as Go's HCL 1 parser, with these exceptions:
//!
//! - A byte order mark is skipped.
//! - A heredoc's closing tag needs no final newline.
//! - Blanks may follow a heredoc's opening tag, and then also its closing tag.
//! - JSON may contain booleans and nested lists.
//! - Nothing may follow the top-level JSON object.
//! - Byte escapes must form valid UTF-8.
//! - A letter may not directly follow a number, so `1h` must be quoted.
//!
//! JSON is not flattened. `{"path": {"a": {}}}` is one item `path` whose value is an object, while
//! `path "a" {}` is one item with two keys. Callers must handle both forms.
//!
//! Invariants: no input causes a panic. [`DEPTH_MAX`] bounds recursion; [`INPUT_BYTES_MAX`] and
//! [`ITEMS_MAX`] bound memory. Errors and `Debug` output never contain a value, which may be
//! secret.

mod body;
mod cursor;
mod error;
mod hcl;
mod heredoc;
mod json;
mod lexer;
mod limits;
mod number;
mod quoted;
mod token;

pub use body::{Body, Element, Item, Key, Value};
pub use error::{ParseError, Position};
pub use limits::{DEPTH_MAX, INPUT_BYTES_MAX, ITEMS_MAX};
pub use number::Number;

use cursor::Cursor;

/// Parses HCL 1, or JSON if the first non-whitespace character is `{`.
///
/// # Errors
/// The first syntax error or exceeded limit, with its position.
pub fn parse(text: &str) -> Result<Body, ParseError> {
    if text.len() > INPUT_BYTES_MAX {
        let message = format!("the input exceeds {INPUT_BYTES_MAX} bytes");
        return Err(ParseError::new(Position::START, message));
    }
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    if let Some(at) = text.find('\0') {
        let position = Cursor::new(text).position_after(at);
        return Err(ParseError::new(position, "unexpected null character; save the file as UTF-8"));
    }
    if text.trim_start().starts_with('{') {
        json::parse(text)
    } else {
        hcl::parse(&text.replace("\r\n", "\n"))
    }
}

const BYTE_ORDER_MARK: char = '\u{feff}';

#[cfg(test)]
mod tests;
