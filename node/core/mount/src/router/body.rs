//! The rules that apply to the body of every route: what `null` means, and which fields are unknown.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::{Kind, Route, pattern};

/// The most unknown fields that a warning lists.
const UNKNOWN_MAX: usize = 16;

impl Route {
    /// The warning about the fields of `body` that this route does not declare. Path parameters and
    /// empty values are left out, because clients send them routinely.
    #[must_use]
    pub fn warn_of_unknown_fields(&self, body: &[u8]) -> Option<String> {
        if body.is_empty() || self.bodies.is_empty() {
            return None;
        }
        let is_read = |name: &str| {
            self.bodies.iter().any(|body| body.reads(name))
                || pattern::parameters(self.pattern).any(|known| known == name)
        };
        // Values stay unparsed, because unknown fields are rare.
        let mut sent: BTreeMap<String, &RawValue> = serde_json::from_slice(body).ok()?;
        sent.retain(|name, value| !is_read(name) && !is_empty(value));
        let names = sent.into_keys().take(UNKNOWN_MAX).collect::<Vec<_>>().join(" ");
        (!names.is_empty())
            .then(|| format!("Endpoint ignored these unrecognized parameters: [{names}]"))
    }

    /// Declares that a write without a body type has no fields, so that any field causes a warning.
    /// A public route is left as it is: it may take a body that is not JSON.
    #[must_use]
    pub fn with_complete_fields(self) -> Self {
        #[derive(schemars::JsonSchema)]
        struct NoFields {}

        let lacks_fields = self.bodies.is_empty() && self.operations == [crate::Operation::Write];
        if lacks_fields && !self.public { self.body::<NoFields>() } else { self }
    }

    /// The body with each `null` replaced by the empty value of its field, or `None` if that changes
    /// nothing. As in Vault, a duration that is `null` counts as omitted.
    #[must_use]
    pub fn with_nulls_emptied(&self, body: &[u8]) -> Option<Bytes> {
        if !body.windows(4).any(|window| window == b"null") {
            return None;
        }
        let crate::fields::lenient::Members(members) = serde_json::from_slice(body).ok()?;
        let fields: Vec<_> = self.bodies.iter().flat_map(|body| body.fields()).collect();
        let (mut emptied, mut has_changed) = (String::with_capacity(body.len()), false);
        for (name, value) in members {
            let field = fields.iter().find(|field| field.name == name.get().trim_matches('"'));
            // A check-and-set version of 0 is not empty: it requires that nothing is stored.
            let field = field.filter(|field| value.get() == "null" && !field.name.ends_with("cas"));
            let empty = field.and_then(|field| empty_value(field.kind));
            has_changed |= empty.is_some();
            let separator = if emptied.is_empty() { "{" } else { "," };
            emptied.extend([separator, name.get(), ":", empty.unwrap_or(value.get())]);
        }
        has_changed.then(|| (emptied + "}").into())
    }
}

fn empty_value(kind: Kind) -> Option<&'static str> {
    match kind {
        Kind::Text => Some("\"\""),
        Kind::Whole | Kind::Number => Some("0"),
        Kind::Flag => Some("false"),
        Kind::Texts | Kind::Wholes | Kind::List => Some("[]"),
        Kind::Object => Some("{}"),
        Kind::Duration | Kind::Any => None,
    }
}

/// Whether the value is a Go zero value, which clients send for unset fields.
fn is_empty(value: &RawValue) -> bool {
    match serde_json::from_str(value.get()) {
        Ok(Value::Null | Value::Bool(false)) => true,
        Ok(Value::Number(number)) => number.as_f64() == Some(0.0),
        Ok(Value::String(text)) => text.is_empty(),
        Ok(Value::Array(values)) => values.is_empty(),
        Ok(Value::Object(fields)) => fields.is_empty(),
        Ok(Value::Bool(true)) | Err(_) => false,
    }
}
