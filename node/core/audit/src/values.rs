//! Hashes the values of a JSON body.
//!
//! ```text
//! {"ttl": 1, "b": ["x", null]}  →  {"ttl": 1, "hmac-sha256:…": ["hmac-sha256:…", null]}
//! ```
//!
//! A number is hashed as its shortest decimal form, a boolean as `true` or `false`, and a string as
//! UTF-8, so `sys/audit-hash` matches all three. A body that is not JSON or exceeds a limit becomes
//! a single hash. If only a group's member lists are too long, each of them becomes one hash.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::{RawValue, to_raw_value};

use crate::HashKey;
use crate::object::write_string;
use crate::scope::{RouteFields, Scope};

/// The maximum nesting that is hashed value by value. The gateway rejects deeper bodies.
const DEPTH_MAX: usize = 66;

/// The most values of one body that are hashed one by one.
const VALUES_MAX: usize = 20_000;

/// The fields that the gateway exempts from its limit on values.
const MEMBER_LISTS: [&str; 2] = ["member_entity_ids", "member_group_ids"];
const TOO_MANY_VALUES: &str = "too many values";

/// How one body is written.
#[derive(Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) key: &'a HashKey,
    pub(crate) route: &'a RouteFields,
    /// The scope of the whole body.
    pub(crate) scope: Scope,
    /// Top-level fields whose scalars and arrays stay readable. Nested objects are still hashed.
    pub(crate) readable: &'a [String],
    /// Whether the body is the response to a LIST.
    pub(crate) lists: bool,
    /// Replaces `keys` and `key_info` by counts.
    pub(crate) count_lists: bool,
    /// Hashes field names that the API does not define.
    pub(crate) hashes_names: bool,
    /// Everything stays readable.
    pub(crate) raw: bool,
}

impl Rules<'_> {
    /// Writes a field's name and its colon.
    pub(crate) fn write_name(&self, name: &str, is_api_name: bool, out: &mut Vec<u8>) {
        match self.hashes_names && !is_api_name && !self.is_readable(name) {
            true => self.key.write_name(name, out),
            false => write_string(name, out),
        }
        out.push(b':');
    }

    /// Whether the value of a top-level field stays readable.
    pub(crate) fn is_readable(&self, name: &str) -> bool {
        self.raw || self.readable.iter().any(|readable| readable == name)
    }
}

/// How a body was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// Value by value.
    Values,
    /// As a single hash, for the given reason.
    SingleHash(&'static str),
}

/// Writes an untrusted body.
pub(crate) fn write_body(body: &[u8], rules: Rules<'_>, out: &mut Vec<u8>) -> Form {
    let Err(fault) = write_values(body, rules, out) else { return Form::Values };
    if fault == TOO_MANY_VALUES
        && let Some(body) = with_member_lists_as_strings(body)
        && write_values(&body, rules, out).is_ok()
    {
        return Form::Values;
    }
    write_single_hash(body, rules.key, out);
    Form::SingleHash(fault)
}

/// Writes nothing if it fails.
fn write_values(body: &[u8], rules: Rules<'_>, out: &mut Vec<u8>) -> Result<(), &'static str> {
    let start = out.len();
    let mut state = State { out, rules, values: 0, fault: None };
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    let outcome = Value { state: &mut state, depth: 0, scope: rules.scope, readable: rules.raw }
        .deserialize(&mut deserializer)
        .and_then(|()| deserializer.end());
    let fault = state.fault.unwrap_or("not JSON");
    outcome.map_err(|_| {
        out.truncate(start);
        fault
    })
}

/// Replaces each member list by its JSON text, so that a long one cannot hide the other fields.
fn with_member_lists_as_strings(body: &[u8]) -> Option<Vec<u8>> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(body).ok()?;
    if !MEMBER_LISTS.iter().any(|name| fields.contains_key(*name)) {
        return None;
    }
    let mut replaced = BTreeMap::new();
    for (name, value) in fields {
        let value = match MEMBER_LISTS.contains(&name.as_str()) && value.get().starts_with('[') {
            true => Cow::Owned(to_raw_value(value.get()).ok()?),
            false => Cow::Borrowed(value),
        };
        replaced.insert(name, value);
    }
    serde_json::to_vec(&replaced).ok()
}

/// Writes an object with one hash of the whole body, so that `data` is an object in every line.
pub(crate) fn write_single_hash(body: &[u8], key: &HashKey, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"body\":");
    key.write(body, out);
    out.push(b'}');
}

struct State<'s> {
    out: &'s mut Vec<u8>,
    rules: Rules<'s>,
    values: usize,
    fault: Option<&'static str>,
}

