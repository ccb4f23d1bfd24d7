//! File names, identifiers and comments use the field's standard terms.
//!
//! String literals are exempt, because they hold stored tags, flags and metric names. So is each
//! crate's `deprecated` module, which keeps released names compiling.

use std::collections::BTreeSet;
use std::path::Path;

use super::files::sources;

/// Words that are rejected in any name or comment, and the term to use.
const RETIRED: &[(&str, &str)] = &[
    ("borrower borrowers", "client"),
    ("caretaker caretakers", "low election priority"),
    ("chatter", "frame budget"),
    ("door doors", "API or client"),
    ("greet greets greeted greeter greeting greetings", "handshake"),
    ("lend lends lent lender lenders lending loan loans", "issue or lease"),
    ("pace", "rate limit"),
    ("plant plants planted", "injected bug"),
    ("respell respelled respelling respelt", "path-key rotation"),
    ("setback setbacks", "repeated failure"),
    ("spelling spellings", "encoding or form"),
    ("standing standings", "status"),
    ("threats", "the behavior or the CVE"),
    ("whoever", "the caller"),
    ("witness witnesses", "high-water mark"),
];

/// Type names that do not say what the type is.
const VAGUE_TYPES: &[&str] = &["Figures", "Place", "Places"];

/// Wire names, public fields and trait methods, which cannot have an alias.
const FIXED: &[&str] = &[
    "GreetReply",
    "GreetRequest",
    "borrower_client_token",
    "borrower_entity_id",
    "caretakers",
    "greet",
    "greetings",
    "lends_outside",
    "pace",
    "plant",
];

/// Reports each retired name once per file.
pub(super) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    for (file, text) in sources(root)? {
        if file.contains("/src/deprecated") {
            continue;
        }
        let text = format!("{file} {}", without_strings(&text));
        let names: BTreeSet<_> = text.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        for name in names {
            if let Some(term) = replacement(name) {
                breaches.push(format!("{file}: `{name}` is retired; write {term}"));
            }
        }
    }
    Ok(())
}

fn replacement(name: &str) -> Option<&'static str> {
    if FIXED.contains(&name) {
        return None;
    }
    if VAGUE_TYPES.contains(&name) {
        return Some("what the type is");
    }
    let number = name.strip_prefix("row_").and_then(|rest| rest.split('_').next());
    if number.is_some_and(|number| number.len() > 1 && number.parse::<u32>().is_ok()) {
        return Some("the behavior or the CVE");
    }
    split_words(name).split([' ', '_']).find_map(|word| {
        let entry = RETIRED.iter().find(|(forms, _)| forms.split(' ').any(|form| form == word));
        entry.map(|(_, term)| *term)
    })
}

/// Converts to lower case, with a space between the words of a camel-case name.
fn split_words(name: &str) -> String {
    let (mut words, mut after_lower) = (String::new(), false);
    for letter in name.chars() {
        if after_lower && letter.is_uppercase() {
            words.push(' ');
        }
        after_lower = letter.is_lowercase();
        words.push(letter.to_ascii_lowercase());
    }
    words
}

/// Rust source without its string literals.
pub(super) fn without_strings(mut source: &str) -> String {
    let mut code = String::new();
    while let Some(first) = source.chars().next() {
        let length = if source.starts_with("//") {
            source.find('\n').unwrap_or(source.len())
        } else if source.starts_with("'\"'") || source.starts_with("\\\"'") {
            3
        } else if first == '"' {
            source = after_string(&code, &source[1..]);
            code.push(' ');
            continue;
        } else {
            first.len_utf8()
        };
        code.push_str(&source[..length]);
        source = &source[length..];
    }
    code
}

/// Skips the rest of a string literal. `before` is the code up to its opening quote.
fn after_string<'a>(before: &str, rest: &'a str) -> &'a str {
    let prefix = before.trim_end_matches('#');
    if prefix.ends_with('r') {
        let end = format!("\"{}", &before[prefix.len()..]);
        return rest.split_once(&end).map_or("", |(_, after)| after);
    }
    let mut characters = rest.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => _ = characters.next(),
            '"' => break,
            _ => {}
        }
    }
    characters.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_words_are_found_in_every_case_style() {
        for name in ["Greeter", "on_greeting", "HttpDoor", "SETBACKS_MAX", "Place", "row_042_x"] {
            assert!(replacement(name).is_some(), "{name}");
        }
        for name in ["outstanding", "replace", "place", "namespace", "row_count", "GreetReply"] {
            assert_eq!(replacement(name), None, "{name}");
        }
    }

    #[test]
    fn only_string_literals_are_skipped() {
        let source = "a(\"x\\\"y\", '\"', b, '\\\"', r#\"x\"y\"#, c) // \"d\ne";
        assert_eq!(without_strings(source), "a( , '\"', b, '\\\"', r# , c) // \"d\ne");
    }
}
