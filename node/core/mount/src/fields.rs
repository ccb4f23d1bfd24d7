//! Types for request fields, and the only definition of what each accepts.
//!
//! Vault's clients send numbers and booleans as strings, and lists as comma-separated strings.
//! These types accept such forms and reject anything ambiguous. In an `Option`, `null` means that
//! the field was omitted; [`present`] and [`nullable`] change that. On a route that stores settings,
//! the [`Router`](crate::Router) first replaces `null` with the field's empty value.
//!
//! [`Request::parse`] also converts scalars for plain `String`, `bool` and integer fields. It cannot
//! do so inside a `#[serde(flatten)]` struct, so use [`Integer`] and [`Boolean`] there.

pub(crate) mod lenient;

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, Expected, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::{EngineError, Request, duration::parse_duration};

#[doc(hidden)]
pub use crate::deprecated::fields::*;

/// A non-negative integer: `3` or `"3"`. An empty string is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Integer(pub u64);

/// A boolean, 0 or 1, or a string that [`parse_bool`] accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Boolean(pub bool);

/// A duration in milliseconds, sent as seconds or as `"1h30m"`. An empty string, which forms send
/// for an unset field, is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurationMs(pub u64);

/// `[1, "2"]`, `"1,2"` or `1`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IntegerList(pub Vec<u64>);

/// `["a", "b"]` or `"a,b"`. Entries are trimmed, and empty ones are dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StringList(pub Vec<String>);

/// An object with string values. Numbers and booleans are converted, and `null` is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StringMap(pub BTreeMap<String, String>);

/// A [`StringMap`] that also accepts command-line forms: `["a=1", "b=2"]` or `"a=1"`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pairs(pub BTreeMap<String, String>);

/// A `T` that must be a JSON object. A derived `Deserialize` would also accept an array.
#[derive(Debug, Default)]
pub struct Object<T>(pub T);

/// Passes `null` to `T` instead of treating the field as omitted. Use it with `#[serde(default,
/// deserialize_with = "present")]` on an `Option<T>`.
///
/// For a [`StringList`] or [`StringMap`], `null` is then empty, as Go clients intend. For an
/// `Option`, it is `Some(None)`. Other types reject it.
///
/// # Errors
/// Those of `T`.
pub fn present<'de, T, D>(deserializer: D) -> Result<Option<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    T::deserialize(deserializer).map(Some)
}

/// Treats `null` as the default of `T`. Use it with `#[serde(default, deserialize_with = "nullable")]`.
///
/// # Errors
/// Those of `T`.
pub fn nullable<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Parses a boolean as Go's `strconv.ParseBool` does, except that an empty string is false.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "true" | "True" | "TRUE" | "t" | "T" | "1" => Some(true),
        "false" | "False" | "FALSE" | "f" | "F" | "0" | "" => Some(false),
        _ => None,
    }
}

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

/// Parses a decimal integer. An empty string is 0.
fn parse_integer<T: FromStr + Default>(text: &str) -> Option<T> {
    if text.is_empty() { Some(T::default()) } else { text.parse().ok() }
}

/// The trimmed, non-empty entries of a comma-separated list.
fn split_commas(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

impl<'de> Deserialize<'de> for StringMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        strings(nullable(deserializer)?).map(Self)
    }
}

fn strings<E: Error>(values: BTreeMap<String, Value>) -> Result<BTreeMap<String, String>, E> {
    let string = |value: Value| match value {
        Value::String(text) => Ok(text),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Null => Ok(String::new()),
        _ => Err(invalid(&PAIRS)),
    };
    values.into_iter().map(|(key, value)| Ok((key, string(value)?))).collect()
}

impl<'de> Deserialize<'de> for Integer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(IntegerVisitor).map(Integer)
    }
}

struct IntegerVisitor;

impl Visitor<'_> for IntegerVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(INTEGER)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        parse_integer(text).ok_or_else(|| invalid(&self))
    }
}

impl<'de> Deserialize<'de> for Boolean {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BooleanVisitor).map(Boolean)
    }
}

