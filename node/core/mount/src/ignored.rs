//! Warnings about the parts of a request that its route does not read.
//!
//! Empty values and the path's own parameters are left out, because clients send them routinely.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use serde_json::value::RawValue;

use crate::{BodyFields, Notice, Operation, Page, Route, pattern};

/// The most names that a warning lists.
const NAMES_MAX: usize = 16;

impl Route {
    /// The warning about the fields of `body` that this route does not declare. A field of a nested
    /// object is named like `config.ttl`.
    #[must_use]
    pub fn warn_of_unknown_fields(&self, body: &[u8]) -> Option<String> {
        if body.is_empty() || self.bodies.is_empty() {
            return None;
        }
        let mut unknown = BTreeSet::new();
        collect(self.bodies, "", body, &mut unknown);
        warning(UNKNOWN, unknown.iter().filter(|name| !self.has_parameter(name)))
    }

    /// The warning about the parameters of `query` that this route does not declare as fields.
    #[must_use]
    pub fn warn_of_unknown_query(
        &self,
        operation: Operation,
        query: &BTreeMap<String, String>,
    ) -> Option<String> {
        let is_read = |name: &str| {
            self.bodies.iter().any(|body| body.reads(name))
                || operation.lists() && [Page::AFTER, Page::LIMIT].contains(&name)
                || self.has_parameter(name)
        };
        let unknown = query.iter().filter(|(name, value)| !is_read(name) && !is_unset(value));
        warning(UNKNOWN, unknown.map(|(name, _)| name))
    }

    /// Declares that a write without a body type has no fields, so that any field causes a warning.
    /// A public route is left as it is: it may take a body that is not JSON.
    #[must_use]
    pub fn with_complete_fields(self) -> Self {
        #[derive(schemars::JsonSchema)]
        struct NoFields {}

        let lacks_fields = self.bodies.is_empty() && self.operations == [Operation::Write];
        if lacks_fields && !self.public { self.body::<NoFields>() } else { self }
    }

    fn has_parameter(&self, name: &str) -> bool {
        pattern::parameters(self.pattern).any(|known| known == name)
    }
}

/// The warning about the query of a request that takes its parameters from the body.
#[must_use]
pub fn unread_query(query: &BTreeMap<String, String>) -> Option<String> {
    let sent = query.iter().filter(|(_, value)| !is_unset(value));
    warning("Endpoint ignored these parameters, which belong in the body", sent.map(|one| one.0))
}

/// The warning about the body of a request to `path` that takes its parameters from the query.
#[must_use]
pub fn unread_body(path: &str, body: &[u8]) -> Option<String> {
    if body.is_empty() {
        return None;
    }
    let repeats_path = |value: &RawValue| {
        serde_json::from_str::<String>(value.get()).is_ok_and(|text| path.contains(&text))
    };
    let mut sent = members(body);
    sent.retain(|_, value| !is_empty(value) && !repeats_path(value));
    warning("Endpoint ignored these parameters, because the request takes no body", sent.keys())
}

/// Adds the fields of `object` that none of `bodies` reads. The schemas bound the recursion.
fn collect(bodies: &[BodyFields], prefix: &str, object: &[u8], unknown: &mut BTreeSet<String>) {
    for (name, value) in members(object) {
        if let Some(nested) = bodies.iter().find_map(|body| body.nested(&name)) {
            let prefix = format!("{prefix}{name}.");
            for item in serde_json::from_str(value.get()).unwrap_or_else(|_| vec![value]) {
                collect(&[nested], &prefix, item.get().as_bytes(), unknown);
            }
        } else if !bodies.iter().any(|body| body.reads(&name)) && !is_empty(value) {
            unknown.insert([prefix, &name].concat());
        }
    }
}

/// Empty unless `object` is a JSON object. Values stay unparsed, because unknown fields are rare.
fn members(object: &[u8]) -> BTreeMap<String, &RawValue> {
    serde_json::from_slice(object).unwrap_or_default()
}

fn warning<'a>(text: &str, names: impl Iterator<Item = &'a String>) -> Option<String> {
    let names: Vec<_> = names.take(NAMES_MAX).map(String::as_str).collect();
    (!names.is_empty()).then(|| format!("{text}: [{}]", names.join(" ")))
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

/// [`is_empty`] for a query parameter.
fn is_unset(value: &str) -> bool {
    matches!(value, "" | "0" | "false" | "False")
}

const UNKNOWN: &str = Notice::UnrecognizedParameters.phrase();

#[cfg(test)]
mod tests {
    use schemars::JsonSchema;

    use super::*;
    use crate::fields::{Object, StringMap};

    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is used")]
    struct Body {
        version: Option<u64>,
        config: Option<Object<Config>>,
        items: Option<Vec<Config>>,
        labels: Option<StringMap>,
    }

    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is used")]
    struct Config {
        ttl: Option<u64>,
    }

    const ROUTE: Route = Route::new("keys/:name", &[Operation::Write], "").body::<Body>();

    fn names(warning: Option<String>) -> String {
        warning.unwrap_or_default().rsplit(": ").next().unwrap().to_owned()
    }

    fn query(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split('&').map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    }

    #[test]
    fn unknown_fields_of_nested_objects_are_named() {
        let body = br#"{"name": "a", "labels": {"any": "a"}, "typo": 1,
            "config": {"ttl": 1, "name": "a", "unset": ""}, "items": [{"x": 1}, {"x": 2}, 3]}"#;
        assert_eq!(names(ROUTE.warn_of_unknown_fields(body)), "[config.name items.x typo]");
        assert_eq!(ROUTE.warn_of_unknown_fields(br#"{"config": null, "items": "a"}"#), None);
    }

    #[test]
    fn unknown_query_parameters_are_named() {
        let sent = query("version=2&verison=2&name=a&limit=5&unset=&off=false");
        let warning = |operation| names(ROUTE.warn_of_unknown_query(operation, &sent));
        assert_eq!(warning(Operation::Read), "[limit verison]");
        assert_eq!(warning(Operation::List), "[verison]");
    }

    #[test]
    fn parameters_in_the_wrong_place_are_named() {
        assert_eq!(names(unread_query(&query("cas=2&unset="))), "[cas]");
        let body = br#"{"name": "web", "versions": [1], "unset": null}"#;
        assert_eq!(names(unread_body("auth/jwt/role/web", body)), "[versions]");
    }
}
