//! The fields of a request body, derived from the JSON schema of the type that parses it.
//!
//! They are used for path help, for OpenAPI, and for the warning about unrecognised fields.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use schemars::JsonSchema;
use serde_json::Value;

use crate::deprecated::WordList;
use crate::{Hint, schema};

/// The fields that one type parses from a request body.
#[derive(Debug, Clone, Copy)]
pub struct BodyFields(pub(crate) Source);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Source {
    Parsed {
        fields: &'static [Field],
        /// Whether the type also accepts fields of any other name.
        is_open: bool,
        /// The fields that hold an object with fixed fields, or a list of such objects.
        nested: &'static [(&'static str, BodyFields)],
        /// The hints of each field that has any, and under `None` those of the type.
        hints: &'static [(Option<String>, Value)],
    },
    /// A schema that is generated at first use.
    Lazy(fn() -> Value),
    Deprecated(WordList),
}

/// One field of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Field {
    /// Its JSON key.
    pub name: &'static str,
    /// Its type.
    pub kind: Kind,
    /// Whether a request must include it.
    pub required: bool,
    /// Its description, which is the doc comment of the Rust field.
    pub about: &'static str,
}

/// The type of a field, as help and OpenAPI show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A string.
    Text,
    /// An integer.
    Whole,
    /// A number that may have a fraction.
    Number,
    /// A boolean.
    Flag,
    /// Seconds, or a string such as `1h30m`.
    Duration,
    /// A list of strings, or a comma-separated string.
    Texts,
    /// A list of integers, or a comma-separated string.
    Wholes,
    /// Any other list.
    List,
    /// An object.
    Object,
    /// Any JSON value.
    Any,
}

impl BodyFields {
    /// The fields of `T`. Their doc comments are their descriptions.
    #[must_use]
    pub const fn schema<T: JsonSchema>() -> Self {
        Self(Source::Lazy(schema::of::<T>))
    }

    /// The same fields, with the schema already parsed, so that using them takes no lock. A schema
    /// is parsed once in a process.
    #[must_use]
    pub fn resolve(self) -> Self {
        /// Keyed by the address of the function that generates the schema.
        static PARSED: RwLock<BTreeMap<usize, BodyFields>> = RwLock::new(BTreeMap::new());

        let Source::Lazy(generate) = self.0 else { return self };
        let key = generate as usize;
        if let Some(parsed) = PARSED.read().unwrap_or_else(PoisonError::into_inner).get(&key) {
            return *parsed;
        }
        let mut parsed = PARSED.write().unwrap_or_else(PoisonError::into_inner);
        *parsed.entry(key).or_insert_with(|| Self::parse(&generate()))
    }

    /// The fields of a request schema. The result is never freed.
    fn parse(schema: &Value) -> Self {
        let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
        let properties = schema["properties"].as_object().into_iter().flatten();
        let fields = properties.clone().map(|(name, property)| Field {
            name: name.clone().leak(),
            kind: Kind::of(property),
            required: required.iter().any(|field| field == name),
            about: property["description"].as_str().unwrap_or_default().replace('\n', " ").leak(),
        });
        let named = properties.clone().map(|(name, property)| (Some(name.clone()), property));
        let hints = named
            .chain([(None, schema)])
            .filter_map(|(name, schema)| Some((name, schema.get(Hint::KEY)?.clone())));
        let nested = properties.filter_map(|(name, property)| {
            let object = property.get("items").unwrap_or(property);
            let is_fixed = object["properties"].is_object() && !is_open(object);
            is_fixed.then(|| (&*name.clone().leak(), Self::parse(object)))
        });
        Self(Source::Parsed {
            fields: fields.collect::<Vec<_>>().leak(),
            is_open: is_open(schema),
            nested: nested.collect::<Vec<_>>().leak(),
            hints: hints.collect::<Vec<_>>().leak(),
        })
    }

    /// All declared fields.
    #[must_use]
    pub fn fields(&self) -> Vec<Field> {
        match self.0 {
            Source::Parsed { fields, .. } => fields.to_vec(),
            Source::Lazy(_) => self.resolve().fields(),
            Source::Deprecated(words) => words.fields(),
        }
    }

    /// Whether the type accepts a field with this name.
    #[must_use]
    pub fn reads(&self, name: &str) -> bool {
        match self.0 {
            Source::Parsed { fields, is_open, .. } => {
                is_open || fields.iter().any(|field| field.name == name)
            }
            Source::Lazy(_) => self.resolve().reads(name),
            Source::Deprecated(words) => words.names().any(|known| known == name),
        }
    }

    /// The type of the field `name`, if the type declares it.
    #[must_use]
    pub fn kind_of(&self, name: &str) -> Option<Kind> {
        let find = |fields: &[Field]| Some(fields.iter().find(|field| field.name == name)?.kind);
        match self.resolve().0 {
            Source::Parsed { fields, .. } => find(fields),
            _ => find(&self.fields()),
        }
    }

