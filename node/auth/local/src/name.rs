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

/// Whether `name` consists of ASCII letters, digits and `_`, with the bytes of `inner` also allowed
/// in the interior. Spaces, slashes and look-alike letters would let one user or role pass for
/// another.
pub(crate) fn is_name(name: &str, inner: &[u8]) -> bool {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let bytes = name.as_bytes();
    bytes.len() <= NAME_BYTES_MAX
        && bytes.first().is_some_and(is_word)
        && bytes.last().is_some_and(is_word)
        && bytes.iter().all(|byte| is_word(byte) || inner.contains(byte))
}
