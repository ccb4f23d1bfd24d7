//! The functions that need no secret or file, as tables by subject.

mod builtin;
mod certificates;
mod ciphers;
mod encoding;
mod go_regex;
mod lists;
mod maps;
mod methods;
mod numbers;
mod paths;
mod random;
mod spew;
mod strings;
mod times;
mod urls;
mod words;

use std::collections::BTreeMap;
use std::sync::LazyLock;

pub(super) use lists::sequence;
pub(super) use maps::scratch;
pub(super) use methods::method;

use super::bytes;
use super::heap::Heap;
use super::value::{Map, Value};

type Outcome = Result<Value, String>;

/// Names separated by spaces, the largest number of arguments, and the implementation.
type Function = (&'static str, usize, fn(Args) -> Outcome);

/// Like [`Function`], for one that changes a map.
type Mutator = (&'static str, usize, fn(Args, &mut Heap) -> Outcome);

#[derive(Clone, Copy)]
enum Implementation {
    Plain(fn(Args) -> Outcome),
    /// It reads its arguments as `str`, and gets other bytes escaped.
    Textual(fn(Args) -> Outcome),
    Mutating(fn(Args, &mut Heap) -> Outcome),
}

pub(super) fn call(name: &str, args: Args, heap: &mut Heap) -> Outcome {
    let found = FUNCTIONS.get(name).or_else(|| FUNCTIONS.get(without_must(name)?.as_str()));
    let &(arguments_max, implementation) = found.ok_or("function not defined")?;
    if args.0.len() > arguments_max {
        return Err(format!("expected at most {arguments_max} arguments, got {}", args.0.len()));
    }
    let is_binary = |value: &Value| value.bytes().is_some_and(|it| str::from_utf8(it).is_err());
    match implementation {
        Implementation::Textual(function) if args.0.iter().any(is_binary) => {
            let escape = |value| map_strings(value, |it| bytes::escape(it).into());
            let result = function(Args(&args.0.iter().map(escape).collect::<Vec<_>>()))?;
            Ok(map_strings(&result, |it| bytes::unescape(&String::from_utf8_lossy(it))))
        }
        Implementation::Plain(function) | Implementation::Textual(function) => function(args),
        Implementation::Mutating(function) => function(args, heap),
    }
}

/// Whether a function may recurse into its arguments. The others accept a map that contains itself.
pub(super) fn walks_arguments(name: &str) -> bool {
    let plain = without_must(name);
    !SHALLOW.contains(&plain.as_deref().unwrap_or(name).trim_start_matches("sprig_"))
}

/// Errors are reported anyway, so Sprig's `mustFirst` is the same as its `first`.
fn without_must(name: &str) -> Option<String> {
    let (initial, rest) = name.strip_prefix("sprig_must")?.split_at_checked(1)?;
    Some(format!("sprig_{}{rest}", initial.to_lowercase()))
}

fn map_strings(value: &Value, convert: fn(&[u8]) -> Vec<u8>) -> Value {
    let nested = |item: &Value| map_strings(item, convert);
    match value {
        Value::String(bytes) => convert(bytes).into(),
        Value::List(items, name) => Value::list_of(name, items.iter().map(nested)),
        Value::Map(map) if map.holds_strings => {
            Value::map_of(true, value.entries().into_iter().map(|(key, item)| (key, nested(&item))))
        }
        other => other.clone(),
    }
}

/// The arguments of a call. A piped value is the last.
#[derive(Clone, Copy)]
pub(super) struct Args<'a>(pub(super) &'a [Value]);

impl<'a> Args<'a> {
    fn any(self, index: usize) -> Result<&'a Value, String> {
        self.0.get(index).ok_or_else(|| format!("argument {} is missing", index + 1))
    }

    fn rest(self) -> &'a [Value] {
        self.0.get(1..).unwrap_or_default()
    }

    pub(super) fn bytes(self, index: usize) -> Result<&'a [u8], String> {
        self.typed(index, "a string", Value::bytes)
    }

    pub(super) fn text(self, index: usize) -> Result<&'a str, String> {
        self.typed(index, "a UTF-8 string", |value| str::from_utf8(value.bytes()?).ok())
    }

    pub(super) fn int(self, index: usize) -> Result<i64, String> {
        self.typed(index, "an integer", Value::int)
    }

    pub(super) fn float(self, index: usize) -> Result<f64, String> {
        self.typed(index, "a number", Value::float)
    }

    fn count(self, index: usize) -> Result<usize, String> {
        self.typed(index, "a non-negative integer", |value| value.int()?.try_into().ok())
    }

    /// A missing value is an empty list, as in Go.
    fn list(self, index: usize) -> Result<&'a [Value], String> {
        self.typed(index, "a list", |value| match value {
            Value::List(items, _) => Some(&items[..]),
            Value::Nil => Some(&[][..]),
            _ => None,
        })
    }

    /// A missing value is an empty map, as in Go.
    fn map(self, index: usize) -> Result<Map, String> {
        self.typed(index, "a map", |value| match value {
            Value::Map(map) => Some(map.clone()),
            Value::Nil => Some(Map::default()),
            _ => None,
        })
    }

    fn time(self, index: usize) -> Result<&'a jiff::ZonedDateTime, String> {
        self.typed(index, "a time", |it| if let Value::Time(it) = it { Some(&**it) } else { None })
    }

    fn typed<T>(
        self,
        index: usize,
        expected: &str,
        convert: impl Fn(&'a Value) -> Option<T>,
    ) -> Result<T, String> {
        let value = self.any(index)?;
        let hint = if *value == Value::Nil { ", but it has no value" } else { "" };
        convert(value).ok_or_else(|| format!("argument {} must be {expected}{hint}", index + 1))
    }
}

