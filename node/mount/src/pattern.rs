//! Route patterns: `config`, `keys/:name`, `data/*path`.

/// Whether `path` matches. `:name` matches one segment. `*name` matches the segments that the rest
/// of the pattern leaves; at the end of a pattern, it also matches the empty segment of a LIST.
pub fn matches(pattern: &str, path: &str) -> bool {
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

/// Whether `text` matches an entry of a role's allow-list, in which `*` matches any characters.
pub fn matches_glob(glob: &str, text: &str) -> bool {
    let mut parts = glob.split('*');
    let Some(rest) = parts.next().and_then(|first| text.strip_prefix(first)) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

/// The part of a matching `path` that the pattern calls `name`. `*name` must end its pattern.
pub(crate) fn parameter<'a>(pattern: &str, path: &'a str, name: &str) -> Option<&'a str> {
    let mut parts = pattern.split('/').enumerate();
    let (index, part) = parts.find(|(_, part)| part.strip_prefix([':', '*']) == Some(name))?;
    let pieces = if part.starts_with('*') { index + 1 } else { usize::MAX };
    path.splitn(pieces, '/').nth(index)
}

fn fits(part: &str, segment: Option<&str>) -> bool {
    segment.is_some_and(|segment| match part.starts_with(':') {
        true => !segment.is_empty(),
        false => part == segment,
    })
}
