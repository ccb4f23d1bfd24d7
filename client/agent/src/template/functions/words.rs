//! Letter case, wrapping and abbreviation.

use std::sync::LazyLock;

use regex::Regex;

use super::{Args, Function, Outcome, ok};
use crate::template::budget::check_size;

pub(super) const ALL: &[Function] = &[
    ("toLower sprig_lower", 1, |a| ok(a.text(0)?.chars().map(lower).collect::<String>())),
    ("toUpper sprig_upper", 1, |a| ok(a.text(0)?.chars().map(upper).collect::<String>())),
    ("toTitle", 1, |a| ok(map_initials(a.text(0)?, |it| ends_word(it, "_'.:"), upper))),
    ("sprig_title", 1, |a| {
        ok(map_initials(
            a.text(0)?,
            |it| it.is_whitespace() || (it.is_ascii() && ends_word(it, "_")),
            upper,
        ))
    }),
    ("sprig_untitle", 1, |a| ok(map_initials(a.text(0)?, char::is_whitespace, lower))),
    ("sprig_swapcase", 1, |a| {
        let swap = |it: char| if it.is_lowercase() { upper(it) } else { lower(it) };
        ok(a.text(0)?.chars().map(swap).collect::<String>())
    }),
    ("sprig_initials", 1, |a| {
        ok(a.text(0)?.split_whitespace().filter_map(|it| it.chars().next()).collect::<String>())
    }),
    ("sprig_snakecase", 1, |a| ok(separate(a.text(0)?, "_"))),
    ("sprig_kebabcase", 1, |a| ok(separate(a.text(0)?, "-"))),
    ("sprig_camelcase", 1, |a| ok(camel_case(a.text(0)?))),
];

pub(super) const BYTEWISE: &[Function] = &[
    ("sprig_wrap", 2, |a| wrap(a.bytes(1)?, size(a, 0)?, b"\n", false)),
    ("sprig_wrapWith", 3, |a| match a.bytes(1)? {
        [] => wrap(a.bytes(2)?, size(a, 0)?, b"\n", true),
        line_break => wrap(a.bytes(2)?, size(a, 0)?, line_break, true),
    }),
    ("sprig_abbrev", 2, |a| ok(abbreviate(a.bytes(1)?, 0, size(a, 0)?))),
    ("sprig_abbrevboth", 3, |a| ok(abbreviate(a.bytes(2)?, size(a, 0)?, size(a, 1)?))),
];

/// Go maps one character to one, so `ß` has no upper case.
fn upper(character: char) -> char {
    let mut mapped = character.to_uppercase();
    mapped.next().filter(|_| mapped.len() == 0).unwrap_or(character)
}