impl State<'_> {
    fn scalar<E: de::Error>(&mut self, text: &[u8], readable: bool) -> Result<(), E> {
        match readable {
            true => self.out.extend_from_slice(text),
            false => self.rules.key.write(text, self.out),
        }
        self.count()
    }

    fn count<E: de::Error>(&mut self) -> Result<(), E> {
        self.values += 1;
        if self.values > VALUES_MAX { Err(self.fail(TOO_MANY_VALUES)) } else { Ok(()) }
    }

    fn fail<E: de::Error>(&mut self, fault: &'static str) -> E {
        self.fault = Some(fault);
        E::custom(fault)
    }
}

struct Value<'v, 's> {
    state: &'v mut State<'s>,
    depth: usize,
    scope: Scope,
    readable: bool,
}

impl Value<'_, '_> {
    fn number<E: de::Error>(self, text: &[u8]) -> Result<(), E> {
        self.state.scalar(text, self.readable || self.scope.shows_numbers())
    }

    fn deeper<E: de::Error>(&mut self) -> Result<usize, E> {
        if self.depth >= DEPTH_MAX {
            return Err(self.state.fail("nested too deeply"));
        }
        self.state.count()?;
        Ok(self.depth + 1)
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a JSON value")
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.number(if value { b"true" } else { b"false" })
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.number(value.to_string().as_bytes())
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.number(value.to_string().as_bytes())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        let text = serde_json::Number::from_f64(value).map(|number| number.to_string());
        self.number(text.unwrap_or_else(|| "null".into()).as_bytes())
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<(), E> {
        if self.readable {
            write_string(value, self.state.out);
            return self.state.count();
        }
        self.state.scalar(value.as_bytes(), false)
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.state.scalar(b"null", true)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<(), A::Error> {
        let depth = self.deeper()?;
        self.state.out.push(b'[');
        let mut empty = true;
        loop {
            let at = self.state.out.len();
            if !empty {
                self.state.out.push(b',');
            }
            let element = Value {
                state: &mut *self.state,
                depth,
                scope: self.scope,
                readable: self.readable,
            };
            if access.next_element_seed(element)?.is_none() {
                self.state.out.truncate(at);
                break;
            }
            empty = false;
        }
        self.state.out.push(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<(), A::Error> {
        let depth = self.deeper()?;
        self.state.out.push(b'{');
        let mut empty = true;
        while let Some(Name(name)) = access.next_key()? {
            if !std::mem::take(&mut empty) {
                self.state.out.push(b',');
            }
            let rules = &self.state.rules;
            let (is_api_name, scope) = rules.route.field(self.scope, &name);
            let top = depth == 1;
            rules.write_name(
                &name,
                is_api_name || top && rules.lists && LISTED.contains(&&*name),
                self.state.out,
            );
            if top && rules.count_lists && LISTED.contains(&&*name) {
                access.next_value_seed(Counted(self.state))?;
                continue;
            }
            let readable = rules.raw || (top && rules.is_readable(&name));
            access.next_value_seed(Value { state: &mut *self.state, depth, scope, readable })?;
        }
        self.state.out.push(b'}');
        Ok(())
    }
}

/// Writes the length of an array or object. Any other value is an error.
struct Counted<'v, 's>(&'v mut State<'s>);

impl<'de> DeserializeSeed<'de> for Counted<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Counted<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an array or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<(), A::Error> {
        let mut count = 0_u64;
        while access.next_element::<IgnoredAny>()?.is_some() {
            count += 1;
        }
        self.0.scalar(count.to_string().as_bytes(), true)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<(), A::Error> {
        let mut count = 0_u64;
        while access.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {
            count += 1;
        }
        self.0.scalar(count.to_string().as_bytes(), true)
    }
}

/// A field name, borrowed if it has no escapes.
struct Name<'n>(Cow<'n, str>);

impl<'de> de::Deserialize<'de> for Name<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(NameVisitor)
    }
}

struct NameVisitor;

impl<'de> Visitor<'de> for NameVisitor {
    type Value = Name<'de>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a name")
    }

    fn visit_borrowed_str<E: de::Error>(self, name: &'de str) -> Result<Name<'de>, E> {
        Ok(Name(Cow::Borrowed(name)))
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Name<'de>, E> {
        Ok(Name(Cow::Owned(name.to_owned())))
    }
}

/// The fields of a LIST response.
const LISTED: [&str; 2] = ["keys", "key_info"];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{hashed, key};

