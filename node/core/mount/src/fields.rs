//! Types for request fields.
//!
//! Vault's clients send numbers and booleans as strings, and lists as comma-separated strings.
//! These types accept such forms and reject anything ambiguous. In an `Option`, `null` means that
//! the field was omitted; [`present`] and [`nullable`] change that. On a route that stores settings,
//! the [`Router`](crate::Router) first replaces `null` with the field's empty value.
//!
//! [`Request::parse`] also converts scalars for plain `String`, `bool` and integer fields. It cannot
//! do so inside a `#[serde(flatten)]` struct, so use [`Integer`] and [`Boolean`] there.

pub(crate) mod lenient;

pub use conclave_wire::fields::{
    Boolean, DurationMs, Integer, IntegerList, Object, Pairs, StringList, StringMap, nullable,
    parse_bool, present,
};
pub(crate) use conclave_wire::internal::{
    BOOLEAN, DURATION, INTEGER, INTEGER_LIST, PAIRS, STRING_LIST, parse_integer,
};

#[doc(hidden)]
pub use crate::deprecated::fields::*;
use crate::{EngineError, Request, duration::parse_duration};

/// The non-negative integer in the query parameter `name`.
///
/// # Errors
/// `InvalidRequest`, naming the parameter.
pub fn query_integer(request: &Request, name: &str) -> Result<Option<u64>, EngineError> {
    let Some(text) = request.query.get(name) else { return Ok(None) };
    match text.parse() {
        Ok(number) => Ok(Some(number)),
        Err(_) if is_negative(text) => {
            Err(EngineError::invalid(format!("'{name}' must be a whole number: {NEGATIVE}")))
        }
        Err(_) => Err(EngineError::invalid(format!("'{name}' must be a whole number"))),
    }
}

/// Whether a number or duration, or one in a list, has a minus sign.
fn is_negative(text: &str) -> bool {
    let mut magnitudes =
        text.split(['[', ']', ',', '"']).filter_map(|entry| entry.trim().strip_prefix('-'));
    magnitudes.any(|magnitude| parse_duration(magnitude).is_some())
}

/// Vault's phrase, which clients match.
const NEGATIVE: &str = "cannot provide negative value";

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    fn read<T: for<'de> Deserialize<'de>>(text: &str) -> Option<T> {
        serde_json::from_str(text).ok()
    }

    #[test]
    fn integers_are_numbers_or_decimal_strings() {
        assert_eq!([read("3"), read("\"\"")], [Some(Integer(3)), Some(Integer(0))]);
        assert_eq!(read("\"3\""), Some(Integer(3)));
        for text in ["null", "-1", "1.0", "1e3", "true", "[]", "{}", "\"x\"", "1e99"] {
            assert_eq!(read::<Integer>(text), None, "{text}");
        }
    }

    #[test]
    fn a_duration_is_sent_in_a_form_that_keeps_its_milliseconds() {
        for duration in [0, 90_000, 1_500].map(DurationMs) {
            assert_eq!(read(&serde_json::to_string(&duration).unwrap()), Some(duration));
        }
    }

    #[test]
    fn integer_lists_may_be_comma_separated() {
        for text in ["[1,\"2\"]", "\"1,2\"", "\" 1 , 2 \"", "\"1,2,\""] {
            assert_eq!(read(text), Some(IntegerList(vec![1, 2])), "{text}");
        }
        for text in ["null", "[null]", "[[1]]", "\"1;2\"", "{}", "-1"] {
            assert_eq!(read::<IntegerList>(text), None, "{text}");
        }
    }

    #[test]
    fn string_lists_may_be_comma_separated() {
        let two = Some(StringList(vec!["a".into(), "b".into()]));
        for text in ["[\"a\",\" b \"]", "\"a,b\"", "\" a , b ,\"", "[\"a\",\"\",\"b\"]"] {
            assert_eq!(read::<StringList>(text), two, "{text}");
        }
        assert_eq!(read::<StringList>("[\"a\",null,\"b\"]"), two);
        assert_eq!(read("null"), Some(StringList::default()));
        assert_eq!(read("1"), Some(StringList(vec!["1".into()])));
        for text in ["[[\"a\"]]", "{}", "true"] {
            assert_eq!(read::<StringList>(text), None, "{text}");
        }
    }

    #[test]
    fn pairs_may_be_written_as_on_a_command_line() {
        let one = Some(Pairs(BTreeMap::from([("a".into(), "1=2".into())])));
        for text in ["{\"a\":\"1=2\"}", "[\"a=1=2\"]", "\"a=1=2\""] {
            assert_eq!(read(text), one, "{text}");
        }
        assert_eq!(read("{}"), Some(Pairs::default()));
        assert_eq!(read::<Pairs>("{\"a\":null}"), read("\"a=\""));
        for text in ["1", "\"a\"", "\"=1\"", "[\"a\"]", "[1]", "{\"a\":[]}"] {
            assert_eq!(read::<Pairs>(text), None, "{text}");
        }
    }

    #[test]
    fn an_object_rejects_an_array() {
        #[derive(Debug, Deserialize)]
        struct Pair {
            #[serde(default)]
            left: u64,
        }
        assert_eq!(read::<Object<Pair>>("{\"left\":1}").map(|pair| pair.0.left), Some(1));
        assert!(read::<Object<Pair>>("[1]").is_none());
    }

    #[test]
    fn booleans_and_durations_may_be_strings() {
        assert_eq!([read("\"true\""), read("\"True\""), read("\"1\"")], [Some(Boolean(true)); 3]);
        assert_eq!([read("\"false\""), read("\"False\"")], [Some(Boolean(false)); 2]);
        assert_eq!([read("1"), read("\"\"")], [Some(Boolean(true)), Some(Boolean(false))]);
        for text in ["2", "\"yes\"", "\"tRUE\""] {
            assert_eq!(read::<Boolean>(text), None, "{text}");
        }
        assert_eq!(read("\"\""), Some(DurationMs(0)));
        assert_eq!(read("\"1m\""), Some(DurationMs(60_000)));
        assert_eq!(read("30"), Some(DurationMs(30_000)));
        assert_eq!(read::<DurationMs>("18446744073709551615"), None);
    }
}
