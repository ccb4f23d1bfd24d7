//! Selects a token: the current one, another, or one by its accessor.

use serde_json::{Value, json};

use crate::Failure;

/// The token that a command applies to. It never appears in a message.
pub(super) enum Subject<'a> {
    Own,
    Token(&'a str),
    Accessor(&'a str),
}

impl<'a> Subject<'a> {
    /// The argument is a token, or an accessor with `-accessor`.
    pub(super) fn new(argument: Option<&'a str>, is_accessor: bool) -> Result<Self, Failure> {
        match (argument.map(str::trim).filter(|argument| !argument.is_empty()), is_accessor) {
            (Some(accessor), true) => Ok(Self::Accessor(accessor)),
            (Some(token), false) => Ok(Self::Token(token)),
            (None, false) => Ok(Self::Own),
            (None, true) => Err(Failure::local(
                "Not enough arguments with -accessor (expected 1, got 0)".into(),
            )),
        }
    }

    /// The path and body of `verb`, such as `renew`.
    pub(super) fn request(&self, verb: &str) -> (String, Value) {
        match self {
            Self::Own => (format!("auth/token/{verb}-self"), json!({})),
            Self::Token(token) => (format!("auth/token/{verb}"), json!({ "token": token })),
            Self::Accessor(accessor) => {
                (format!("auth/token/{verb}-accessor"), json!({ "accessor": accessor }))
            }
        }
    }
}
