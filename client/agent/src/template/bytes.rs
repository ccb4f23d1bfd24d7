//! Carries bytes that are not UTF-8 through code that takes `str`, such as the parser.
//!
//! Each such byte becomes one of the last 256 code points, which are for private use. Text that has
//! one of those is escaped byte by byte too, so the mapping is lossless.

pub(super) fn escape(bytes: &[u8]) -> String {
    let stand_in = |byte: &u8| char::from_u32(u32::from(FIRST) + u32::from(*byte));
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                FIRST.. => {
                    text.extend(character.to_string().as_bytes().iter().filter_map(stand_in))
                }
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(stand_in));
    }
    text
}

pub(super) fn unescape(text: &str) -> Vec<u8> {
    // Only the last 65,536 code points start with this byte.
    if !text.as_bytes().contains(&0xf4) {
        return text.into();
    }
    let mut bytes = Vec::new();
    for character in text.chars() {
        match u32::from(character).checked_sub(FIRST.into()) {
            Some(byte) => bytes.push(byte as u8),
            None => bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// The value of the string literal at the start of `source`, which the parser read as `parsed`.
///
/// The parser makes characters of `\xe9` and `\351`, which in Go are bytes. It also keeps the
/// carriage returns in a raw string, which Go drops.
pub(super) fn literal(source: &str, parsed: &str) -> Vec<u8> {
    let Some(mut rest) = source.strip_prefix('"') else {
        return unescape(&parsed.replace('\r', ""));
    };
    if parsed.is_ascii() {
        return parsed.into();
    }
    let mut bytes = Vec::new();
    for character in parsed.chars() {
        let (length, is_byte) = match rest.as_bytes() {
            [b'\\', b'x' | b'0'..=b'7', ..] => (4, true),
            [b'\\', b'u', ..] => (6, false),
            [b'\\', b'U', ..] => (10, false),
            [b'\\', ..] => (2, false),
            _ => (character.len_utf8(), false),
        };
        match is_byte {
            true => bytes.push(character as u8),
            false => bytes.extend(unescape(character.encode_utf8(&mut [0; 4]))),
        }
        rest = rest.get(length..).unwrap_or_default();
    }
    bytes
}

const FIRST: char = '\u{10ff00}';
