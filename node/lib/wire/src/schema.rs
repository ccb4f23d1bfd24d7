//! The JSON schemas of the field types.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::fields::{
    Boolean, DurationMs, Integer, IntegerList, Object, Pairs, StringList, StringMap,
};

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
