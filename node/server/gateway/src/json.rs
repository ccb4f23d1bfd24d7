//! Validates a JSON body before anything else parses it, without building its values.
//!
//! The body must be one object without duplicate keys, and within the [`JsonLimits`].

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use crate::config::JsonLimits;
use crate::error::ApiError;

/// Checks that `body` is empty or a JSON object within the limits. An error can give a position,
/// but never quotes the body.
pub(crate) fn check_object(body: &[u8], limits: &JsonLimits) -> Result<(), ApiError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(());
    }
    let first = body.iter().find(|byte| !byte.is_ascii_whitespace());
    if first != Some(&b'{') {
        return Err(ApiError::invalid(
            "failed to parse JSON input: the body must be a JSON object",
        ));
    }
    scan(body, limits).map_err(Fault::into_api_error)
}

/// Checks the start of a truncated body, and reports only errors that no continuation could fix.
pub(crate) fn check_prefix(body: &[u8], limits: &JsonLimits) -> Result<(), ApiError> {
    if !body.trim_ascii_start().starts_with(b"{") {
        return Ok(());
    }
    match scan(body, limits) {
        Err(fault) if !fault.error.is_eof() => Err(fault.into_api_error()),
        _ => Ok(()),
    }
}

fn scan(body: &[u8], limits: &JsonLimits) -> Result<(), Fault> {
    let mut scan = Scan { limits, values: 0, strings: 0, memory_bytes: 0, fault: None };
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    let outcome = ValueSeed::new(&mut scan, 0)
        .deserialize(&mut deserializer)
        .and_then(|()| deserializer.end());
    outcome.map_err(|error| Fault { error, bound: scan.fault })
}

struct Fault {
    error: serde_json::Error,
    /// The limit that was exceeded; `None` for a syntax error.
    bound: Option<&'static str>,
}

impl Fault {
    fn into_api_error(self) -> ApiError {
        match self.bound {
            Some(bound) => ApiError::invalid(format!("failed to parse JSON input: {bound}")),
            None => crate::core::Error::from_json(&self.error).into(),
        }
    }
}

struct Scan<'l> {
    limits: &'l JsonLimits,
    values: usize,
    strings: usize,
    memory_bytes: usize,
    fault: Option<&'static str>,
}

impl Scan<'_> {
    fn fail<E: de::Error>(&mut self, fault: &'static str) -> E {
        self.fault = Some(fault);
        E::custom(fault)
    }

    /// Counts a key or value.
    fn count<E: de::Error>(&mut self) -> Result<(), E> {
        self.values += 1;
        if self.values > self.limits.values_max {
            return Err(self.fail("too many values"));
        }
        self.count_memory(VALUE_BYTES)
    }

    /// Counts a key or string value against the string limits.
    fn count_string<E: de::Error>(&mut self, text: &str) -> Result<(), E> {
        if text.len() > self.limits.string_bytes_max {
            return Err(self.fail("a string is too long"));
        }
        self.strings += 1;
        if self.strings > self.limits.strings_max {
            return Err(self.fail("too many strings"));
        }
        self.count_memory(text.len())
    }

    fn count_memory<E: de::Error>(&mut self, bytes: usize) -> Result<(), E> {
        self.memory_bytes = self.memory_bytes.saturating_add(bytes);
        if self.memory_bytes > self.limits.memory_bytes_max {
            return Err(self.fail("the body needs too much memory"));
        }
        Ok(())
    }
}

struct ValueSeed<'s, 'l> {
    scan: &'s mut Scan<'l>,
    depth: usize,
    /// Whether the value is a group's member list, whose IDs count only as memory.
    is_member_list: bool,
}

impl<'s, 'l> ValueSeed<'s, 'l> {
    fn new(scan: &'s mut Scan<'l>, depth: usize) -> Self {
        Self { scan, depth, is_member_list: false }
    }

