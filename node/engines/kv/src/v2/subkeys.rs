//! `subkeys/*path`: a version's keys without their values.

use conclave_mount::fields::query_integer;
use conclave_mount::{Context, EngineError, Response};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::data::read_as;
use super::merge::{DEPTH_MAX, fields};

/// Returns a version's keys, `?depth=` levels deep (0: all). Values and deeper objects become null.
pub(super) async fn read(cx: Context<'_>) -> Result<Response, EngineError> {
    let depth = match query_integer(cx.request, "depth")?.unwrap_or(0) {
        0 => DEPTH_MAX,
        depth => usize::try_from(depth).unwrap_or(DEPTH_MAX).min(DEPTH_MAX),
    };
    read_as(cx, "subkeys", |data| {
        let data: &RawValue = serde_json::from_slice(&data)
            .map_err(|_| EngineError::internal("a version's data is not valid JSON"))?;
        Ok(Value::Object(shape(data, depth)).to_string().into())
    })
}

fn shape(object: &RawValue, levels: usize) -> Map<String, Value> {
    let below = |value: &RawValue| match levels {
        ..=1 => Value::Null,
        _ => match shape(value, levels - 1) {
            shape if shape.is_empty() => Value::Null,
            shape => Value::Object(shape),
        },
    };
    fields(object).unwrap_or_default().into_iter().map(|(key, v)| (key, below(v))).collect()
}
