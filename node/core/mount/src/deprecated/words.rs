//! Request fields with hand-written descriptions, which [`BodyFields::schema`] replaces.
//!
//! The fields' names and types are found by running a type's `Deserialize` against a probe.

#![expect(deprecated, reason = "this module implements them")]

use std::cell::Cell;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, Expected, MapAccess, Visitor};
use serde::forward_to_deserialize_any;

use crate::body_fields::Source;
use crate::{BodyFields, Field, Kind, fields};

/// The description of one field.
#[deprecated = "write a doc comment on the field of a type that derives `JsonSchema`"]
#[derive(Debug, Clone, Copy)]
pub struct Word {
    name: &'static str,
    about: &'static str,
    required: bool,
    kind: Option<Kind>,
}

/// Describes the field `name`.
#[deprecated = "write a doc comment on the field of a type that derives `JsonSchema`"]
#[must_use]
pub const fn word(name: &'static str, about: &'static str) -> Word {
    Word { name, about, required: false, kind: None }
}

impl Word {
    /// Marks the field as required.
    #[must_use]
    pub const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    /// Overrides the field's type.
    #[must_use]
    pub const fn holds(self, kind: Kind) -> Self {
        Self { kind: Some(kind), ..self }
    }

    fn field(&self, kind: Kind) -> Field {
        let Self { name, about, required, .. } = *self;
        Field { name, kind: self.kind.unwrap_or(kind), required, about }
    }
}

#[doc(hidden)]
impl BodyFields {
    /// The fields of `T`, with a description of each.
    #[deprecated = "use `BodyFields::schema`"]
    #[must_use]
    pub const fn of<T: Deserialize<'static>>(words: &'static [Word]) -> Self {
        Self(Source::Deprecated(WordList { shape: shape::<T>, words }))
    }

    /// Fields without a Rust type. Each description specifies the field's [`Kind`].
    #[deprecated = "use `BodyFields::schema`"]
    #[must_use]
    pub const fn elsewhere(words: &'static [Word]) -> Self {
        Self(Source::Deprecated(WordList { shape: Vec::new, words }))
    }

    /// Fields without a description, and descriptions without a field.
    #[deprecated = "use `undocumented`"]
    #[must_use]
    pub fn faults(&self) -> Vec<&'static str> {
        let mut faults = self.undocumented();
        if let Source::Deprecated(words) = self.0 {
            let fields = words.fields();
            faults.extend(words.names().filter(|name| fields.iter().all(|one| one.name != *name)));
        }
        faults
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct WordList {
    shape: fn() -> Vec<(&'static str, Kind)>,
    words: &'static [Word],
}

impl WordList {
    pub(crate) fn fields(self) -> Vec<Field> {
        let shape = (self.shape)();
        if shape.is_empty() {
            return self.words.iter().map(|word| word.field(Kind::Any)).collect();
        }
        let field = |(name, kind)| match self.words.iter().find(|word| word.name == name) {
            Some(word) => word.field(kind),
            None => Field { name, kind, required: false, about: "" },
        };
        shape.into_iter().map(field).collect()
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        self.words.iter().map(|word| word.name)
    }
}

/// The names and kinds of a type's fields. Each needs its own run, because a probe aborts parsing.
fn shape<T: Deserialize<'static>>() -> Vec<(&'static str, Kind)> {
    let names = Cell::new(&[][..]);
    let read = |field| {
        let kind = Cell::new(Kind::Any);
        // The probe always returns an error; only the calls that it records matter.
        drop(T::deserialize(Probe { names: &names, field, kind: &kind }));
        kind.get()
    };
    read(None);
    let read = |name: &&'static str| (*name, read(Some(*name)));
    names.get().iter().map(read).collect()
}

type Names = Cell<&'static [&'static str]>;

/// A fake body that records a struct's field names and offers one of the fields.
struct Probe<'p> {
    names: &'p Names,
    field: Option<&'static str>,
    kind: &'p Cell<Kind>,
}

impl Deserializer<'static> for Probe<'_> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'static>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.names.set(fields);
        match self.field {
            Some(name) => visitor.visit_map(OneField { name: Some(name), kind: self.kind }),
            None => Err(abort()),
        }
    }

    fn deserialize_any<V: Visitor<'static>>(self, _: V) -> Result<V::Value, Error> {
        Err(abort())
    }

    forward_to_deserialize_any! {
        <V: Visitor<'static>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// A body with one field.
struct OneField<'p> {
    name: Option<&'static str>,
    kind: &'p Cell<Kind>,
}

impl MapAccess<'static> for OneField<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'static>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let name = self.name.take();
        name.map(|name| seed.deserialize(StrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'static>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(ValueProbe(self.kind))
    }
}

/// A fake value that records which kind its type requests.
struct ValueProbe<'p>(&'p Cell<Kind>);

impl ValueProbe<'_> {
    fn note<T>(self, kind: Kind) -> Result<T, Error> {
        self.0.set(kind);
        Err(abort())
    }
}