struct BooleanVisitor;

impl Visitor<'_> for BooleanVisitor {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(BOOLEAN)
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<bool, E> {
        Ok(flag)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<bool, E> {
        if number <= 1 { Ok(number == 1) } else { Err(invalid(&self)) }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        parse_bool(text).ok_or_else(|| invalid(&self))
    }
}

impl<'de> Deserialize<'de> for DurationMs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DurationVisitor).map(DurationMs)
    }
}

struct DurationVisitor;

impl Visitor<'_> for DurationVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(DURATION)
    }

    fn visit_u64<E: Error>(self, seconds: u64) -> Result<u64, E> {
        seconds.checked_mul(1000).ok_or_else(|| invalid(&self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        if text.is_empty() {
            return Ok(0);
        }
        parse_duration(text).ok_or_else(|| invalid(&self))
    }
}

impl<'de> Deserialize<'de> for IntegerList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(IntegerListVisitor).map(IntegerList)
    }
}

struct IntegerListVisitor;

impl<'de> Visitor<'de> for IntegerListVisitor {
    type Value = Vec<u64>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(INTEGER_LIST)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Vec<u64>, E> {
        Ok(vec![number])
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<u64>, E> {
        split_commas(text).map(|entry| entry.parse().map_err(|_| invalid(&self))).collect()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<u64>, A::Error> {
        let mut numbers = Vec::new();
        while let Some(Integer(number)) = seq.next_element()? {
            numbers.push(number);
        }
        Ok(numbers)
    }
}

impl<'de> Deserialize<'de> for StringList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(StringListVisitor).map(StringList)
    }
}

struct StringListVisitor;

impl<'de> Visitor<'de> for StringListVisitor {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(STRING_LIST)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Vec<String>, E> {
        Ok(vec![number.to_string()])
    }

    fn visit_unit<E: Error>(self) -> Result<Vec<String>, E> {
        Ok(Vec::new())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<String>, E> {
        Ok(split_commas(text).map(Into::into).collect())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<String>, A::Error> {
        let mut strings = Vec::new();
        // Terraform sends an empty string in a list as `null`.
        while let Some(text) = seq.next_element::<Option<String>>()? {
            let text = text.as_deref().unwrap_or_default().trim();
            if !text.is_empty() {
                strings.push(text.to_owned());
            }
        }
        Ok(strings)
    }
}

impl<'de> Deserialize<'de> for Pairs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PairsVisitor)
    }
}

struct PairsVisitor;

impl<'de> Visitor<'de> for PairsVisitor {
    type Value = Pairs;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PAIRS)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Pairs, A::Error> {
        strings(BTreeMap::deserialize(MapAccessDeserializer::new(map))?).map(Pairs)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Pairs, E> {
        Ok(Pairs(BTreeMap::from([pair(text)?])))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Pairs, A::Error> {
        let mut pairs = BTreeMap::new();
        while let Some(text) = seq.next_element::<String>()? {
            let (name, value) = pair(&text)?;
            pairs.insert(name, value);
        }
        Ok(Pairs(pairs))
    }
}

fn pair<E: Error>(text: &str) -> Result<(String, String), E> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(invalid(&"an object, or strings of the form name=value")),
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ObjectVisitor(PhantomData)).map(Object)
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }
}

/// An error that names the expected type and does not quote the value.
fn invalid<E: Error>(expected: &dyn Expected) -> E {
    E::invalid_value(Unexpected::Other("another value"), expected)
}

/// Vault's phrase, which clients match.
const NEGATIVE: &str = "cannot provide negative value";

// The expected types, as errors name them.
pub(crate) const INTEGER: &str = "a whole number";
pub(crate) const BOOLEAN: &str = "true or false";
pub(crate) const DURATION: &str = "seconds or a duration such as 1h30m";
pub(crate) const INTEGER_LIST: &str = "a list of whole numbers";
pub(crate) const STRING_LIST: &str = "a list of strings";
pub(crate) const PAIRS: &str = "an object of strings";

#[cfg(test)]
mod tests {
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
