//! The names of users and roles.

pub(crate) const NAME_BYTES_MAX: usize = 128;

/// Splits a path below `directory` into the name and the rest, which is empty or starts with a
/// slash.
pub(crate) fn split<'p>(path: &'p str, directory: &str) -> Option<(&'p str, &'p str)> {
    let below = path.strip_prefix(directory)?;
    Some(below.split_at(below.find('/').unwrap_or(below.len())))
}

/// The path with the name below `directory` in lower case; `None` for other paths.
pub(crate) fn fold(path: &str, directory: &str) -> Option<String> {
    let (name, rest) = split(path, directory)?;
    Some([directory, &name.to_ascii_lowercase(), rest].concat())
}
