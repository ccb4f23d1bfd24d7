//! The verbs for strings, and Go's quoting.

use std::fmt::Write as _;

use super::directive::Flags;

/// `None` if the verb does not apply to strings.
pub(super) fn string(verb: char, bytes: &[u8], flags: Flags) -> Option<Vec<u8>> {
    let limit = flags.precision.unwrap_or(usize::MAX);
    let shortened = || {
        &bytes
            [..characters(bytes).take(limit).map(|it| it.map_or(1, char::len_utf8)).sum::<usize>()]
    };
    Some(match verb {
        'x' | 'X' => flags.pad(hexadecimal(verb, &bytes[..bytes.len().min(limit)], flags)),
        'q' if flags.sharp && characters(shortened()).all(|it| it.is_ok_and(fits_backquotes)) => {
            flags.pad([&b"`"[..], shortened(), &b"`"[..]].concat())
        }
        'q' => flags.pad(quote('"', shortened(), flags.plus)),
        'v' if flags.go_syntax => flags.pad(quote('"', shortened(), false)),
        's' | 'v' => flags.pad(shortened()),
        _ => return None,
    })
}

fn hexadecimal(verb: char, bytes: &[u8], flags: Flags) -> String {
    let mut text = String::new();
    for (index, byte) in bytes.iter().enumerate() {
        let separator = if flags.space && index > 0 { " " } else { "" };
        let prefix = if flags.sharp && (flags.space || index == 0) { "0x" } else { "" };
        let _ = write!(text, "{separator}{prefix}{byte:02x}");
    }
    if verb == 'X' { text.to_uppercase() } else { text }
}

/// Go's `strconv.Quote`, with either quotation mark.
pub(super) fn quote(mark: char, bytes: &[u8], ascii_only: bool) -> String {
    let mut text = String::from(mark);
    for character in characters(bytes) {
        let _ = match character {
            Ok(it) if it == mark || it == '\\' => write!(text, "\\{it}"),
            Ok(it) if is_printable(it) && (it.is_ascii() || !ascii_only) => text.write_char(it),
            Ok(it @ '\x07'..='\r') => write!(text, "\\{}", char::from(b"abtnvfr"[it as usize - 7])),
            Ok(it @ ..='\x7f') => write!(text, "\\x{:02x}", u32::from(it)),
            Ok(it @ ..='\u{ffff}') => write!(text, "\\u{:04x}", u32::from(it)),
            Ok(it) => write!(text, "\\U{:08x}", u32::from(it)),
            Err(byte) => write!(text, "\\x{byte:02x}"),
        };
    }
    text.push(mark);
    text
}

/// Go's `strconv.IsPrint`. Rust escapes the same categories, except at the start of a string.
pub(super) fn is_printable(character: char) -> bool {
    if character.is_ascii() {
        return !character.is_ascii_control();
    }
    String::from_iter(['a', character]).escape_debug().count() == 2
}

fn fits_backquotes(character: char) -> bool {
    character == '\t' || !(character.is_ascii_control() || matches!(character, '`' | '\u{feff}'))
}

/// The characters, and each byte that is not part of one.
pub(super) fn characters(bytes: &[u8]) -> impl Iterator<Item = Result<char, u8>> {
    bytes.utf8_chunks().flat_map(|chunk| {
        chunk.valid().chars().map(Ok).chain(chunk.invalid().iter().copied().map(Err))
    })
}