    fn rules(key: &HashKey) -> Rules<'_> {
        Rules {
            key,
            route: &RouteFields::UNDECLARED,
            scope: Scope::Response,
            readable: &[],
            lists: false,
            count_lists: false,
            hashes_names: false,
            raw: false,
        }
    }

    fn written(body: &str, change: impl FnOnce(&mut Rules<'_>)) -> (String, Form) {
        let key = key();
        let mut rules = rules(&key);
        change(&mut rules);
        let mut out = Vec::new();
        let form = write_body(body.as_bytes(), rules, &mut out);
        (String::from_utf8(out).unwrap(), form)
    }

    #[test]
    fn every_scalar_is_hashed() {
        let body = r#"{"s":"x","n":-5,"f":1.50,"b":true,"z":null,"o":{"i":[1,[2],{}],"é\"":""}}"#;
        let h = hashed;
        assert_eq!(
            written(body, |_| ()),
            (
                format!(
                    r#"{{"s":{},"n":{},"f":{},"b":{},"z":null,"o":{{"i":[{},[{}],{{}}],"é\"":{}}}}}"#,
                    h("x"),
                    h("-5"),
                    h("1.5"),
                    h("true"),
                    h("1"),
                    h("2"),
                    h("")
                ),
                Form::Values
            )
        );
    }

    /// CVE-2025-62513.
    #[test]
    fn user_chosen_field_names_are_hashed() {
        let body = r#"{"data":{"sk-live-1":null}}"#;
        let expected = format!("{{{}:{{{}:null}}}}", hashed("data"), hashed("sk-live-1"));
        assert_eq!(written(body, |rules| rules.hashes_names = true).0, expected);
    }

    #[test]
    fn non_hmac_keys_apply_only_at_the_top_level() {
        let readable = ["a".to_owned()];
        let body = r#"{"a":["x",1,{"a":"y"}],"b":{"a":"z"}}"#;
        let key = key();
        let rules = Rules { readable: &readable, ..rules(&key) };
        let mut out = Vec::new();
        write_body(body.as_bytes(), rules, &mut out);
        let expected =
            format!(r#"{{"a":["x",1,{{"a":{}}}],"b":{{"a":{}}}}}"#, hashed("y"), hashed("z"));
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn a_long_member_list_hides_no_other_field() {
        let ids = format!("[{}\"b\"]", "\"a\",".repeat(VALUES_MAX));
        let body = format!(r#"{{"member_entity_ids":{ids},"policies":["admin"]}}"#);
        let expected =
            format!(r#"{{"member_entity_ids":{},"policies":[{}]}}"#, hashed(&ids), hashed("admin"));
        assert_eq!(written(&body, |_| ()), (expected, Form::Values));
    }

    #[test]
    fn lists_become_counts() {
        let body = r#"{"keys":["a","b"],"key_info":{"a":{}},"o":{"keys":["c"]}}"#;
        let expected = format!(r#"{{"keys":2,"key_info":1,"o":{{"keys":[{}]}}}}"#, hashed("c"));
        assert_eq!(written(body, |rules| rules.count_lists = true).0, expected);
    }

    /// CVE-2025-6203.
    #[test]
    fn a_deep_wide_or_invalid_body_becomes_one_hash() {
        let deep = format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000));
        let many = format!("[{}1]", "1,".repeat(VALUES_MAX));
        let long_number = format!("{{\"n\":{}}}", "9".repeat(1 << 20));
        for (body, fault) in [
            (deep.as_str(), "nested too deeply"),
            (&many, "too many values"),
            (&long_number, "not JSON"),
            ("{\"password\":\"hunter2\"", "not JSON"),
            ("hunter2", "not JSON"),
            ("{} {}", "not JSON"),
            ("\u{0}", "not JSON"),
        ] {
            let (text, form) = written(body, |_| ());
            assert_eq!(form, Form::SingleHash(fault), "{}", &body[..body.len().min(40)]);
            assert_eq!(text, format!("{{\"body\":{}}}", hashed(body)));
            assert_eq!(written(body, |rules| rules.raw = true).0, text, "raw hides it, too");
        }
    }

    proptest! {
        #[test]
        fn any_body_yields_valid_json_without_its_strings(
            body in proptest::collection::vec(any::<u8>(), 0..200),
            secret in "[a-z]{12}",
        ) {
            let key = key();
            let rules = Rules { count_lists: true, ..rules(&key) };
            let mut bytes = body;
            bytes.extend_from_slice(secret.as_bytes());
            for body in [bytes, format!("{{\"keys\":\"{secret}\",\"a\":[\"{secret}\"]}}").into_bytes()] {
                let mut out = Vec::new();
                write_body(&body, rules, &mut out);
                let text = String::from_utf8(out).unwrap();
                prop_assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok());
                prop_assert!(!text.contains(&secret));
            }
        }
    }
}
