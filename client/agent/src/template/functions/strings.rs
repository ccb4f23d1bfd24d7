//! Strings and regular expressions.

use regex::{NoExpand, Regex};

use super::lists::to_strings;
use super::{ANY, Args, Function, Outcome, Value, ok, string_list};
use crate::template::budget::check_size;
use crate::template::print::printf;

pub(super) const ALL: &[Function] = &[
    ("trimSpace sprig_trim", 1, |a| ok(a.text(0)?.trim())),
    ("trim sprig_trimAll sprig_trimall", 2, |a| {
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
    ("sprig_plural", 3, |a| ok(a.text(usize::from(a.int(2)? != 1))?)),
    ("indent", 2, |a| ok(indent(a, |line| !line.is_empty())?)),
    ("sprig_indent", 2, |a| ok(indent(a, |_| true)?)),
    ("sprig_nindent", 2, |a| ok(format!("\n{}", indent(a, |_| true)?))),
    ("split", 2, |a| match a.text(1)?.trim() {
        "" => string_list::<Value>([]),
        text => string_list(split(text, a.text(0)?, ANY)),
    }),
    ("sprig_splitList", 2, |a| string_list(split(a.text(1)?, a.text(0)?, ANY))),
    ("sprig_split", 2, |a| numbered(split(a.text(1)?, a.text(0)?, ANY))),
    ("sprig_splitn", 3, |a| numbered(split(a.text(2)?, a.text(0)?, limit(a, 1)?))),
    ("splitToMap", 3, |a| {
        let (pairs, separator) = (split(a.text(2)?.trim(), a.text(0)?, ANY), a.text(1)?);
        let pairs = pairs.into_iter().filter_map(|pair| pair.split_once(separator));
        Ok(Value::map_of(true, pairs.map(|(key, value)| (key.to_owned(), value.into()))))
    }),
    ("regexMatch sprig_mustRegexMatch", 2, |a| ok(regex(a)?.is_match(a.text(1)?))),
    ("sprig_regexMatch", 2, |a| {
        a.text(1).and_then(|it| ok(regex(a).is_ok_and(|r| r.is_match(it))))
    }),
    ("sprig_regexQuoteMeta", 1, |a| {
        let escape =
            |it: char| r"\.+*?()|[]{}^$".contains(it).then_some('\\').into_iter().chain([it]);
        ok(a.text(0)?.chars().flat_map(escape).collect::<String>())
    }),
    ("regexReplaceAll", 3, |a| replace_matches(&regex(a)?, a.text(2)?, a.text(1)?, true)),
    ("sprig_regexReplaceAll", 3, |a| replace_matches(&regex(a)?, a.text(1)?, a.text(2)?, true)),
    ("sprig_regexReplaceAllLiteral", 3, |a| {
        replace_matches(&regex(a)?, a.text(1)?, a.text(2)?, false)
    }),
    ("sprig_regexFind", 2, |a| ok(regex(a)?.find(a.text(1)?).map_or("", |it| it.as_str()))),
    ("sprig_regexFindAll", 3, |a| {
        string_list(regex(a)?.find_iter(a.text(1)?).take(limit(a, 2)?).map(|it| it.as_str()))
    }),
    ("sprig_regexSplit", 3, |a| split_at_matches(&regex(a)?, a.text(1)?, limit(a, 2)?)),
];

pub(super) const BYTEWISE: &[Function] = &[
    ("sprig_substr", 3, |a| substring(a.bytes(2)?, a.int(0)?, a.int(1)?)),
    ("sprig_trunc", 2, |a| match (a.int(0)?, a.bytes(1)?) {
        (count @ ..0, text) => substring(text, text.len() as i64 + count, -1),
        (count, text) => substring(text, 0, count),
    }),
    ("sprig_toString", 1, |a| ok(a.any(0)?.printed())),
    ("sprig_cat", ANY, |a| format_each("%s", a)),
    ("sprig_squote", ANY, |a| format_each("'%s'", a)),
    ("sprig_quote", ANY, |a| format_each("%q", a)),
    ("join", 2, |a| a.list(1).and_then(|_| join(a))),
    ("sprig_join", 2, join),
];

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

fn format_each(format: &str, args: Args) -> Outcome {
    let parts: Vec<_> = to_strings(&Value::list(args.0)).into_iter().map(Value::from).collect();
    ok(printf(vec![format; parts.len()].join(" ").as_bytes(), &parts)?)
}

fn join(args: Args) -> Outcome {
    let (separator, parts) = (args.bytes(0)?, to_strings(args.any(1)?));
    check_size(parts.len().saturating_mul(separator.len()))?;
    ok(parts.join(separator))
}

/// Into at most `limit` parts. An empty separator is found between characters.
fn split<'a>(text: &'a str, separator: &str, limit: usize) -> Vec<&'a str> {
    if !separator.is_empty() || limit == 0 {
        return text.splitn(limit, separator).collect();
    }
    text.splitn(limit.saturating_add(1), "").filter(|part| !part.is_empty()).collect()
}

/// Like Go, ignores an empty match at either end.
fn split_at_matches(regex: &Regex, text: &str, limit: usize) -> Outcome {
    let matches = regex.find_iter(text).filter(|it| it.end() > 0 && it.start() < text.len());
    let (mut parts, mut start) = (Vec::new(), 0);
    for found in matches.take(limit.saturating_sub(1)) {
        parts.push(&text[start..found.start()]);
        start = found.end();
    }
    string_list(parts.into_iter().chain([&text[start..]]).take(limit))
}

fn numbered(parts: Vec<&str>) -> Outcome {
    let parts = parts.into_iter().enumerate();
    Ok(Value::map_of(true, parts.map(|(index, part)| (format!("_{index}"), part.into()))))
}

/// A negative limit means none.
fn limit(args: Args, index: usize) -> Result<usize, String> {
    Ok(args.int(index)?.try_into().unwrap_or(ANY))
}

fn regex(args: Args) -> Result<Regex, String> {
    let compiled = super::go_regex::compile(args.text(0)?);
    compiled.ok_or_else(|| "argument 1 is not a valid regular expression".into())
}
