//! The field names that stay readable in a log.
//!
//! User-chosen names can be secret, as in a map keyed by API key. Only the API's own field names,
//! listed in `names.txt`, are exempt from hashing.
#![expect(clippy::disallowed_types, reason = "nothing iterates over the set")]

use std::collections::HashSet;
use std::sync::LazyLock;

/// Whether any route has a request or response field with this name.
pub fn is_api_field(name: &str) -> bool {
    FIELDS.contains(name)
}

const NAMES: &str = include_str!("names.txt");
static FIELDS: LazyLock<HashSet<&str>> = LazyLock::new(|| NAMES.split_whitespace().collect());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_sorted() {
        assert!(NAMES.split_whitespace().is_sorted_by(|one, next| one < next));
    }
}