    fn enter<E: de::Error>(&mut self) -> Result<(), E> {
        if self.depth >= self.scan.limits.depth_max {
            return Err(self.scan.fail("the body is nested too deeply"));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.scan.count()?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a JSON value")
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.scan.count_string(text)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<(), A::Error> {
        self.enter()?;
        let Self { scan, depth, is_member_list } = self;
        let mut elements = 0;
        loop {
            let (values, strings, memory_bytes) = (scan.values, scan.strings, scan.memory_bytes);
            if access.next_element_seed(ValueSeed::new(scan, depth + 1))?.is_none() {
                return Ok(());
            }
            let is_id = scan.values == values + 1
                && scan.memory_bytes == memory_bytes + VALUE_BYTES + UUID_BYTES;
            if is_member_list && is_id {
                (scan.values, scan.strings) = (values, strings);
                continue;
            }
            elements += 1;
            if elements > scan.limits.array_elements_max {
                return Err(scan.fail("an array has too many elements"));
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<(), A::Error> {
        self.enter()?;
        let Self { scan, depth, .. } = self;
        let mut keys = BTreeSet::new();
        while let Some(Key(key)) = access.next_key::<Key<'de>>()? {
            scan.count()?;
            scan.count_string(&key)?;
            if keys.len() >= scan.limits.object_entries_max {
                return Err(scan.fail("an object has too many keys"));
            }
            if key.starts_with(RESERVED_KEYS) {
                return Err(scan.fail("keys that begin with '$serde_json::' are reserved"));
            }
            let is_member_list =
                depth == 0 && MEMBER_LISTS.contains(&&*key) && !scan.limits.lowers_counts();
            if !keys.insert(key) {
                return Err(scan.fail("duplicate key in an object"));
            }
            access
                .next_value_seed(ValueSeed { is_member_list, ..ValueSeed::new(scan, depth + 1) })?;
        }
        Ok(())
    }
}

/// A key, borrowed from the body where it has no escapes.
#[derive(serde::Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] std::borrow::Cow<'a, str>);

/// [`serde_json::Value`] parses an object with such a key as a different value, so a policy could
/// check one value while the handler reads another.
const RESERVED_KEYS: &str = "$serde_json::";
/// The memory overhead of a key or value, excluding its string.
const VALUE_BYTES: usize = 24;
/// The fields that list a group's members. Only the size of the body limits them.
const MEMBER_LISTS: [&str; 2] = ["member_entity_ids", "member_group_ids"];
const UUID_BYTES: usize = 36;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{JSON_DEPTH_MAX, JSON_VALUES_MAX};

    fn check(body: &str) -> Result<(), ApiError> {
        check_object(body.as_bytes(), &JsonLimits::default())
    }

    fn error_message(body: &[u8]) -> String {
        check_object(body, &JsonLimits::default()).expect_err("it is rejected").message
    }

    #[test]
    fn objects_within_bounds_pass() {
        for body in ["", "  ", "{}", r#"{"a":[1,-2,3.5e7,"\u00e9",null,true,{"b":{}}]}"#] {
            assert!(check(body).is_ok(), "{body}");
        }
        let fields = (0..10_000).map(|n| format!("\"{n}\":\"\"")).collect::<Vec<_>>().join(",");
        assert!(check(&format!(r#"{{"data":{{{fields}}},"options":{{"cas":0}}}}"#)).is_ok());
        let deep = format!("{}1{}", "{\"a\":".repeat(JSON_DEPTH_MAX), "}".repeat(JSON_DEPTH_MAX));
        assert!(check(&deep).is_ok());
        let long = format!("{{\"a\":\"{}\"}}", "x".repeat(1 << 20));
        assert!(check(&long).is_ok());
    }

    #[test]
    fn only_the_ids_in_a_member_list_are_exempt_from_the_default_counts() {
        let list = |item: &str| format!("[{}]", vec![item; 50_000].join(","));
        let ids = list(r#""8d6a45e5-572f-8f13-d226-cd0d1ec57297""#);
        let group = format!(r#"{{"member_entity_ids":{ids},"member_group_ids":{ids}}}"#);
        assert!(check(&group).is_ok());
        for body in [
            format!(r#"{{"policies":{ids}}}"#),
            format!(r#"{{"data":{{"member_entity_ids":{ids}}}}}"#),
            format!(r#"{{"member_entity_ids":[{ids}]}}"#),
            format!(r#"{{"member_entity_ids":{}}}"#, list(r#""a""#)),
        ] {
            assert!(error_message(body.as_bytes()).contains("too many elements"));
        }
        let strict = JsonLimits { array_elements_max: 500, ..JsonLimits::default() };
        assert!(check_object(group.as_bytes(), &strict).is_err());
    }

    /// A name, a change to the limits, a body at the limit, one beyond it, and the expected error.
    type Case = (&'static str, fn(&mut JsonLimits), &'static str, &'static str, &'static str);

    #[test]
    fn each_limit_is_exact() {
        let cases: [Case; 7] = [
            ("depth", |l| l.depth_max = 2, r#"{"a":[1]}"#, r#"{"a":[[]]}"#, "nested too deeply"),
            (
                "text",
                |l| l.string_bytes_max = 3,
                r#"{"abc":"d\u0065f"}"#,
                r#"{"a":"bcde"}"#,
                "too long",
            ),
            ("key", |l| l.string_bytes_max = 3, r#"{"abc":1}"#, r#"{"abcd":1}"#, "too long"),
            (
                "keys",
                |l| l.object_entries_max = 1,
                r#"{"a":{"b":1}}"#,
                r#"{"a":1,"b":1}"#,
                "too many keys",
            ),
            (
                "array",
                |l| l.array_elements_max = 2,
                r#"{"a":[1,2]}"#,
                r#"{"a":[1,2,3]}"#,
                "elements",
            ),
            (
                "strings",
                |l| l.strings_max = 2,
                r#"{"a":"b"}"#,
                r#"{"a":["b","c"]}"#,
                "many strings",
            ),
            ("memory", |l| l.memory_bytes_max = 76, r#"{"a":"bcd"}"#, r#"{"a":"bcde"}"#, "memory"),
        ];
        for (name, change, passes, fails, expected) in cases {
            let mut limits = JsonLimits::default();
            change(&mut limits);
            assert!(check_object(passes.as_bytes(), &limits).is_ok(), "{name}");
            let error = check_object(fails.as_bytes(), &limits).expect_err(name);
            assert!(error.message.contains(expected), "{name}: {}", error.message);
        }
    }

    #[test]
    fn a_listener_cannot_raise_the_fixed_maximums() {
        let all = usize::MAX;
        let lax = JsonLimits {
            depth_max: all,
            string_bytes_max: all,
            object_entries_max: all,
            array_elements_max: all,
            values_max: all,
            strings_max: all,
            memory_bytes_max: all,
        };
        let deep = format!("{{\"a\":{}", "[".repeat(100_000));
        let wide = format!("{{\"a\":[{}]}}", vec!["1"; JSON_VALUES_MAX].join(","));
        for (body, expected) in [(deep, "nested too deeply"), (wide, "too many values")] {
            let error = check_object(body.as_bytes(), &lax.bounded()).expect_err(expected);
            assert!(error.message.contains(expected), "{}", error.message);
        }
    }

    #[test]
    fn anything_but_one_valid_object_is_rejected() {
        for body in ["[]", "1", "null", "\"a\"", "a=b&c=d"] {
            assert!(error_message(body.as_bytes()).contains("must be a JSON object"), "{body}");
        }
        for body in ["{", "{}{}", "{\"a\"}", "{\"a\":1e999}", "{'a':1}", "{\"a\":\"\u{1}\"}"] {
            assert!(error_message(body.as_bytes()).contains("column"), "{body}");
        }
        assert!(error_message(b"{\"a\":\"\xff\"}").contains("not valid JSON"));
    }

    /// CVE-2025-6203.
    #[test]
    fn deep_or_wide_json_and_duplicate_keys_are_rejected() {
        let deep = format!("{{\"a\":{}", "[".repeat(100_000));
        assert!(error_message(deep.as_bytes()).contains("nested too deeply"));
        let objects = "{\"a\":".repeat(100_000);
        assert!(error_message(objects.as_bytes()).contains("nested too deeply"));
        let wide = (0..1_000_000).map(|n| format!("\"{n}\":0")).collect::<Vec<_>>().join(",");
        assert!(error_message(format!("{{{wide}}}").as_bytes()).contains("too many keys"));
        let long = format!("{{\"a\":[{}]}}", vec!["1"; 10_001].join(","));
        assert!(error_message(long.as_bytes()).contains("too many elements"));
        assert!(error_message(b"{\"a\":1,\"a\":2}").contains("duplicate key"));
        assert!(error_message(br#"{"a":1,"\u0061":2}"#).contains("duplicate key"));
        assert!(error_message(br#"{"d":{"a":1,"a":2}}"#).contains("duplicate key"));
        let number = format!("{{\"a\":{}}}", "9".repeat(10 << 20));
        assert!(error_message(number.as_bytes()).contains("column"));
    }

    #[test]
    fn keys_reserved_by_serde_json_are_rejected() {
        for key in ["$serde_json::private::RawValue", r"\u0024serde_json::private::RawValue"] {
            let body = format!(r#"{{"a":{{"{key}":"1"}}}}"#);
            let parsed: serde_json::Value = serde_json::from_str(&body).unwrap();
            assert_eq!(parsed["a"], 1, "the parser takes it for a number");
            assert!(error_message(body.as_bytes()).contains("are reserved"));
        }
    }

    #[test]
    fn the_scan_stops_at_the_first_exceeded_limit() {
        let keys = (0..1_000_000).map(|n| format!("\"{n}\":0")).collect::<Vec<_>>().join(",");
        let bodies = [
            format!("{{\"a\":{}", "[".repeat(100_000)),
            "{\"a\":".repeat(100_000),
            format!("{{{keys}}}"),
            format!("{{\"a\":[{}]}}", vec!["\"\\u0061\""; 1_000_000].join(",")),
        ];
        for body in bodies {
            let read = scan(body.as_bytes(), &JsonLimits::default()).unwrap_err().error.column();
            assert!((1..body.len() / 10).contains(&read), "{read} bytes of {:?}…", &body[..16]);
        }
    }

    /// CVE-2025-4166.
    #[test]
    fn an_error_never_quotes_the_body() {
        for body in ["{\"p\":\"canary", "{\"p\":canary}", "{\"canary\":1,\"canary\":2}", "canary"] {
            assert!(!error_message(body.as_bytes()).contains("canary"), "{body}");
        }
    }
}
