//! The JSON schemas of the types that handlers take and return.

use std::borrow::Cow;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::Value;

use crate::fields::{
    Boolean, DurationMs, Integer, IntegerList, Object, Pairs, StringList, StringMap,
};

/// The self-contained OpenAPI schema of `T`.
pub(crate) fn of<T: JsonSchema>() -> Value {
    generator().into_root_schema_for::<T>().to_value()
}

fn generator() -> SchemaGenerator {
    let mut settings = SchemaSettings::openapi3();
    settings.inline_subschemas = true;
    settings.meta_schema = None;
    settings.into_generator()
}

impl<T: JsonSchema> JsonSchema for Object<T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        T::schema_id()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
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
    Integer: {"type": "integer"},
    Boolean: {"type": "boolean"},
    DurationMs: {"type": "integer", "format": "seconds"},
    IntegerList: {"type": "array", "items": {"type": "integer"}},
    StringList: {"type": "array", "items": {"type": "string"}},
    StringMap: {"type": "object"},
    Pairs: {"type": "object"},
}