/// Maps methods of `Deserializer` to kinds.
macro_rules! note {
    ($($method:ident => $kind:ident,)*) => {
        $(fn $method<V: Visitor<'static>>(self, _: V) -> Result<V::Value, Error> {
            self.note(Kind::$kind)
        })*
    };
}

impl Deserializer<'static> for ValueProbe<'_> {
    type Error = Error;

    note! {
        deserialize_bool => Flag,
        deserialize_u8 => Whole,
        deserialize_u16 => Whole,
        deserialize_u32 => Whole,
        deserialize_u64 => Whole,
        deserialize_f64 => Number,
        deserialize_str => Text,
        deserialize_string => Text,
        deserialize_identifier => Text,
        deserialize_seq => List,
        deserialize_map => Object,
    }

    fn deserialize_option<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'static>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        // serde_json recognises its `RawValue` by a name that starts with `$`.
        match name.starts_with('$') {
            true => self.note(Kind::Any),
            false => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_struct<V: Visitor<'static>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Error> {
        self.note(Kind::Object)
    }

    /// The types of [`fields`] all call this, and differ in their `expecting` message.
    fn deserialize_any<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        let expected = (&visitor as &dyn Expected).to_string();
        let kind = KINDS.iter().find(|(text, _)| *text == expected);
        self.note(kind.map_or(Kind::Any, |(_, kind)| *kind))
    }

    forward_to_deserialize_any! {
        <V: Visitor<'static>>
        i8 i16 i32 i64 i128 u128 f32 char bytes byte_buf unit unit_struct tuple tuple_struct enum
        ignored_any
    }
}

fn abort() -> Error {
    de::Error::custom("the probe is complete")
}

const KINDS: [(&str, Kind); 6] = [
    (fields::INTEGER, Kind::Whole),
    (fields::BOOLEAN, Kind::Flag),
    (fields::DURATION, Kind::Duration),
    (fields::INTEGER_LIST, Kind::Wholes),
    (fields::STRING_LIST, Kind::Texts),
    (fields::PAIRS, Kind::Object),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::Value;
    use serde_json::value::RawValue;

    use super::*;
    use crate::fields::{DurationMs, Flag, Object, TextList, TextMap, Whole, WholeList, present};

    #[derive(serde::Deserialize)]
    #[expect(dead_code, reason = "only its shape is used")]
    struct Everything<'a> {
        text: String,
        #[serde(rename = "type")]
        kind: Option<String>,
        #[serde(default, deserialize_with = "present")]
        whole: Option<Whole>,
        flag: Option<Flag>,
        ttl: Option<DurationMs>,
        #[serde(alias = "names_before")]
        names: Option<TextList>,
        numbers: WholeList,
        pairs: Option<TextMap>,
        nested: Option<Object<Nested>>,
        map: Option<BTreeMap<String, String>>,
        any: Option<Value>,
        #[serde(borrow)]
        raw: Option<&'a RawValue>,
        plain: bool,
        small: u8,
        list: Vec<Value>,
        nullable: Option<Option<Whole>>,
    }

    #[derive(serde::Deserialize)]
    #[expect(dead_code, reason = "only its shape is used")]
    struct Nested {
        inner: u64,
    }

    #[test]
    fn the_probe_finds_names_and_kinds() {
        let read: Vec<_> = shape::<Everything<'static>>();
        let read: Vec<_> =
            read.into_iter().map(|(name, kind)| format!("{name} {kind:?}")).collect();
        let expected = [
            "text Text",
            "type Text",
            "whole Whole",
            "flag Flag",
            "ttl Duration",
            "names Texts",
            "names_before Texts",
            "numbers Wholes",
            "pairs Object",
            "nested Object",
            "map Object",
            "any Any",
            "raw Any",
            "plain Flag",
            "small Whole",
            "list List",
            "nullable Whole",
        ];
        let (read, expected) = (
            read.into_iter().collect::<std::collections::BTreeSet<_>>(),
            expected.map(String::from).into(),
        );
        assert_eq!(read, expected);
    }

    #[test]
    fn descriptions_must_match_the_fields() {
        const BODY: BodyFields = BodyFields::of::<Nested>(&[
            word("inner", "Counts.").required().holds(Kind::Number),
            word("outer", "Is not there."),
        ]);
        let field = Field { name: "inner", kind: Kind::Number, required: true, about: "Counts." };
        assert_eq!(BODY.fields(), [field]);
        assert_eq!(BODY.faults(), ["outer"]);
        assert_eq!(BodyFields::of::<Nested>(&[]).faults(), ["inner"]);
    }

    #[test]
    fn a_map_has_no_fields() {
        assert!(shape::<BTreeMap<String, Value>>().is_empty());
        const BODY: BodyFields =
            BodyFields::elsewhere(&[word("key", "A share.").holds(Kind::Text)]);
        assert_eq!(BODY.fields()[0].kind, Kind::Text);
    }
}
