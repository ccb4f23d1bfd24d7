//! The values of a template, which behave as their Go counterparts do.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use jiff::ZonedDateTime;

use super::version::Version;

/// A map can contain itself. **Check a value with the budget before comparing, copying or printing
/// it**, because those recurse.
#[derive(Clone, Default, PartialEq)]
pub(super) enum Value {
    #[default]
    Nil,
    Bool(bool),
    Int(i64),
    /// An integer whose type is not `int`.
    Typed(Integer, i128),
    Float(f64),
    /// A number in a response. Like Go's `json.Number`, it keeps its digits and acts as a string.
    Number(Rc<str>),
    /// Any bytes, so that `base64Decode` can produce a keystore.
    String(Rc<[u8]>),
    /// With the name of its type.
    List(Rc<[Value]>, &'static str),
    Map(Map),
    /// Fields in declaration order. An unknown field is an error.
    Struct(Rc<[(&'static str, Value)]>),
    Time(Rc<ZonedDateTime>),
    Version(Rc<Version>),
    /// The receiver of `scratch.Set` and similar methods.
    Scratch,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Integer {
    Int64,
    Uint64,
    Uint8,
    /// In nanoseconds.
    Duration,
    Month,
    Weekday,
}

/// A reference, as in Go.
pub(super) type Map = Rc<Table>;

#[derive(Default)]
pub(super) struct Table {
    /// Only the heap changes them.
    pub(super) entries: RefCell<BTreeMap<String, Value>>,
    pub(super) is_on_heap: Cell<bool>,
    /// A `map[string]string` has the empty string for a missing key.
    pub(super) holds_strings: bool,
}

impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl Value {
    pub(super) fn list<T: Into<Self>>(items: impl IntoIterator<Item = T>) -> Self {
        Self::list_of("[]interface {}", items)
    }

    pub(super) fn list_of<T: Into<Self>>(
        type_name: &'static str,
        items: impl IntoIterator<Item = T>,
    ) -> Self {
        Self::List(items.into_iter().map(Into::into).collect(), type_name)
    }

    pub(super) fn map(entries: impl IntoIterator<Item = (String, Self)>) -> Self {
        Self::map_of(false, entries)
    }

    pub(super) fn map_of(
        holds_strings: bool,
        entries: impl IntoIterator<Item = (String, Self)>,
    ) -> Self {
        let entries = RefCell::new(entries.into_iter().collect());
        Self::Map(Rc::new(Table { entries, holds_strings, is_on_heap: Cell::default() }))
    }

    pub(super) fn int64(value: i64) -> Self {
        Self::Typed(Integer::Int64, value.into())
    }

    /// The entries of a map or struct; none for other values.
    pub(super) fn entries(&self) -> Vec<(String, Self)> {
        match self {
            Self::Map(map) => map.entries.borrow().clone().into_iter().collect(),
            Self::Struct(fields) => {
                fields.iter().map(|(name, value)| (name.to_string(), value.clone())).collect()
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<Self> {
        match self {
            Self::Map(map) => map.entries.borrow().get(key).cloned(),
            Self::Struct(fields) => fields.iter().find(|it| it.0 == key).map(|it| it.1.clone()),
            _ => None,
        }
    }

    /// What a map has for a missing key.
    pub(super) fn zero_element(&self) -> Self {
        if matches!(self, Self::Map(map) if map.holds_strings) { "".into() } else { Self::Nil }
    }

    pub(super) fn deep_copy(&self) -> Self {
        match self {
            Self::List(items, name) => Self::list_of(name, items.iter().map(Self::deep_copy)),
            Self::Map(map) => Self::map_of(
                map.holds_strings,
                self.entries().into_iter().map(|(key, value)| (key, value.deep_copy())),
            ),
            Self::Struct(fields) => Self::Struct(
                fields.iter().map(|(name, value)| (*name, value.deep_copy())).collect(),
            ),
            other => other.clone(),
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(_) | Self::Typed(..) => self.integer() != Some(0),
            Self::Float(value) => *value != 0.0,
            other => other.length() != Some(0),
        }
    }

    pub(super) fn length(&self) -> Option<usize> {
        match self {
            Self::List(items, _) => Some(items.len()),
            Self::Map(map) => Some(map.entries.borrow().len()),
            other => other.bytes().map(<[u8]>::len),
        }
    }

    pub(super) fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::String(bytes) => Some(bytes),
            Self::Number(digits) => Some(digits.as_bytes()),
            _ => None,
        }
    }

    /// The value of an integer of any type.
    pub(super) fn integer(&self) -> Option<i128> {
        match self {
            Self::Int(value) => Some((*value).into()),
            Self::Typed(_, value) => Some(*value),
            _ => None,
        }
    }

    /// An integer, or a string that holds one.
    pub(super) fn int(&self) -> Option<i64> {
        match self.integer() {
            Some(value) => value.try_into().ok(),
            None => str::from_utf8(self.bytes()?).ok()?.parse().ok(),
        }
    }

    pub(super) fn float(&self) -> Option<f64> {
        match (self, self.integer()) {
            (_, Some(value)) => Some(value as f64),
            (Self::Float(value), _) => Some(*value),
            _ => str::from_utf8(self.bytes()?).ok()?.parse().ok(),
        }
    }

    pub(super) fn compare(&self, other: &Self) -> Result<Ordering, String> {
        let order = match (self, other) {
            (Self::Int(_) | Self::Typed(..), Self::Int(_) | Self::Typed(..)) => {
                Some(self.integer().cmp(&other.integer()))
            }
            (Self::Bool(left), Self::Bool(right)) => Some(left.cmp(right)),
            (Self::Time(left), Self::Time(right)) => Some(left.timestamp().cmp(&right.timestamp())),
            (Self::Version(left), Self::Version(right)) => Some(left.compare(right)),
            (Self::String(_) | Self::Number(_), Self::String(_) | Self::Number(_)) => {
                Some(self.bytes().cmp(&other.bytes()))
            }
            (Self::String(_), _) | (_, Self::String(_)) => None,
            _ => self.float().zip(other.float()).and_then(|(left, right)| left.partial_cmp(&right)),
        };
        order.ok_or_else(|| format!("cannot compare {} with {}", self.kind(), other.kind()))
    }

    /// The name of Go's `reflect.Kind`.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Nil => "invalid",
            Self::Typed(Integer::Duration, _) => "int64",
            Self::Typed(Integer::Month | Integer::Weekday, _) => "int",
            Self::Number(_) => "string",
            Self::List(..) => "slice",
            Self::Map(_) => "map",
            _ if self.type_name().starts_with('*') => "ptr",
            Self::Struct(_) | Self::Time(_) => "struct",
            _ => self.type_name(),
        }
    }

    /// What `%T` prints.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Typed(Integer::Int64, _) => "int64",
            Self::Typed(Integer::Uint64, _) => "uint64",
            Self::Typed(Integer::Uint8, _) => "uint8",
            Self::Typed(Integer::Duration, _) => "time.Duration",
            Self::Typed(Integer::Month, _) => "time.Month",
            Self::Typed(Integer::Weekday, _) => "time.Weekday",
            Self::Float(_) => "float64",
            Self::Number(_) => "json.Number",
            Self::String(_) => "string",
            Self::List(_, name) => name,
            Self::Map(map) if map.holds_strings => "map[string]string",
            Self::Map(_) => "map[string]interface {}",
            Self::Struct(_) => {
                let known = STRUCTS.iter().find(|(field, _)| self.get(field).is_some());
                known.map_or("sprig.certificate", |(_, name)| name)
            }
            Self::Time(_) => "time.Time",
            Self::Version(_) => "*semver.Version",
            Self::Scratch => "*template.Scratch",
        }
    }
}

/// A field that only one struct has, and that struct's type.
const STRUCTS: [(&str, &str); 4] = [
    ("RequestID", "*dependency.Secret"),
    ("ClientToken", "*dependency.SecretAuth"),
    ("WrappedAccessor", "*dependency.SecretWrapInfo"),
    ("CAChain", "dependency.PemEncoded"),
];

macro_rules! convert {
    ($($source:ty => $convert:expr,)*) => {$(
        impl From<$source> for Value {
            fn from(source: $source) -> Self {
                let convert: fn($source) -> Self = $convert;
                convert(source)
            }
        }
    )*};
}

convert! {
    bool => Self::Bool,
    i64 => Self::Int,
    u64 => |value| Self::Typed(Integer::Uint64, value.into()),
    f64 => Self::Float,
    &Value => Self::clone,
    &str => |text| Self::String(text.as_bytes().into()),
    String => |text| text.as_str().into(),
    Vec<u8> => |bytes| Self::String(bytes.into()),
    ZonedDateTime => |time| Self::Time(time.into()),
    Version => |version| Self::Version(version.into()),
}
