//! Converts URL-encoded forms, as sent by browsers and `curl -d name=value`, to JSON objects.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;

use crate::config::JsonLimits;
use crate::error::ApiError;
use crate::head;

/// The media type of a form. `curl -d` also sends it for JSON.
pub(super) const MEDIA_TYPE: &str = "application/x-www-form-urlencoded";

/// Whether a body with the form media type really is a form, and not JSON.
pub(super) fn is_form(body: &[u8]) -> bool {
    !matches!(body.trim_ascii_start().first(), None | Some(b'{' | b'['))
}

/// Converts a form to an object of strings. A repeated name becomes an array.
pub(super) fn to_object(body: &[u8], limits: &JsonLimits) -> Result<Bytes, ApiError> {
    let text = std::str::from_utf8(body.trim_ascii()).map_err(|_| malformed())?;
    let mut fields = BTreeMap::<String, Field>::new();
    for (count, pair) in head::pairs(text).enumerate() {
        if count >= limits.values_max {
            return Err(ApiError::invalid("the form has too many fields"));
        }
        let (name, value) = pair.ok_or_else(malformed)?;
        match fields.get_mut(&name) {
            None => drop(fields.insert(name, Field::One(value))),
            Some(field) => field.add(value),
        }
    }
    let object = serde_json::to_vec(&fields);
    object.map(Bytes::from).map_err(|_| ApiError::internal("a form cannot be written as JSON"))
}

fn malformed() -> ApiError {
    ApiError::invalid("the form contains an invalid percent escape or is not UTF-8")
}

#[derive(Serialize)]
#[serde(untagged)]
enum Field {
    One(String),
    Several(Vec<String>),
}

impl Field {
    fn add(&mut self, value: String) {
        match self {
            Self::One(first) => *self = Self::Several(vec![std::mem::take(first), value]),
            Self::Several(values) => values.push(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(body: &str) -> Result<String, String> {
        let object = to_object(body.as_bytes(), &JsonLimits::default());
        object.map(|json| String::from_utf8(json.into()).unwrap()).map_err(|error| error.message)
    }

    #[test]
    fn a_form_becomes_an_object_of_strings() {
        for (form, json) in [
            ("password=a%22b+c%2Bd", r#"{"password":"a\"b c+d"}"#),
            ("a=1&b=&c&&a=2&a=3\n", r#"{"a":["1","2","3"],"b":"","c":""}"#),
            ("a=b=c", r#"{"a":"b=c"}"#),
        ] {
            assert_eq!(object(form).as_deref(), Ok(json), "{form}");
        }
    }

    #[test]
    fn json_is_not_mistaken_for_a_form() {
        for body in ["", " \n", "{\"a\":1}", " {", "[1]"] {
            assert!(!is_form(body.as_bytes()), "{body}");
        }
        assert!(is_form(b"a=1"));
    }

    #[test]
    fn a_malformed_form_is_rejected_without_being_quoted() {
        for body in ["canary=%zz", "canary=%ff"] {
            let message = object(body).expect_err(body);
            assert!(
                message.contains("invalid percent escape") && !message.contains("canary"),
                "{message}"
            );
        }
        assert!(to_object(b"a=\xff", &JsonLimits::default()).is_err());
    }

    #[test]
    fn a_form_with_too_many_fields_is_rejected() {
        let limits = JsonLimits { values_max: 2, ..JsonLimits::default() };
        assert!(to_object(b"a=1&a=2", &limits).is_ok());
        let error = to_object(b"a=1&a=2&a=3", &limits).expect_err("the form exceeds the limit");
        assert!(error.message.contains("too many fields"), "{}", error.message);
    }
}
