//! Responses that show a record in another form than it is stored.

use std::borrow::Cow;
use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

/// The JSON of a record `M`, adjusted to the keys and units that Vault's clients expect.
#[must_use]
pub struct View<M>(Map<String, Value>, PhantomData<fn() -> M>);

impl<M: Serialize> View<M> {
    /// All fields of `record`.
    pub fn of(record: &M) -> Self {
        Self(serde_json::from_value(json!(record)).unwrap_or_default(), PhantomData)
    }

    /// Replaces or adds a field.
    pub fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.0.insert(field.to_owned(), value.into());
        self
    }

    /// Omits `fields`.
    pub fn without(mut self, fields: &[&str]) -> Self {
        self.0.retain(|field, _| !fields.contains(&field.as_str()));
        self
    }

    /// Omits those of `fields` that are zero, or an empty string, list or object.
    pub fn without_empty(mut self, fields: &[&str]) -> Self {
        let empty = [json!(0), json!(""), json!([]), json!({})];
        self.0.retain(|field, value| !fields.contains(&field.as_str()) || !empty.contains(value));
        self
    }
}

impl<M> Serialize for View<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<M: JsonSchema> JsonSchema for View<M> {
    fn schema_name() -> Cow<'static, str> {
        M::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = M::json_schema(generator);
        schema.remove("required");
        schema
    }
}
