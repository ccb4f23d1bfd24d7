//! Route patterns: `config`, `keys/:name`, `data/*path`.

use std::borrow::Cow;

pub use conclave_glob::matches_glob;

use crate::EngineError;

/// The most bytes that matching one list against another may read.
const COMPARED_BYTES_MAX: usize = 256 << 20;

/// Whether `path` matches. `:name` matches one segment. `*name` matches one or more, up to the rest
/// of the pattern. At the end of a pattern, it also matches the empty last segment of a LIST.
pub fn matches(pattern: &str, path: &str) -> bool {
    // Most routes of a table differ from the path before their first parameter.
    let literal = pattern.bytes().take_while(|byte| !matches!(byte, b':' | b'*'));
    if literal.zip(path.bytes()).any(|(expected, byte)| expected != byte) {
        return false;
    }
    let (mut parts, mut segments) = (pattern.split('/'), path.split('/'));
    while let Some(part) = parts.next() {
        if part.starts_with('*') {
            return parts.rev().all(|part| fits(part, segments.next_back()))
                && segments.next().is_some();
        }
        if !fits(part, segments.next()) {
            return false;
        }
    }
    segments.next().is_none()
}

/// Bounds the work of comparing each of `values` with each entry of the allow-list `field`. One
/// comparison takes linear time, but their number is the product of two lists.
///
/// # Errors
/// `InvalidRequest` if the lists are too long.
pub fn check_comparisons(
    field: &str,
    allowed: impl IntoIterator<Item = impl AsRef<str>>,
    values: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<(), EngineError> {
    /// The number of strings and their bytes, with a fixed cost for each.
    fn measure(strings: impl IntoIterator<Item = impl AsRef<str>>) -> (usize, usize) {
        let add = |(count, bytes), length| (count + 1, bytes + length + 8);
        strings.into_iter().map(|text| text.as_ref().len()).fold((0, 0), add)
    }
    let ((entries, entry_bytes), (count, bytes)) = (measure(allowed), measure(values));
    let compared = entries.saturating_mul(bytes).saturating_add(count.saturating_mul(entry_bytes));
    if compared <= COMPARED_BYTES_MAX {
        return Ok(());
    }
    Err(EngineError::invalid(format!(
        "matching {count} values against the {entries} entries of '{field}' is too costly; shorten \
         either list"
    )))
}

/// Replaces each `(placeholder, value)` in `template`. `None` if the text would exceed `bytes_max`.
pub fn substitute(template: &str, values: &[(&str, &str)], bytes_max: usize) -> Option<String> {
    let text = (template.len() <= bytes_max).then(|| template.to_owned())?;
    values.iter().try_fold(text, |text, (placeholder, value)| {
        let growth = value.len().saturating_sub(placeholder.len());
        let added = text.matches(placeholder).count().saturating_mul(growth);
        (added <= bytes_max - text.len()).then(|| text.replace(placeholder, value))
    })
}

/// The names of the pattern's parameters, in order.
pub fn parameters(pattern: &str) -> impl DoubleEndedIterator<Item = &str> {
    pattern.split('/').filter_map(|part| part.strip_prefix([':', '*']))
}

/// The part of a matching `path` that the pattern calls `name`. `*name` extends to the path's end.
pub(crate) fn parameter<'a>(pattern: &str, path: &'a str, name: &str) -> Option<&'a str> {
    let mut parts = pattern.split('/').enumerate();
    let (index, part) = parts.find(|(_, part)| part.strip_prefix([':', '*']) == Some(name))?;
    let pieces = if part.starts_with('*') { index + 1 } else { usize::MAX };
    path.splitn(pieces, '/').nth(index)
}

/// The last parameter of a matching `path`, without the segments or the slash that follow it.
pub fn last_parameter<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let value = parameter(pattern, path, parameters(pattern).next_back()?)?;
    let mut tail = pattern.split('/').skip_while(|part| !part.starts_with('*')).skip(1);
    tail.try_fold(value.trim_end_matches('/'), |rest, _| Some(rest.rsplit_once('/')?.0))
}

/// Fills the pattern `to` with the parameters of `path`, which matches `from`. Parameters that
/// `from` lacks are left as they are.
pub fn translate<'a>(from: &str, path: &'a str, to: &str) -> Cow<'a, str> {
    // The usual case, `data/*path` to `*path`, only removes a prefix.
    if let Some(prefix) = from.strip_suffix(to)
        && let Some(rest) = path.strip_prefix(prefix)
    {
        return rest.into();
    }
    let value = |part: &str| {
        let index = from.split('/').position(|it| it == part && part.starts_with([':', '*']))?;
        let after = from.split('/').count() - index - 1;
        if part.starts_with('*') {
            path.splitn(index + 1, '/').nth(index)?.rsplitn(after + 1, '/').nth(after)
        } else if from.split('/').take(index).any(|it| it.starts_with('*')) {
            path.rsplit('/').nth(after)
        } else {
            path.split('/').nth(index)
        }
    };
    Vec::from_iter(to.split('/').map(|part| value(part).unwrap_or(part))).join("/").into()
}

fn fits(part: &str, segment: Option<&str>) -> bool {
    segment.is_some_and(|segment| match part.starts_with(':') {
        true => !segment.is_empty(),
        false => part == segment,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_parameter_is_extracted() {
        let cases = [
            ("a/:name/b", "a/x/b", Some("x")),
            ("a/:other/:name", "a/x/y", Some("y")),
            ("a/*name", "a/x/y/", Some("x/y")),
            ("a/*name/tune", "a/x/y/tune", Some("x/y")),
            ("a/b", "a/b", None),
        ];
        for (pattern, path, expected) in cases {
            assert_eq!(last_parameter(pattern, path), expected, "{pattern} {path}");
        }
    }

    #[test]
    fn parameters_carry_over_to_another_pattern() {
        for (from, path, to, expected) in [
            ("data/*path", "data/a/b", "*path", "a/b"),
            ("*path", "a/b", "data/*path", "data/a/b"),
            ("sign/:name/:hash", "sign/k/sha2-256", "keys/:name", "keys/k"),
            ("keys/:name", "keys/k", "sign/:name/:hash", "sign/k/:hash"),
            ("issuer/:id/roles/:name", "issuer/i/roles/r", "roles/:name", "roles/r"),
            ("a/*path/:id/tune", "a/x/y/z/tune", ":id/*path", "z/x/y"),
        ] {
            assert_eq!(translate(from, path, to), expected);
        }
    }

    #[test]
    fn patterns_match_whole_paths() {
        let cases = [
            ("config", "config", true),
            ("config", "config/x", false),
            ("config", "configx", false),
            ("data/*path", "data/a/b", true),
            ("data/*path", "data", false),
            ("data/*path", "database/a", false),
            ("metadata/*path", "metadata/", true),
            ("keys/:name", "keys/a", true),
            ("keys/:name", "keys/", false),
            ("keys/:name/config", "keys/a/config", true),
            ("keys/:name", "keys/a/b", false),
            ("a/*path/tune", "a/x/y/tune", true),
            ("a/*path/tune", "a/tune", false),
            ("a/*path/tune", "a/x", false),
            ("a/*path/:id/tune", "a/x/y/z/tune", true),
            ("a/*path/:id/tune", "a/x/tune", false),
            ("a/*path/:id/tune", "a/x//tune", false),
        ];
        for (pattern, path, expected) in cases {
            assert_eq!(matches(pattern, path), expected, "{pattern} {path}");
        }
    }
}
