//! The field names that stay readable in a log.
//!
//! User-chosen names can be secret, as in a map keyed by API key. Only the API's own field names,
//! listed in `names.txt`, are exempt from hashing.

use std::sync::LazyLock;

/// Whether any route has a request or response field with this name.
pub fn is_api_field(name: &str) -> bool {
    FIELDS.binary_search(&name).is_ok()
}

static FIELDS: LazyLock<Vec<&str>> =
    LazyLock::new(|| include_str!("names.txt").split_whitespace().collect());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_sorted() {
        assert!(FIELDS.is_sorted_by(|one, next| one < next));
    }
}
