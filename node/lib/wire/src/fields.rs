//! Types for request fields, and the only definition of what each accepts.
//!
//! Vault's clients send numbers and booleans as strings, and lists as comma-separated strings.
//! These types accept such forms and reject anything ambiguous. In an `Option`, `null` means that
//! the field was omitted; [`present`] and [`nullable`] change that.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, Expected, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::internal::{
    BOOLEAN, DURATION, INTEGER, INTEGER_LIST, PAIRS, STRING_LIST, parse_integer,
};

/// A non-negative integer: `3` or `"3"`. An empty string is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Integer(pub u64);

/// A boolean, 0 or 1, or a string that [`parse_bool`] accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Boolean(pub bool);

/// A duration in milliseconds, sent as seconds or as `"1h30m"`. An empty string, which forms send
/// for an unset field, is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurationMs(pub u64);

/// `[1, "2"]`, `"1,2"` or `1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct IntegerList(pub Vec<u64>);

/// `["a", "b"]` or `"a,b"`. Entries are trimmed, and empty ones are dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct StringList(pub Vec<String>);

/// An object with string values. Numbers and booleans are converted, and `null` is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct StringMap(pub BTreeMap<String, String>);

/// A [`StringMap`] that also accepts command-line forms: `["a=1", "b=2"]` or `"a=1"`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Pairs(pub BTreeMap<String, String>);

/// A `T` that must be a JSON object. A derived `Deserialize` would also accept an array.
#[derive(Debug, Default, Serialize)]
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

impl Serialize for DurationMs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 % 1000 {
            0 => serializer.serialize_u64(self.0 / 1000),
            _ => serializer.collect_str(&format_args!("{}ms", self.0)),
        }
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
        let ms = conclave_duration::parse(text).and_then(|it| it.as_millis().try_into().ok());
        ms.ok_or_else(|| invalid(&self))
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
