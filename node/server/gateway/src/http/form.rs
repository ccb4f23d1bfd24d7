//! Bodies as HTML forms and `curl -d name=value` send them, made into the JSON object they mean.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;

use crate::config::JsonLimits;
use crate::error::Refusal;
use crate::head;

/// What such bodies say they are. `curl -d` says it of JSON, too.
pub(super) const MEDIA_TYPE: &str = "application/x-www-form-urlencoded";

/// Whether a body that says it is a form is one, and not JSON that `curl` was given.
pub(super) fn is_form(body: &[u8]) -> bool {
    !matches!(body.trim_ascii_start().first(), None | Some(b'{' | b'['))
}

/// The object with the form's fields as texts. A name that stands several times has a list.
pub(super) fn to_object(body: &[u8], limits: &JsonLimits) -> Result<Bytes, Refusal> {
    let text = std::str::from_utf8(body.trim_ascii()).map_err(|_| broken())?;
    let mut fields = BTreeMap::<String, Field>::new();
    for (count, pair) in head::pairs(text).enumerate() {
        if count >= limits.values_max {
            return Err(Refusal::invalid("the form has too many fields"));
        }
        let (name, value) = pair.ok_or_else(broken)?;
        match fields.get_mut(&name) {
            None => drop(fields.insert(name, Field::One(value))),
            Some(field) => field.add(value),
        }
    }
    let object = serde_json::to_vec(&fields);
    object.map(Bytes::from).map_err(|_| Refusal::internal("a form cannot be written as JSON"))
}

fn broken() -> Refusal {
    Refusal::invalid("the form contains an invalid percent escape or is not UTF-8")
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
    fn a_form_is_an_object_of_texts() {
        for (form, json) in [
            ("password=a%22b+c%2Bd", r#"{"password":"a\"b c+d"}"#),
            ("a=1&b=&c&&a=2&a=3\n", r#"{"a":["1","2","3"],"b":"","c":""}"#),
            ("a=b=c", r#"{"a":"b=c"}"#),
        ] {
            assert_eq!(object(form).as_deref(), Ok(json), "{form}");
        }
    }

    #[test]
    fn json_that_says_it_is_a_form_is_json() {
        for body in ["", " \n", "{\"a\":1}", " {", "[1]"] {
            assert!(!is_form(body.as_bytes()), "{body}");
        }
        assert!(is_form(b"a=1"));
    }

    #[test]
    fn what_does_not_decode_is_refused_and_not_quoted() {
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
    fn row_049_a_form_of_many_fields_is_refused_early() {
        let limits = JsonLimits { values_max: 2, ..JsonLimits::default() };
        assert!(to_object(b"a=1&a=2", &limits).is_ok());
        let refusal = to_object(b"a=1&a=2&a=3", &limits).expect_err("one more than may be");
        assert!(refusal.message.contains("too many fields"), "{}", refusal.message);
    }
}
