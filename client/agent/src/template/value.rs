//! The values of a template, which behave as their Go counterparts do.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

#[derive(Clone, Default, PartialEq)]
pub(super) enum Value {
    #[default]
    Nil,
    Bool(bool),
    Int(i64),
    Float(f64),
    /// A number in a response. Like Go's `json.Number`, it keeps its digits and acts as a string.
    Number(Rc<str>),
    /// Any bytes, so that `base64Decode` can produce a keystore.
    String(Rc<[u8]>),
    List(Rc<[Value]>),
    Map(Map),
    /// Fields in declaration order. An unknown field is an error.
    Struct(Rc<[(&'static str, Value)]>),
    /// The receiver of `scratch.Set` and similar methods.
    Scratch,
}

/// Shared and mutable. A value is deep-copied into an existing map, so no map contains itself.
pub(super) type Map = Rc<RefCell<BTreeMap<String, Value>>>;

impl Value {
    pub(super) fn list<T: Into<Self>>(items: impl IntoIterator<Item = T>) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }

    pub(super) fn map(entries: impl IntoIterator<Item = (String, Self)>) -> Self {
        Self::Map(Rc::new(RefCell::new(entries.into_iter().collect())))
    }

    /// The entries of a map or struct; none for other values.
    pub(super) fn entries(&self) -> Vec<(String, Self)> {
        match self {
            Self::Map(map) => map.borrow().clone().into_iter().collect(),
            Self::Struct(fields) => {
                fields.iter().map(|(name, value)| (name.to_string(), value.clone())).collect()
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<Self> {
        match self {
            Self::Map(map) => map.borrow().get(key).cloned(),
            Self::Struct(fields) => fields.iter().find(|it| it.0 == key).map(|it| it.1.clone()),
            _ => None,
        }
    }

    pub(super) fn deep_copy(&self) -> Self {
        match self {
            Self::List(items) => Self::list(items.iter().map(Self::deep_copy)),
            Self::Map(map) => {
                Self::map(map.borrow().iter().map(|(key, value)| (key.clone(), value.deep_copy())))
            }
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
            Self::Int(value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            other => other.length() != Some(0),
        }
    }

    pub(super) fn length(&self) -> Option<usize> {
        match self {
            Self::List(items) => Some(items.len()),
            Self::Map(map) => Some(map.borrow().len()),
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

    /// The value as `print` writes it.
    pub(super) fn printed(&self) -> Vec<u8> {
        self.bytes().map_or_else(|| self.to_string().into_bytes(), <[u8]>::to_vec)
    }

    pub(super) fn int(&self) -> Option<i64> {
        match self {
            Self::Int(value) => Some(*value),
            other => str::from_utf8(other.bytes()?).ok()?.parse().ok(),
        }
    }

    pub(super) fn float(&self) -> Option<f64> {
        match self {
            Self::Int(value) => Some(*value as f64),
            Self::Float(value) => Some(*value),
            other => str::from_utf8(other.bytes()?).ok()?.parse().ok(),
        }
    }

    pub(super) fn compare(&self, other: &Self) -> Result<Ordering, String> {
        let order = match (self, other) {
            (Self::Int(left), Self::Int(right)) => Some(left.cmp(right)),
            (Self::Bool(left), Self::Bool(right)) => Some(left.cmp(right)),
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
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float64",
            Self::Number(_) | Self::String(_) => "string",
            Self::List(_) => "slice",
            Self::Map(_) => "map",
            Self::Struct(_) | Self::Scratch => "struct",
        }
    }
}

/// Go's `%v`.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn spaced(items: impl Iterator<Item = impl ToString>) -> String {
            items.map(|item| item.to_string()).collect::<Vec<_>>().join(" ")
        }
        match self {
            Self::Nil => f.write_str("<nil>"),
            Self::Bool(value) => value.fmt(f),
            Self::Int(value) => value.fmt(f),
            Self::Float(value) => {
                let scientific = format!("{value:e}");
                let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
                match exponent.parse().unwrap_or(0) {
                    -4..6 => value.fmt(f),
                    exponent => write!(f, "{digits}e{exponent:+03}"),
                }
            }
            Self::Number(digits) => f.write_str(digits),
            Self::String(bytes) => f.write_str(&String::from_utf8_lossy(bytes)),
            Self::List(items) => write!(f, "[{}]", spaced(items.iter())),
            Self::Map(map) => {
                let entries = spaced(map.borrow().iter().map(|(key, it)| format!("{key}:{it}")));
                write!(f, "map[{entries}]")
            }
            Self::Struct(fields) => write!(f, "{{{}}}", spaced(fields.iter().map(|it| &it.1))),
            Self::Scratch => f.write_str("{}"),
        }
    }
}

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
    f64 => Self::Float,
    &Value => Self::clone,
    &str => |text| Self::String(text.as_bytes().into()),
    String => |text| text.as_str().into(),
    Vec<u8> => |bytes| Self::String(bytes.into()),
}
