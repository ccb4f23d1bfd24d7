//! Converts between JSON objects and protobuf's `Struct`.

use prost_types::value::Kind;
pub use prost_types::{Struct, Timestamp};
use serde_json::{Map, Value};

/// The `Struct` with these fields. All its numbers are floating-point.
pub fn to_struct(fields: impl IntoIterator<Item = (String, Value)>) -> Struct {
    Struct { fields: fields.into_iter().map(|(name, value)| (name, encode(value))).collect() }
}

/// The fields of a `Struct`. A number without a fraction becomes an integer.
pub fn from_struct(object: Struct) -> Map<String, Value> {
    object.fields.into_iter().map(|(name, value)| (name, decode(value))).collect()
}

fn encode(value: Value) -> prost_types::Value {
    match value {
        Value::Null => Kind::NullValue(0).into(),
        Value::Bool(flag) => flag.into(),
        Value::Number(number) => number.as_f64().unwrap_or_default().into(),
        Value::String(text) => text.into(),
        Value::Array(items) => items.into_iter().map(encode).collect::<Vec<_>>().into(),
        Value::Object(fields) => Kind::StructValue(to_struct(fields)).into(),
    }
}

fn decode(value: prost_types::Value) -> Value {
    match value.kind {
        None | Some(Kind::NullValue(_)) => Value::Null,
        Some(Kind::BoolValue(flag)) => flag.into(),
        Some(Kind::NumberValue(number)) if number == number as i64 as f64 => (number as i64).into(),
        Some(Kind::NumberValue(number)) => number.into(),
        Some(Kind::StringValue(text)) => text.into(),
        Some(Kind::ListValue(list)) => list.values.into_iter().map(decode).collect(),
        Some(Kind::StructValue(object)) => from_struct(object).into(),
    }
}
