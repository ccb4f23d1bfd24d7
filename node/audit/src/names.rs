//! Which names of fields stay readable in a log.
//!
//! Whoever stores a secret chooses its names, and they can be secret themselves: a table of API keys by key.
//! So a name is readable only where it is a word of this API, which tells nothing. A word that is missing from
//! `names.txt` is hidden like any other name.

use std::sync::LazyLock;

/// Whether requests or answers of some route have a field of this name.
pub fn is_api_field(name: &str) -> bool {
    WORDS.binary_search(&name).is_ok()
}

static WORDS: LazyLock<Vec<&str>> =
    LazyLock::new(|| include_str!("names.txt").split_whitespace().collect());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_are_sorted() {
        assert!(WORDS.is_sorted_by(|one, next| one < next));
    }
}
