//! Help and OpenAPI from the types that handlers take and return.

use std::borrow::Cow;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::Value;

use crate::fields::{DurationMs, Flag, Pairs, TextList, TextMap, Whole, WholeList};
use crate::{BodyFields, Kind, word};

/// The self-contained OpenAPI schema of `T`.
pub(super) fn of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::openapi3().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    settings.into_generator().into_root_schema_for::<T>().to_value()
}

/// The fields of a request schema. The result is never freed.
pub(super) fn body_fields(schema: Value) -> BodyFields {
    let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
    let properties = schema["properties"].as_object().into_iter().flatten();
    let words = properties.map(|(name, property)| {
        let about = property["description"].as_str().unwrap_or_default().replace('\n', " ");
        let word = word(name.clone().leak(), about.leak()).holds(kind(property));
        if required.iter().any(|field| field == name) { word.required() } else { word }
    });
    let fields = BodyFields::elsewhere(words.collect::<Vec<_>>().leak());
    let takes_any = !matches!(schema["additionalProperties"], Value::Null | Value::Bool(false));
    if takes_any { fields.open() } else { fields }
}

fn kind(property: &Value) -> Kind {
    match (property["type"].as_str(), property["items"]["type"].as_str()) {
        (Some("integer"), _) if property["format"] == "seconds" => Kind::Duration,
        (Some("integer"), _) => Kind::Whole,
        (Some("number"), _) => Kind::Number,
        (Some("string"), _) => Kind::Text,
        (Some("boolean"), _) => Kind::Flag,
        (Some("array"), Some("string")) => Kind::Texts,
        (Some("array"), Some("integer")) => Kind::Wholes,
        (Some("array"), _) => Kind::List,
        (Some("object"), _) => Kind::Object,
        _ => Kind::Any,
    }
}

macro_rules! schemas {
    ($($field:ident: $schema:tt,)*) => {$(
        impl JsonSchema for $field {
            fn schema_name() -> Cow<'static, str> {
                stringify!($field).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    )*};
}

schemas! {
    Whole: {"type": "integer"},
    Flag: {"type": "boolean"},
    DurationMs: {"type": "integer", "format": "seconds"},
    WholeList: {"type": "array", "items": {"type": "integer"}},
    TextList: {"type": "array", "items": {"type": "string"}},
    TextMap: {"type": "object"},
    Pairs: {"type": "object"},
}
