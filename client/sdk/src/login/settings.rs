//! A login method's settings. Reading one removes it, so the rest are known to be unused.

use serde_json::{Map, Value};

use super::invalid;
use crate::Error;

pub(super) struct Settings {
    pub(super) method: &'static str,
    pub(super) remaining: Map<String, Value>,
}

impl Settings {
    /// An empty string counts as absent.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, Error> {
        match self.remaining.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text).filter(|text| !text.is_empty())),
            Some(value @ (Value::Bool(_) | Value::Number(_))) => Ok(Some(value.to_string())),
            Some(_) => Err(self.error(name, "must be a string")),
        }
    }

    pub(super) fn required(&mut self, name: &str) -> Result<String, Error> {
        self.text(name)?.ok_or_else(|| self.error(name, "must be specified"))
    }

    pub(super) fn flag(&mut self, name: &str, default: bool) -> Result<bool, Error> {
        let Some(text) = self.text(name)? else { return Ok(default) };
        parse_bool(&text).ok_or_else(|| self.error(name, "must be true or false"))
    }

    pub(super) fn error(&self, name: &str, problem: &str) -> Error {
        invalid(format!("{} login: '{name}' {problem}", self.method))
    }
}

/// Accepts the values of Go's `strconv.ParseBool`, in any case.
pub(crate) fn parse_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    }
}
