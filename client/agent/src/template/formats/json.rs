//! JSON as Go's `encoding/json` reads and writes it.

use std::collections::BTreeMap;

use serde::ser::{Error, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::template::value::Value;

/// What a JSON number becomes.
#[derive(Clone, Copy)]
pub(in crate::template) enum Numbers {
    Exact,
    Float,
    /// An integer if possible.
    Typed,
}

/// Empty input is an empty map.
pub(in crate::template) fn parse(json: &[u8], numbers: Numbers) -> Result<Value, String> {
    let raw = serde_json::from_slice(if json.is_empty() { b"{}" } else { json });
    raw.and_then(|raw| convert(raw, numbers, 0)).map_err(|_| "the input is not valid JSON".into())
}

fn convert(raw: &RawValue, numbers: Numbers, depth: usize) -> serde_json::Result<Value> {
    let (text, nested) = (raw.get(), |raw| convert(raw, numbers, depth + 1));
    Ok(match (text.bytes().next(), numbers, text.parse()) {
        _ if depth > DEPTH_MAX => return Err(Error::custom("nested too deeply")),
        (Some(b'{'), ..) => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
            let entries = members.into_iter().map(|(key, raw)| Ok((key, nested(raw)?)));
            Value::map(entries.collect::<serde_json::Result<Vec<_>>>()?)
        }
        (Some(b'['), ..) => {
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            Value::list(items.into_iter().map(nested).collect::<Result<Vec<_>, _>>()?)
        }
        (Some(b'"'), ..) => serde_json::from_str::<String>(text)?.into(),
        (Some(b't' | b'f'), ..) => Value::Bool(text == "true"),
        (Some(b'n'), ..) => Value::Nil,
        (_, Numbers::Exact, _) => Value::Number(text.into()),
        (_, Numbers::Typed, Ok(integer)) => Value::Int(integer),
        _ => Value::Float(text.parse().map_err(Error::custom)?),
    })
}

pub(in crate::template) fn compact(value: &Value) -> Result<String, String> {
    finish(serde_json::to_string(value))
}

pub(in crate::template) fn pretty(value: &Value) -> Result<String, String> {
    finish(serde_json::to_string_pretty(value))
}

pub(in crate::template) fn escape_html(json: &str) -> String {
    json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
}

fn finish(json: serde_json::Result<String>) -> Result<String, String> {
    let json = json.map_err(|_| "the value has no JSON form")?;
    Ok(json.replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029"))
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let literal = match self {
            Self::String(_) | Self::Version(_) => return serializer.collect_str(self),
            Self::Time(time) => return serializer.serialize_str(&super::rfc3339(time)),
            Self::Typed(_, number) => number.to_string(),
            Self::List(items, _) => return serializer.collect_seq(items.iter()),
            Self::Map(_) | Self::Struct(_) => return serializer.collect_map(self.entries()),
            Self::Nil => "null".to_owned(),
            Self::Scratch => "{}".to_owned(),
            Self::Float(number) if (1e-6..1e21).contains(&number.abs()) => number.to_string(),
            Self::Float(_) => self.to_string().replace("e-0", "e-"),
            _ => self.to_string(),
        };
        RawValue::from_string(literal).map_err(Error::custom)?.serialize(serializer)
    }
}

const DEPTH_MAX: usize = 300;
