//! Strings, paths and regular expressions.

use heck::{ToKebabCase, ToSnakeCase, ToUpperCamelCase};
use regex::{NoExpand, Regex};

use super::builtin::printf;
use super::{ANY, Args, Function, Outcome, Value, list, ok};
use crate::template::budget::check_size;

pub(super) const ALL: &[Function] = &[
    ("toLower sprig_lower", 1, |a| ok(map_case(a.text(0)?, char::to_lowercase))),
    ("toUpper sprig_upper", 1, |a| ok(map_case(a.text(0)?, char::to_uppercase))),
    ("toTitle", 1, |a| ok(title(a.text(0)?, "_'.:"))),
    ("sprig_title", 1, |a| ok(title(a.text(0)?, "_"))),
    ("sprig_snakecase", 1, |a| ok(a.text(0)?.to_snake_case())),
    ("sprig_kebabcase", 1, |a| ok(a.text(0)?.to_kebab_case())),
    ("sprig_camelcase", 1, |a| ok(a.text(0)?.to_upper_camel_case())),
    ("trimSpace sprig_trim", 1, |a| ok(a.text(0)?.trim())),
    ("trim sprig_trimAll", 2, |a| {
        ok(a.text(1)?.trim_matches(a.text(0)?.chars().collect::<Vec<_>>().as_slice()))
    }),
    ("trimPrefix sprig_trimPrefix", 2, |a| {
        ok(a.text(1)?.strip_prefix(a.text(0)?).unwrap_or(a.text(1)?))
    }),
    ("trimSuffix sprig_trimSuffix", 2, |a| {
        ok(a.text(1)?.strip_suffix(a.text(0)?).unwrap_or(a.text(1)?))
    }),
    ("sprig_nospace", 1, |a| ok(a.text(0)?.replace(char::is_whitespace, ""))),
    ("replaceAll sprig_replace", 3, |a| replace(a.text(2)?, a.text(0)?, a.text(1)?)),
    ("sprig_contains", 2, |a| ok(a.text(1)?.contains(a.text(0)?))),
    ("sprig_hasPrefix", 2, |a| ok(a.text(1)?.starts_with(a.text(0)?))),
    ("sprig_hasSuffix", 2, |a| ok(a.text(1)?.ends_with(a.text(0)?))),
    ("sprig_repeat", 2, |a| ok(repeat(a.text(1)?, a.count(0)?)?)),
    ("sprig_substr", 3, |a| substring(a.bytes(2)?, a.int(0)?, a.int(1)?)),
    ("sprig_trunc", 2, |a| match (a.int(0)?, a.bytes(1)?) {
        (count @ ..0, text) => substring(text, text.len() as i64 + count, -1),
        (count, text) => substring(text, 0, count),
    }),
    ("indent", 2, |a| ok(indent(a, |line| !line.is_empty())?)),
    ("sprig_indent", 2, |a| ok(indent(a, |_| true)?)),
    ("sprig_nindent", 2, |a| ok(format!("\n{}", indent(a, |_| true)?))),
    ("sprig_toString", 1, |a| ok(a.any(0)?.printed())),
    ("sprig_cat", ANY, |a| join(a.0, " ", Ok)),
    ("sprig_squote", ANY, |a| join(a.0, " ", |text| Ok(format!("'{text}'")))),
    ("sprig_quote", ANY, |a| join(a.0, " ", |text| printf(&["%q".into(), text.into()]))),
    ("join", 2, |a| join(a.list(1)?, a.text(0)?, Ok)),
    ("sprig_join", 2, |a| join(a.list(1).unwrap_or(a.rest()), a.text(0)?, Ok)),
    ("split", 2, |a| match a.text(1)?.trim() {
        "" => list::<Value>([]),
        text => list(split(text, a.text(0)?)),
    }),
    ("sprig_splitList", 2, |a| list(split(a.text(1)?, a.text(0)?))),
    ("sprig_split", 2, |a| numbered(split(a.text(1)?, a.text(0)?))),
    ("sprig_splitn", 3, |a| numbered(a.text(2)?.splitn(limit(a, 1)?, a.text(0)?))),
    ("splitToMap", 3, |a| {
        let (pairs, separator) = (split(a.text(2)?.trim(), a.text(0)?), a.text(1)?);
        let pairs = pairs.filter_map(|pair| pair.split_once(separator));
        Ok(Value::map(pairs.map(|(key, value)| (key.to_owned(), value.into()))))
    }),
    ("sprig_base", 1, |a| match a.text(0)? {
        "" => ok("."),
        path => ok(path.rsplit('/').find(|name| !name.is_empty()).unwrap_or("/")),
    }),
    ("sprig_dir", 1, |a| match a.text(0)?.rsplit_once('/') {
        None => ok("."),
        Some(("", _)) => ok("/"),
        Some((directory, _)) => ok(directory),
    }),
    ("sprig_ext", 1, |a| {
        let name = a.text(0)?.rsplit('/').next().unwrap_or_default();
        ok(name.rfind('.').map_or("", |dot| &name[dot..]))
    }),
    ("regexMatch sprig_regexMatch", 2, |a| ok(regex(a)?.is_match(a.text(1)?))),
    ("regexReplaceAll", 3, |a| replace_matches(&regex(a)?, a.text(2)?, a.text(1)?, true)),
    ("sprig_regexReplaceAll", 3, |a| replace_matches(&regex(a)?, a.text(1)?, a.text(2)?, true)),
    ("sprig_regexReplaceAllLiteral", 3, |a| {
        replace_matches(&regex(a)?, a.text(1)?, a.text(2)?, false)
    }),
    ("sprig_regexFind", 2, |a| ok(regex(a)?.find(a.text(1)?).map_or("", |it| it.as_str()))),
    ("sprig_regexFindAll", 3, |a| {
        list(regex(a)?.find_iter(a.text(1)?).take(limit(a, 2)?).map(|it| it.as_str()))
    }),
    ("sprig_regexSplit", 3, |a| {
        list(regex(a)?.splitn(a.text(1)?, limit(a, 2)?).collect::<Vec<_>>())
    }),
];

