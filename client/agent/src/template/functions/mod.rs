//! The functions that need no secret or file, as tables by subject.

mod builtin;
mod encoding;
mod go_regex;
mod lists;
mod maps;
mod numbers;
mod strings;

pub(super) use lists::sequence;
pub(super) use maps::scratch;

use super::value::{Map, Value};

type Outcome = Result<Value, String>;

/// Names separated by spaces, the largest number of arguments, and the implementation.
type Function = (&'static str, usize, fn(Args) -> Outcome);

pub(super) fn call(name: &str, args: Args) -> Outcome {
    let &(_, arguments_max, function) = find(name).ok_or("function not defined")?;
    if args.0.len() > arguments_max {
        return Err(format!("expected at most {arguments_max} arguments, got {}", args.0.len()));
    }
    function(args)
}

fn find(name: &str) -> Option<&'static Function> {
    let mut all = TABLES.into_iter().flatten();
    all.find(|(names, ..)| names.split(' ').any(|known| known == name)).or_else(|| {
        // Errors are always reported here, so Sprig's `mustFirst` is the same as its `first`.
        let (initial, rest) = name.strip_prefix("sprig_must")?.split_at_checked(1)?;
        find(&format!("sprig_{}{rest}", initial.to_lowercase()))
    })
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

    fn list(self, index: usize) -> Result<&'a [Value], String> {
        self.typed(index, "a list", |it| if let Value::List(it) = it { Some(&**it) } else { None })
    }

    fn map(self, index: usize) -> Result<&'a Map, String> {
        self.typed(index, "a map", |it| if let Value::Map(map) = it { Some(map) } else { None })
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

const TABLES: [&[Function]; 6] =
    [builtin::ALL, encoding::ALL, strings::ALL, lists::ALL, maps::ALL, numbers::ALL];

const ANY: usize = usize::MAX;

#[cfg(test)]
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    TABLES.into_iter().flatten().flat_map(|(names, ..)| names.split(' '))
}