fn ok(value: impl Into<Value>) -> Outcome {
    Ok(value.into())
}

fn list<T: Into<Value>>(items: impl IntoIterator<Item = T>) -> Outcome {
    Ok(Value::list(items))
}

fn string_list<T: Into<Value>>(items: impl IntoIterator<Item = T>) -> Outcome {
    Ok(Value::list_of("[]string", items))
}

static FUNCTIONS: LazyLock<BTreeMap<&str, (usize, Implementation)>> = LazyLock::new(|| {
    let plain = [
        builtin::ALL,
        certificates::ALL,
        ciphers::ALL,
        encoding::ALL,
        lists::ALL,
        maps::ALL,
        numbers::ALL,
        random::ALL,
        spew::ALL,
        strings::BYTEWISE,
        times::ALL,
        urls::ALL,
        words::BYTEWISE,
    ];
    let textual = [paths::ALL, strings::ALL, words::ALL];
    let plain = plain.into_iter().flatten().map(|it| (it.0, it.1, Implementation::Plain(it.2)));
    let textual =
        textual.into_iter().flatten().map(|it| (it.0, it.1, Implementation::Textual(it.2)));
    let mutating = maps::MUTATORS.iter().map(|it| (it.0, it.1, Implementation::Mutating(it.2)));
    let rows = plain.chain(textual).chain(mutating);
    rows.flat_map(|(names, most, it)| names.split(' ').map(move |name| (name, (most, it))))
        .collect()
});

/// Without the prefix `sprig_`.
const SHALLOW: &[&str] = &[
    "and",
    "or",
    "not",
    "len",
    "index",
    "slice",
    "executeTemplate",
    "empty",
    "default",
    "coalesce",
    "ternary",
    "kindOf",
    "kindIs",
    "typeOf",
    "typeIs",
    "list",
    "tuple",
    "first",
    "last",
    "rest",
    "initial",
    "append",
    "push",
    "prepend",
    "dict",
    "get",
    "set",
    "unset",
    "hasKey",
    "keys",
    "values",
    "pluck",
    "dig",
];

const ANY: usize = usize::MAX;

#[cfg(test)]
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    FUNCTIONS.keys().copied()
}