/// Go maps one character to one, so `ß` has no upper case.
fn map_case<I: ExactSizeIterator<Item = char>>(text: &str, map: fn(char) -> I) -> String {
    let single = |character| Some(map(character)).filter(|mapped| mapped.len() == 1)?.next();
    text.chars().map(|character| single(character).unwrap_or(character)).collect()
}

/// Capitalizes each word. `joiners` do not end a word.
fn title(text: &str, joiners: &str) -> String {
    let mut output = String::new();
    for word in text.split_inclusive(|c: char| !c.is_alphanumeric() && !joiners.contains(c)) {
        let mut characters = word.chars();
        output.extend(characters.next().into_iter().flat_map(char::to_uppercase));
        output.extend(characters);
    }
    output
}

fn repeat(text: &str, count: usize) -> Result<String, String> {
    check_size(text.len().saturating_mul(count)).map(|()| text.repeat(count))
}

fn replace(text: &str, from: &str, to: &str) -> Outcome {
    check_size(text.matches(from).count().saturating_mul(to.len()))?;
    ok(text.replace(from, to))
}

/// With `expands`, `$1` in `to` is a group, which is at most as long as its match.
fn replace_matches(regex: &Regex, text: &str, to: &str, expands: bool) -> Outcome {
    let groups = if expands { to.matches('$').count() } else { 0 };
    check_size(regex.find_iter(text).map(|found| to.len() + groups * found.len()).sum())?;
    ok(&*if expands { regex.replace_all(text, to) } else { regex.replace_all(text, NoExpand(to)) })
}

/// A negative bound means the start or the end.
fn substring(text: &[u8], start: i64, end: i64) -> Outcome {
    let range = start.try_into().unwrap_or(0)..text.len().min(end.try_into().unwrap_or(ANY));
    ok(text.get(range).ok_or("index out of range")?.to_vec())
}

fn indent(args: Args, applies: fn(&str) -> bool) -> Result<String, String> {
    let padding = repeat(" ", args.count(0)?)?;
    check_size(args.text(1)?.split('\n').count().saturating_mul(padding.len()))?;
    let pad = |line| format!("{}{line}", if applies(line) { &padding } else { "" });
    Ok(args.text(1)?.split('\n').map(pad).collect::<Vec<_>>().join("\n"))
}

fn join(values: &[Value], separator: &str, map: fn(String) -> Result<String, String>) -> Outcome {
    check_size(values.len().saturating_mul(separator.len()))?;
    let parts = values.iter().filter(|it| **it != Value::Nil).map(|it| map(it.to_string()));
    ok(parts.collect::<Result<Vec<_>, _>>()?.join(separator))
}

fn split<'a>(text: &'a str, separator: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(separator).filter(|part| !separator.is_empty() || !part.is_empty())
}

fn numbered<'a>(parts: impl Iterator<Item = &'a str>) -> Outcome {
    Ok(Value::map(parts.enumerate().map(|(index, part)| (format!("_{index}"), part.into()))))
}

/// A negative limit means none.
fn limit(args: Args, index: usize) -> Result<usize, String> {
    Ok(args.int(index)?.try_into().unwrap_or(ANY))
}

fn regex(args: Args) -> Result<Regex, String> {
    let compiled = super::go_regex::compile(args.text(0)?);
    compiled.ok_or_else(|| "argument 1 is not a valid regular expression".into())
}
