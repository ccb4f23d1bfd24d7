//! What `null` means in the body of a route that stores settings.

use bytes::Bytes;

use crate::{Kind, Route};

impl Route {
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
