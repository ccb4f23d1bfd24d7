//! Names that people give to users and roles.

/// The longest.
pub(crate) const NAME_BYTES_MAX: usize = 128;

/// Splits a path below `directory` into the name and what follows it, with its slash.
pub(crate) fn split<'p>(path: &'p str, directory: &str) -> Option<(&'p str, &'p str)> {
    let below = path.strip_prefix(directory)?;
    Some(below.split_at(below.find('/').unwrap_or(below.len())))
}

/// The path with the name below `directory` in lower case; `None` for other paths.
pub(crate) fn fold(path: &str, directory: &str) -> Option<String> {
    let (name, rest) = split(path, directory)?;
    Some([directory, &name.to_ascii_lowercase(), rest].concat())
}

/// Whether this is a name: letters, digits and `_`, in between also what `inner` has. A space, a second
/// slash or a letter that looks like another would make a second user or role that people take for the
/// first.
pub(crate) fn is_name(name: &str, inner: &[u8]) -> bool {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let bytes = name.as_bytes();
    bytes.len() <= NAME_BYTES_MAX
        && bytes.first().is_some_and(is_word)
        && bytes.last().is_some_and(is_word)
        && bytes.iter().all(|byte| is_word(byte) || inner.contains(byte))
}
