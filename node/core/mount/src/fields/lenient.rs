//! The request body parser. It applies the rules of the field types to plain Rust types, and its
//! errors name the field.
//!
//! Most bodies need no conversion, so the strict JSON parser runs first.

use std::cell::Cell;
use std::fmt;

use serde::de::value::SeqDeserializer;
use serde::de::{DeserializeSeed, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Error;
use serde_json::value::RawValue;

use crate::EngineError;
use crate::fields::{self, Boolean, is_negative};

/// The most characters of a field name that an error repeats.
const NAME_CHARACTERS_MAX: usize = 64;

const UNSIGNED: [&str; 3] = [fields::INTEGER, fields::INTEGER_LIST, fields::DURATION];

pub(crate) fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, EngineError> {
    let strict = match serde_json::from_slice(body) {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    let mut parsed = None;
    convert(body, &strict, &mut |object| {
        parsed = Some(T::deserialize(object)?);
        Ok(())
    })?;
    Ok(parsed.expect("`convert` succeeds only if the body was deserialized"))
}

/// Deserializes a body that the strict parser rejected, or finds the field at fault. It has no type
/// parameter, so that it is compiled once and not for every route.
fn convert<'a>(
    body: &'a [u8],
    strict: &Error,
    deserialize: &mut dyn FnMut(Object<'a, '_>) -> Result<(), Error>,
) -> Result<(), EngineError> {
    let Ok(Members(mut members)) = serde_json::from_slice(body) else {
        return Err(EngineError::from_json(strict));
    };
    let mut attempt = |members: &[Member<'a>]| {
        let failed = Cell::new(None);
        let parsed = deserialize(Object { members, value: None, failed: &failed });
        parsed.map_err(|error| (failed.get(), error))
    };
    let Err((field, error)) = attempt(&members) else { return Ok(()) };
    // Serde checks flattened fields only after the whole object, so find such a field by bisection.
    let field = field.or_else(|| {
        // Required fields move to the front, because a missing one would hide the error.
        let mut required = 0;
        while let Err((_, other)) = attempt(&members[..required])
            && let Some(at) = members[required..].iter().position(is_reported_missing(&other))
        {
            members[required..=required + at].rotate_right(1);
            required += 1;
        }
        let mut fails = |count: usize| {
            attempt(&members[..count])
                .is_err_and(|(_, other)| other.to_string() == error.to_string())
        };
        let counts: Vec<usize> = (1..=members.len()).collect();
        members.get(counts.partition_point(|count| !fails(*count))).copied()
    });
    Err(EngineError::invalid(describe(field, &error)))
}

fn is_reported_missing(error: &Error) -> impl Fn(&Member<'_>) -> bool {
    let text = error.to_string();
    move |(name, _)| {
        let missing = text.strip_prefix("missing field `").and_then(|rest| rest.split('`').next());
        missing == Some(name.get().trim_matches('"'))
    }
}

/// The message for the caller. It keeps only the parts of serde's message that come from our types,
/// because the rest may quote the value.
fn describe(field: Option<Member<'_>>, error: &Error) -> String {
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").filter(|_| error.line() > 0).map_or(&*text, |at| at.0);
    for (prefix, problem) in
        [("missing field `", "is required"), ("duplicate field `", "is repeated")]
    {
        if let Some(name) = text.strip_prefix(prefix) {
            return format!("'{}' {problem}", name.trim_end_matches('`'));
        }
    }
    let [name, value] =
        field.map_or([""; 2], |(name, value)| [name, value].map(|it| it.get().trim_matches('"')));
    let name: String = name.chars().take(NAME_CHARACTERS_MAX).collect();
    let is_serdes = text.starts_with("invalid ") || text.starts_with("unknown variant ");
    match text.rsplit_once(", expected ").filter(|_| is_serdes) {
        Some((_, expected)) if is_negative(value) && UNSIGNED.contains(&plain(expected)) => {
            format!("invalid value for '{name}': {}", fields::NEGATIVE)
        }
        Some((_, expected)) => format!("invalid value for '{name}': expected {}", plain(expected)),
        None => format!("invalid value for '{name}'; see the help of this path"),
    }
}

fn plain(expected: &str) -> &str {
    match expected {
        "u8" | "u16" | "u32" | "u64" | "usize" => fields::INTEGER,
        "i32" | "i64" => "an integer",
        "f64" => "a number",
        "a boolean" => fields::BOOLEAN,
        "a borrowed string" => "a string",
        "a sequence" => "a list",
        other if other == "a map" || other.starts_with("struct ") => "an object",
        other => other,
    }
}

type Member<'a> = (&'a RawValue, &'a RawValue);

/// An object's members in order, duplicates included.
pub(crate) struct Members<'a>(pub(crate) Vec<Member<'a>>);

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// Deserialises an object's members, and records the one that fails.
struct Object<'a, 'm> {
    members: &'m [Member<'a>],
    value: Option<Member<'a>>,
    failed: &'m Cell<Option<Member<'a>>>,
}

