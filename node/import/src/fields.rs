//! A JSON record as Go writes it.
//!
//! As in Go, names match in any letter case, and a missing or null field has its type's zero value.
//! Errors name the field but never quote its value.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::journal::Journal;
use crate::{Error, Result};

/// A JSON object. When it is dropped, the fields that are set but were never read are reported.
pub(crate) struct Fields {
    values: BTreeMap<String, Field>,
    /// The names of the enclosing objects, each with a dot.
    prefix: String,
    /// `None` if unread fields are not reported.
    journal: Option<Rc<Journal>>,
}

struct Field {
    json: Box<RawValue>,
    is_read: Cell<bool>,
}

/// How stored fields become those of an API request. `"stored -> requested"` renames a field.
#[derive(Clone, Copy)]
pub(crate) enum Rule {
    /// Sent unless null or missing.
    Same(&'static [&'static str]),
    /// Sent unless they have their zero value.
    NonZero(&'static [&'static str]),
    /// Always sent, so that a field that an old record lacks is false and not the API's default.
    Flags(&'static [&'static str]),
    /// Always sent; empty if null or missing.
    Lists(&'static [&'static str]),
    /// Go durations, sent as seconds unless null or missing.
    Nanoseconds(&'static [&'static str]),
    /// Not sent: derived from other fields, or without effect.
    Ignored(&'static [&'static str]),
}

impl Fields {
    /// Parses an object. `null` is an empty one.
    pub(crate) fn parse(json: &[u8], journal: Option<Rc<Journal>>) -> Result<Self> {
        let values: Option<BTreeMap<String, Box<RawValue>>> = serde_json::from_slice(json)
            .map_err(|_| Error::failed("the record is not a JSON object"))?;
        let values = values.into_iter().flatten();
        let values = values.map(|(name, json)| (name, Field { json, is_read: Cell::new(false) }));
        Ok(Self { values: values.collect(), prefix: String::new(), journal })
    }

    /// The names of all fields.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// The field's exact JSON, which keeps big integers. `None` if it is null or missing.
    pub(crate) fn raw(&self, name: &str) -> Option<&str> {
        let mut fields = self.values.iter();
        let any_case = || fields.find(|(stored, _)| stored.eq_ignore_ascii_case(name));
        let (_, field) = self.values.get_key_value(name).or_else(any_case)?;
        field.is_read.set(true);
        Some(field.json.get()).filter(|json| *json != "null")
    }