    /// The [`Hint`]s of a field, or with `None` of the whole body, as OpenAPI shows them.
    #[must_use]
    pub fn hints(&self, field: Option<&str>) -> Option<&'static Value> {
        let Source::Parsed { hints, .. } = self.resolve().0 else { return None };
        hints.iter().find(|(name, _)| name.as_deref() == field).map(|(_, hints)| hints)
    }

    /// The fields of the object, or of each object of the list, in the field `name`.
    #[must_use]
    pub fn nested(&self, name: &str) -> Option<Self> {
        let Source::Parsed { nested, .. } = self.resolve().0 else { return None };
        nested.iter().find(|(field, _)| *field == name).map(|(_, fields)| *fields)
    }

    /// Whether any field is a list of strings.
    pub(crate) fn has_string_list(&self) -> bool {
        let Source::Parsed { fields, .. } = self.resolve().0 else { return false };
        fields.iter().any(|field| field.kind == Kind::Texts)
    }

    /// The names of the fields without a description. Tests expect none.
    #[must_use]
    pub fn undocumented(&self) -> Vec<&'static str> {
        let fields = self.fields().into_iter();
        fields.filter(|field| field.about.is_empty()).map(|field| field.name).collect()
    }
}

fn is_open(schema: &Value) -> bool {
    !matches!(schema["additionalProperties"], Value::Null | Value::Bool(false))
}

impl Kind {
    /// The type's name in Vault's path help.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Text => "string",
            Self::Whole => "int",
            Self::Number => "float",
            Self::Flag => "bool",
            Self::Duration => "duration (sec)",
            Self::Texts => "comma-separated strings",
            Self::Wholes => "comma-separated integers",
            Self::List => "slice",
            Self::Object => "map",
            Self::Any => "any",
        }
    }

    fn of(property: &Value) -> Self {
        match (property["type"].as_str(), property["items"]["type"].as_str()) {
            (Some("integer"), _) if property["format"] == "seconds" => Self::Duration,
            (Some("integer"), _) => Self::Whole,
            (Some("number"), _) => Self::Number,
            (Some("string"), _) => Self::Text,
            (Some("boolean"), _) => Self::Flag,
            (Some("array"), Some("string")) => Self::Texts,
            (Some("array"), Some("integer")) => Self::Wholes,
            (Some("array"), _) => Self::List,
            (Some("object"), _) => Self::Object,
            _ => Self::Any,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::TokenFieldsBody;
    use crate::fields::{DurationMs, Object, StringList};

    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is used")]
    struct Body<'a> {
        /// The key's
        /// name.
        name: &'a str,
        /// Options.
        options: Option<Object<Options>>,
        /// Policies.
        policies: Option<StringList>,
        ttl: Option<DurationMs>,
    }

    #[derive(JsonSchema)]
    struct Options {}

    #[test]
    fn fields_follow_from_the_type_and_its_doc_comments() {
        const BODY: BodyFields = BodyFields::schema::<Body<'_>>();
        let field = |name, kind, required, about| Field { name, kind, required, about };
        let expected = [
            field("name", Kind::Text, true, "The key's name."),
            field("options", Kind::Object, false, "Options."),
            field("policies", Kind::Texts, false, "Policies."),
            field("ttl", Kind::Duration, false, ""),
        ];
        assert_eq!(BODY.fields(), expected);
        assert_eq!(BODY.undocumented(), ["ttl"]);
        assert!(BODY.reads("ttl") && !BODY.reads("other"));
        assert!(BodyFields::schema::<BTreeMap<String, String>>().reads("other"));
    }

    #[test]
    fn a_schema_is_parsed_once() {
        let body = BodyFields::schema::<Body<'_>>();
        assert!(std::ptr::eq(body.fields()[0].name, body.fields()[0].name));
    }

    #[derive(JsonSchema)]
    #[schemars(transform = Hint::Replaces)]
    #[expect(dead_code, reason = "only its schema is used")]
    struct Hinted {
        #[schemars(transform = Hint::Essential(1), transform = Hint::Secret)]
        password: Option<String>,
        note: String,
        #[schemars(flatten)]
        token: TokenFieldsBody,
    }

    #[test]
    fn hints_combine_and_survive_flattening() {
        let body = BodyFields::schema::<Hinted>();
        assert_eq!(body.hints(None), Some(&json!({"replaces": true})));
        assert_eq!(body.hints(Some("password")), Some(&json!({"essential": 1, "secret": true})));
        assert_eq!(body.hints(Some("note")), None);
        assert_eq!(body.hints(Some("token_policies")).unwrap()["reference"], "sys/policies/acl");
    }
}