fn lower(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

fn ends_word(character: char, joiners: &str) -> bool {
    !character.is_alphanumeric() && !joiners.contains(character)
}

fn map_initials(text: &str, ends_word: fn(char) -> bool, map: fn(char) -> char) -> String {
    let mut output = String::new();
    for mut word in text.split_inclusive(ends_word).map(str::chars) {
        output.extend(word.next().map(map));
        output.extend(word);
    }
    output
}

/// One connector before each word is dropped, and a leading run of capitals becomes one.
fn camel_case(text: &str) -> String {
    let (mut output, mut characters) = (String::new(), text.chars().peekable());
    let (mut has_word, mut starts_word, mut in_capitals) = (false, true, false);
    while let Some(character) = characters.next() {
        if is_connector(character) {
            let joins_words = has_word && characters.peek().is_some_and(|it| !is_connector(*it));
            output.extend((!joins_words).then_some(character));
            starts_word = true;
            continue;
        }
        in_capitals = (starts_word || in_capitals) && character.is_uppercase();
        output.push(match (starts_word, in_capitals) {
            (true, _) => upper(character),
            (_, true) => lower(character),
            _ => character,
        });
        (has_word, starts_word) = (true, false);
    }
    output
}

#[derive(Clone, Copy, PartialEq)]
enum Word {
    Connector,
    Punctuation,
    Lower,
    Number,
    Other,
}

/// Lower case with `connector` between words. A number joins the lower-case word after it, as in
/// `ttl_90d`, or else the word before it.
fn separate(text: &str, connector: &str) -> String {
    let (words, mut output, mut after_number) = (words(text), String::new(), false);
    let is_separator = |kind| matches!(kind, Word::Connector | Word::Punctuation);
    for (index, &(kind, word)) in words.iter().enumerate() {
        let precedes_lower = words.get(index + 1).is_some_and(|next| next.0 == Word::Lower);
        let starts_word = match kind {
            Word::Number => !after_number && precedes_lower,
            Word::Lower => !after_number,
            _ => !is_separator(kind),
        };
        if starts_word && index > 0 && !is_separator(words[index - 1].0) {
            output += connector;
        }
        after_number = kind == Word::Number || (after_number && kind == Word::Lower);
        match kind {
            Word::Connector => output += &word.replace(is_connector, connector),
            _ => output.extend(word.chars().map(lower)),
        }
    }
    output
}

fn words(mut text: &str) -> Vec<(Word, &str)> {
    let kinds = [Word::Connector, Word::Punctuation, Word::Lower, Word::Number];
    let mut words = Vec::new();
    while let Some(found) = WORD.captures(text) {
        let kind = (1..).zip(kinds).find(|(group, _)| found.get(*group).is_some());
        let word = found.name("acronym").map_or(&found[0], |acronym| acronym.as_str());
        let (word, rest) = text.split_at(word.len());
        words.push((kind.map_or(Word::Other, |(_, kind)| kind), word));
        text = rest;
    }
    words
}

fn is_connector(character: char) -> bool {
    character.is_whitespace() || matches!(character, '-' | '_')
}

/// Fills lines with words, up to `width` bytes each. Only a space separates words, and a line break
/// replaces one space. A longer word gets a line of its own, or several if `splits_words` is set.
fn wrap(text: &[u8], width: usize, line_break: &[u8], splits_words: bool) -> Outcome {
    let width = width.max(1);
    // The column is `None` until the line has a word.
    let (mut output, mut column, mut unread) = (Vec::new(), None, text.len());
    for word in text.split(|byte| *byte == b' ') {
        let extended = column.map(|used| used + 1 + word.len()).filter(|end| *end <= width);
        if column.is_some() {
            output.extend_from_slice(if extended.is_some() { b" " } else { line_break });
        }
        let mut last_piece = 0;
        for piece in word.chunks(if splits_words { width } else { usize::MAX }) {
            if last_piece > 0 {
                output.extend_from_slice(line_break);
            }
            output.extend_from_slice(piece);
            check_size(output.len())?;
            last_piece = piece.len();
        }
        // Only the last line keeps its leading spaces, as far as they fit.
        let starts_line = !word.is_empty() || unread <= width;
        column = extended.or(starts_line.then_some(last_piece));
        unread = unread.saturating_sub(word.len() + 1);
    }
    ok(output)
}

/// Cuts out a window of `width` bytes near `offset`, and overwrites each cut edge with dots. The
/// text stays whole if the dots could cover the window.
fn abbreviate(text: &[u8], offset: usize, width: usize) -> Vec<u8> {
    const DOTS: usize = 3;
    let edges = if offset == 0 { 1 } else { 2 };
    let excess = text.len().saturating_sub(width);
    if excess == 0 || width <= edges * DOTS {
        return text.to_vec();
    }
    // As in Vault, the window does not move by a single byte.
    let shift = Some(offset.saturating_sub(DOTS).min(excess)).filter(|by| *by > 1).unwrap_or(0);
    let mut window = text[shift..][..width].to_vec();
    if shift > 0 {
        window[..DOTS].fill(b'.');
    }
    if shift < excess {
        window[width - DOTS..].fill(b'.');
    }
    window
}

/// A negative size is zero.
fn size(args: Args, index: usize) -> Result<usize, String> {
    Ok(args.int(index)?.try_into().unwrap_or(0))
}

/// The last capital of a run starts the next word if lower case follows, as in `TLSListener`.
static WORD: LazyLock<Regex> = LazyLock::new(|| {
    let lower = r"[\p{L}--\p{Lu}--\p{Han}]";
    let pattern = format!(
        r"(?x)^(?: ([-_\s]+) | (\p{{P}}+) | ({lower}+) | (\p{{N}}+)
        | (?<acronym>\p{{Lu}}+)\p{{Lu}}{lower} | \p{{Lu}}{lower}+ | \p{{Lu}}+
        | [\p{{Han}}[^\s\p{{L}}\p{{N}}\p{{P}}]]+ )"
    );
    Regex::new(&pattern).expect("the pattern is valid")
});