    /// Whether the field has another value than its zero value. This counts as reading it.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.raw(name).is_some_and(is_set)
    }

    /// The first of these names that [is set](Self::is_set), or else the first. It selects between
    /// a field and its legacy forms, which all count as read.
    pub(crate) fn either<'a>(&self, names: &[&'a str]) -> &'a str {
        self.ignore(names);
        let found = names.iter().find(|name| self.is_set(name));
        found.or(names.first()).copied().unwrap_or_default()
    }

    /// The field as any type. `None` if it is null or missing.
    pub(crate) fn optional<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        self.raw(name).map(serde_json::from_str).transpose().map_err(|_| self.malformed(name))
    }

    /// The field as any type, such as `u64`, `Vec<String>` or `Value`.
    pub(crate) fn get<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T> {
        Ok(self.optional(name)?.unwrap_or_default())
    }

    pub(crate) fn text(&self, name: &str) -> Result<String> {
        self.get(name)
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool> {
        self.get(name)
    }

    /// A Go `[]byte`, which is base64.
    pub(crate) fn bytes(&self, name: &str) -> Result<Vec<u8>> {
        STANDARD.decode(self.text(name)?).map_err(|_| self.malformed(name))
    }

    /// A Go `time.Duration`, which is nanoseconds. It is rounded up, because 0 often means "no limit".
    pub(crate) fn duration_ms(&self, name: &str) -> Result<u64> {
        Ok(self.get::<u64>(name)?.div_ceil(1_000_000))
    }

    /// A Go `time.Duration` for a request, rounded away from 0. Its handler judges a negative one.
    pub(crate) fn seconds(&self, name: &str) -> Result<i64> {
        let nanoseconds: i64 = self.get(name)?;
        Ok(nanoseconds / 1_000_000_000 + (nanoseconds % 1_000_000_000).signum())
    }

    /// A Go `time.Time` in Unix milliseconds; 0 for the zero time.
    pub(crate) fn time_ms(&self, name: &str) -> Result<u64> {
        parse_time(&self.text(name)?).ok_or_else(|| self.malformed(name))
    }

    /// A nested object, whose unread fields are reported too.
    pub(crate) fn object(&self, name: &str) -> Result<Self> {
        self.nested(name, self.raw(name).unwrap_or("null"))
    }

    /// A list of objects.
    pub(crate) fn objects(&self, name: &str) -> Result<Vec<Self>> {
        let items: Vec<Box<RawValue>> = self.get(name)?;
        items.iter().map(|item| self.nested(name, item.get())).collect()
    }

    /// A map whose values are objects.
    pub(crate) fn entries(&self, name: &str) -> Result<Vec<(String, Self)>> {
        let items: BTreeMap<String, Box<RawValue>> = self.get(name)?;
        items.into_iter().map(|(key, item)| Ok((key, self.nested(name, item.get())?))).collect()
    }

    /// Marks fields as read, because they are derived from others or have no effect.
    pub(crate) fn ignore(&self, names: &[&str]) {
        for name in names {
            self.raw(name);
        }
    }

    /// Marks every field as read.
    pub(crate) fn ignore_all(&self) {
        self.values.values().for_each(|field| field.is_read.set(true));
    }

    /// Closes the object if one of these fields is set. It is for restrictions that Conclave cannot
    /// enforce, and must be called before the object is written.
    pub(crate) fn refuse(&self, names: &[&str]) -> Result {
        for name in names.iter().filter(|name| self.is_set(name)) {
            self.journal.as_ref().ok_or_else(|| self.malformed(name))?.add_unsupported(name);
        }
        Ok(())
    }

    /// Like [`refuse`](Self::refuse) for the fields with this prefix that have not been read, such
    /// as the bounds that a later version of Vault has added.
    pub(crate) fn refuse_unread(&self, prefix: &str) -> Result {
        self.refuse_unread_if(|name| name.starts_with(prefix))
    }

    /// Like [`refuse`](Self::refuse) for the fields that `restricts` selects and that have not been
    /// read.
    pub(crate) fn refuse_unread_if(&self, restricts: impl Fn(&str) -> bool) -> Result {
        let fields = self.values.iter();
        let unread = fields.filter(|(name, field)| restricts(name) && !field.is_read.get());
        self.refuse(&Vec::from_iter(unread.map(|(name, _)| name.as_str())))
    }

    /// The body of an API request.
    pub(crate) fn body(&self, rules: &[Rule]) -> Result<Value> {
        let mut body = Map::new();
        for rule in rules {
            use Rule::{Flags, Ignored, Lists, Nanoseconds, NonZero, Same};
            let (Same(names) | NonZero(names) | Flags(names) | Lists(names) | Nanoseconds(names)
            | Ignored(names)) = rule;
            for name in *names {
                let (stored, requested) = name.split_once(" -> ").unwrap_or((name, name));
                body.extend(self.convert(*rule, stored)?.map(|value| (requested.into(), value)));
            }
        }
        Ok(body.into())
    }

    /// The error for a field whose value is not understood.
    pub(crate) fn malformed(&self, name: &str) -> Error {
        Error::failed(format!("the field {}{name} has an unknown format", self.prefix))
    }

    fn convert(&self, rule: Rule, name: &str) -> Result<Option<Value>> {
        Ok(match rule {
            Rule::Same(_) => self.optional(name)?,
            Rule::NonZero(_) => self.optional(name)?.filter(|_| self.is_set(name)),
            Rule::Flags(_) => Some(self.flag(name)?.into()),
            Rule::Lists(_) => Some(self.optional(name)?.unwrap_or(json!([]))),
            Rule::Nanoseconds(_) => {
                self.raw(name).map(|_| self.seconds(name)).transpose()?.map(Value::from)
            }
            Rule::Ignored(_) => {
                self.ignore(&[name]);
                None
            }
        })
    }

    fn nested(&self, name: &str, json: &str) -> Result<Self> {
        let fields = Self::parse(json.as_bytes(), self.journal.clone());
        let mut fields = fields.map_err(|_| self.malformed(name))?;
        fields.prefix = format!("{}{name}.", self.prefix);
        Ok(fields)
    }
}

impl Drop for Fields {
    fn drop(&mut self) {
        let Some(journal) = &self.journal else { return };
        let fields = self.values.iter();
        let unread = fields.filter(|(_, field)| !field.is_read.get() && is_set(field.json.get()));
        journal.add_unread_fields(unread.map(|(name, _)| format!("{}{name}", self.prefix)));
    }
}

/// Parses RFC 3339 into Unix milliseconds. Go's zero time and the empty string give 0.
pub(crate) fn parse_time(text: &str) -> Option<u64> {
    let time = match text.parse() {
        Ok(time) => time,
        Err(_) if text.is_empty() => return Some(0),
        Err(_) if text.starts_with("9999-12-3") => jiff::Timestamp::MAX,
        Err(_) => return None,
    };
    Some(time.as_millisecond().try_into().unwrap_or(0))
}

fn is_set(json: &str) -> bool {
    fn is_zero(value: &Value) -> bool {
        match value {
            Value::Null => true,
            Value::Bool(flag) => !flag,
            Value::Number(number) => number.as_i64() == Some(0),
            Value::String(text) => ["", "0s", "0001-01-01T00:00:00Z"].contains(&text.as_str()),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.values().all(is_zero),
        }
    }
    !serde_json::from_str(json).is_ok_and(|value| is_zero(&value))
}