impl<'a> MapAccess<'a> for Object<'a, '_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'a>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let Some((member, rest)) = self.members.split_first() else { return Ok(None) };
        (self.members, self.value) = (rest, Some(*member));
        seed.deserialize(Lenient(member.0)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let (name, value) = self.value.expect("serde reads a key before its value");
        seed.deserialize(Lenient(value)).inspect_err(|_| self.failed.set(Some((name, value))))
    }
}

impl<'a> Deserializer<'a> for Object<'a, '_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

/// A JSON value that is converted to the requested type if the conversion is unambiguous.
struct Lenient<'a>(&'a RawValue);

impl Lenient<'_> {
    fn integer(&self) -> Option<i64> {
        fields::parse_integer(self.0.get().strip_prefix('"')?.strip_suffix('"')?)
    }
}

macro_rules! forward {
    ($target:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
            self.$target(visitor)
        }
    )*};
}

impl<'a> Deserializer<'a> for Lenient<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_str<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.get() {
            text if text.starts_with(['"', '[', '{', 'n']) => self.0.deserialize_str(visitor),
            scalar => visitor.visit_borrowed_str(scalar),
        }
    }

    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(Boolean::deserialize(self.0)?.0)
    }

    fn deserialize_i64<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.integer() {
            Some(number) => visitor.visit_i64(number),
            None => self.0.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.get() == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let items = Vec::<&RawValue>::deserialize(self.0)?;
        SeqDeserializer::new(items.into_iter().map(Lenient)).deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let Members(members) = Members::deserialize(self.0)?;
        visitor.visit_map(Object { members: &members, value: None, failed: &Cell::new(None) })
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        // serde_json recognises its `RawValue` by a name that starts with `$`.
        match name.starts_with('$') {
            true => self.0.deserialize_newtype_struct(name, visitor),
            false => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    forward!(deserialize_str: deserialize_string);
    forward!(deserialize_i64: deserialize_i32 deserialize_u8 deserialize_u16 deserialize_u32);
    forward!(deserialize_i64: deserialize_u64 deserialize_f64);

    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        i8 i16 f32 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

impl<'a> IntoDeserializer<'a, Error> for Lenient<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::TokenFieldsBody;
    use crate::testing::{CANARY, wrong_bodies};

    #[derive(Debug, Deserialize)]
    struct Body {
        password: String,
        count: Option<u32>,
        on: Option<bool>,
        #[serde(default)]
        items: Vec<Item>,
        #[serde(flatten)]
        _token: TokenFieldsBody,
    }

    #[derive(Debug, Deserialize)]
    struct Item {
        version: i64,
    }

    fn body(value: &serde_json::Value) -> Result<Body, String> {
        parse(value.to_string().as_bytes()).map_err(|error| error.message)
    }

    #[test]
    fn scalars_are_converted() {
        let sent = json!({"password": 1234, "count": "", "on": "true", "items": [{"version": "-1"}], "token_num_uses": ""});
        let Body { password, count, on, items, .. } = body(&sent).unwrap();
        assert_eq!((&*password, count, on, items[0].version), ("1234", Some(0), Some(true), -1));
    }

    #[test]
    fn an_error_names_the_field_and_what_it_accepts() {
        let error = |sent| body(&sent).unwrap_err();
        assert_eq!(error(json!({})), "'password' is required");
        assert_eq!(
            error(json!({"password": []})),
            "invalid value for 'password': expected a string"
        );
        assert_eq!(
            error(json!({"password": "", "count": "-1"})),
            "invalid value for 'count': cannot provide negative value"
        );
        assert_eq!(
            error(json!({"a": 1, "password": "", "token_ttl": "2w", "z": 1})),
            "invalid value for 'token_ttl': expected seconds or a duration such as 1h30m"
        );
    }

    #[test]
    fn a_later_required_field_is_not_blamed_for_a_flattened_one() {
        let error = parse::<Body>(br#"{"token_ttl": "-1", "a": 1, "password": ""}"#).unwrap_err();
        assert!(error.message.starts_with("invalid value for 'token_ttl'"), "{error}");
    }

    #[test]
    fn an_error_never_repeats_a_value() {
        for sent in wrong_bodies(&["password", "count", "on", "items", "token_ttl"]) {
            let error = parse::<Body>(sent.as_bytes()).err();
            assert!(error.is_none_or(|error| !error.message.contains(CANARY)), "{sent}");
        }
    }
}
